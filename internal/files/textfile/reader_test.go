package textfile_test

import (
	"encoding/binary"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/files/textfile"
)

// A stream that comes byte by byte gives the same text as the whole file, and Watch notices if that
// is not the input.
func FuzzReader(f *testing.F) {
	for _, text := range []string{"", "a", "a\nb", "für 😀\r\n\r\nb\r", "\ufeffa\n", "a\nb\x00", "f\xfcr"} {
		f.Add(text)
		f.Add(inUTF16(binary.LittleEndian, text))
		f.Add(inUTF16(binary.BigEndian, text))
		f.Add(inUTF16(binary.BigEndian, text) + "\xd8\x3d")
		f.Add(inUTF16(binary.BigEndian, text) + "x")
	}
	f.Fuzz(func(t *testing.T, file string) {
		signs := 0
		watched := textfile.Watch(iotest.OneByteReader(strings.NewReader(file)), true, func(string) { signs++ })
		got, err := io.ReadAll(textfile.NewReader(watched))
		want, refused := textfile.Decode([]byte(file))
		if refused == nil {
			refused = textfile.CheckUTF8(want)
		}
		switch {
		case refused == nil && strings.ContainsAny(want, "\ufffd\ufeff"): // Decode is less strict about these
		case (err == nil) != (refused == nil), err == nil && string(got) != want:
			t.Errorf("%q gives %q, %v; want %q, %v", file, got, err, want, refused)
		case signs > 1, err == nil && (signs == 0) != (want == file):
			t.Errorf("%q has %d signs", file, signs)
		}
	})
}

func TestReaderHoldsNoLineBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent, _ := io.Pipe()
		b := make([]byte, 100)
		n, err := textfile.NewReader(io.MultiReader(strings.NewReader("a\r"), silent)).Read(b)
		if string(b[:n]) != "a\n" || err != nil {
			t.Errorf("%q, %v", b[:n], err)
		}
	})
}
