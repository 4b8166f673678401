package binread

import (
	"encoding/binary"
	"errors"
)

// ErrShort says that the input ends within a field.
var ErrShort = errors.New("it ends early")

// Reader reads fields from the front of Rest. Numbers of a fixed size are big-endian.
type Reader struct {
	Rest  []byte // the bytes that are not read yet
	Err   error  // the first error
	Short error  // becomes Err if the input ends within a field; nil means ErrShort
}

// Fail sets Err, unless it is set already. It drops the rest of the input, so that a loop
// which reads to the end stops.
func (r *Reader) Fail(err error) {
	if r.Err == nil {
		r.Err = err
	}
	r.Rest = nil
}

// FailShort is Fail with the error for input that ends early.
func (r *Reader) FailShort() {
	if r.Fail(r.Short); r.Err == nil {
		r.Err = ErrShort
	}
}

// Take reads n bytes. They share memory with the input. It returns nil after an error.
func (r *Reader) Take(n int) []byte {
	if r.Err != nil || uint(n) > uint(len(r.Rest)) {
		r.FailShort()
		return nil
	}
	p := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return p
}

// Uint8 reads one byte.
func (r *Reader) Uint8() uint8 {
	if p := r.Take(1); p != nil {
		return p[0]
	}
	return 0
}

// Uint16 reads two bytes.
func (r *Reader) Uint16() uint16 {
	if p := r.Take(2); p != nil {
		return binary.BigEndian.Uint16(p)
	}
	return 0
}

// Uint32 reads four bytes.
func (r *Reader) Uint32() uint32 {
	if p := r.Take(4); p != nil {
		return binary.BigEndian.Uint32(p)
	}
	return 0
}

// Uint64 reads eight bytes.
func (r *Reader) Uint64() uint64 {
	if p := r.Take(8); p != nil {
		return binary.BigEndian.Uint64(p)
	}
	return 0
}

// UUID reads 16 bytes, such as the id of a topic.
func (r *Reader) UUID() (id [16]byte) {
	copy(id[:], r.Take(len(id)))
	return id
}

// Uvarint reads what binary.AppendUvarint wrote. A number of more than 64 bits counts as
// input that ends early.
func (r *Reader) Uvarint() uint64 {
	n, size := binary.Uvarint(r.Rest)
	if r.Err != nil || size <= 0 {
		r.FailShort()
		return 0
	}
	r.Rest = r.Rest[size:]
	return n
}

// Varint reads what binary.AppendVarint wrote.
func (r *Reader) Varint() int64 {
	n := r.Uvarint()
	return int64(n>>1) ^ -int64(n&1)
}

// Bound checks the length n of a list whose elements take at least size bytes each. It returns
// n, or fails and returns 0 if the rest of the input is too short for so many. Call it before
// you allocate the list.
func (r *Reader) Bound(n uint64, size int) int {
	if n > uint64(len(r.Rest)/size) {
		r.FailShort()
		return 0
	}
	return int(n)
}

// Prefixed reads bytes that follow their length as a uvarint.
func (r *Reader) Prefixed() []byte { return r.Take(r.Bound(r.Uvarint(), 1)) }
