package fanfoldtest

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/wait"
)

// patience is how long the methods of a Broker wait for what they are asked for.
const patience = 30 * time.Second

// MakeQueue makes a queue exactly as `fanfold queue create` does. Configs of its group may follow
// as name=value, for example "share.delivery.count.limit=2".
func (b *Broker) MakeQueue(name string, configs ...string) {
	b.t.Helper()
	b.MakeGroup(name, name, configs...)
}

// MakeGroup makes another group that works on a topic, from its oldest message on.
func (b *Broker) MakeGroup(topic, group string, configs ...string) {
	b.t.Helper()
	spec := queuewire.Spec{Queue: queuewire.Queue{Topic: topic, Group: group}, Configs: map[string]string{}}
	for _, config := range configs {
		name, value, _ := strings.Cut(config, "=")
		spec.Configs[name] = value
	}
	b.ask(func(ctx context.Context, c *admin.Client) error {
		_, err := queuemake.Make(ctx, c.Client, spec)
		return err
	})
}

// DeadLetter is a message that a queue has given up, or that a stream reader has rejected.
type DeadLetter struct {
	Key, Value string
	Reason     string
	Deliveries int
}

// DeadLetters waits until a queue has given up so many messages, and returns them, the oldest
// first. It also finds the messages that a stream reader has copied to its Options.DeadLetterTopic.
// For that, pass the topic that is read. If the group has another name, use [Broker.GroupDeadLetters].
func (b *Broker) DeadLetters(queue string, count int) []DeadLetter {
	b.t.Helper()
	return b.GroupDeadLetters(queue, queue, count)
}

// GroupDeadLetters is [Broker.DeadLetters] for any group that works on a topic.
func (b *Broker) GroupDeadLetters(topic, group string, count int) []DeadLetter {
	b.t.Helper()
	var letters []DeadLetter
	var notQueue error
	reader := b.Client()
	b.ask(func(ctx context.Context, c *admin.Client) error {
		return until(ctx, func() (_ bool, err error) {
			letters, notQueue = queueLetters(ctx, c, topic, group, max(count, 1))
			if notQueue != nil { // it is a consumer group, or its first member is still starting
				letters, err = streamLetters(ctx, reader, topic, group)
			}
			return len(letters) >= count, err
		}, func() string {
			missing := fmt.Sprintf("%s has %d dead letters, not %d", group, len(letters), count)
			if notQueue != nil {
				missing += fmt.Sprintf("; for a stream, set Options.DeadLetterTopic and pass the source topic and the group to GroupDeadLetters; as a queue: %v", notQueue)
			}
			return missing
		})
	})
	return letters
}

func queueLetters(ctx context.Context, c *admin.Client, topic, group string, most int) (letters []DeadLetter, _ error) {
	all, _, err := admin.PeekRecords(ctx, c, admin.Queue{Topic: topic, Group: group}, []string{admin.DeadState}, most)
	for _, r := range all {
		if r.DeadTopic != "" { // its dead letter is written
			letters = append(letters, DeadLetter{text(r.Key, r.KeyEncoding), text(r.Value, r.ValueEncoding), r.Reason, int(r.Deliveries)})
		}
	}
	return letters, err
}

// Redrive gives the dead letters of a queue back to it, as `fanfold queue redrive` does, and
// returns how many there were.
func (b *Broker) Redrive(queue string) int {
	b.t.Helper()
	return b.RedriveGroup(queue, queue)
}

// RedriveGroup is [Broker.Redrive] for any group that works on a topic.
func (b *Broker) RedriveGroup(topic, group string) int {
	b.t.Helper()
	redriven := 0
	b.ask(func(ctx context.Context, c *admin.Client) error {
		r := jobs.Redrive{Queue: admin.Queue{Topic: topic, Group: group}}
		result, err := r.Run(ctx, c.ChangeJobs)
		if err == nil {
			redriven = result.Jobs
		}
		return err
	})
	return redriven
}

// AwaitDone waits until a group has finished with all messages of a topic, delayed ones included.
// For a queue both have the same name. A dead letter counts as finished.
func (b *Broker) AwaitDone(topic, group string) {
	b.t.Helper()
	b.await(topic, group, "has not finished with", unfinished)
}

// AwaitSuccess is like [Broker.AwaitDone], but ends the test if the group has a dead letter.
func (b *Broker) AwaitSuccess(topic, group string) {
	b.t.Helper()
	b.AwaitDone(topic, group)
	b.ask(func(ctx context.Context, c *admin.Client) error {
		dead, _, err := admin.PeekRecords(ctx, c, admin.Queue{Topic: topic, Group: group}, []string{admin.DeadState}, 1)
		if len(dead) > 0 {
			return fmt.Errorf("group %s has dead-lettered a message of %s: %s", group, topic, dead[0].Reason)
		}
		return err
	})
}

// unfinished returns the counts that AwaitDone waits for.
func unfinished(p *admin.QueuePartition) []*int64 {
	return []*int64{p.Ready, p.Locked, p.Delayed, p.Blocked, p.Dying}
}

// AwaitIdle waits until no worker of a group has a message, or can have one before [Broker.Advance]
// is called: all others are finished, delayed, or wait behind a delayed one with their key.
func (b *Broker) AwaitIdle(topic, group string) {
	b.t.Helper()
	b.await(topic, group, "is still at work on", active)
}

// active returns the counts that AwaitIdle waits for.
func active(p *admin.QueuePartition) []*int64 {
	if p.Delayed != nil && *p.Delayed > 0 { // blocked messages may wait for a delayed one
		return []*int64{p.Ready, p.Locked, p.Dying}
	}
	return []*int64{p.Ready, p.Locked, p.Blocked, p.Dying}
}

func (b *Broker) await(topic, group, is string, counts func(*admin.QueuePartition) []*int64) {
	b.t.Helper()
	b.ask(func(ctx context.Context, c *admin.Client) error {
		left := int64(0)
		return until(ctx, func() (bool, error) {
			partitions, err := admin.FindQueue(ctx, c, admin.Queue{Topic: topic, Group: group})
			left = 0
			for i := range partitions {
				for _, n := range counts(&partitions[i]) {
					if n == nil {
						return false, err // it is not known yet
					}
					left += *n
				}
			}
			return left == 0, err
		}, func() string { return fmt.Sprintf("group %s %s %d messages of %s", group, is, left, topic) })
	})
}

// Len returns how many messages a topic has, finished ones included.
func (b *Broker) Len(topic string) int {
	b.t.Helper()
	n := int64(0)
	b.ask(func(ctx context.Context, c *admin.Client) error {
		ends, err := c.Admin.ListEndOffsets(ctx, topic)
		if err != nil {
			return err
		}
		ends.Each(func(o kadm.ListedOffset) { n += o.Offset })
		return ends.Error()
	})
	return int(n)
}

// until polls, and says what is missing if the time is over.
func until(ctx context.Context, done func() (bool, error), missing func() string) error {
	for {
		ok, err := done()
		if ok || err != nil && ctx.Err() == nil {
			return err
		}
		if !wait.For(ctx, 2*time.Millisecond) {
			return errors.New(missing())
		}
	}
}

// ask runs a request of the command line. If it fails, the test ends.
func (b *Broker) ask(do func(context.Context, *admin.Client) error) {
	b.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	c, err := admin.Connect(ctx, admin.Options{Brokers: []string{b.addr}, Timeout: patience, Version: "test"})
	if err == nil {
		defer c.Close()
		err = do(ctx, c)
	}
	if err != nil {
		b.t.Fatal(err)
	}
}

func deref(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// text decodes a key or a value of a record.
func text(s *string, encoding string) string {
	if encoding == "base64" {
		b, _ := base64.StdEncoding.DecodeString(deref(s)) // it was encoded just now
		return string(b)
	}
	return deref(s)
}
