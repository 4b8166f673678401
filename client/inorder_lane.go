package client

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// lane works on the messages of a partition, in their order.
type lane struct {
	logSource
	reader *reader
	number int32
	ctx    context.Context // its end ends the lane after the message that it works on
	cancel context.CancelFunc
	over   chan struct{} // is closed when the lane has ended, and its last handler has returned
	more   chan struct{}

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
		l.reader.kafka.PauseFetchPartitions(map[string][]int32{l.reader.topic: {l.number}})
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
		l.reader.kafka.ResumeFetchPartitions(map[string][]int32{l.reader.topic: {l.number}})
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
	for {
		records := l.next()
		if records == nil || !l.handle(records) {
			return
		}
	}
}
