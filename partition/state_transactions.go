package partition

import (
	"encoding/binary"

	"github.com/fanfold/fanfold/internal/binread"
)

// Transactions in a snapshot, behind the producers. Fixed numbers are big-endian:
//
//	producers with a marker: count    uint32, each
//	  id int64, epoch int16, coordinator's epoch int32, last touched int64 (ms)
//	open transactions: count          uint32, each
//	  producer id, first offset, begin (ms)   int64 × 3
//	aborted transactions: count       uint32, each
//	  producer id, marker's offset − that of the one before (0 at first),
//	  marker's offset − first offset, marker's offset + 1 − stable   uvarint × 4
//
// stable is an offset below which no transaction begins that ended later.
const (
	markedBytes  = 8 + 2 + 4 + 8
	openBytes    = 8 + 8 + 8
	abortedBytes = 4 // at least
)

func appendMarked(b []byte, marked []*producer) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(marked)))
	for _, pr := range marked {
		b = binary.BigEndian.AppendUint64(b, uint64(pr.id))
		b = binary.BigEndian.AppendUint16(b, uint16(pr.epoch))
		b = binary.BigEndian.AppendUint32(b, uint32(pr.coordinatorEpoch))
		b = binary.BigEndian.AppendUint64(b, uint64(pr.touched))
	}
	return b
}

func (t *transactions) encode(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(t.open)))
	for _, o := range t.open {
		b = binary.BigEndian.AppendUint64(b, uint64(o.producerID))
		b = binary.BigEndian.AppendUint64(b, uint64(o.first))
		b = binary.BigEndian.AppendUint64(b, uint64(o.began))
	}
	b = binary.BigEndian.AppendUint32(b, uint32(len(t.aborted)))
	before := int64(0)
	for _, a := range t.aborted {
		b = binary.AppendUvarint(b, uint64(a.producerID))
		b = binary.AppendUvarint(b, uint64(a.marker-before))
		b = binary.AppendUvarint(b, uint64(a.marker-a.first))
		b = binary.AppendUvarint(b, uint64(a.marker+1-a.stable))
		before = a.marker
	}
	return b
}

// stateReader reads the numbers of a stored state.
type stateReader struct{ binread.Reader }

// count reads how many elements of at least that size follow.
func (r *stateReader) count(size int) int { return r.Bound(uint64(r.Uint32()), size) }

// offset reads a uvarint that is not above most.
func (r *stateReader) offset(most int64) int64 {
	v := r.Uvarint()
	if most < 0 || v > uint64(most) {
		r.Fail(errStateWrong)
		return 0
	}
	return int64(v)
}

// decodeTransactions returns what follows the transactions.
func (s *state) decodeTransactions(b []byte) ([]byte, error) {
	r := &stateReader{binread.Reader{Rest: b, Short: errStateShort}}
	for range r.count(markedBytes) {
		pr := newProducer(int64(r.Uint64()), int16(r.Uint16()))
		pr.coordinatorEpoch = int32(r.Uint32())
		pr.touched = int64(r.Uint64())
		if known := s.producers.byID[pr.id]; known != nil {
			if known.epoch != pr.epoch || known.touched != pr.touched || known.coordinatorEpoch != none {
				return nil, errStateWrong
			}
			known.coordinatorEpoch = pr.coordinatorEpoch
		} else {
			s.producers.byID[pr.id] = pr
		}
		if pr.coordinatorEpoch < 0 {
			return nil, errStateWrong
		}
	}
	for range r.count(openBytes) {
		o := openTransaction{int64(r.Uint64()), int64(r.Uint64()), int64(r.Uint64())}
		pr, n := s.producers.byID[o.producerID], len(s.transactions.open)
		if r.Err == nil && (pr == nil || pr.first != none || o.first < 0 || o.first >= s.hw || n > 0 && s.transactions.open[n-1].first >= o.first) {
			return nil, errStateWrong
		}
		if r.Err != nil {
			return nil, r.Err
		}
		pr.first = o.first
		s.transactions.open = append(s.transactions.open, o)
	}
	before := int64(0)
	for range r.count(abortedBytes) {
		a := abortedTransaction{producerID: r.offset(1<<63 - 1), marker: before + r.offset(s.hw-1-before)}
		a.first = a.marker - r.offset(a.marker)
		a.stable = a.marker + 1 - r.offset(a.marker+1)
		if r.Err == nil && (a.first == a.marker || len(s.transactions.aborted) > 0 && a.marker == before) {
			r.Err = errStateWrong
		}
		if r.Err != nil {
			return nil, r.Err
		}
		s.transactions.aborted = append(s.transactions.aborted, a)
		before = a.marker
	}
	return r.Rest, r.Err
}
