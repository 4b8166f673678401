package textfile_test

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/fanfold/fanfold/internal/files/textfile"
)

// inUTF16 writes text in UTF-16.
func inUTF16(order binary.AppendByteOrder, text string) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		out = order.AppendUint16(out, unit)
	}
	return string(out)
}

func TestDecode(t *testing.T) {
	const plain = "# für 😀\na = b\n"
	for name, file := range map[string]string{
		"plain":                     plain,
		"byte-order mark":           "\ufeff" + plain,
		"Windows":                   strings.ReplaceAll(plain, "\n", "\r\n"),
		"old Mac":                   strings.ReplaceAll(plain, "\n", "\r"),
		"mixed":                     "# für 😀\ra = b\r\n",
		"UTF-16, little endian":     inUTF16(binary.LittleEndian, "\ufeff"+plain),
		"UTF-16, big endian":        inUTF16(binary.BigEndian, "\ufeff"+plain),
		"UTF-16 without a mark":     inUTF16(binary.LittleEndian, plain),
		"UTF-16BE without a mark":   inUTF16(binary.BigEndian, plain),
		"UTF-16 as Windows has it":  inUTF16(binary.LittleEndian, "\ufeff"+strings.ReplaceAll(plain, "\n", "\r\n")),
		"UTF-16 with old Mac's end": inUTF16(binary.BigEndian, strings.ReplaceAll(plain, "\n", "\r")),
	} {
		if text, err := textfile.Decode([]byte(file)); err != nil || text != plain {
			t.Errorf("%s: %q, %v", name, text, err)
		}
	}
	for file, want := range map[string]string{
		"a\nb\x00c":          "line 2: there is a zero byte",
		"a\x00\x00\x00b":     "odd number of bytes",
		"a\x00\x00\x00b\x00": "there is a zero byte", // UTF-32
	} {
		if text, err := textfile.Decode([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %q, %v", file, text, err)
		}
	}
}

func TestCheckUTF8(t *testing.T) {
	if err := textfile.CheckUTF8("für \ufffd 😀"); err != nil {
		t.Error(err)
	}
	if err := textfile.CheckUTF8("a\nb\nf\xfcr"); err == nil || !strings.HasPrefix(err.Error(), "line 3 is not UTF-8") {
		t.Error(err)
	}
}

func TestReadEnd(t *testing.T) {
	long := strings.Repeat("at line 7\n", 1000) + "für 😀\n \n"
	for name, file := range map[string]string{
		"plain":                 long,
		"Windows":               strings.ReplaceAll(long, "\n", "\r\n"),
		"UTF-16, little endian": inUTF16(binary.LittleEndian, "\ufeff"+long),
		"UTF-16, big endian":    inUTF16(binary.BigEndian, "\ufeff"+long),
		"cut off in UTF-16":     inUTF16(binary.LittleEndian, "\ufeff"+long) + "x",
		"not all text":          strings.ReplaceAll(long, "7", "\xff7"),
	} {
		for most, want := range map[int]string{0: "", 3: "", 4: "😀", 7: "r 😀", 9: "für 😀", 11: "7\nfür 😀"} {
			if text, err := textfile.ReadEnd(strings.NewReader(file), int64(len(file)), most); err != nil || text != want {
				t.Errorf("%s, %d bytes: %q, %v; want %q", name, most, text, err, want)
			}
		}
	}
	for file, want := range map[string]string{"": "", "a": "a", "\ufeffa\n": "a", "a\x00": "a"} {
		if text, err := textfile.ReadEnd(strings.NewReader(file), int64(len(file)), 100); err != nil || text != want {
			t.Errorf("%q: %q, %v", file, text, err)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("a = b\r\nc"))
	f.Add([]byte("\xff\xfea\x00\x3d\xd8"))
	f.Fuzz(func(t *testing.T, data []byte) {
		text, err := textfile.Decode(data)
		if err != nil {
			return
		}
		if strings.ContainsAny(text, "\r\x00") {
			t.Errorf("%q became %q", data, text)
		}
		if (textfile.CheckUTF8(text) == nil) != utf8.ValidString(text) {
			t.Errorf("CheckUTF8 misjudges %q", text)
		}
		if !utf8.ValidString(text) {
			return
		}
		if end, err := textfile.ReadEnd(bytes.NewReader(data), int64(len(data)), 2*len(data)); err != nil || end != strings.TrimSpace(text) {
			t.Errorf("ReadEnd has %q, %v of %q", end, err, text)
		}
	})
}
