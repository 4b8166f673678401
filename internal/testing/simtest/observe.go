package simtest

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
)

// What to ask ListOffsets for.
const (
	latest   = -1
	earliest = -2
)

// observer asks for the starts and ends of partitions. In topics meant for that, it also
// deletes records.
type observer struct {
	w      *workload
	client *Client
	rng    *rand.Rand
}

func (o *observer) run(ctx context.Context, think time.Duration) {
	defer o.client.Close()
	for ctx.Err() == nil {
		topic := o.w.topics[o.rng.IntN(len(o.w.topics))]
		at := place{topic, o.rng.Int32N(topic.Partitions)}
		what := int64(latest)
		if o.rng.IntN(4) == 0 {
			what = earliest
		}
		offset, err := o.w.listOffset(ctx, o.client, at, what)
		if err == nil && topic.Trimmed && !o.w.isCopy() && what == latest && o.rng.IntN(10) == 0 {
			err = o.w.deleteRecords(ctx, o.client, at, offset-min(offset, o.rng.Int64N(100)))
		}
		if err != nil {
			wait.For(ctx, time.Duration(20+o.rng.IntN(80))*time.Millisecond)
		}
		wait.For(ctx, time.Duration(o.rng.ExpFloat64()*float64(think)))
	}
}

// insist asks one node for the ends of partitions, whoever leads them. So does a client that has
// not heard of a new leader. Other clients turn away from an old leader too soon to hear what it
// says then.
func (o *observer) insist(ctx context.Context, node int32, think time.Duration) {
	defer o.client.Close()
	topic := o.w.topics[0]
	for wait.For(ctx, time.Duration(o.rng.ExpFloat64()*float64(think))) {
		at := place{topic, o.rng.Int32N(topic.Partitions)}
		if got, err := o.w.askOffsetOf(ctx, o.client, node, at, latest, partition.ReadUncommitted); err == nil {
			o.w.recordOffset(o.client, at, latest, got)
		}
	}
}

// listOffset asks the leader for the partition's start or end, and records the answer.
func (w *workload) listOffset(ctx context.Context, client *Client, at place, what int64) (int64, error) {
	got, err := w.askOffset(ctx, client, at, what, partition.ReadUncommitted)
	if err != nil {
		return 0, err
	}
	w.recordOffset(client, at, what, got)
	return got.offset, nil
}

// recordOffset adds a partition's start or end to the history.
func (w *workload) recordOffset(client *Client, at place, what int64, got toldOffset) {
	op := history.Op{
		Kind: history.End, Client: client.Number, Topic: at.topic.Name, Partition: at.partition, Offset: got.offset, Start: got.start,
	}
	if what == earliest {
		op.Kind = history.Start
		w.started(at, got.offset)
	} else {
		w.ended(at, got.leader, got.offset, got.epoch)
	}
	w.history.Append(op)
}

// toldOffset is an offset that a leader has told.
type toldOffset struct {
	offset        int64
	leader, epoch int32
	start         int64 // when it was asked
}

// askOffset asks the leader for an offset of the partition.
func (w *workload) askOffset(ctx context.Context, client *Client, at place, what int64, isolation int8) (toldOffset, error) {
	view, err := client.leader(ctx, at.topic.Name, at.partition)
	if err != nil {
		w.count(&w.failedAsks)
		return toldOffset{}, err
	}
	return w.askOffsetOf(ctx, client, view.leader, at, what, isolation)
}

// askOffsetOf asks a node for an offset of the partition.
func (w *workload) askOffsetOf(ctx context.Context, client *Client, node int32, at place, what int64, isolation int8) (told toldOffset, err error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.SetVersion(listOffsetsVersion)
	req.IsolationLevel = isolation
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = at.topic.Name
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp, p.CurrentLeaderEpoch = at.partition, what, -1
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	w.count(&w.requests)
	told.start = w.history.Now()
	resp, err := client.Ask(ctx, node, req, askTimeout)
	if err != nil {
		w.count(&w.failedAsks)
		client.moved(at.topic.Name, at.partition, -1, -1)
		return told, err
	}
	got := resp.(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		w.refused(err)
		client.moved(at.topic.Name, at.partition, -1, -1)
		return told, err
	}
	told.offset, told.epoch, told.leader = got.Offset, got.LeaderEpoch, node
	return told, nil
}

// ended adds a line to the trace if an end is below an earlier one, because the history
// does not say which node told it.
func (w *workload) ended(at place, node int32, offset int64, epoch int32) {
	w.mu.Lock()
	highest := w.mu.ends[at]
	w.mu.ends[at] = max(highest, offset)
	w.mu.Unlock()
	if offset < highest {
		w.cluster.trace("node %d says in epoch %d that %s-%d ends at %d, it was %d before", node, epoch, at.topic.Name, at.partition, offset, highest)
	}
}

// started complains about a start above all offsets before which records had to be deleted.
func (w *workload) started(at place, offset int64) {
	deleter := w
	if w.isCopy() {
		deleter = w.mirroring.source
	}
	deleter.mu.Lock()
	highest := deleter.mu.deletions[at]
	deleter.mu.Unlock()
	if offset > highest {
		w.complain("%s-%d starts at %d, and nothing was to be deleted from %d on", at.topic.Name, at.partition, offset, highest)
	}
}

// deleteRecords moves a partition's start, and records its new place.
func (w *workload) deleteRecords(ctx context.Context, client *Client, at place, before int64) error {
	view, err := client.leader(ctx, at.topic.Name, at.partition)
	if err != nil {
		return err
	}
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.SetVersion(deleteRecordsVersion)
	req.TimeoutMillis = int32(askTimeout / time.Millisecond)
	t := kmsg.NewDeleteRecordsRequestTopic()
	t.Topic = at.topic.Name
	p := kmsg.NewDeleteRecordsRequestTopicPartition()
	p.Partition, p.Offset = at.partition, before
	t.Partitions = append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	w.count(&w.requests)
	w.mu.Lock()
	w.mu.deletions[at] = max(w.mu.deletions[at], before)
	w.mu.Unlock()
	start := w.history.Now()
	resp, err := client.Ask(ctx, view.leader, req, askTimeout+time.Second)
	if err != nil {
		w.count(&w.failedAsks)
		client.moved(at.topic.Name, at.partition, -1, -1)
		return err
	}
	got := resp.(*kmsg.DeleteRecordsResponse).Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(got.ErrorCode); err != nil {
		w.refused(err)
		client.moved(at.topic.Name, at.partition, -1, -1)
		return err
	}
	w.started(at, got.LowWatermark)
	w.history.Append(history.Op{
		Kind: history.Start, Client: client.Number, Topic: at.topic.Name, Partition: at.partition, Offset: got.LowWatermark, Start: start,
	})
	return nil
}
