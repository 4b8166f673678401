package sharehub

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// lookBytes is how much of a log is read at a time to find the beginnings of batches. Of
// large batches only the headers are read.
const lookBytes = 16 << 10

// The log checks all that is read, and a member gets only the records that it asked for. So
// no more is read than recordBytes for each of them, or fewBytes if that is more, or if little
// of it may be for the group.
const (
	fewBytes    = 1 << 20
	recordBytes = 8 << 10
)

// scanBytes is how much of a log may be read in vain before others have their turn.
// A record whose key or time is noted counts as seeBytes more.
const (
	scanBytes = 8 << 20
	seeBytes  = 500
)

var lookPool = sync.Pool{New: func() any { return &look{buf: make([]byte, lookBytes)} }}

// look is what was found in the log for a member.
type look struct {
	buf     []byte
	reading share.Reading
	begins  []int // of each batch of reading, in bytes
	ends    []int
	raw     []byte        // see batch
	later   []share.Later // memory for those of the batches
	keys    []share.Keyed
}

// batch returns room for a batch of that size, until the next call.
func (k *look) batch(bytes int) []byte {
	if bytes > fewBytes {
		return make([]byte, bytes) // rare, and not kept
	}
	k.raw = slices.Grow(k.raw[:0], bytes)
	return k.raw[:bytes]
}

// places says where the record batches in a part of the log are. A partition keeps the last
// ones, because members that take few records at a time often find theirs there.
type places struct {
	from    int64     // the part has all batches from this offset on
	records log.Range // released
	aborted []protocol.AbortedTransaction
	batches []batchPlace
	looked  int // so many bytes of the part were looked at
}

type batchPlace struct {
	first, last int64
	begin, end  int  // in bytes
	none        bool // no records for the group: markers, and what aborted transactions wrote
}

// find looks for batches in r, a part of the log that begins at offset. It goes on until
// they have enough records from there on, or go beyond last.
func (s *places) find(r log.Range, aborted []protocol.AbortedTransaction, buf []byte, offset, last int64, records int) error {
	*s = places{from: offset, records: r, aborted: aborted, batches: s.batches[:0]}
	return s.findMore(r, buf, offset, last, records)
}

// findMore goes on where find ended, in the same part. The caller holds its records.
func (s *places) findMore(r log.Range, buf []byte, offset, last int64, records int) error {
	return headers(r, s.looked, buf, func(h *record.Header, pos int) (more bool) {
		none := h.IsControl() || isAborted(h, s.aborted)
		s.looked = pos + h.Bytes()
		s.batches = append(s.batches, batchPlace{h.BaseOffset, h.LastOffset(), pos, s.looked, none})
		if !none {
			records -= int(max(0, h.NextOffset()-max(h.BaseOffset, offset)))
		}
		return records > 0 && h.NextOffset() <= last
	})
}

// isAborted reports whether a batch belongs to one of the transactions.
func isAborted(h *record.Header, aborted []protocol.AbortedTransaction) bool {
	return h.IsTransactional() && slices.ContainsFunc(aborted, func(t protocol.AbortedTransaction) bool {
		return t.ProducerID == h.ProducerID && t.FirstOffset <= h.BaseOffset && h.BaseOffset < t.LastOffset
	})
}

// choose takes the batches for a member from those that were found. It reports whether
// they have enough records from offset on, or go beyond last.
func (k *look) choose(s *places, offset, last int64, records, maxBytes int) (enough bool) {
	k.reading = share.Reading{From: offset, To: offset, Batches: k.reading.Batches[:0]}
	k.begins, k.ends = k.begins[:0], k.ends[:0]
	if offset < s.from {
		return false
	}
	at, _ := slices.BinarySearchFunc(s.batches, offset, func(b batchPlace, offset int64) int { return cmp.Compare(b.last, offset) })
	for _, b := range s.batches[at:] {
		if len(k.begins) > 0 && b.end-k.begins[0] > maxBytes {
			return true
		}
		k.reading.To = b.last + 1
		if !b.none {
			k.reading.Batches = append(k.reading.Batches, share.Read{First: b.first, Last: b.last})
			k.begins, k.ends = append(k.begins, b.begin), append(k.ends, b.end)
			records -= int(b.last + 1 - max(b.first, offset))
		}
		if records <= 0 || k.reading.To > last {
			return true
		}
	}
	return false
}

// bytes returns how many bytes of the log the chosen batches have.
func (k *look) bytes() int {
	if len(k.ends) == 0 {
		return 0
	}
	return k.ends[len(k.ends)-1] - k.begins[0]
}

// headers calls f with the header of each batch from a position on, and with its position, until f
// returns false and buf has no further header.
func headers(r log.Range, pos int, buf []byte, f func(h *record.Header, pos int) (more bool)) error {
	var have []byte // of buf, from byte pos on
	for more := true; pos < r.Len(); {
		if len(have) < record.HeaderBytes {
			if !more {
				return nil
			}
			n, err := r.ReadAt(buf, int64(pos))
			if err != nil && err != io.EOF {
				return fmt.Errorf("read record batches: %w", err)
			}
			have = buf[:n]
		}
		h, err := record.ParseHeader(have)
		if err != nil {
			return err
		}
		more = f(&h, pos)
		pos += h.Bytes()
		have = have[min(h.Bytes(), len(have)):]
	}
	return nil
}

// part returns the range of bytes that has all batches with deliveries. It takes over r.
func (k *look) part(r log.Range, deliveries []share.Delivery) log.Range {
	from, to := r.Len(), 0
	first, last := deliveries[0].First, deliveries[len(deliveries)-1].Last
	for i, b := range k.reading.Batches {
		if b.Last >= first && b.First <= last {
			from, to = min(from, k.begins[i]), max(to, k.ends[i])
		}
	}
	return r.Part(from, to-from)
}
