// Package codec reads and writes the payloads that nodes send each other. All numbers are
// big-endian. A text follows its length (uint8), and bytes follow theirs (uint32).
package codec

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/fanfold/fanfold/internal/binread"
)

// GroupID names a partition's Raft group.
type GroupID struct {
	Topic     [16]byte
	Partition int32
}

// String is the topic's id in hexadecimal, and the partition.
func (id GroupID) String() string { return fmt.Sprintf("%x-%d", id.Topic, id.Partition) }

const (
	// GroupIDBytes is the size of a group's id.
	GroupIDBytes = 16 + 4

	// MaxItems is the largest number of groups in a frame about groups.
	MaxItems = 4096
)

// ErrShort says that a payload ends too early.
var ErrShort = errors.New("request is cut short")

// Reader reads the parts of a payload. After the first error it returns zeros.
type Reader struct{ binread.Reader }

// NewReader returns a Reader that begins at the start of a payload.
func NewReader(payload []byte) Reader { return Reader{binread.Reader{Rest: payload, Short: ErrShort}} }

// AppendText writes a text of up to 255 bytes.
func AppendText[T ~string | ~[]byte](b []byte, s T) []byte {
	b = append(b, byte(len(s)))
	return append(b, s...)
}

// AppendGroupID writes a group's id.
func AppendGroupID(b []byte, id GroupID) []byte {
	b = append(b, id.Topic[:]...)
	return binary.BigEndian.AppendUint32(b, uint32(id.Partition))
}

// Term reads a replica's term. A term that does not fit into a leader epoch is refused,
// because a replica that entered it could never lead or follow again.
func (r *Reader) Term() uint64 {
	term := r.Uint64()
	if r.Err == nil && term > math.MaxInt32 {
		r.Err = fmt.Errorf("term %d does not fit a leader epoch", term)
	}
	return term
}

// GroupID reads a group's id.
func (r *Reader) GroupID() GroupID { return GroupID{r.UUID(), int32(r.Uint32())} }

// End returns the reader's error, or an error if there are bytes left.
func (r *Reader) End() error {
	if r.Err == nil && len(r.Rest) > 0 {
		return fmt.Errorf("request has %d bytes too many", len(r.Rest))
	}
	return r.Err
}

// AppendBytes writes the length of bytes, and then the bytes.
func AppendBytes(b, p []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(p)))
	return append(b, p...)
}

// Text reads what AppendText wrote.
func (r *Reader) Text() []byte { return r.Take(int(r.Uint8())) }

// Bytes reads what AppendBytes wrote.
func (r *Reader) Bytes() []byte { return r.Take(int(r.Uint32())) }

// AppendUint32 writes four bytes.
func AppendUint32(b []byte, v uint32) []byte { return binary.BigEndian.AppendUint32(b, v) }

// AppendUint64s writes eight bytes for each value.
func AppendUint64s(b []byte, values ...uint64) []byte {
	for _, v := range values {
		b = binary.BigEndian.AppendUint64(b, v)
	}
	return b
}

// Count reads a number of things that have size bytes each. They must fill the rest of the
// payload.
func (r *Reader) Count(size int) int {
	n := int(r.Uint32())
	if r.Err == nil && (n > MaxItems || n*size != len(r.Rest)) {
		r.Err = fmt.Errorf("%d parts of %d bytes in %d", n, size, len(r.Rest))
	}
	return n
}
