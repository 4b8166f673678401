package share

import (
	"encoding/binary"
	"errors"
	"math"
	"time"
)

// Batches are packed if there are many: in pages, in __share_group_state and between nodes. A
// delayed record then takes 3 to 6 bytes. Each batch is a byte of flags, followed by the fields that
// the flags name, in this order. Numbers are varints, and a text comes after its length.
//
//	bits 0, 1  status: 0 available, 1 finished, 2 waits for its dead letter
//	bit 2      offsets between the batch before and this one; for the first batch, its offset
//	bit 3      records, less one
//	bit 4      deliveries
//	bit 5      NotBefore in milliseconds, less that of the last batch that had one; signed
//	bit 6      details: cause (a byte), number of the dead letter, reason, owner, transactional id,
//	           and if that is not empty, producer id and epoch, both signed
//	bit 7      blocked by its key; only in the pages of a Partition
const (
	packedFinished = 1 << iota
	packedArchiving
	packedGap
	packedSize
	packedDeliveries
	packedTime
	packedDetails
	packedBlocked
)

// Pack appends batches, which are in the order of their offsets and do not overlap.
func Pack(dst []byte, batches []Batch) []byte {
	var next, millis int64
	for i := range batches {
		b := &batches[i]
		at, flags := len(dst), byte(0)
		dst = append(dst, 0)
		if b.Status.finished() {
			flags |= packedFinished
		} else if b.Status == Archiving {
			flags |= packedArchiving
		}
		if b.First != next {
			flags, dst = flags|packedGap, binary.AppendUvarint(dst, uint64(b.First-next))
		}
		if b.Last != b.First {
			flags, dst = flags|packedSize, binary.AppendUvarint(dst, uint64(b.Last-b.First))
		}
		if b.Deliveries != 0 {
			flags, dst = flags|packedDeliveries, binary.AppendUvarint(dst, uint64(uint16(b.Deliveries)))
		}
		if !b.NotBefore.IsZero() {
			ms := b.NotBefore.UnixMilli()
			flags, dst, millis = flags|packedTime, binary.AppendVarint(dst, ms-millis), ms
		}
		if b.Cause != NoCause || b.Letter != 0 || b.Reason != "" || b.Owner != "" || b.Transaction.ID != "" {
			flags, dst = flags|packedDetails, packDetails(dst, b)
		}
		if b.blocked {
			flags |= packedBlocked
		}
		dst[at], next = flags, b.Last+1
	}
	return dst
}

func packDetails(dst []byte, b *Batch) []byte {
	dst = binary.AppendUvarint(append(dst, byte(b.Cause)), uint64(b.Letter))
	for _, text := range [...]string{b.Reason, b.Owner, b.Transaction.ID} {
		dst = append(binary.AppendUvarint(dst, uint64(len(text))), text...)
	}
	if b.Transaction.ID == "" {
		return dst
	}
	return binary.AppendVarint(binary.AppendVarint(dst, b.Transaction.Producer), int64(b.Transaction.Epoch))
}

var errPacked = errors.New("the packed state of a share group is damaged")

// Unpack appends the batches that Pack has packed.
func Unpack(dst []Batch, packed []byte) ([]Batch, error) {
	r := unpacker{rest: packed}
	var next, millis int64
	for len(r.rest) > 0 {
		flags := r.byte()
		dst = append(dst, Batch{First: next, blocked: flags&packedBlocked != 0})
		b := &dst[len(dst)-1]
		if flags&packedFinished != 0 {
			b.Status = Acknowledged
		} else if flags&packedArchiving != 0 {
			b.Status = Archiving
		}
		if flags&packedGap != 0 {
			b.First += r.uint(math.MaxInt64 - 1 - next)
		}
		if b.Last = b.First; flags&packedSize != 0 {
			b.Last += r.uint(math.MaxInt64 - 1 - b.First)
		}
		if flags&packedDeliveries != 0 {
			b.Deliveries = int16(r.uint(math.MaxUint16))
		}
		if flags&packedTime != 0 {
			millis += r.int()
			b.NotBefore = time.UnixMilli(millis)
		}
		if flags&packedDetails != 0 {
			r.details(b)
		}
		if r.bad || b.Last == math.MaxInt64 {
			return dst[:len(dst)-1], errPacked
		}
		next = b.Last + 1
	}
	return dst, nil
}

// unpacker reads fields, and remembers if one was wrong.
type unpacker struct {
	rest []byte
	bad  bool
}

func (r *unpacker) details(b *Batch) {
	b.Cause, b.Letter = Cause(r.byte()), r.uint(math.MaxInt64)
	b.Reason, b.Owner, b.Transaction.ID = r.text(), r.text(), r.text()
	if b.Transaction.ID != "" {
		b.Transaction.Producer, b.Transaction.Epoch = r.int(), int16(r.int())
	}
}

func (r *unpacker) take(n int) []byte {
	if n <= 0 || n > len(r.rest) {
		r.bad = true
		return []byte{0}
	}
	b := r.rest[:n]
	r.rest = r.rest[n:]
	return b
}

func (r *unpacker) byte() byte { return r.take(1)[0] }

func (r *unpacker) uint(most int64) int64 {
	n, size := binary.Uvarint(r.rest)
	if r.take(size); most < 0 || n > uint64(most) {
		r.bad = true
		return 0
	}
	return int64(n)
}

func (r *unpacker) int() int64 {
	n, size := binary.Varint(r.rest)
	r.take(size)
	return n
}

// text is at most as long as the strings of Kafka's format, in which it may be written again.
func (r *unpacker) text() string {
	if n := r.uint(math.MaxInt16); n > 0 {
		return string(r.take(int(n)))
	}
	return ""
}
