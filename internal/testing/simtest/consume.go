package simtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// consumer reads partitions of a topic. It checks every answer and trusts nobody.
type consumer struct {
	w      *workload
	client *Client
	rng    *rand.Rand
	topic  *Topic
	at     map[int32]*position
	maxMs  int32 // how long a node may wait for records

	// rack is the consumer's rack, if it reads from the nearest replicas and not from the
	// leaders. nearest are the nodes that the leaders named (KIP-392).
	rack    string
	nearest map[int32]int32

	// committed is set if it gets committed records only.
	committed *committedReader
}

// position says where a consumer is in a partition.
type position struct {
	offset int64
	epoch  int32 // of the record before it; -1: none was read yet
}

// newConsumer makes a consumer that reads the partitions from the topic's start.
func (w *workload) newConsumer(client *Client, rng *rand.Rand, topic *Topic, partitions ...int32) *consumer {
	c := &consumer{w: w, client: client, rng: rng, topic: topic, at: map[int32]*position{}, maxMs: 200, nearest: map[int32]int32{}}
	for _, p := range partitions {
		c.at[p] = &position{epoch: -1}
		c.seek(p, 0)
	}
	return c
}

// seek sets the offset from which to read.
func (c *consumer) seek(number int32, offset int64) {
	*c.at[number] = position{offset, -1}
	c.w.history.Append(history.Op{Kind: history.Seek, Client: c.client.Number, Topic: c.topic.Name, Partition: number, Offset: offset})
}

// run reads until ctx ends. Now and then it goes back to an earlier offset.
func (c *consumer) run(ctx context.Context, think time.Duration) {
	defer c.client.Close()
	for ctx.Err() == nil {
		if c.rng.IntN(300) == 0 {
			for number, at := range c.at {
				c.seek(number, c.rng.Int64N(at.offset+1))
			}
		}
		if !c.round(ctx) {
			wait.For(ctx, time.Duration(20+c.rng.IntN(80))*time.Millisecond)
		}
		wait.For(ctx, time.Duration(c.rng.ExpFloat64()*float64(think)))
	}
}

// round asks each node once from which it reads. It reports whether all have answered.
func (c *consumer) round(ctx context.Context) bool {
	byNode := map[int32][]int32{}
	all := true
	for number := range c.topic.Partitions {
		if c.at[number] == nil {
			continue
		}
		leader, err := c.client.leader(ctx, c.topic.Name, number)
		if err != nil {
			c.w.count(&c.w.failedAsks)
			all = false
			continue
		}
		node := cmp.Or(c.nearest[number], leader.leader)
		byNode[node] = append(byNode[node], number)
	}
	for _, n := range c.w.cluster.nodes {
		if numbers := byNode[n.ID]; len(numbers) > 0 {
			all = c.fetch(ctx, n.ID, numbers) && all
		}
	}
	return all
}

// fetch asks one node.
func (c *consumer) fetch(ctx context.Context, node int32, numbers []int32) bool {
	view := c.client.topics[c.topic.Name]
	req := kmsg.NewPtrFetchRequest()
	req.SetVersion(fetchVersion)
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = c.maxMs, 1, 1<<20
	req.SessionEpoch, req.Rack = -1, c.rack
	if c.committed != nil {
		req.IsolationLevel = partition.ReadCommitted
	}
	t := kmsg.NewFetchRequestTopic()
	t.TopicID = view.id
	for _, number := range numbers {
		p := kmsg.NewFetchRequestTopicPartition()
		at := c.at[number]
		p.Partition, p.FetchOffset, p.PartitionMaxBytes = number, at.offset, 256<<10
		p.LastFetchedEpoch = at.epoch
		p.CurrentLeaderEpoch = view.partitions[number].epoch
		t.Partitions = append(t.Partitions, p)
	}
	req.Topics = append(req.Topics, t)
	c.w.count(&c.w.requests)
	resp, err := c.client.Ask(ctx, node, req, askTimeout)
	if err == nil {
		err = kerr.ErrorForCode(resp.(*kmsg.FetchResponse).ErrorCode)
	}
	if err != nil {
		c.w.count(&c.w.failedAsks)
		for _, number := range numbers {
			delete(c.nearest, number)
			c.client.moved(c.topic.Name, number, -1, -1)
		}
		return false
	}
	all := true
	for _, t := range resp.(*kmsg.FetchResponse).Topics {
		for i := range t.Partitions {
			all = c.take(&t.Partitions[i]) && all
		}
	}
	return all
}

// take handles the answer for one partition.
func (c *consumer) take(p *kmsg.FetchResponseTopicPartition) bool {
	at := c.at[p.Partition]
	if at == nil {
		c.w.complain("the answer to a Fetch request holds %s-%d, which was not asked for", c.topic.Name, p.Partition)
		return false
	}
	if p.LogStartOffset >= 0 {
		c.w.started(place{c.topic, p.Partition}, p.LogStartOffset)
	}
	if p.ErrorCode != 0 {
		delete(c.nearest, p.Partition)
	}
	switch err := kerr.ErrorForCode(p.ErrorCode); {
	case err == nil:
	case errors.Is(err, kerr.OffsetOutOfRange) && (c.topic.Trimmed || c.topic.Shortened) && p.LogStartOffset > at.offset:
		c.seek(p.Partition, p.LogStartOffset)
		return true
	case errors.Is(err, kerr.OffsetOutOfRange):
		c.w.complain("client %d, which has read %s-%d up to %d, is told that this is out of range: the log is from %d to %d",
			c.client.Number, c.topic.Name, p.Partition, at.offset, p.LogStartOffset, p.HighWatermark)
		return false
	case kerr.IsRetriable(err):
		c.w.refused(err)
		c.client.moved(c.topic.Name, p.Partition, p.CurrentLeader.LeaderID, p.CurrentLeader.LeaderEpoch)
		return false
	default:
		c.w.complain("fetching %s-%d: %v", c.topic.Name, p.Partition, err)
		return false
	}
	if p.DivergingEpoch.EndOffset >= 0 {
		c.w.complain("client %d, which has read %s-%d up to %d in epoch %d, is told that epoch %d ends at %d: what it read was taken back",
			c.client.Number, c.topic.Name, p.Partition, at.offset, at.epoch, p.DivergingEpoch.Epoch, p.DivergingEpoch.EndOffset)
		c.seek(p.Partition, p.DivergingEpoch.EndOffset)
		return false
	}
	if p.PreferredReadReplica >= 0 {
		c.nearest[p.Partition] = p.PreferredReadReplica
		return true
	}
	read := c.records
	if c.committed != nil {
		read = c.committedRecords
	}
	if err := read(p, at); err != nil {
		c.w.complain("client %d reads %s-%d at %d: %v", c.client.Number, c.topic.Name, p.Partition, at.offset, err)
		return false
	}
	// There is no start time, so the answer is not compared with what others saw. If a
	// leader was deposed without knowing it, or has just begun, its high watermark may be
	// behind. Answers of ListOffsets are compared with this one later.
	c.w.history.Append(history.Op{
		Kind: history.End, Client: c.client.Number, Topic: c.topic.Name, Partition: p.Partition, Offset: p.HighWatermark,
	})
	return true
}

// records handles the records in an answer.
func (c *consumer) records(p *kmsg.FetchResponseTopicPartition, at *position) error {
	return c.batches(p, at, func(h *record.Header, batch []byte) error {
		if h.IsControl() {
			return nil
		}
		for r, err := range record.Records(batch, record.Limits{}) {
			if err != nil {
				return err
			}
			offset := h.RecordOffset(r)
			if offset < at.offset {
				continue
			}
			c.w.history.Append(history.Op{
				Kind: history.Fetch, Client: c.client.Number, Topic: c.topic.Name, Partition: p.Partition,
				Offset: offset, Value: history.ParsePayload(r.Value),
			})
		}
		c.w.made("records read", place{c.topic, p.Partition})
		return nil
	})
}

// batches calls visit with each batch in an answer, and moves the position behind it.
func (c *consumer) batches(p *kmsg.FetchResponseTopicPartition, at *position, visit func(h *record.Header, batch []byte) error) error {
	for rest := p.RecordBatches; len(rest) > 0; {
		h, err := record.ParseHeader(rest)
		if err != nil {
			return err
		}
		if len(rest) < h.Bytes() {
			return nil // the batch is cut off, because the limit was reached
		}
		batch := rest[:h.Bytes()]
		rest = rest[h.Bytes():]
		if _, err := record.Verify(batch); err != nil {
			return err
		}
		if h.NextOffset() > p.HighWatermark {
			return fmt.Errorf("a batch ends at %d, and the high watermark is %d", h.NextOffset(), p.HighWatermark)
		}
		if err := visit(&h, batch); err != nil {
			return err
		}
		if c.w.isCopy() {
			c.w.mirroring.seen.noteRead(place{c.topic, p.Partition}, &h)
		}
		if at.epoch != h.LeaderEpoch || c.rng.IntN(8) == 0 {
			c.w.history.Append(history.Op{
				Kind: history.Epoch, Client: c.client.Number, Topic: c.topic.Name, Partition: p.Partition,
				Offset: h.BaseOffset, To: int64(h.LeaderEpoch),
			})
		}
		at.offset = max(at.offset, h.NextOffset())
		at.epoch = h.LeaderEpoch
	}
	return nil
}

// readAll reads everything when nothing more is written, and records that this was all.
func (c *consumer) readAll(ctx context.Context) error {
	c.maxMs = 0
	for number := range c.topic.Partitions {
		start, end, err := c.bounds(ctx, number)
		if err != nil {
			return err
		}
		c.seek(number, start)
		for c.at[number].offset < end {
			leader, err := c.client.leader(ctx, c.topic.Name, number)
			if err == nil && c.fetch(ctx, leader.leader, []int32{number}) {
				continue
			}
			if !wait.For(ctx, 50*time.Millisecond) {
				return fmt.Errorf("read %s-%d: %d of %d: %w", c.topic.Name, number, c.at[number].offset, end, ctx.Err())
			}
		}
		c.w.history.Append(history.Op{
			Kind: history.Final, Client: c.client.Number, Topic: c.topic.Name, Partition: number, Offset: start, To: end,
		})
	}
	return nil
}

// bounds returns the log's start and end. It asks until the leader tells them.
func (c *consumer) bounds(ctx context.Context, number int32) (start, end int64, err error) {
	for {
		start, err = c.w.listOffset(ctx, c.client, place{c.topic, number}, earliest)
		if err == nil {
			end, err = c.w.listOffset(ctx, c.client, place{c.topic, number}, latest)
		}
		if err == nil {
			return start, end, nil
		}
		if !wait.For(ctx, 50*time.Millisecond) {
			return 0, 0, fmt.Errorf("ask for the bounds of %s-%d: %w", c.topic.Name, number, err)
		}
	}
}
