package client

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/wait"
)

// lane works on the messages of a partition, in their order.
type lane struct {
	logSource
	reader   *reader
	topic    string
	number   int32
	handling context.Context // of its handlers
	lose     context.CancelCauseFunc
	ctx      context.Context // its end ends the lane after the message that it works on
	cancel   context.CancelFunc
	over     chan struct{}
	more     chan struct{}

	// calling is handling, but also ends while the member may have been removed. Only run uses these.
	calling   context.Context
	interrupt context.CancelCauseFunc
	checks    *time.Ticker

	mu struct {
		sync.Mutex
		records []*kgo.Record
		bytes   int // of the records
		paused  bool
	}
}

// A lane's partition is paused while the lane is full, and resumed when it is half empty. The rest must last until the
// next fetch (streamFetchWait), so the lanes share a generous budget.
const (
	// mostWaiting is how many messages may always wait for a lane, unless a batch may have more.
	mostWaiting = 1000
	// mostWaitingBytes limits one lane, even if it has fewer messages. A batch that reaches it counts as full.
	mostWaitingBytes = 8 << 20
	// sharedWaitingBytes is divided among a reader's lanes.
	sharedWaitingBytes = 64 << 20
	// recordOverhead is roughly the memory of a kgo.Record without its contents.
	recordOverhead = 200
)

func bytesOf(records []*kgo.Record) (bytes int) {
	for _, r := range records {
		bytes += len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			bytes += len(h.Key) + len(h.Value)
		}
	}
	return bytes
}

// exceeds reports whether the lane has more than 1/parts of its capacity. A full batch fits into half of that. The
// caller holds mu.
func (l *lane) exceeds(parts int) bool {
	records := len(l.mu.records)
	share := min(mostWaitingBytes, sharedWaitingBytes/max(1, int(l.reader.laneCount.Load())))
	tooMany := records > max(mostWaiting, 2*l.reader.o.BatchSize)/parts && l.mu.bytes+records*recordOverhead > share/parts
	return tooMany || l.mu.bytes > mostWaitingBytes/parts
}

// put adds records to a lane.
func (l *lane) put(records []*kgo.Record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.records = append(l.mu.records, records...)
	l.mu.bytes += bytesOf(records)
	if !l.mu.paused && l.exceeds(1) {
		l.mu.paused = true
		l.reader.kafka.PauseFetchPartitions(map[string][]int32{l.topic: {l.number}})
	}
	select {
	case l.more <- struct{}{}:
	default:
	}
}

// take returns the next batch. If fewer than least records are waiting and more can come, it returns nil.
func (l *lane) take(least int) []*kgo.Record {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.mu.records) < least && !l.mu.paused {
		return nil
	}
	n := min(len(l.mu.records), l.reader.o.BatchSize)
	records := l.mu.records[:n:n]
	l.mu.records = l.mu.records[n:]
	l.mu.bytes -= bytesOf(records)
	if l.mu.paused && !l.exceeds(2) {
		l.mu.paused = false
		l.reader.kafka.ResumeFetchPartitions(map[string][]int32{l.topic: {l.number}})
	}
	return records
}

// next waits for a full batch, or for Options.BatchWait after the first record. It returns nil if the lane ends first.
func (l *lane) next() []*kgo.Record {
	least := l.reader.o.BatchSize
	var due <-chan time.Time
	for {
		if records := l.take(least); records != nil {
			return records
		}
		if due == nil && l.hasRecords() {
			due = time.After(l.reader.o.BatchWait)
		}
		select {
		case <-l.more:
		case <-due:
			least = 1
		case <-l.ctx.Done():
			return nil
		}
	}
}

func (l *lane) hasRecords() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.records) > 0
}

func (l *lane) run() {
	defer close(l.over)
	l.checks = time.NewTicker(membershipCheck)
	defer l.checks.Stop()
	for {
		records := l.next()
		if records == nil || !l.handle(records) {
			return
		}
	}
}

// handle works on a batch until all of it is finished, and marks what may be committed. It returns false if the lane
// ends before that.
func (l *lane) handle(records []*kgo.Record) bool {
	batch := make([]*Message, 0, len(records))
	for _, r := range records {
		if !r.Attrs.IsControl() {
			batch = append(batch, new(delivered(r, &incoming{source: &l.logSource, at: r.Offset})))
		}
	}
	if len(batch) > 0 && !l.attempt(batch) {
		return false
	}
	attempted := time.Now()
	for _, r := range records {
		if !r.Attrs.IsControl() {
			if !l.finish(batch[0], r, attempted) {
				return false
			}
			batch = batch[1:]
		}
		l.reader.kafka.MarkCommitRecords(r)
	}
	return true
}

// finish retries a message until it is accepted or rejected. It returns false if the lane ends before that. The backoff
// counts from the end of the last attempt, so the messages of a failed batch wait for it together.
func (l *lane) finish(m *Message, r *kgo.Record, attempted time.Time) bool {
	for {
		said := m.in.verdict()
		switch said.kind {
		case reject:
			return l.deadLetter(m.in, r, said.reason)
		case snooze:
			m.in.tries--
		case release:
		default:
			return true
		}
		delay := said.delay
		if delay <= 0 { // a consumer group has no backoff to leave it to
			delay = l.reader.o.Backoff(int(m.in.tries))
		}
		if delay <= 0 {
			delay = growing(int(m.in.tries))
		}
		if !wait.For(l.ctx, delay-time.Since(attempted)) || !l.attempt([]*Message{m}) {
			return false
		}
		attempted = time.Now()
	}
}

// attempt calls the handler once. It returns false if the lane ends before the handler can start.
func (l *lane) attempt(batch []*Message) bool {
	select {
	case l.reader.slots <- struct{}{}:
	case <-l.ctx.Done():
		return false
	}
	defer func() { <-l.reader.slots }()
	if !l.reader.awaitMembership(l.ctx) || l.ctx.Err() != nil {
		return false
	}
	for _, m := range batch {
		m.in.tries++
		m.in.said = nil
		m.in.state.Store(held)
	}
	if l.calling == nil || l.calling.Err() != nil {
		l.calling, l.interrupt = context.WithCancelCause(l.handling)
	}
	// The handler gets a goroutine of its own, because it may call runtime.Goexit.
	over := make(chan struct{})
	go func() {
		defer close(over)
		l.reader.handler(l.calling, batch)
	}()
	for {
		select {
		case <-over:
			return true
		case <-l.checks.C:
			if l.reader.membership.mayBeRemoved() {
				l.interrupt(ErrLost)
			}
		}
	}
}
