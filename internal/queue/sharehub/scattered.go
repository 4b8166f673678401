package sharehub

import (
	"cmp"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
)

// scattered collects the record batches that a take needs besides the part of the log that was read for it. Its
// records may lie all over the log: keys take turns, and retries or the next records of ordered keys are far apart.
// A partition has one, which each take reuses. Partition.mu guards it.
type scattered struct {
	p *Partition
	// These are the methods for share.Limits. They are bound once, because that allocates.
	find   func(offset int64) (last int64, ok bool)
	readOn func(first, last int64) (share.Reading, bool)

	reading  *share.Reading   // with which the take began
	scan     *logScan         // nil until it is needed
	toClient bool             // the batches are sent as they are
	room     int              // in bytes
	span     int              // how many records readOn reads next
	cost     int              // of readOn so far; see scanBytes
	batches  []scatteredBatch // in the order of the log
}

type scatteredBatch struct {
	first, last int64
	records     log.Range
}

// maxScatteredBytes ends the search for further batches, because a take holds the partition's lock meanwhile.
const maxScatteredBytes = 4 << 20

// begin prepares for a take whose first part of the log is described by k.
func (s *scattered) begin(p *Partition, f *Fetch, k *logScan) {
	if s.p == nil {
		s.p = p
		s.find = s.findBatch
		s.readOn = s.readUnseen
	}
	s.reading = &k.reading
	s.room = min(f.MaxBytes, maxScatteredBytes) - k.bytes()
	s.span = f.Limits.MaxRecords
	s.cost = 0
	s.toClient = !f.lease
}

func (s *scattered) scanner() *logScan {
	if s.scan == nil {
		s.scan = scanPool.Get().(*logScan)
	}
	return s.scan
}

// findBatch is share.Limits.Find. If a record cannot be read, it is left to the next take, which begins with it
// and reports why.
func (s *scattered) findBatch(offset int64) (last int64, ok bool) {
	at, _ := slices.BinarySearchFunc(s.batches, offset, func(b scatteredBatch, offset int64) int { return cmp.Compare(b.last, offset) })
	if at < len(s.batches) && s.batches[at].first <= offset {
		return s.batches[at].last, true
	}
	end := s.p.stableEnd()
	if offset >= end || s.room <= 0 {
		return 0, false
	}
	k := s.scanner()
	records, err := s.p.find(k, offset, offset, &Fetch{MaxBytes: partBytes, Limits: share.Limits{MaxRecords: 1}}, true)
	if err != nil {
		return 0, false
	}
	s.room -= s.sizeOf(k)
	if len(k.reading.Batches) == 0 || k.reading.Batches[0].First > offset || s.room < 0 || s.endsReading(&k.reading.Batches[0]) {
		records.Release()
		return 0, false
	}
	if s.toClient && s.p.checkBatches(k, records) != nil {
		records.Release()
		return 0, false
	}
	b := &k.reading.Batches[0]
	last = min(b.Last, end-1)
	s.batches = slices.Insert(s.batches, at, scatteredBatch{b.First, last, records.Part(k.begins[0], k.bytes())})
	return last, true
}

// assumedRecordBytes is the size of a compressed record once a client has decompressed it, if its batch suggests less.
const assumedRecordBytes = 1 << 10

// sizeOf returns how much of the take's room the one batch of k needs. A Kafka client may decompress all batches of a
// response at once, also if it has acquired only one record of each.
func (s *scattered) sizeOf(k *logScan) int {
	if !s.toClient || !k.compressed || len(k.reading.Batches) == 0 {
		return k.bytes()
	}
	b := &k.reading.Batches[0]
	return max(k.bytes(), int(min(b.Last-b.First+1, mostSeen))*assumedRecordBytes)
}

// endsReading reports whether the take's first reading was cut off within a batch. A response must not have it twice.
func (s *scattered) endsReading(b *share.Read) bool {
	n := len(s.reading.Batches)
	return n > 0 && s.reading.Batches[n-1].First == b.First
}

// readUnseen is share.Limits.ReadOn. The result is valid until the next call of it or of findBatch.
func (s *scattered) readUnseen(first, last int64) (share.Reading, bool) {
	if first >= s.p.stableEnd() || s.room <= 0 || s.cost > scanBytes {
		return share.Reading{}, false
	}
	k := s.scanner()
	records, err := s.p.read(k, first, last, &Fetch{MaxBytes: fewBytes, Limits: share.Limits{MaxRecords: s.span}}, true)
	if err != nil { // the next take reports it
		return share.Reading{}, false
	}
	records.Release()
	s.cost += k.bytes() + seeBytes*int(k.reading.To-first)
	s.span = min(2*s.span, mostSeen)
	return k.reading, k.reading.To > first
}

// finish returns the batches that have deliveries: those before the take's first reading, and those after it.
func (s *scattered) finish(deliveries []share.Delivery) (before, after []log.Range) {
	for _, b := range s.batches {
		switch {
		case !delivers(deliveries, b.first, b.last):
			b.records.Release()
		case b.first < s.reading.From:
			before = appendPart(before, b.records)
		default:
			after = appendPart(after, b.records)
		}
	}
	if s.scan != nil {
		scanPool.Put(s.scan)
	}
	s.scan = nil
	s.batches = nil
	s.reading = nil
	return before, after
}

// appendPart adds a part of the log to parts, and joins it to the last one if they are neighbours.
func appendPart(parts []log.Range, next log.Range) []log.Range {
	if n := len(parts) - 1; n >= 0 {
		if joined, ok := parts[n].Join(next); ok {
			parts[n] = joined
			return parts
		}
	}
	return append(parts, next)
}

// delivers reports whether deliveries, which ascend, have a record from first to last.
func delivers(deliveries []share.Delivery, first, last int64) bool {
	i, _ := slices.BinarySearchFunc(deliveries, first, func(d share.Delivery, offset int64) int { return cmp.Compare(d.Last, offset) })
	return i < len(deliveries) && deliveries[i].First <= last
}

// acquire locks records for a fetch, and returns them. It takes over the reference of records, which is the
// part of the log that k describes. The caller holds mu.
func (p *Partition) acquire(now time.Time, f *Fetch, limits share.Limits, k *logScan, records log.Range) (t Taken) {
	others := &p.mu.scattered
	others.begin(p, f, k)
	limits.MaxRecords = int(min(int64(limits.MaxRecords), p.fitting(f, k)))
	limits.Find = others.find
	limits.ReadOn = others.readOn
	t.Deliveries = p.mu.share.Acquire(now, f.Member, k.reading, limits)
	if limits.SameKey && !slices.IsSortedFunc(t.Deliveries, byOffset) {
		t.ByKey = slices.Clone(t.Deliveries)
		slices.SortFunc(t.Deliveries, byOffset)
	}
	t.before, t.after = others.finish(t.Deliveries)
	if len(t.Deliveries) == 0 {
		records.Release()
		return Taken{}
	}
	p.measure(now, f.Member, 0)
	t.KeepsResults = p.mu.config.KeepsResults
	t.StoresLocks = p.mu.config.ReplaceFor > 0 // after a crash, a running job would count as waiting, and be replaced
	t.LossLimit = p.mu.share.LossLimit(&limits.Worker)
	t.AckMode = p.ackMode(&t)
	t.main = k.part(records, t.Deliveries)
	t.at = p.delivered(f, t.Deliveries)
	if t.main.Len() > 0 {
		p.sample(now, k, records, t.Deliveries[0])
	}
	return t
}

func byOffset(a, b share.Delivery) int { return cmp.Compare(a.First, b.First) }

// Parts yields the parts of the log that have the deliveries, in order. They may have other batches too.
func (t *Taken) Parts(yield func(log.Range) bool) {
	for _, parts := range [...][]log.Range{t.before, {t.main}, t.after} {
		for _, part := range parts {
			if !yield(part) {
				return
			}
		}
	}
}

// Bytes returns the size of all parts.
func (t *Taken) Bytes() (size int) {
	for part := range t.Parts {
		size += part.Len()
	}
	return size
}

// Release releases all parts.
func (t *Taken) Release() {
	for part := range t.Parts {
		part.Release()
	}
}
