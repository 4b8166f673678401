package share

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// The packed format is used for large numbers of batches: in pages, in __share_group_state and
// between nodes. A delayed record then takes 3 to 6 bytes. Each batch is a byte of flags, followed
// by the fields that the flags name, in this order. Numbers are varints, and a text comes after its
// length.
//
//	bits 0, 1  status: 0 available, 1 finished, 2 waits for its dead letter
//	bit 2      offsets between the batch before and this one; for the first batch, its offset
//	bit 3      records, less one
//	bit 4      deliveries, plus 65,536 for each of them that was interrupted
//	bit 5      NotBefore in milliseconds, less that of the last batch that had one; signed
//	bit 6      details: cause (a byte), number of the dead letter, reason, owner, transactional id,
//	           and if that is not empty, producer id and epoch, both signed. If the highest bit of the cause
//	           is set, the running time in milliseconds (signed) and the stop (a byte) follow. If the
//	           highest bit of the stop is set, these follow: a byte with the losses in bits 0 to 4, whether
//	           the worker runs the records alone, whether it isolates and whether it shuts down; the history; the worker's
//	           name; its take; and the start of the attempt in milliseconds (signed)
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

// packedRunning is a flag in the cause byte. It means that the running time and the stop follow.
const packedRunning = 1 << 7

// packedAttempts is a flag in the stop byte. It means that the fields of packAttempts follow.
const packedAttempts = 1 << 7

// These flags share a byte with the loss count.
const (
	packedAlone        = 1 << 5
	packedIsolates     = 1 << 6
	packedShuttingDown = 1 << 7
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
			flags, dst = flags|packedDeliveries, binary.AppendUvarint(dst, uint64(uint16(b.Deliveries))|uint64(b.Interruptions)<<16)
		}
		if !b.NotBefore.IsZero() {
			ms := b.NotBefore.UnixMilli()
			flags, dst, millis = flags|packedTime, binary.AppendVarint(dst, ms-millis), ms
		}
		if b.Cause != NoCause || b.DeadLetter != 0 || b.Reason != "" || b.Owner != "" || b.Transaction.ID != "" || b.hasRunning() {
			flags, dst = flags|packedDetails, packDetails(dst, b)
		}
		if b.blocked {
			flags |= packedBlocked
		}
		dst[at], next = flags, b.Last+1
	}
	return dst
}

// hasRunning reports whether the batch has any of the fields that packedRunning announces.
func (b *Batch) hasRunning() bool { return b.Ran != 0 || b.Stop != 0 || b.HasAttempts() }

func packDetails(dst []byte, b *Batch) []byte {
	cause := byte(b.Cause)
	if b.hasRunning() {
		cause |= packedRunning
	}
	dst = binary.AppendUvarint(append(dst, cause), uint64(b.DeadLetter))
	for _, text := range [...]string{b.Reason, b.Owner, b.Transaction.ID} {
		dst = append(binary.AppendUvarint(dst, uint64(len(text))), text...)
	}
	if b.Transaction.ID != "" {
		dst = binary.AppendVarint(binary.AppendVarint(dst, b.Transaction.Producer), int64(b.Transaction.Epoch))
	}
	if cause&packedRunning == 0 {
		return dst
	}
	dst = binary.AppendVarint(dst, b.Ran.Milliseconds())
	if !b.HasAttempts() {
		return append(dst, byte(b.Stop))
	}
	return packAttempts(append(dst, byte(b.Stop)|packedAttempts), b)
}

func packAttempts(dst []byte, b *Batch) []byte {
	flags := byte(b.Losses)
	if b.Attempt.Alone {
		flags |= packedAlone
	}
	if b.Attempt.Worker.Isolates {
		flags |= packedIsolates
	}
	if b.Attempt.ShuttingDown {
		flags |= packedShuttingDown
	}
	dst = append(dst, flags)
	for _, text := range [...]string{string(b.History), b.Attempt.Worker.Name} {
		dst = append(binary.AppendUvarint(dst, uint64(len(text))), text...)
	}
	dst = binary.AppendUvarint(dst, b.Attempt.Worker.Take)
	return binary.AppendVarint(dst, b.Attempt.StartedMillis)
}

var errPacked = errors.New("the packed state of a share group is damaged")

// Unpack appends the batches that Pack has packed.
func Unpack(dst []Batch, packed []byte) ([]Batch, error) {
	return UnpackAtMost(dst, packed, math.MaxInt)
}

// UnpackAtMost is Unpack for untrusted input, in which each byte can expand to a whole Batch. It fails if the
// number of batches would exceed most.
func UnpackAtMost(dst []Batch, packed []byte, most int) ([]Batch, error) {
	r := unpacker{binread.Reader{Rest: packed}}
	var next, millis int64
	for len(r.Rest) > 0 {
		if len(dst) >= most {
			return dst, fmt.Errorf("the packed state of a share group has more than %d batches", most)
		}
		flags := r.Uint8()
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
			both := r.uint(MaxInterruptions<<16 | math.MaxUint16)
			b.Deliveries = int16(both)
			b.Interruptions = int8(both >> 16)
		}
		if flags&packedTime != 0 {
			millis += r.Varint()
			b.NotBefore = time.UnixMilli(millis)
		}
		if flags&packedDetails != 0 {
			r.details(b)
		}
		if r.Err != nil || b.Last == math.MaxInt64 {
			return dst[:len(dst)-1], errPacked
		}
		next = b.Last + 1
	}
	return dst, nil
}

// unpacker reads the fields of packed batches.
type unpacker struct{ binread.Reader }

func (r *unpacker) details(b *Batch) {
	cause := r.Uint8()
	b.Cause, b.DeadLetter = Cause(cause&^packedRunning), r.uint(math.MaxInt64)
	b.Reason, b.Owner, b.Transaction.ID = r.text(), r.text(), r.text()
	if b.Transaction.ID != "" {
		b.Transaction.Producer, b.Transaction.Epoch = r.Varint(), int16(r.Varint())
	}
	if cause&packedRunning == 0 {
		return
	}
	b.Ran = time.Duration(r.Varint()) * time.Millisecond
	stop := r.Uint8()
	b.Stop = Stop(stop &^ packedAttempts)
	if stop&packedAttempts != 0 {
		r.attempts(b)
	}
}

func (r *unpacker) attempts(b *Batch) {
	flags := r.Uint8()
	b.Losses = int8(flags &^ (packedAlone | packedIsolates | packedShuttingDown))
	b.History = queuewire.PackedHistory(r.text())
	b.Attempt = OpenAttempt{
		Worker:        Worker{Name: r.text(), Isolates: flags&packedIsolates != 0, Take: r.Uvarint()},
		StartedMillis: r.Varint(),
		Alone:         flags&packedAlone != 0,
		ShuttingDown:  flags&packedShuttingDown != 0,
	}
}

// uint reads a uvarint that is not above most.
func (r *unpacker) uint(most int64) int64 {
	n := r.Uvarint()
	if most < 0 || n > uint64(most) {
		r.Fail(errPacked)
		return 0
	}
	return int64(n)
}

// text reads a string. The limit is that of Kafka's format, because the string may later be written
// in that format.
func (r *unpacker) text() string { return string(r.Take(int(r.uint(math.MaxInt16)))) }
