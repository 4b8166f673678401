//go:build processes

package production

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// step is a call, a part of a set-up, or a check.
type step func(*caller) error

type steps []step

// job is the value of every message.
const job = "hello-job"

func all(list ...step) step {
	return func(c *caller) error {
		for _, s := range list {
			if err := s(c); err != nil {
				return err
			}
		}
		return nil
	}
}

func asAdmin(list ...step) step {
	return func(c *caller) error {
		if err := all(list...)(c.administrator()); err != nil {
			return fmt.Errorf("as admin: %w", err)
		}
		return nil
	}
}

// soon repeats steps as the administrator until they succeed.
func soon(list ...step) step {
	return func(c *caller) error { return poll(func() error { return asAdmin(list...)(c) }) }
}

func (c *caller) via(other ports, s step) error {
	defer func(own ports) { c.at = own }(c.at)
	c.at = other
	return s(c)
}

func everywhere(s step) step {
	return func(c *caller) error {
		for _, n := range c.nodes {
			if err := c.via(n.ports, s); err != nil {
				return fmt.Errorf("at node %d: %w", n.id, err)
			}
		}
		return nil
	}
}

func balanced(list ...step) step {
	return func(c *caller) error { return c.via(c.balancer.ports, all(list...)) }
}

// fails expects that a call fails with a certain answer. The audit log may then have refusals for the caller.
func fails(call step, want string) step {
	return func(c *caller) error {
		c.mayBeRefused = true
		err := call(c)
		if err == nil {
			return fmt.Errorf("a call must fail with %#q, and has succeeded:\n%.1500s", want, c.answer)
		}
		if !regexp.MustCompile(c.expand(want)).MatchString(c.answer) {
			return fmt.Errorf("a call must fail with %#q: %w", want, err)
		}
		return nil
	}
}

// Set-ups.
var (
	queue        = all(api("PUT /v1/queues/@", `{"partitions":1,"visibility":"5m"}`), spread)
	publish      = api("POST /v1/topics/@/messages", job, `"ok":true`)
	take         = api("POST /v1/queues/@/take?wait=30s", "", job, `"receipt":"(?P<receipt>[^"]+)"`)
	ack          = api("POST /v1/queues/@/ack", `{"receipts":["{receipt}"]}`)
	reject       = api("POST /v1/queues/@/reject", `{"receipts":["{receipt}"],"reason":"bad-address"}`)
	addJob       = asAdmin(publish, ready("@", 1))
	killJob      = asAdmin(take, reject, dead(1), ready("@", 0))
	queueWithJob = all(queue, addJob)
	retryingJob  = all(queueWithJob, take, api("POST /v1/queues/@/nack", `{"receipts":["{receipt}"],"delay":"1h","reason":"timeout"}`), queueHas(`"retrying":1`))
	deadJob      = all(queueWithJob, killJob)
	topicWithJob = all(topic("@"), publish)
	groupBehind  = all(topicWithJob, soon(commitStart))
)

func topic(name string) step {
	create := func(c *caller) error {
		_, err := c.admin.Admin.CreateTopic(c.ctx, 1, -1, nil, c.expand(name))
		return err
	}
	return all(create, spread, stored(name))
}

// commitStart makes the consumer group @, at the start of the topic @.
func commitStart(c *caller) error {
	var offsets kadm.Offsets
	offsets.AddOffset(c.name, 0, 0, -1)
	return c.admin.Admin.CommitAllOffsets(c.ctx, c.name, offsets)
}

// openTransaction writes to the topic @ with the transactional id @.
func openTransaction(c *caller) error {
	producer, err := c.connect(kgo.TransactionalID(c.name), kgo.TransactionTimeout(10*time.Minute))
	if err != nil {
		return err
	}
	c.t.Cleanup(producer.Close)
	if err := producer.BeginTransaction(); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(c.ctx, patience)
	defer cancel()
	return producer.ProduceSync(ctx, &kgo.Record{Topic: c.name, Value: []byte(job)}).FirstErr()
}

// file writes the file {file}.
func file(text string) step {
	return func(c *caller) error {
		c.values["file"] = filepath.Join(c.t.TempDir(), "file")
		return os.WriteFile(c.values["file"], []byte(c.expand(text)), 0o600)
	}
}

// Checks.
var (
	well      = soon(command("cluster status"))
	queueGone = missing("/v1/queues/@")
	groupGone = soon(command("group list", `!(?m)^@\s`))
	aborted   = soon(command("transaction describe @", "CompleteAbort|Empty"))
	// wholeQueue checks what a queue silently lacks if a part of its creation was refused.
	wholeQueue = all(
		queueHas(`"dead_letter_topic":"dlq.@"`, config("fanfold.retention.spare", "true")),
		soon(api("GET /v1/queues/dlq.@", "", config("fanfold.retention.spare", "true"))),
		partitions("@", 1, 3), partitions("dlq.@", 1, 3))
)

func config(name, value string) string { return fmt.Sprintf(`"name":%q,"value":%q`, name, value) }

func queueHas(want ...string) step { return soon(api("GET /v1/queues/@", "", want...)) }

// ready checks that a queue has n jobs that are ready, and no others.
func ready(name string, n int) step {
	return soon(api("GET /v1/queues/"+name, "", fmt.Sprintf(`"paused":\w+,"ready":%d,"locked":0,"delayed":0`, n)))
}

func dead(n int) step { return queueHas(fmt.Sprintf(`"dead_letters":%d\b`, n), `"dying":0`) }

func paused(is bool) step { return all(spread, queueHas(fmt.Sprintf(`"paused":%t`, is))) }

func stored(name string, want ...string) step {
	return soon(api("GET /v1/topics/"+name+"/partitions/0/messages", "", want...))
}

func missing(path string) step { return soon(fails(api("GET "+path, ""), `(?i)not.found`)) }

func topicGone(name string) step { return missing("/v1/topics/" + name + "/partitions/0/messages") }

func partitions(name string, count, replicas int) step {
	return soon(func(c *caller) error {
		req := kmsg.NewPtrMetadataRequest()
		req.Topics = []kmsg.MetadataRequestTopic{{Topic: new(c.expand(name))}}
		resp, err := req.RequestWith(c.ctx, c.admin)
		if err != nil {
			return err
		}
		if got := resp.Topics[0].Partitions; len(got) != count || len(got[0].Replicas) != replicas {
			return fmt.Errorf("topic %s must have %d partitions with %d replicas, and has %+v", c.expand(name), count, replicas, got)
		}
		return nil
	})
}

// committed checks the offset of the consumer group @. -1 means none.
func committed(want int64) step {
	return soon(func(c *caller) error {
		offsets, err := c.admin.Admin.FetchOffsets(c.ctx, c.name)
		if err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return err
		}
		got := int64(-1)
		if o, ok := offsets.Lookup(c.name, 0); ok {
			got = o.At
		}
		if got != want {
			return fmt.Errorf("group %s is at offset %d, want %d", c.name, got, want)
		}
		return nil
	})
}

// logsIn checks the password of the user @.
func logsIn(password string) step {
	return asAdmin(spread, func(c *caller) error {
		c.user, c.password = c.name, c.expand(password)
		return api("GET /v1/queues", "")(c)
	})
}
