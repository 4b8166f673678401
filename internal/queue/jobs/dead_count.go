package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Only its headers show which queue a dead letter came from, so counting dead letters by queue means reading them.

// MostCounted limits how much of a dead-letter topic is counted when a queue is described.
var MostCounted = queuewire.Amount{Records: 100_000, Bytes: 64 << 20}

// maxNameBytes limits the total size of the queue names in one count, because they come from headers that any client
// can write.
const maxNameBytes = 512 << 10

// deadCountsOf asks a broker to count a topic's dead letters by source queue. If the brokers cannot do that, it
// reads the topic itself.
func deadCountsOf(ctx context.Context, c Cluster, topic string, most queuewire.Amount) queuewire.DeadCounts {
	if most.Records <= 0 || most.Bytes <= 0 || ctx.Err() != nil {
		return queuewire.DeadCounts{}
	}
	if f, err := c.Facts(ctx, holderOf(topic), Want{DeadCounts: &most}); err == nil && f.DeadCounts != nil {
		return *f.DeadCounts
	}
	return new(DeadMemo).Count(ctx, c, topic, most)
}

// deadCountOfQueue returns how many of a topic's dead letters are known to belong to q, and how many were not examined.
func deadCountOfQueue(q Queue, o queuewire.DeadCounts, total int64) (own, unread int64) {
	if i := slices.IndexFunc(o.Queues, func(n queuewire.DeadCount) bool { return n.Queue == q }); i >= 0 {
		own = o.Queues[i].Count
	}
	if o.Complete {
		return own, 0
	}
	return own, max(0, total-o.Counted.Records)
}

// DeadMemo caches the source queue of each dead letter in one topic. Records never change, so only new ones are
// read, but each count asks again which are finished. The zero value is empty. It is not safe for concurrent use.
type DeadMemo struct {
	// partitions holds the cached ranges of each partition, in offset order.
	partitions map[int32][]letterRange
}

// letterRange is a range of consecutive dead letters from the same queue.
type letterRange struct {
	first, last int64
	// bytes is the total size of their keys and values.
	bytes int64
	// queue is their source queue, or nil if these offsets have no records.
	queue *Queue
}

// Bytes returns about how much memory m takes.
func (m *DeadMemo) Bytes() (bytes int) {
	const rangeBytes, queueBytes = 32, 48
	named := map[*Queue]bool{nil: true}
	for _, ranges := range m.partitions {
		bytes += rangeBytes * cap(ranges)
		for _, s := range ranges {
			if !named[s.queue] {
				named[s.queue] = true
				bytes += queueBytes + len(s.queue.Topic) + len(s.queue.Group)
			}
		}
	}
	return bytes
}

// Count counts the topic's oldest unfinished dead letters by source queue. It stops at the given limits, or at the
// first error.
func (m *DeadMemo) Count(ctx context.Context, c Cluster, topic string, most queuewire.Amount) queuewire.DeadCounts {
	f, err := c.Facts(ctx, Queue{Topic: topic}, Want{Log: true, Rights: true})
	if err != nil || f.Unreadable {
		return queuewire.DeadCounts{}
	}
	if m.partitions == nil {
		m.partitions = map[int32][]letterRange{}
	}
	d := deadCount{memo: m, reader: recordReader{c: c, log: f.Log}, most: most, byQueue: map[Queue]*queuewire.DeadCount{}}
	err = d.countTopic(ctx)
	counts := queuewire.DeadCounts{Counted: d.counted, Complete: err == nil}
	for _, n := range d.byQueue {
		counts.Queues = append(counts.Queues, *n)
	}
	return counts
}

// deadCount is one call of DeadMemo.Count.
type deadCount struct {
	memo          *DeadMemo
	reader        recordReader
	most, counted queuewire.Amount
	byQueue       map[Queue]*queuewire.DeadCount
	nameBytes     int

	// The remaining fields describe the partition that is being counted.

	// ahead holds the cached ranges that the count has not reached yet.
	ahead []letterRange
	// seen holds the ranges that have been counted.
	seen []letterRange
}

var errNotAllCounted = errors.New("the count ends before the last dead letter")

func (d *deadCount) countTopic(ctx context.Context) error {
	c, holder := d.reader.c, holderOf(d.reader.log.Topic)
	f, err := c.Facts(ctx, holder, Want{Details: queuewire.Details{Counts: true, Partial: true}})
	if errors.Is(err, kerr.GroupIDNotFound) || err == nil && !slices.ContainsFunc(f.Partitions, hasView) {
		return d.countWholeTopic(ctx)
	} else if err != nil {
		return err
	}
	var silent error
	for _, p := range f.Partitions {
		if p.Failure != nil {
			silent = p.Failure
			continue
		}
		if err := d.countRuns(ctx, holder, p); err != nil {
			return err
		}
	}
	return silent
}

func hasView(p queuewire.Partition) bool { return p.View != nil }

// countRuns counts the unfinished records of a partition. The memo forgets the finished ones.
func (d *deadCount) countRuns(ctx context.Context, holder Queue, p queuewire.Partition) error {
	d.ahead, d.seen = d.memo.partitions[p.Partition], nil
	var runErr error
	err := EachRun(ctx, d.reader.c, holder, p.Partition, p.Start, func(run queuewire.Run) (keepGoing bool) {
		runErr = d.countSpan(ctx, Span{p.Partition, run.First, run.Last})
		return runErr == nil
	})
	if err = cmp.Or(runErr, err); err != nil { // the next count may get further
		d.seen = append(d.seen, d.ahead...)
	}
	d.memo.partitions[p.Partition] = d.seen
	return err
}

// countWholeTopic counts every record as unfinished. It is for a topic whose holder is missing or reports no job
// states.
func (d *deadCount) countWholeTopic(ctx context.Context) error {
	log, err := LogOf(ctx, d.reader.c, d.reader.log.Topic, Want{Offsets: true})
	for i := 0; err == nil && i < len(log.Partitions); i++ {
		p := log.Partitions[i]
		if err = p.Err; err == nil {
			err = d.countSpan(ctx, Span{int32(i), p.Start, p.End - 1})
		}
	}
	return err
}

func (d *deadCount) countSpan(ctx context.Context, s Span) error {
	for s.First <= s.Last {
		if d.counted.Records >= d.most.Records || d.counted.Bytes >= d.most.Bytes || d.nameBytes > maxNameBytes {
			return errNotAllCounted
		}
		next, known := d.takeCached(s)
		if !known {
			var err error
			if next, err = d.read(ctx, s.Partition, s.First); err != nil {
				return err
			}
		}
		d.add(next)
		s.First = next.last + 1
	}
	return nil
}

// takeCached takes the first records of a span out of d.ahead, as many as the limits allow.
func (d *deadCount) takeCached(s Span) (_ letterRange, known bool) {
	for len(d.ahead) > 0 && d.ahead[0].last < s.First {
		d.ahead = d.ahead[1:]
	}
	if len(d.ahead) == 0 || d.ahead[0].first > s.First {
		return letterRange{}, false
	}
	has := &d.ahead[0]
	average := has.bytes / (has.last - has.first + 1)
	n := min(s.Last, has.last) - s.First + 1
	n = min(n, d.most.Records-d.counted.Records, 1+(d.most.Bytes-d.counted.Bytes-1)/max(average, 1))
	taken := letterRange{s.First, s.First + n - 1, n * average, has.queue}
	if taken.last == has.last {
		d.ahead = d.ahead[1:]
	} else {
		has.first, has.bytes = taken.last+1, (has.last-taken.last)*average
	}
	return taken, true
}

// read reads one offset, and returns it as a letterRange.
func (d *deadCount) read(ctx context.Context, partition int32, offset int64) (letterRange, error) {
	r, err := d.reader.at(ctx, partition, offset)
	switch {
	case err != nil:
		return letterRange{}, err
	case r != nil:
		l, _ := LetterOf(r) // other records count for the zero Queue
		return letterRange{offset, offset, int64(len(r.Key) + len(r.Value)), &d.countOf(l.Queue).Queue}, nil
	case d.reader.fetched.Next <= offset: // the log has changed meanwhile
		return letterRange{}, errNotAllCounted
	}
	return letterRange{first: offset, last: offset}, nil
}

func (d *deadCount) countOf(q Queue) *queuewire.DeadCount {
	n := d.byQueue[q]
	if n == nil {
		n = &queuewire.DeadCount{Queue: q}
		d.byQueue[q] = n
		d.nameBytes += len(q.Topic) + len(q.Group)
	}
	return n
}

func (d *deadCount) add(s letterRange) {
	if s.queue != nil {
		n := d.countOf(*s.queue)
		s.queue = &n.Queue // so that the ranges of a queue share its name
		n.Count += s.last - s.first + 1
		d.counted.Records += s.last - s.first + 1
		d.counted.Bytes += s.bytes
	}
	if last := len(d.seen) - 1; last >= 0 && d.seen[last].queue == s.queue && d.seen[last].last == s.first-1 {
		d.seen[last].last = s.last
		d.seen[last].bytes += s.bytes
	} else {
		d.seen = append(d.seen, s)
	}
}
