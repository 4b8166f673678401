package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
)

// QueueOptions describe a queue to create. The zero value has the defaults of `fanfold queue create`.
type QueueOptions struct {
	// Group is the share group. Empty means the name of the queue.
	Group string
	// Partitions and Replicas apply only to a new topic. Zero means the brokers' default. If the brokers have no default
	// replication factor, a cluster of three or more nodes keeps three replicas.
	Partitions, Replicas int
	// Configs are for settings that have no field here, such as "fanfold.retry.backoff.policy": "fixed".
	Configs map[string]string
	// Rate limits deliveries across all workers. For example, "100/1m" allows 100 in any one-minute period. KeyRate is the
	// same limit per key. "0" removes the limit.
	Rate, KeyRate string
	// Concurrency limits how many messages all workers together hold at a time. KeyConcurrency is the same limit per key.
	// A negative number removes the limit.
	Concurrency, KeyConcurrency int
	// DedupWindow turns on deduplication: if several messages with the same ID are published within this time, only one is
	// delivered. A negative value turns it off.
	DedupWindow time.Duration
	// ReplaceWaiting lets a new message replace the one with its key that has not started yet, until the key has waited
	// this long. It turns on order by key. A negative value turns it off.
	ReplaceWaiting time.Duration
	// KeepResults stores the result of each successful job for this long: see [Jobs.Wait]. A negative value turns it off.
	KeepResults time.Duration
	// MaxRunningTime is how long a handler may work on a message. After that the attempt fails, and the handler's context
	// ends with [ErrRanTooLong]. Unlike [Options.Timeout], the broker enforces it for all workers, even if a handler
	// ignores its context. A negative value removes the limit.
	MaxRunningTime time.Duration
	// NoDeadLetters discards messages that would otherwise become dead letters.
	NoDeadLetters bool
	// DeadLetterQueue names an existing queue that receives this queue's dead letters as jobs.
	DeadLetterQueue string

	// TTL is how long a message may wait for a worker. Then it becomes a dead letter, or with DropExpired
	// it is only counted. With TTLHeaders, [Message].TTL may shorten that time. A negative TTL removes the
	// limit. Zero and false leave an existing queue as it is; turn TTLHeaders off in Configs.
	TTL                     time.Duration
	TTLHeaders, DropExpired bool
	// MaxMessages and MaxBytes limit the number of waiting messages and the total size of their values. At a limit,
	// publishing fails with [ErrQueueFull], or with DropOldest the oldest message is removed from the queue. -1 removes a
	// limit.
	MaxMessages, MaxBytes int64
	DropOldest            bool

	// Priorities delivers messages with a higher [Message.Priority] first. With Fair, keys take turns.
	// False leaves a queue as it is; turn them off in Configs.
	Priorities, Fair bool

	// Visibility is the visibility timeout: the time after which a message is redelivered if its worker is gone, from 1 s
	// to 12 h. A new queue has the brokers' default, which is 30 s. Handlers may take longer, because the library extends
	// the timeout.
	Visibility time.Duration
	// MaxDeliveries is how many attempts a message gets before it fails permanently. A new queue has the brokers' default,
	// which is 5. -1 removes the limit.
	MaxDeliveries int
	// Backoff is how long a message waits after its first failure. It doubles with each further one, up to
	// MaxBackoff. A new queue has 1 s and 1 h. A negative Backoff removes the queue's backoff, so that
	// [Options.Backoff] or its default decides.
	Backoff, MaxBackoff time.Duration
	// OrderByKey delivers the messages of a key one after the other. False leaves a queue as it is; turn it
	// off in Configs.
	OrderByKey bool
	// Start is where a new queue begins. It does not move a queue that exists.
	Start Start

	// PushURL makes the brokers POST each message to this URL, so that you need no worker. Its host must be allowed by
	// push.allowed.hosts. [NoPush] turns push delivery off, and an empty value leaves the queue unchanged.
	PushURL string
	// PushSecret signs the requests: "whsec_" followed by 24 to 64 bytes in Base64. If it is empty, the queue keeps its
	// secret. A new push queue then gets a generated secret that is not returned, so its handler cannot verify the
	// requests.
	PushSecret string
	// PushTimeout is how long the HTTP handler may take, up to 1 h. The default is 5 min.
	PushTimeout time.Duration
	// PushGrace is how long timeouts and HTTP statuses of 502 and above do not count as attempts of a message, provided
	// that they look like an outage. The default is 1 h. A negative value turns it off.
	PushGrace time.Duration

	// RetryFor chooses MaxDeliveries so that a failing message is retried for at least this long, given the queue's
	// backoff. Set only one of the two.
	RetryFor time.Duration
}

// configs returns the configs of the queue that the options name.
func (o *QueueOptions) configs(fields []typedField) map[string]string {
	configs := map[string]string{}
	for _, f := range fields {
		configs[f.config] = f.value
	}
	maps.Copy(configs, o.Configs)
	return configs
}

// spec validates the options, and returns them as a request. fields lets an error name the option that caused it.
func (o *QueueOptions) spec(queue string) (spec queuewire.Spec, fields []typedField, err error) {
	if o.Partitions < 0 || o.Partitions >= 1<<31-1 || o.Replicas < 0 || o.Replicas >= 1<<15 {
		return spec, nil, fmt.Errorf("there cannot be %d partitions with %d replicas", o.Partitions, o.Replicas)
	}
	fields, err = o.typedFields()
	push, wrongPush := o.push()
	if err := cmp.Or(err, wrongPush); err != nil {
		return spec, nil, err
	}
	spec = queuewire.Spec{
		Queue: queuewire.Queue{Topic: queue, Group: cmp.Or(o.Group, queue)}, Partitions: int32(o.Partitions), Replicas: int32(o.Replicas),
		Configs: o.configs(fields), NoDeadLetters: o.NoDeadLetters, KeepDeleted: true,
		DeadLetterQueue: o.DeadLetterQueue, Push: push,
	}
	if o.RetryFor != 0 {
		if spec.RetryForMillis, err = setting.RetryForMillis(o.RetryFor, spec.Configs); err != nil {
			return spec, nil, fmt.Errorf("QueueOptions.RetryFor: %w", err)
		}
	}
	return spec, fields, nil
}

// CreateQueue creates a queue as `fanfold queue create` does: a topic, a share group that starts at the oldest message,
// and a dead-letter topic. On an existing queue it changes only the options that are set, so a program can call it at
// each start. It logs where the queue differs from the options, and which defaults the brokers do not support.
//
// If the queue was deleted and its topic kept, CreateQueue returns an error, because all finished messages would run
// again. Set [QueueOptions].Start to recreate such a queue.
func (c *Client) CreateQueue(ctx context.Context, queue string, options QueueOptions) error {
	spec, fields, err := options.spec(queue)
	if err != nil {
		return fmt.Errorf("create queue %s: %w", queue, err)
	}
	_, err = c.makeQueue(ctx, c.groups, spec)
	if queuewire.CauseOf(err) == queuewire.WasDeleted {
		return fmt.Errorf("create queue %s: %w, and its finished messages would run again; choose where it starts, "+
			"with QueueOptions.Start (StartOldest or StartNow), or with: fanfold queue create --from", queue, err)
	}
	if err != nil {
		return fmt.Errorf("create queue %s: %w", queue, withFieldName(c.dials.explain(err), fields))
	}
	return nil
}

func (c *Client) makeQueue(ctx context.Context, to kmsg.Requestor, spec queuewire.Spec) (*queuewire.Made, error) {
	if err := c.checkVersion(ctx, to); err != nil {
		return nil, err
	}
	made, err := queuemake.Make(ctx, to, spec)
	if err != nil {
		return nil, err
	}
	for _, note := range made.Notes {
		c.log.Warn("a queue differs from what was requested", "queue", spec.Topic, "group", spec.Group, "cause", note)
	}
	if made.PushSecret != "" {
		c.log.Warn("the handler of a new push cannot verify its requests; set QueueOptions.PushSecret", "queue", spec.Topic, "group", spec.Group)
	}
	return made, nil
}

// Depth counts the messages of a queue that are not finished.
type Depth struct {
	Ready   int64     // a worker could take them now
	Locked  int64     // workers have them
	Delayed int64     // they are for a later time, or wait for a retry
	Blocked int64     // they wait behind a message with their key, or behind an open transaction
	Oldest  time.Time // the timestamp of the oldest one; zero: there is none

	// Retrying is the part of Delayed that waits for a retry. Brokers before Fanfold 0.7 do not report it.
	Retrying int64
}

// Depth counts the unfinished messages of a queue. An empty group means the name of the queue. A worker's permissions
// are sufficient. Apache Kafka does not report these counts.
func (c *Client) Depth(ctx context.Context, queue, group string) (Depth, error) {
	d, err := c.depth(ctx, queue, cmp.Or(group, queue))
	if err != nil {
		return Depth{}, fmt.Errorf("count the messages of queue %s: %w", queue, err)
	}
	return d, nil
}

func (c *Client) depth(ctx context.Context, queue, group string) (d Depth, err error) {
	asked := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group}
	queuewire.Look(&asked.UnknownTags, 0, 0)
	g, err := c.describeGroup(ctx, c.groups, asked)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return d, fmt.Errorf("there is no share group %q; make the queue with CreateQueue: %w", group, kerr.GroupIDNotFound)
	}
	if err != nil {
		return d, err
	}
	found := false
	for _, t := range g.Topics {
		for i := 0; t.Topic == queue && i < len(t.Partitions); i++ {
			p := &t.Partitions[i]
			v, told, err := queuewire.ViewOf(&p.UnknownTags)
			if err = cmp.Or(errorOf(p.ErrorCode, p.ErrorMessage), err); err != nil {
				return d, fmt.Errorf("partition %d: %w", p.Partition, err)
			}
			if !told && p.StartOffset >= 0 {
				return d, errors.New("these brokers do not report these counts")
			}
			found = true
			d.Ready, d.Locked, d.Delayed, d.Blocked = d.Ready+v.Ready, d.Locked+v.Locked, d.Delayed+v.Delayed, d.Blocked+v.Blocked
			d.Retrying += v.Retrying
			if !v.Oldest.IsZero() && (d.Oldest.IsZero() || v.Oldest.Before(d.Oldest)) {
				d.Oldest = v.Oldest
			}
		}
	}
	if !found {
		return d, fmt.Errorf("group %s does not work on it; make the queue with CreateQueue", group)
	}
	return d, nil
}

// Advice says how many consumers a group needs, as `fanfold queue advise` does.
type Advice struct {
	Consumers int    `json:"consumers"`        // how many there are
	Needed    int    `json:"consumers_needed"` // how many there should be
	State     string `json:"state"`            // one word, such as growing, idle or stuck
	Text      string `json:"advice"`           // the advice as a sentence

	Arriving  float64 `json:"arriving_per_second"`  // messages a second
	Processed float64 `json:"processed_per_second"` // messages a second
}

// Advice returns the brokers' advice for a share group or a consumer group. The group of a queue has
// the queue's name, unless it was given another. Apache Kafka gives no advice.
func (c *Client) Advice(ctx context.Context, group string) (Advice, error) {
	asked := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group, Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{}}
	queuewire.Advise(&asked.UnknownTags)
	var a Advice
	g, err := c.describeGroup(ctx, c.groups, asked)
	if err == nil {
		err = errors.New("these brokers do not provide scaling advice (Fanfold 0.5 or later is required)")
		if text := queuewire.AdviceOf(&g.UnknownTags); text != nil {
			err = json.Unmarshal(text, &a)
		}
	}
	if err != nil {
		return Advice{}, fmt.Errorf("ask for advice for group %s: %w", group, err)
	}
	return a, nil
}

func (c *Client) describeGroup(ctx context.Context, to kmsg.Requestor, asked kmsg.DescribeShareGroupOffsetsRequestGroup) (*kmsg.DescribeShareGroupOffsetsResponseGroup, error) {
	if err := c.checkVersion(ctx, to); err != nil {
		return nil, c.dials.explain(err)
	}
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = append(req.Groups, asked)
	resp, err := req.RequestWith(ctx, to)
	if err != nil {
		return nil, c.dials.explain(err)
	}
	if len(resp.Groups) != 1 {
		return nil, errors.New("the broker's response does not include the group")
	}
	return &resp.Groups[0], errorOf(resp.Groups[0].ErrorCode, resp.Groups[0].ErrorMessage)
}
