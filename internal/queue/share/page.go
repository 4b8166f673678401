package share

import (
	"sync"

	"github.com/fanfold/fanfold/internal/queue/spill"
)

// sizes are the limits at which states go from memory into pages. Tests make them smaller.
var sizes = struct {
	pageBatches int // a page is filled with that many batches
	pageBytes   int // or with that many bytes of them
	openLeaves  int // of a Stored
	liveRuns    int // a Partition folds runs when it has that many more than after the last time
	fewestRuns  int // fewer neighbours are not worth a page
	window      int // a run is taken out of its page with that many neighbours on each side
	line        int // runs whose dead letters have numbers
}{pageBatches: 512, pageBytes: 32 << 10, openLeaves: 4, liveRuns: 2048, fewestRuns: 8, window: 4, line: 1000}

// page is neighbouring batches, packed, with what one has to know to leave them packed. It never
// changes, so a Stored, its snapshots and a Partition can share it.
type page struct {
	first, last int64
	tally
	due  int64 // the earliest NotBefore of its available records, in Unix milliseconds; 0: none
	data *spill.Page
}

// tally adds up batches.
type tally struct {
	// Records. Those between the batches are available, and have never been delivered.
	finished, archiving int64
	held                int64 // available at a later time
	blocked             int64 // available, not held, and behind another record with their key
	tried               int64 // available, not held, and delivered before

	// Batches.
	batches      int
	bytes        int // about what they take when they are packed
	active       int // with an owner, a transaction or the number of a dead letter
	transactions int
	retries      int // held after a failed delivery
}

// About what a batch takes without its texts: packed, and as a Batch.
const (
	batchBytes  = 8
	batchMemory = 160
)

func (b *Batch) bytes() int { return batchBytes + len(b.Reason) + len(b.Owner) + len(b.Transaction.ID) }

// count adds a batch, or takes it away with -1.
func (t *tally) count(b *Batch, times int) {
	records := int64(times) * (b.Last - b.First + 1)
	t.batches += times
	t.bytes += times * b.bytes()
	if b.Owner != "" || b.Transaction.ID != "" || b.Letter != 0 {
		t.active += times
	}
	if b.Transaction.ID != "" {
		t.transactions += times
	}
	switch {
	case b.Status.finished():
		t.finished += records
	case b.Status == Archiving:
		t.archiving += records
	case !b.NotBefore.IsZero():
		if t.held += records; b.Deliveries > 0 {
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

// add adds another tally, or takes it away with -1.
func (t *tally) add(u *tally, times int) {
	n := int64(times)
	t.finished += n * u.finished
	t.archiving += n * u.archiving
	t.held += n * u.held
	t.blocked += n * u.blocked
	t.tried += n * u.tried
	t.batches += times * u.batches
	t.bytes += times * u.bytes
	t.active += times * u.active
	t.transactions += times * u.transactions
	t.retries += times * u.retries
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

// pack makes a page of batches. There is at least one.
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
