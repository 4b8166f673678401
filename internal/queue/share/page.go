package share

import (
	"sync"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// sizes are the thresholds for packing runs and batches into pages. Tests make them smaller.
var sizes = struct {
	pageBatches  int // a page is full with that many batches
	pageBytes    int // or with that many bytes, whichever comes first
	openLeaves   int // unpacked leaves that a Stored keeps
	liveRuns     int // a Partition pages runs out after it has gained that many
	fewestRuns   int // the fewest runs that are worth a page
	window       int // pageIn also unpacks that many runs on each side
	numberedRuns int // the most runs whose dead letters have numbers
}{pageBatches: 512, pageBytes: 32 << 10, openLeaves: 4, liveRuns: 2048, fewestRuns: 8, window: 4, numberedRuns: 1000}

// page holds consecutive batches in packed form, with a summary that answers most questions without
// unpacking them. It is immutable, so a Stored, its snapshots and a Partition can share it.
type page struct {
	first, last int64
	tally
	due  int64 // the earliest NotBefore of its available records, in Unix milliseconds; 0: none
	data *spill.Page
}

// tally summarizes batches: how many records and batches are in which state.
type tally struct {
	// These count records. Records in gaps between batches are available and were never delivered.
	finished, archiving int64
	held                int64 // delayed
	snoozed             int64 // delayed by a snooze
	retrying            int64 // delayed until a retry
	byHeader            int64 // delayed by their own header
	blocked             int64 // not delayed, but behind other records
	tried               int64 // not delayed, and delivered before

	// These count batches.
	batches      int
	bytes        int // their approximate packed size
	active       int // locked, in a transaction or with a numbered dead letter; Restore unpacks their pages
	transactions int
	retries      int // in backoff after a failed delivery, or snoozed
	movedAhead   int
	withAttempts int // see Batch.HasAttempts
	historyBytes int
}

// The approximate size of a batch without its strings: packed, and as a Batch in memory.
const (
	batchBytes  = 8
	batchMemory = 240
)

func (b *Batch) bytes() int { return batchBytes + b.TextBytes() }

// TextBytes returns the size of the batch's strings.
func (b *Batch) TextBytes() int {
	return len(b.Reason) + len(b.Owner) + len(b.Transaction.ID) + len(b.History) + len(b.Attempt.Worker.Name)
}

// count adds a batch if times is 1, and subtracts it if times is -1.
func (t *tally) count(b *Batch, times int) {
	records := int64(times) * (b.Last - b.First + 1)
	t.batches += times
	t.bytes += times * b.bytes()
	if b.Owner != "" || b.Transaction.ID != "" || b.DeadLetter != 0 {
		t.active += times
	}
	if b.Transaction.ID != "" {
		t.transactions += times
	}
	if b.Cause.is(movedAhead) {
		t.movedAhead += times
	}
	if b.HasAttempts() {
		t.withAttempts += times
		t.historyBytes += times * len(b.History)
	}
	switch {
	case b.Status.finished():
		t.finished += records
	case b.Status == Archiving:
		t.archiving += records
	case !b.NotBefore.IsZero():
		t.held += records
		if isHeaderDelay(b.Deliveries, b.Cause) {
			t.byHeader += records
		}
		if b.Owner == "" && awaitsRetry(b.Deliveries, b.Cause) {
			t.retrying += records
		}
		if b.Cause.IsSnoozed() {
			t.snoozed += records
		}
		if b.Deliveries > 0 || b.Cause.IsSnoozed() {
			t.retries += times
		}
	default:
		if b.blocked {
			t.blocked += records
		}
		if b.Deliveries > 0 {
			t.tried += records
		}
	}
}

// add adds u if times is 1, and subtracts it if times is -1.
func (t *tally) add(u *tally, times int) {
	n := int64(times)
	t.finished += n * u.finished
	t.archiving += n * u.archiving
	t.held += n * u.held
	t.snoozed += n * u.snoozed
	t.retrying += n * u.retrying
	t.byHeader += n * u.byHeader
	t.blocked += n * u.blocked
	t.tried += n * u.tried
	t.batches += times * u.batches
	t.bytes += times * u.bytes
	t.active += times * u.active
	t.transactions += times * u.transactions
	t.retries += times * u.retries
	t.movedAhead += times * u.movedAhead
	t.withAttempts += times * u.withAttempts
	t.historyBytes += times * u.historyBytes
}

// available returns how many records of the page are available, now or later.
func (g *page) available() int64 { return g.last - g.first + 1 - g.finished - g.archiving }

// ready reports whether a record of the page can be acquired.
func (g *page) ready() bool { return g.available() > g.held+g.blocked }

// scratch is memory for packing and unpacking.
type scratch struct {
	batches []Batch
	bytes   []byte
}

var scratches = sync.Pool{New: func() any { return new(scratch) }}

func newScratch() *scratch {
	s := scratches.Get().(*scratch)
	s.batches = s.batches[:0]
	return s
}

// pack makes a page of batches, which must not be empty.
func (s *scratch) pack(store *spill.Store, batches []Batch) *page {
	g := &page{first: batches[0].First, last: batches[len(batches)-1].Last}
	for i := range batches {
		b := &batches[i]
		if g.count(b, 1); b.Status == Available && !b.NotBefore.IsZero() {
			if at := b.NotBefore.UnixMilli(); g.due == 0 || at < g.due {
				g.due = at
			}
		}
	}
	s.bytes = Pack(s.bytes[:0], batches)
	g.data = store.Put(s.bytes)
	return g
}

// unpack appends the batches of a page to dst.
func (s *scratch) unpack(dst []Batch, g *page) ([]Batch, error) {
	packed, err := g.data.Read(&s.bytes)
	if err != nil {
		return dst, err
	}
	return Unpack(dst, packed)
}
