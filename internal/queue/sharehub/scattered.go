package sharehub

import (
	"cmp"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
)

// scattered collects the record batches that a take needs besides the part of the log that was read for it.
// When keys take turns, their next records lie all over the log. An answer to Kafka's fetch has room for
// one part only, but a lease gets copies of its records, so they may come from anywhere.
type scattered struct {
	p       *Partition
	room    int // in bytes
	batches []scatteredBatch
}

type scatteredBatch struct {
	first, last int64
	records     log.Range
}

// find is share.Limits.Find. If a record cannot be read, it is left to the next take, which begins with it
// and reports why. The caller holds mu.
func (s *scattered) find(offset int64) (last int64, ok bool) {
	for _, b := range s.batches {
		if b.first <= offset && offset <= b.last {
			return b.last, true
		}
	}
	end := s.p.stableEnd()
	if offset >= end || s.room <= 0 {
		return 0, false
	}
	k := scanPool.Get().(*logScan)
	defer scanPool.Put(k)
	records, err := s.p.find(k, offset, offset, &Fetch{MaxBytes: partBytes, Limits: share.Limits{MaxRecords: 1}}, true)
	if err != nil {
		return 0, false
	}
	s.room -= k.bytes()
	if len(k.reading.Batches) == 0 || k.reading.Batches[0].First > offset || s.room < 0 {
		records.Release()
		return 0, false
	}
	b := &k.reading.Batches[0]
	last = min(b.Last, end-1)
	s.batches = append(s.batches, scatteredBatch{b.First, last, records.Part(k.begins[0], k.bytes())})
	return last, true
}

// acquire locks records for a fetch, and returns them. It takes over the reference of records, which is the
// part of the log that k describes. The caller holds mu.
func (p *Partition) acquire(now time.Time, f *Fetch, limits share.Limits, k *logScan, records log.Range) (t Taken) {
	var others *scattered
	if f.lease && !f.Holder {
		others = &scattered{p: p, room: f.MaxBytes - k.bytes()}
		limits.Find = others.find
	}
	t.Deliveries, t.Records = p.mu.share.Acquire(now, f.Member, k.reading, limits), records
	if others != nil {
		t.before, t.after = others.around(k.reading.From)
	}
	if len(t.Deliveries) == 0 {
		t.Release()
		return Taken{}
	}
	if limits.SameKey && !slices.IsSortedFunc(t.Deliveries, byOffset) {
		t.ByKey = slices.Clone(t.Deliveries)
		slices.SortFunc(t.Deliveries, byOffset)
	}
	p.measure(now, f.Member, 0)
	t.Records, t.at = k.part(records, t.Deliveries), p.delivered(f, t.Deliveries)
	if t.Records.Len() > 0 {
		p.sample(now, k, records, t.Deliveries[0])
	}
	return t
}

func byOffset(a, b share.Delivery) int { return cmp.Compare(a.First, b.First) }

// around returns the batches that begin below an offset, and the others, both in the order of the log.
func (s *scattered) around(offset int64) (before, after []log.Range) {
	slices.SortFunc(s.batches, func(a, b scatteredBatch) int { return cmp.Compare(a.first, b.first) })
	for _, b := range s.batches {
		if b.first < offset {
			before = append(before, b.records)
		} else {
			after = append(after, b.records)
		}
	}
	return before, after
}

// Parts yields the parts of the log that have the deliveries, in order.
func (t *Taken) Parts(yield func(log.Range) bool) {
	for _, parts := range [][]log.Range{t.before, {t.Records}, t.after} {
		for _, part := range parts {
			if !yield(part) {
				return
			}
		}
	}
}

// Release releases all parts.
func (t *Taken) Release() {
	for part := range t.Parts {
		part.Release()
	}
}
