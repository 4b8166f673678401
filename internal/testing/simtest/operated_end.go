package simtest

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// finish lets the queues do their last jobs, and records what is left of them.
func (o *operator) finish() error {
	o.publishers.stop()
	if o.held { // a redrive that failed holds jobs back for ten minutes
		o.w.cluster.advanceQueues(10 * time.Minute)
	}
	ctx, cancel := context.WithTimeout(context.Background(), readWithin)
	defer cancel()
	client := o.w.newClient()
	defer client.Close()
	left := map[*operatedQueue]int64{}
	for end := time.Now().Add(drainedWithin); ; wait.For(ctx, 500*time.Millisecond) {
		busy := false
		for q := range o.workers {
			counts, err := o.counts(ctx, client, q)
			if left[q] = counts.Ready + counts.Locked + counts.Delayed + counts.Blocked + counts.Dead; err != nil && time.Now().After(end) {
				return fmt.Errorf("count the jobs of %s: %w", q.group(), err)
			}
			busy = busy || err != nil || counts.Locked+counts.Dead > 0 || left[q] > 1 || left[q] == 1 && !q.troubled
		}
		if !busy || time.Now().After(end) {
			break
		}
	}
	o.stopClients()
	var errs []error
	for q, n := range left {
		o.note(q, history.Event{Kind: history.Left, Number: n})
		errs = append(errs, o.readDeadLetters(ctx, client, q))
	}
	return errors.Join(append(errs, o.readStates(ctx, client))...)
}

// counts asks how many jobs of a queue are in each state.
func (o *operator) counts(ctx context.Context, client *Client, q *operatedQueue) (sum queuewire.Counts, err error) {
	partitions, err := describeShare(ctx, client, &q.Topic, func(g *kmsg.Tags) { queuewire.Look(g, 0, 0) })
	for i := range partitions {
		v, _, bad := queuewire.ViewOf(&partitions[i].UnknownTags)
		sum.Ready, sum.Locked, sum.Delayed, sum.Dead = sum.Ready+v.Ready, sum.Locked+v.Locked, sum.Delayed+v.Delayed, sum.Dead+v.Dead
		sum.Blocked += v.Blocked
		err = errors.Join(err, bad)
	}
	return sum, err
}

// readDeadLetters records the dead letters of a queue. Those that `queue peek` shows are open.
func (o *operator) readDeadLetters(ctx context.Context, client *Client, q *operatedQueue) error {
	open, err := o.openDeadLetters(q)
	if err != nil {
		return err
	}
	return o.w.readTopic(ctx, client, &Topic{Name: q.letters(), Partitions: q.Partitions}, func(number int32, h *record.Header, r *record.Record) error {
		if headersOf(r)[queuewire.DeadGroup] == q.group() {
			written := trueTime(time.UnixMilli(h.RecordTimestamp(r)))
			o.w.events.Add(history.Event{
				Kind: history.DeadLetter, Queue: q.group(), Job: history.ParsePayload(r.Value), Start: written, End: written + int64(time.Millisecond),
				Open: q.late || open[job{partition: number, offset: h.RecordOffset(r)}],
			})
		}
		return nil
	})
}

// openDeadLetters returns where the dead letters are that nobody has finished with. It complains if
// `queue describe` counts others.
func (o *operator) openDeadLetters(q *operatedQueue) (map[job]bool, error) {
	open := map[job]bool{}
	if q.late {
		return open, nil // its coordinator does not know it, because these workers send no heartbeats
	}
	_, err := o.insist(func(ctx context.Context, c *admin.Client) error {
		records, _, err := admin.PeekRecords(ctx, c, q.queue(), []string{admin.DeadState}, 100_000)
		if err != nil {
			return err
		}
		for i := range records {
			if r := &records[i]; r.DeadOffset != nil {
				open[job{partition: *r.DeadPart, offset: *r.DeadOffset}] = true
			}
		}
		s, err := admin.DescribeQueue(ctx, c, q.queue(), false)
		if err == nil && s.Dead != nil && *s.Dead != int64(len(open)) {
			o.w.complain("%s has %d dead letters, and describe counts %d", q.group(), len(open), *s.Dead)
		}
		return err
	})
	return open, err
}

// readStates records the size of the newest snapshot of each share partition's state.
func (o *operator) readStates(ctx context.Context, client *Client) error {
	sizes := map[stored.ShareStateKey]int{}
	err := o.w.readTopic(ctx, client, &Topic{Name: node.ShareStateTopic, Partitions: 1}, func(_ int32, _ *record.Header, r *record.Record) error {
		if k, err := stored.ParseShareStateKey(r.Key); err == nil && !k.Update {
			sizes[k] = len(r.Value)
		}
		return nil
	})
	for k, size := range sizes {
		for q := range o.workers {
			if q.group() == k.Group && client.refresh(ctx, q.Name) == nil && client.topics[q.Name].id == k.Topic {
				o.note(q, history.Event{Kind: history.StateSize, Number: int64(size)})
			}
		}
	}
	return err
}
