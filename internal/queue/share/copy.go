package share

import (
	"iter"
	"math"
)

// A mirror keeps a copy of a partition's state in another cluster. A copy is a [Stored] whose start is always 0,
// and whose first batch covers the records below the original's start. It is therefore just a map from offsets to
// states, and any range of it can be read or replaced independently.

// Portable returns the batch without the fields that are valid only in its own cluster. A delivery that is under way
// becomes an interrupted one, because a failover is not the job's fault. Its lock becomes a delay: the worker may still be
// running, and SQS clients postpone a message by extending its lock.
func (b Batch) Portable() Batch {
	plain := Batch{First: b.First, Last: b.Last}
	if b.Status.finished() || b.Stop == Cancelled {
		plain.Status = Acknowledged
		return plain
	}
	plain.Status = b.Status
	plain.Deliveries = max(b.Deliveries, 0)
	plain.Interruptions = b.Interruptions
	plain.Cause = b.Cause &^ onHold
	plain.Reason = b.Reason
	plain.History = b.History
	plain.Losses = b.Losses
	if b.Owner != "" || b.Transaction.ID != "" {
		plain.Interruptions = min(b.Interruptions+1, MaxInterruptions)
	}
	if b.OwnDelayIsOver() && b.Cause&onHold == 0 { // otherwise the due time can be read from the record's header
		plain.NotBefore = b.NotBefore
	}
	plain.Interruptions = int8(min(int16(plain.Interruptions), plain.Deliveries))
	return plain
}

// CopyPart returns the portable state from an offset on, as packed chunks whose total size is about bytes. next is
// where the next part begins, or 0 after the last part.
func (s *Stored) CopyPart(from int64, bytes int) (chunks [][]byte, next int64) {
	if from < s.start {
		chunks = append(chunks, Pack(nil, []Batch{{First: from, Last: s.start - 1, Status: Acknowledged}}))
	}
	for from < s.End() && bytes > 0 {
		part := s.Part(from, 1)
		if len(part) == 0 {
			return chunks, 0
		}
		var portable []Batch
		for i := range part {
			if b := part[i].from(from).Portable(); b != (Batch{First: b.First, Last: b.Last}) {
				portable = append(portable, b)
			}
		}
		from = part[len(part)-1].Last + 1
		if chunk := Pack(nil, portable); len(chunk) > 0 {
			chunks = append(chunks, chunk)
			bytes -= len(chunk)
		}
	}
	if from >= s.End() {
		return chunks, 0
	}
	return chunks, from
}

// AddChunks adds a result of CopyPart to a copy.
func (s *Stored) AddChunks(chunks [][]byte) (err error) {
	var batches []Batch
	for _, chunk := range chunks {
		if batches, err = Unpack(batches[:0], chunk); err != nil {
			return err
		}
		s.Apply(State{Batches: batches})
	}
	return s.Err()
}

// FinishBelow marks all records of a copy below an offset as finished.
func (s *Stored) FinishBelow(offset int64) {
	if offset > 0 {
		s.Add(Batch{Last: offset - 1, Status: Acknowledged})
	}
}

// FirstOpen returns the first record of a copy that is not finished.
func (s *Stored) FirstOpen() (offset int64) {
	for b := range s.Batches {
		if b.First != offset || !b.Status.finished() {
			break
		}
		offset = b.Last + 1
	}
	return offset
}

// CountOpen returns how many of a copy's offsets from start up to end are not finished.
func (s *Stored) CountOpen(start, end int64) int64 {
	open := end - start
	for b := range s.Batches {
		if b.Status.finished() {
			open -= max(0, min(b.Last+1, end)-max(b.First, start))
		}
	}
	return open
}

// Cursor looks up ascending offsets in a copy, and unpacks each page only once.
type Cursor struct {
	Of   *Stored
	part []Batch
}

// At returns the batch that begins at an offset. Records without a batch are available.
func (c *Cursor) At(offset int64) Batch {
	for len(c.part) > 0 && c.part[0].Last < offset {
		c.part = c.part[1:]
	}
	if len(c.part) == 0 {
		c.part = c.Of.Part(offset, 1)
	}
	switch {
	case len(c.part) == 0:
		return Batch{First: offset, Last: math.MaxInt64 - 1}
	case c.part[0].First > offset:
		return Batch{First: offset, Last: c.part[0].First - 1}
	}
	return c.part[0].from(offset)
}

// Differences yields the ranges of records, from an offset on, in which two copies differ, with their batch in each.
func Differences(a, b *Stored, from int64) iter.Seq2[Batch, Batch] {
	return func(yield func(Batch, Batch) bool) {
		if a == b {
			return
		}
		inA := Cursor{Of: a}
		inB := Cursor{Of: b}
		for end := max(a.End(), b.End()); from < end; {
			x := inA.At(from)
			y := inB.At(from)
			x.Last = min(x.Last, y.Last)
			y.Last = x.Last
			if x != y && !yield(x, y) {
				return
			}
			from = x.Last + 1
		}
	}
}

// Reopened returns a copy of s in which the finished records that are unfinished in later take their state from
// later, as after a redrive or a rewind. It returns s itself if there are no such records.
func (s *Stored) Reopened(later *Stored) *Stored {
	result := s
	for was, is := range Differences(s, later, 0) {
		if !was.Status.finished() {
			continue
		}
		if result == s {
			result = s.Snapshot()
		}
		result.Add(is)
	}
	return result
}
