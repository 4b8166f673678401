package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// Each fetch asks a source broker for that broker's share of bufferBytes, clamped to these limits.
	minFetchBytes = 1 << 20
	maxFetchBytes = 4 << 20

	fetchWait = 500 * time.Millisecond
	// fetchTimeout is long enough to receive a full response over a slow link.
	fetchTimeout = time.Minute
	// After a response smaller than smallFetchBytes, a fetcher sleeps for pausePerPartition per partition, because every
	// fetch request has to list all partitions.
	smallFetchBytes   = 64 << 10
	pausePerPartition = 100 * time.Microsecond
)

// fetchTarget is a snapshot of a partition, taken when its fetch request was built.
type fetchTarget struct {
	*partition
	generation uint64
	cursor     cursor
	epoch      int32
	diverged   error
}

// fetchFrom reads the partitions that a broker of the source leads, until ctx ends.
func (c *copier) fetchFrom(ctx context.Context, node int32) {
	for ctx.Err() == nil {
		partitions := c.ledBy(node)
		if len(partitions) == 0 {
			wait.For(ctx, idlePause)
		} else if c.fetch(ctx, node, partitions) < smallFetchBytes {
			wait.For(ctx, time.Duration(len(partitions))*pausePerPartition)
		}
	}
}

// ledBy returns the partitions to fetch from a broker, longest-waiting first. The order matters because the broker
// fills its response in that order, and only the first partition may exceed the size limits.
func (c *copier) ledBy(node int32) (partitions []fetchTarget) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range c.each {
		if p.copying && p.from.node == node {
			partitions = append(partitions, fetchTarget{p, p.generation, p.cursor, p.from.epoch, p.diverged})
		}
	}
	slices.SortFunc(partitions, func(a, b fetchTarget) int {
		return cmp.Or(cmp.Compare(a.served, b.served), cmp.Compare(a.name, b.name), cmp.Compare(a.number, b.number))
	})
	return partitions
}

// fetchRequest fetches committed records by topic name. It uses version 12, because all brokers since Kafka 2.8 support
// that version but not all have topic ids. A recreated topic is detected by its leader epochs, or at the next metadata
// refresh.
type fetchRequest struct{ *kmsg.FetchRequest }

func (fetchRequest) MaxVersion() int16 { return 12 }

func newFetchRequest(maxBytes int) fetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.IsolationLevel = stableEnd.isolation
	req.MaxBytes = int32(maxBytes)
	return fetchRequest{req}
}

func (r fetchRequest) add(p topicPartition, from int64, epoch, maxBytes int32) {
	if len(r.Topics) == 0 || r.Topics[len(r.Topics)-1].Topic != p.topic {
		r.Topics = append(r.Topics, kmsg.FetchRequestTopic{Topic: p.topic})
	}
	one := kmsg.NewFetchRequestTopicPartition()
	one.Partition = p.partition
	one.FetchOffset = from
	one.CurrentLeaderEpoch = epoch
	one.PartitionMaxBytes = maxBytes
	t := &r.Topics[len(r.Topics)-1]
	t.Partitions = append(t.Partitions, one)
}

// fetchAt sends a fetch, and returns the responses by partition.
func (c *cluster) fetchAt(ctx context.Context, node int32, req fetchRequest) (map[topicPartition]*kmsg.FetchResponseTopicPartition, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	answer, err := c.Broker(int(node)).Request(ctx, req)
	if err != nil {
		return nil, c.explain(ctx, err)
	}
	resp := answer.(*kmsg.FetchResponse)
	answers := map[topicPartition]*kmsg.FetchResponseTopicPartition{}
	for i := range resp.Topics {
		t := &resp.Topics[i]
		for j := range t.Partitions {
			answers[topicPartition{t.Topic, t.Partitions[j].Partition}] = &t.Partitions[j]
		}
	}
	return answers, c.responseError(resp.ErrorCode, nil, "read the topics")
}

// fetchOne returns the response with the batch at an offset.
func (c *cluster) fetchOne(ctx context.Context, node int32, p topicPartition, at int64) (*kmsg.FetchResponseTopicPartition, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	req := newFetchRequest(1)
	req.add(p, at, -1, 1)
	answers, err := c.fetchAt(ctx, node, req)
	if err != nil {
		return nil, err
	}
	if answers[p] == nil {
		return nil, fmt.Errorf("%s is delaying its response, as it does when a quota is exceeded", c.title)
	}
	return answers[p], c.responseError(answers[p].ErrorCode, nil, "read topic "+p.topic)
}

func (c *copier) fetchBytes() int {
	bytes := min(max(bufferBytes/max(len(c.source.layout.Load().nodes), 1), minFetchBytes), maxFetchBytes)
	if c.limiter != nil {
		return min(bytes, max(c.limiter.Burst(), smallFetchBytes))
	}
	return bytes
}

// fetch sends one fetch request and passes the batches to the writers. It returns the number of bytes received.
func (c *copier) fetch(ctx context.Context, node int32, partitions []fetchTarget) (bytes int) {
	most := c.fetchBytes()
	req := newFetchRequest(most)
	req.MinBytes = 1
	req.MaxWaitMillis = int32(fetchWait.Milliseconds())
	for i := range partitions {
		a := &partitions[i]
		req.add(a.topicPartition(), a.cursor.next, a.epoch, int32(max(most/len(partitions), min(most, minFetchBytes))))
	}
	answers, err := c.source.fetchAt(ctx, node, req)
	var outside []topicPartition
	for i := range partitions {
		if answer := answers[partitions[i].topicPartition()]; answer != nil {
			bytes += len(answer.RecordBatches)
			if partitions[i].cursor.isOutOfRange(answer) {
				outside = append(outside, partitions[i].topicPartition())
			}
		}
	}
	// An out-of-range response does not include the log start offset, and its end offset may come from a follower or a
	// newly elected leader. So ask for both offsets.
	starts := c.source.offsetsAt(ctx, node, logStart, outside)
	ends := c.source.offsetsAt(ctx, node, highWatermark, outside)
	buffer, ok := c.reserve(ctx, bytes)
	if !ok {
		return bytes
	}
	defer buffer.release()
	for i := range partitions {
		a := &partitions[i]
		switch answer := answers[a.topicPartition()]; {
		case err != nil:
			c.queueWrite(a, nil, err)
		case answer != nil: // Kafka omits all partitions when it throttles
			piece, err := c.prepareWrite(a, answer, starts[a.topicPartition()], ends[a.topicPartition()])
			piece.buffer = buffer
			c.queueWrite(a, piece, err)
		}
	}
	return bytes
}

// reserve waits until the rate limit and the buffer admit a response of this size. ok is false if ctx ends first.
func (c *copier) reserve(ctx context.Context, bytes int) (_ *buffer, ok bool) {
	for left := bytes; c.limiter != nil && left > 0; left -= c.limiter.Burst() {
		if c.limiter.WaitN(ctx, min(left, c.limiter.Burst())) != nil {
			return nil, false
		}
	}
	b := &buffer{of: c.buffer, bytes: int64(min(bytes, bufferBytes))}
	b.users.Store(1)
	return b, c.buffer.Acquire(ctx, b.bytes) == nil
}

// isOutOfRange reports whether a response shows that the cursor is before the start or after the end of the source's
// log.
func (c *cursor) isOutOfRange(answer *kmsg.FetchResponseTopicPartition) bool {
	return answer.ErrorCode == kerr.OffsetOutOfRange.Code || answer.ErrorCode == 0 && answer.HighWatermark < c.end
}

// prepareWrite converts one partition's response to a pendingWrite, and advances a.cursor. start and end are the bounds
// of the source's log, and are used only if the cursor is out of range.
func (c *copier) prepareWrite(a *fetchTarget, answer *kmsg.FetchResponseTopicPartition, start, end offset) (_ *pendingWrite, err error) {
	next := &pendingWrite{partition: a.partition, generation: a.generation}
	if a.cursor.isOutOfRange(answer) {
		compared := a.cursor.verified()
		next.loss, err = a.cursor.skipTo(start, end, a.number)
		if err == nil && a.diverged != nil { // the source has only deleted the records that differ
			return &pendingWrite{}, a.diverged
		}
		if err == nil && !compared && c.isRestored(a.name) {
			return &pendingWrite{}, fmt.Errorf("%w: %w", errNothingToCompare, errDiverged)
		}
		return next, err
	}
	if err := c.source.responseError(answer.ErrorCode, nil, "read topic "+a.name); err != nil {
		return next, err
	}
	next.batches, err = a.cursor.convert(answer)
	next.atEnd = a.cursor.next >= answer.LastStableOffset
	if a.cursor.verified() {
		next.start = min(answer.LogStartOffset, a.cursor.end, c.keepFrom(a.topicPartition()))
	}
	return next, err
}

// skipTo moves an out-of-range cursor to the start of the source's log. The loss is nil if all earlier records
// were copied.
func (c *cursor) skipTo(start, end offset, partition int32) (loss *mirrorwire.Loss, _ error) {
	switch err := cmp.Or(start.err, end.err); {
	case err != nil:
		return nil, err
	case end.at < c.end:
		return nil, c.rolledBackError(end.at)
	case start.at <= c.next:
		return nil, fmt.Errorf("the source does not serve offset %d yet", c.next)
	}
	if from := max(c.end, c.next); from < start.at {
		loss = &mirrorwire.Loss{Partition: partition, From: from, To: start.at}
	}
	c.next = start.at
	return loss, nil
}

// queueWrite passes next, which may be nil, to the partition's writer. It then pauses the partition if err is not
// nil.
func (c *copier) queueWrite(a *fetchTarget, next *pendingWrite, err error) {
	target := c.target.layout.Load()
	c.mu.Lock()
	defer c.mu.Unlock()
	p := a.partition
	if p.generation != a.generation || !p.copying {
		return
	}
	if a.cursor.next != p.cursor.next {
		c.mu.served++
		p.served = c.mu.served
	}
	p.cursor = a.cursor
	if p.cursor.verified() {
		p.verifiedAt = time.Now()
	}
	if next != nil {
		if next.start <= p.start {
			next.start = 0
		}
		p.start = max(p.start, next.start)
	}
	switch w := c.mu.writers[p.targetLeader(target).node]; {
	case next == nil || next.isEmpty():
		if err == nil && p.cursor.verified() && p.stored == p.cursor.end && next.atEnd {
			p.succeed()
		}
	case w == nil:
		c.failAt(c.target, p, errors.New("this cluster has no leader for it"))
	default:
		w.queue(next)
	}
	if err != nil {
		c.failAt(c.source, p, err)
	}
}
