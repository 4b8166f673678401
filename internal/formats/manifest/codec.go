package manifest

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/protocol"
)

// All numbers are signed varints:
//
//	manifest  format, version, local start, uploading, home (uvarint length, bytes), refs, count, each: ref, due
//	index     format, refs, count, each: producer id, first offset, marker's offset
//	refs      count, each: ref
//	ref       level, dir, size, hash, from, end, bytes, first time, largest time, newest time
const (
	format     = 1
	refNumbers = 10
	maxLevel   = 16
)

var errWrong = errors.New("the list of objects contradicts itself")

func appendNumbers(b []byte, numbers ...int64) []byte {
	for _, n := range numbers {
		b = binary.AppendVarint(b, n)
	}
	return b
}

func (r Ref) append(b []byte) []byte {
	return appendNumbers(b, r.Level, int64(r.Dir), r.Size, int64(r.Hash), r.From, r.End, r.Bytes, r.FirstTime, r.MaxTime, r.Newest)
}

func (all Refs) append(b []byte) []byte {
	b = appendNumbers(b, int64(len(all)))
	for _, r := range all {
		b = r.append(b)
	}
	return b
}

// Append adds the encoded manifest to b.
func (m *Manifest) Append(b []byte) []byte {
	b = appendNumbers(b, format, m.Version, m.LocalStart, int64(m.Uploading))
	b = append(binary.AppendUvarint(b, uint64(len(m.Home))), m.Home...)
	b = appendNumbers(m.Roots.append(b), int64(len(m.Garbage)))
	for _, g := range m.Garbage {
		b = appendNumbers(g.append(b), g.Due)
	}
	return b
}

// Encode returns the index as an object.
func (x *Index) Encode() []byte {
	b := appendNumbers(x.Refs.append(appendNumbers(nil, format)), int64(len(x.Aborted)))
	for _, a := range x.Aborted {
		b = appendNumbers(b, a.ProducerID, a.FirstOffset, a.LastOffset)
	}
	return b
}

type reader struct{ binread.Reader }

func newReader(b []byte) *reader {
	r := &reader{binread.Reader{Rest: b}}
	if has := r.Varint(); has != format {
		r.Fail(fmt.Errorf("the list of objects has format %d, and this program knows %d: use a newer fanfold", has, format))
	}
	return r
}

// count reads the length of a list whose elements have that many numbers.
func (r *reader) count(numbers int) int { return r.Bound(uint64(r.Varint()), numbers) }

func (r *reader) ref() Ref {
	return Ref{
		Level: r.Varint(), Dir: uint64(r.Varint()), Size: r.Varint(), Hash: uint64(r.Varint()),
		From: r.Varint(), End: r.Varint(), Bytes: r.Varint(), FirstTime: r.Varint(), MaxTime: r.Varint(), Newest: r.Varint(),
	}
}

// refs reads a list whose levels must be from lowest to highest.
func (r *reader) refs(lowest, highest int64) (all Refs) {
	end := int64(0)
	for range r.count(refNumbers) {
		ref := r.ref()
		if ref.From < end || ref.End <= ref.From || ref.Level < lowest || ref.Level > highest {
			r.Fail(errWrong)
			return nil
		}
		all, end = append(all, ref), ref.End
	}
	return all
}

func (r *reader) end() error {
	if len(r.Rest) > 0 {
		return errWrong
	}
	return r.Err
}

// Decode reads what [Manifest.Append] has written.
func Decode(b []byte) (*Manifest, error) {
	r := newReader(b)
	m := &Manifest{Version: r.Varint(), LocalStart: r.Varint(), Uploading: uint64(r.Varint()), Home: string(r.Prefixed()), Roots: r.refs(1, maxLevel)}
	for range r.count(refNumbers + 1) {
		m.Garbage = append(m.Garbage, Garbage{r.ref(), r.Varint()})
	}
	if m.Version < 1 || m.LocalStart < 0 {
		r.Fail(errWrong)
	}
	return m, r.end()
}

// DecodeIndex reads the object that the ref names.
func (r Ref) DecodeIndex(b []byte) (*Index, error) {
	in := newReader(b)
	x := &Index{Refs: in.refs(r.Level-1, r.Level-1)}
	for range in.count(3) {
		x.Aborted = append(x.Aborted, protocol.AbortedTransaction{ProducerID: in.Varint(), FirstOffset: in.Varint(), LastOffset: in.Varint()})
	}
	return x, in.end()
}
