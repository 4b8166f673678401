package queuewire

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kbin"
)

func FuzzResultReport(f *testing.F) {
	for _, value := range []string{``, `null`, `{"a":[1,"]\""]}`, `]]][[`, "\"\xff\"", strings.Repeat("[", 101) + strings.Repeat("]", 101)} {
		f.Add((&ResultReport{Value: value}).Append(nil))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if len(JSONOutline(b, 1)) > len(b) {
			t.Error("the outline is longer than its text")
		}
		r := ReadResultReport(&kbin.Reader{Src: b})
		if r.Value != "" && (r.ValueError != "" || !json.Valid([]byte(r.Value))) {
			t.Errorf("read %+v", r)
		}
	})
}

func TestLimitsOfAResultValue(t *testing.T) {
	nested := func(levels int) string { return strings.Repeat("[", levels) + `"[\""` + strings.Repeat("]", levels) }
	sized := func(size int) string { return strings.Repeat("1", size) }
	for value, want := range map[string]string{
		nested(MaxResultDepth): "", nested(MaxResultDepth + 1): "nested", sized(MaxResultBytes): "", sized(MaxResultBytes + 1): "256 KiB",
		"NaN": "not valid", "\"\xff\"": "not valid",
	} {
		var r ResultReport
		r.SetValue([]byte(value))
		if (r.Value == value) != (want == "") || !strings.Contains(r.ValueError, want) {
			t.Errorf("%.20s with %d bytes has the error %q, want %q", value, len(value), r.ValueError, want)
		}
	}
}
