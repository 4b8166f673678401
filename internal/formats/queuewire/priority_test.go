package queuewire

import (
	"strconv"
	"strings"
	"testing"
)

func FuzzParsePriority(f *testing.F) {
	for _, text := range []string{"0", "255", " 7\n", "256", "-1", "+1", "high", "", "\x09", "1.0"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, err := ParsePriority([]byte(text))
		want, wrong := strconv.ParseUint(strings.TrimSpace(text), 10, 8)
		if err == nil && (wrong != nil || uint64(got) != want) || err != nil && text == string(FormatPriority(uint8(want))) {
			t.Errorf("%q is %d, %v", text, got, err)
		}
	})
}
