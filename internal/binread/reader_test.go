package binread

import (
	"encoding/binary"
	"errors"
	"io"
	"testing"
)

type sample struct {
	small    uint8
	medium   uint16
	large    uint32
	huge     uint64
	id       [16]byte
	unsigned uint64
	signed   int64
	text     string
}

func (s sample) encode() []byte {
	b := binary.BigEndian.AppendUint16([]byte{s.small}, s.medium)
	b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(b, s.large), s.huge)
	b = binary.AppendVarint(binary.AppendUvarint(append(b, s.id[:]...), s.unsigned), s.signed)
	return append(binary.AppendUvarint(b, uint64(len(s.text))), s.text...)
}

func readSample(r *Reader) sample {
	return sample{r.Uint8(), r.Uint16(), r.Uint32(), r.Uint64(), r.UUID(), r.Uvarint(), r.Varint(), string(r.Prefixed())}
}

func FuzzReader(f *testing.F) {
	f.Add(uint64(1<<63+300), int64(-1<<63), "text")
	f.Add(uint64(0), int64(1), "")
	f.Fuzz(func(t *testing.T, u uint64, i int64, text string) {
		readSample(&Reader{Rest: []byte(text)}) // must not panic

		want := sample{uint8(u), uint16(u), uint32(u), u, [16]byte{15: byte(i)}, u, i, text}
		b := want.encode()
		r := Reader{Rest: b}
		if got := readSample(&r); got != want || r.Err != nil || len(r.Rest) > 0 {
			t.Fatalf("read %+v, error %v, %d bytes left; want %+v", got, r.Err, len(r.Rest), want)
		}
		for n := range min(len(b), 100) {
			r := Reader{Rest: b[:n]}
			if readSample(&r); !errors.Is(r.Err, ErrShort) {
				t.Fatalf("%d of %d bytes: error %v", n, len(b), r.Err)
			}
		}
	})
}

func TestFirstErrorStays(t *testing.T) {
	r := Reader{Rest: []byte{1, 2, 3}, Short: io.ErrUnexpectedEOF}
	if n := r.Bound(2, 2); n != 0 {
		t.Errorf("3 bytes hold %d elements of 2 bytes", n)
	}
	r.Fail(io.ErrClosedPipe)
	if got := readSample(&r); got != (sample{}) || !errors.Is(r.Err, io.ErrUnexpectedEOF) {
		t.Errorf("after an error: read %+v, error %v", got, r.Err)
	}
	if r := (Reader{Rest: []byte{1}}); r.Take(-1) != nil || r.Err == nil {
		t.Error("a negative length is accepted")
	}
}
