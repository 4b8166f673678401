package client

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// laneItem is a message that a lane has not finished yet.
type laneItem struct {
	record  *kgo.Record
	message *Message
	failed  bool      // its handler has reported a failure, so it is redelivered alone
	due     time.Time // when its backoff ends, by the reader's clock
}

// handle works on records until all are finished, and marks what may be committed. It returns false if the lane ends
// before that.
func (l *lane) handle(records []*kgo.Record) bool {
	items := make([]laneItem, 0, len(records))
	for _, r := range records {
		if !r.Attrs.IsControl() {
			items = append(items, laneItem{record: r, message: new(delivered(r, &incoming{source: &l.logSource, at: r.Offset}))})
		}
	}
	for len(items) > 0 {
		finished, ok := l.attempt(nextBatch(items))
		if finished > 0 {
			l.reader.kafka.MarkCommitRecords(items[finished-1].record)
		}
		if !ok {
			return false
		}
		items = items[finished:]
	}
	if last := records[len(records)-1]; last.Attrs.IsControl() {
		l.reader.kafka.MarkCommitRecords(last)
	}
	return true
}

// nextBatch returns the first items. One that has failed goes alone, so that one bad message cannot make a whole batch
// fail again.
func nextBatch(items []laneItem) []laneItem {
	n := 1
	for n < len(items) && !items[0].failed && !items[n].failed {
		n++
	}
	return items[:n]
}

// attempt calls the handler once, and returns how many of the first items are finished. ok is false if the lane ends.
//
// Nothing after the first failure is finished, even if the handler has acknowledged it, because the later messages of a key
// must be written again after the retry.
func (l *lane) attempt(batch []laneItem) (finished int, ok bool) {
	clock := l.reader.clock
	if batch[0].failed && !clock.Until(l.ctx, batch[0].due) {
		return 0, false
	}
	skipped := clock.Skipped() // a test may advance the clock as soon as it has seen the handler fail
	if !l.call(batch) {
		return 0, false
	}
	for finished < len(batch) && batch[finished].message.in.verdict().kind == accept {
		finished++
	}
	if finished == len(batch) {
		return finished, true
	}
	first := &batch[finished]
	if said := first.message.in.verdict(); said.kind == reject {
		if !l.deadLetter(first.message.in, first.record, said.reason) {
			return finished, false
		}
		finished++
	}
	now := time.Now().Add(skipped)
	for i := finished; i < len(batch); i++ {
		l.prepareRedelivery(&batch[i], now)
	}
	return finished, true
}

// prepareRedelivery applies the verdict of an item that is not finished. Only a failure of its own counts as an attempt.
// All backoffs count from now, so the messages of a failed batch wait together.
func (l *lane) prepareRedelivery(item *laneItem, now time.Time) {
	in := item.message.in
	said := in.verdict()
	item.failed = said.kind != accept && said.kind != unfinished
	if said.kind != release {
		in.tries--
	}
	delay := said.delay
	if said.kind == release && delay <= 0 { // a consumer group has no backoff to leave it to
		delay = l.reader.o.Backoff(int(in.tries))
		if delay <= 0 {
			delay = streamBackoff(int(in.tries))
		}
	}
	item.due = now.Add(delay)
}

// call runs the handler, which gives each message a verdict. It returns false if the lane ends before the handler can
// start.
func (l *lane) call(batch []laneItem) bool {
	select {
	case l.reader.slots <- struct{}{}:
	case <-l.ctx.Done():
		return false
	}
	defer func() { <-l.reader.slots }()
	lease := l.reader.membership.await(l.ctx)
	if lease == nil {
		return false
	}
	messages := make([]*Message, len(batch))
	for i, item := range batch {
		messages[i] = item.message
		item.message.in.tries++
		item.message.in.said = nil
		item.message.in.state.Store(held)
	}
	// The handler gets a goroutine of its own, because it may call runtime.Goexit.
	over := make(chan struct{})
	go func() {
		defer close(over)
		l.reader.handler(lease, messages)
	}()
	<-over
	return true
}
