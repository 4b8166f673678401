//go:build ci || processes

package services_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/protocol/record"
)

// A producer keeps its id when it follows its address to another cluster.
func TestClustersHaveTheirOwnProducerIDs(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		first, _, err := r.source.Connect().ProducerID(t.Context())
		must(t, err)
		second, _, err := r.target.Connect().ProducerID(t.Context())
		must(t, err)
		if first == second || min(first, second) < 1<<51 || max(first, second) >= 1<<53 {
			t.Errorf("the first producers have the ids %d and %d", first, second)
		}
	})
}

// finishOrders publishes jobs to the orders queue, and acknowledges them.
func finishOrders(r *simrig.Rig, values ...string) {
	for _, value := range values {
		r.Call(http.MethodPost, "topics/orders/messages", value)
		receipt := r.Call(http.MethodPost, "queues/orders/take?wait=5s", "").Messages[0].Receipt
		r.Call(http.MethodPost, "queues/orders/ack", `{"receipts":["`+receipt+`"]}`)
	}
}

func TestMirrorIgnoresPositionsOfARestoredSource(t *testing.T) {
	for _, event := range []string{"mirror restarts", "source deletes its records"} {
		t.Run(event, func(t *testing.T) {
			withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
				r.source.Call(http.MethodPut, "queues/orders", `{"partitions":1}`)
				finishOrders(r.source, "early")
				commitAt(r.source, "billing", 1)
				restore := r.source.Node(1).Backup()
				must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
				stop := r.run(r.config())
				r.awaitSame("orders", 3)
				r.target.Pass(10 * time.Second)
				restore()
				r.source.Mend()
				r.awaitText("orders", "has gone back")
				finishOrders(r.source, "x", "y", "z")
				commitAt(r.source, "billing", 4)

				cfg := r.config()
				if event == "mirror restarts" {
					stop()
					stop = r.run(r.config())
				} else {
					must(t, deleteBefore(r.source, "orders", 0, 4))
					cfg.Source = nil
				}
				r.target.Pass(20 * time.Second)
				if cfg.Source == nil {
					stop()
				}
				_, err := r.promote(cfg, mirror.PromoteOptions{Force: true}, "orders")
				must(t, err)
				r.target.Pass(10 * time.Second)
				r.target.WantJobs("orders", "a:1 b:1 ")
				if got := committedAt(r.target, "billing").At; got != 1 {
					t.Errorf("the group has read one record of the copy, and resumes at %d", got)
				}
			})
		})
	}
}

// failOver copies all topics, and promotes them without asking the source.
func (r *mirrorRig) failOver() {
	r.copyAll()
	r.promoteByForce()
}

// copyAll runs a mirror for long enough to copy all topics and the states of their queues.
func (r *mirrorRig) copyAll() {
	stop := r.run(r.config())
	r.target.Pass(15 * time.Second)
	stop()
}

func (r *mirrorRig) promoteByForce() {
	cfg := r.config()
	cfg.Source = nil
	_, err := r.promote(cfg, mirror.PromoteOptions{Force: true}, "*")
	must(r.t, err)
}

// failBack replaces topics of the source with those of the target.
func (r *mirrorRig) failBack(topics ...string) {
	_, err := r.source.Client.Admin.DeleteTopics(r.t.Context(), topics...)
	must(r.t, err)
	back := &mirrorRig{t: r.t, source: r.target, target: r.source}
	back.failOver()
}

func TestForcedPromotionGivesNewJobsNewNames(t *testing.T) {
	for name, settings := range map[string]string{
		"plain":       `{"partitions":1}`,
		"limited":     `{"partitions":1,"max_length":"5"}`,
		"drop oldest": `{"partitions":1,"max_length":"5","overflow":"drop-oldest","ttl":"1h"}`,
		"dedup":       `{"partitions":1,"dedup_window":"1h"}`,
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
				r.source.Call(http.MethodPut, "queues/jobs", settings)
				must(t, write(r.source.Client, t, "jobs", 0, "a", "b"))
				r.failOver()
				r.target.Call(http.MethodPost, "topics/jobs/messages", "new")
				if got := bounds(r.target, "jobs"); got != "0-1000000003 " {
					t.Errorf("the topic has the offsets %s", got)
				}
				wantThree := func(c *simrig.Rig) {
					s, err := admin.DescribeQueue(t.Context(), c.Connect(), jobsQueue, false)
					must(t, err)
					if *s.Ready != 3 || *s.Dead != 0 {
						t.Errorf("%d jobs are ready, and %d are dead", *s.Ready, *s.Dead)
					}
					c.WantJobs("jobs", "a:1 b:1 new:1 ")
				}
				r.failBack("jobs", "dlq.jobs") // the first gap is copied
				wantThree(r.target)
				wantThree(r.source)
			})
		})
	}
}

func TestRepeatedPromotionLeavesOneGap(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		must(t, write(r.source.Client, t, "jobs", 0, "a"))
		r.run(r.config())
		r.awaitSame("jobs", 1)
		r.awaitGroup("jobs", mirror.IsQueue)
		must(t, sendBatch(r.target, "jobs", true, record.AppendGapMarker(nil, -1, 1e9, -1))) // as an interrupted promotion does
		promoted, err := r.promote(r.config(), mirror.PromoteOptions{Force: true}, "jobs")
		must(t, err)
		if got := bounds(r.target, "jobs"); got != "0-1000000001 " || promoted[1].Ends[0] != 1 {
			t.Errorf("the topic has the offsets %s after %+v", got, promoted)
		}
		r.target.WantJobs("jobs", "a:1 ")
	})
}

func TestIdempotentKnowsMirroredJobs(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		var mu sync.Mutex
		var handled []string
		handler := client.Idempotent(client.NewMemoryStore(10), func(_ context.Context, m *client.Message) error {
			mu.Lock()
			defer mu.Unlock()
			handled = append(handled, string(m.Value))
			return nil
		})
		work := func(in *simrig.Rig) {
			c, err := client.New(client.Config{Brokers: in.Addresses(), Options: []kgo.Opt{kgo.Dialer(in.ClientHost(2).Dialer())}})
			must(t, err)
			defer c.Close()
			ctx, cancel := context.WithTimeout(t.Context(), 15*time.Second)
			defer cancel()
			must(t, c.Subscribe(ctx, "jobs", handler, client.Options{}))
		}
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1}`)
		r.source.Call(http.MethodPost, "topics/jobs/messages", "first")
		r.copyAll() // before the work, so that the job is delivered again
		work(r.source)
		r.promoteByForce()
		r.target.Call(http.MethodPost, "topics/jobs/messages", "second")
		r.failBack("jobs", "dlq.jobs")
		work(r.target)
		r.source.Call(http.MethodPost, "topics/jobs/messages", "third")
		work(r.source)
		if want := []string{"first", "second", "third"}; !slices.Equal(handled, want) {
			t.Errorf("handled were %q, want %q", handled, want)
		}
	})
}

// callSQS returns the MessageId in the response, if it has one.
func callSQS(r *simrig.Rig, action, params string) string {
	r.T.Helper()
	transport := &http.Transport{DialContext: r.ClientHost(1).Dialer()}
	defer transport.CloseIdleConnections()
	host, _, err := net.SplitHostPort(r.Addresses()[0])
	r.Must(err)
	req, err := http.NewRequestWithContext(r.T.Context(), http.MethodPost, "http://"+net.JoinHostPort(host, fmt.Sprint(simtest.SQSPort)), strings.NewReader(params))
	r.Must(err)
	req.Header.Set("X-Amz-Target", "AmazonSQS."+action)
	req.Header.Set("Content-Type", "application/x-amz-json-1.0")
	resp, err := transport.RoundTrip(req)
	r.Must(err)
	defer resp.Body.Close()
	var body struct {
		Message, MessageID string
		Messages           []struct{ MessageID string }
	}
	r.Must(json.NewDecoder(resp.Body).Decode(&body))
	if resp.StatusCode != http.StatusOK {
		r.T.Fatalf("%s: %s", action, body.Message)
	}
	if len(body.Messages) > 0 {
		return body.Messages[0].MessageID
	}
	return body.MessageID
}

func TestMirroredMessageKeepsItsID(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		receive := func(in *simrig.Rig, queue string) string {
			return callSQS(in, "ReceiveMessage", `{"QueueUrl":"http://localhost/000000000000/`+queue+`","WaitTimeSeconds":20,"VisibilityTimeout":600}`)
		}
		r.source.Call(http.MethodPut, "queues/failed", `{"partitions":1}`)
		r.source.Call(http.MethodPut, "queues/jobs", `{"partitions":1,"max_deliveries":1,"dead_letter_queue":"failed"}`)
		must(t, write(r.source.Client, t, "jobs", 0, "its id is derived, like that of a FIFO message"))
		r.failOver()
		want := receive(r.source, "jobs")
		if got := receive(r.target, "jobs"); got != want || got == "" {
			t.Errorf("the id %q became %q", want, got)
		}
		r.target.Pass(10 * time.Minute)
		if got := receive(r.target, "failed"); got != want {
			t.Errorf("the id %q became %q in the dead-letter queue", want, got)
		}
	})
}

func TestForcedPromotionLeavesOutALeaderlessTopic(t *testing.T) {
	withMirrors(t, 3, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("good", 1)
		r.source.CreateTopic("bad", 1)
		_, err := r.target.Client.Admin.CreateTopic(t.Context(), 1, 1, nil, "bad")
		must(t, err)
		stop := r.run(r.config())
		r.awaitSame("good", 0)
		r.awaitSame("bad", 0)
		stop()
		r.target.LeaderOf("bad").Kill(crashfs.DropAll, true)
		r.target.Pass(15 * time.Second)
		promoted, err := r.promote(r.config(), mirror.PromoteOptions{Force: true}, "*")
		wantError(t, err, "bad is not promoted")
		if len(promoted) != 1 || promoted[0].Topic != "good" {
			t.Errorf("promoted: %+v", promoted)
		}
		r.target.Mend()
	})
}

// wantRefusal checks why `mirror check` refuses the only topic.
func (r *mirrorRig) wantRefusal(why string) {
	r.t.Helper()
	m, err := mirror.New(r.t.Context(), r.config())
	must(r.t, err)
	checked, err := m.Check(r.t.Context())
	must(r.t, err)
	if got := checked.Topics[0]; got.Result != mirror.Refused || !strings.Contains(got.Why, why) {
		r.t.Errorf("the check has %+v, want %q", got, why)
	}
}

func TestGoingBackReportsWhatIsNotCopied(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 2)
		must(t, write(r.source.Client, t, "orders", 1, "a", "b"))
		r.failOver()
		back := &mirrorRig{t: t, source: r.target, target: r.source}
		back.wantRefusal("fanfold mirror reverse")

		r.failBack("orders")
		r.wantRefusal("is not being copied")
		must(t, write(r.target.Connect(), t, "orders", 0, "forgotten"))
		r.wantRefusal("fanfold mirror reverse")
		r.run(r.config())
		r.awaitText("orders", "is not being copied")
		_, err := r.target.Client.Admin.DeleteTopics(t.Context(), "orders")
		must(t, err)
		r.awaitSame("orders", 2)
	})
}

func TestGoingBackReportsATopicThatKeptItsID(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("empty", 1)
		r.failOver()
		r.failBack()
		r.wantRefusal("is not being copied")
	})
}

func TestReturningSourceTakesOverNoRedeclaredTopic(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("again", 1)
		r.source.CreateTopic("orders", 1)
		r.failOver()
		_, err := r.target.Client.Admin.DeleteTopic(t.Context(), "again")
		must(t, err)
		r.target.CreateTopic("again", 1)
		r.copyAll()
		must(t, write(r.target.Connect(), t, "again", 0, "written here"))
		r.wantRefusal("since the failover")
	})
}

func TestPromotionOfAStreamsInput(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		var offsets kadm.Offsets
		for _, topic := range []string{"orders", "app-totals-repartition"} {
			r.source.CreateTopic(topic, 1)
			must(t, write(r.source.Client, t, topic, 0, "a"))
			offsets.AddOffset(topic, 0, 1, -1)
		}
		must(t, r.source.Client.Admin.CommitAllOffsets(t.Context(), "app", offsets))
		stop := r.run(r.config("orders"))
		r.awaitWhy("app", mirrorwire.Failing, "mirror that too")
		if r.target.Gauge("fanfold_mirror_failing_groups") != 1 {
			t.Error("the metric does not show the failing group")
		}
		_, err := r.promote(r.config("orders"), mirror.PromoteOptions{}, "orders")
		wantError(t, err, "mirror that too")
		stop()

		r.run(r.config())
		r.awaitGroup("app", mirrorwire.Writes)
		_, err = r.promote(r.config("orders"), mirror.PromoteOptions{}, "orders")
		must(t, err)
	})
}

func TestGoingBackCopiesAGroupThatNeverJoins(t *testing.T) {
	withMirrors(t, 1, func(t *testing.T, r *mirrorRig) {
		r.source.CreateTopic("orders", 1)
		must(t, write(r.source.Client, t, "orders", 0, "a", "b"))
		commitAt(r.source, "flink", 1)
		r.failOver()
		commitAt(r.target, "flink", 2)
		r.failBack("orders")
		r.source.Client = r.source.Connect() // the topic has a new id
		if got := committedAt(r.source, "flink").At; got != 2 {
			t.Errorf("the group resumes at %d", got)
		}
	})
}
