package partition

import (
	"math"
	"slices"
	"sort"
	"time"

	"github.com/fanfold/fanfold/protocol/record"
)

// none stands for no offset and for no epoch.
const none = -1

// openTransaction is a transaction whose marker is not committed.
type openTransaction struct {
	producerID int64
	first      int64 // offset of its first record
	began      int64 // milliseconds, by this replica's clock
}

// abortedTransaction is a transaction whose records nobody should see.
type abortedTransaction struct {
	producerID int64
	first      int64 // offset of its first record
	marker     int64 // offset of its marker
	stable     int64 // no transaction that ended later begins before it
}

// transactions is what the committed entries say about transactions. All replicas apply the
// same entries, so all know the same. Elements of aborted are never changed in place, because
// readers keep the slice.
type transactions struct {
	open    []openTransaction    // by first offset
	aborted []abortedTransaction // by marker
}

// begin notes a transaction's first batch.
func (t *transactions) begin(producerID, first, now int64) {
	t.open = append(t.open, openTransaction{producerID, first, now})
}

// end notes the marker of an open transaction.
func (t *transactions) end(producerID, marker int64, commit bool) {
	i := slices.IndexFunc(t.open, func(o openTransaction) bool { return o.producerID == producerID })
	first := t.open[i].first
	t.open = slices.Delete(t.open, i, i+1)
	if !commit {
		t.aborted = append(t.aborted, abortedTransaction{producerID, first, marker, min(t.firstOpen(), marker+1)})
	}
}

// firstOpen is the first offset of the earliest open transaction.
func (t *transactions) firstOpen() int64 {
	if len(t.open) == 0 {
		return math.MaxInt64
	}
	return t.open[0].first
}

// trim forgets aborted transactions whose markers are below an offset.
func (t *transactions) trim(offset int64) {
	n := abortedFrom(t.aborted, offset)
	if t.aborted = t.aborted[n:]; len(t.aborted) == 0 {
		t.aborted = nil
	} else if n > len(t.aborted) {
		t.aborted = slices.Clone(t.aborted) // gives back the memory before it
	}
}

// abortedFrom is the position of the first marker at or behind an offset.
func abortedFrom(aborted []abortedTransaction, offset int64) int {
	return sort.Search(len(aborted), func(i int) bool { return aborted[i].marker >= offset })
}

// abortedWithin calls found for each aborted transaction that may have records from offset
// from on and below end.
func abortedWithin(aborted []abortedTransaction, from, end int64, found func(*abortedTransaction)) {
	for i := abortedFrom(aborted, from); i < len(aborted); i++ {
		if a := &aborted[i]; a.first < end {
			found(a)
		}
		if aborted[i].stable >= end {
			return
		}
	}
}

// defaultMaxAborted is Config.MaxAborted if that is zero.
const defaultMaxAborted = 4 << 20

// applyTransactional takes note of a committed batch of a transaction. The caller holds mu.
func (p *Partition) applyTransactional(h *record.Header, now int64) {
	if pr := p.mu.producers.byID[h.ProducerID]; pr.first == none {
		pr.first = h.BaseOffset
		p.mu.transactions.begin(pr.id, h.BaseOffset, now)
		p.transactional.Store(true)
		p.noteUnstable()
	}
}

// applyMarker takes note of a committed marker. The caller holds mu.
func (p *Partition) applyMarker(h *record.Header, records []byte, now int64) {
	m, ok := record.ParseMarker(h, records)
	if !ok || !h.HasProducer() { // the markers of a mirror only stand for offsets
		return
	}
	pr := p.mu.producers.mark(&m, h, now)
	if pr == nil || pr.first == none {
		return
	}
	pr.first = none
	p.mu.transactions.end(pr.id, h.BaseOffset, m.Commit)
	p.noteUnstable()
}

// noteUnstable publishes where the earliest open transaction begins. If a log is applied again
// after a failure, more of it was known before than now. Until that is reached, everything behind
// counts as undecided. The caller holds mu.
func (p *Partition) noteUnstable() {
	first := p.mu.transactions.firstOpen()
	if p.run.hw < p.hw.Load() && p.transactional.Load() {
		first = min(first, p.run.hw)
	}
	p.unstable.Store(first)
}

// restoreTransactions takes the transactions of a snapshot, before its high watermark is shown.
// The caller holds mu.
func (p *Partition) restoreTransactions(t transactions) {
	p.mu.transactions = t
	if len(t.open)+len(t.aborted) > 0 {
		p.transactional.Store(true)
	}
	p.run.again = p.run.hw < p.hw.Load()
	p.noteUnstable()
}

// appliedAgain publishes that offset again, after more of a log was applied again.
func (p *Partition) appliedAgain() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.run.again = p.run.hw < p.hw.Load()
	p.noteUnstable()
}

// stableBelow is the last stable offset for a high watermark that was read before. Below it
// all transactions are decided.
func (p *Partition) stableBelow(hw int64) int64 {
	return min(hw, max(p.unstable.Load(), p.logStart.Load()))
}

// LastStableOffset is the offset below which every transaction is committed or aborted. It is
// the high watermark if no transaction is open.
func (p *Partition) LastStableOffset() int64 { return p.stableBelow(p.hw.Load()) }

// OpenTransactions returns how many transactions are open, and since when the earliest is. It
// holds up the readers of committed records.
func (p *Partition) OpenTransactions() (n int, since time.Time) {
	if p.unstable.Load() == math.MaxInt64 {
		return 0, time.Time{}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if n = len(p.mu.transactions.open); n > 0 {
		since = time.UnixMilli(p.mu.transactions.open[0].began)
	}
	return n, since
}

// decided returns the last stable offset for a high watermark that was read before, and the
// aborted transactions by marker. All that have records below that offset are there. They are
// read together, because a log that is applied again knows fewer for a while.
func (p *Partition) decided(hw int64) (stable int64, aborted []abortedTransaction) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.stableBelow(hw), p.mu.transactions.aborted
}

// isAborted reports whether a record of a producer belongs to an aborted transaction.
func isAborted(aborted []abortedTransaction, producerID, offset int64) (found bool) {
	abortedWithin(aborted, offset, offset+1, func(a *abortedTransaction) { found = found || a.producerID == producerID })
	return found
}
