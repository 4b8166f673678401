package queuewire

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func largestAttempt(started int64) Attempt {
	long := strings.Repeat("é", 5000)
	return Attempt{
		StartedMillis: started, Outcome: OutcomeFailed, Counted: true, Worker: ClipMiddle(long, MaxWorkerBytes),
		Error: JobError{Type: long, Message: long, Stack: "first" + long + "last"}.Clipped(),
	}
}

// These bytes are stored from feature level 13 on.
func TestPackedHistory(t *testing.T) {
	const sample PackedHistory = "\x03\xf2\x14\x05\x01w\x01T\x01m\x01s\x06\x04\x00"
	want := History{Omitted: 3, Attempts: []Attempt{
		{StartedMillis: 10, DurationMillis: 5, Worker: "w", Outcome: OutcomeFailed, Counted: true, Trimmed: true, Redriven: true, Error: JobError{"T", "m", "s"}},
		{StartedMillis: 12, Outcome: OutcomeWorkerLost},
	}}
	if got, ok := HistoryOfHeader(sample.Header()).Unpack(); !ok || !reflect.DeepEqual(got, want) {
		t.Errorf("%+v, %v", got, ok)
	}
	if got := want.Pack(); got != sample {
		t.Errorf("%q", got)
	}
	text, _ := json.Marshal(want)
	var again History
	if err := json.Unmarshal(text, &again); err != nil || !reflect.DeepEqual(again, want) {
		t.Errorf("%s is read as %+v, %v", text, again, err)
	}
}

func TestFullHistoryKeepsTheNewestAttemptWhole(t *testing.T) {
	var packed PackedHistory
	for n := 1; n <= 50; n++ {
		h, _ := packed.Unpack()
		newest := largestAttempt(1_800_000_000_000 + int64(n))
		h.Attempts = append(h.Attempts, newest)
		packed = h.Pack()
		h, ok := packed.Unpack()
		if !ok || len(packed.Header()) > 4<<10 || h.Omitted+len(h.Attempts) != n || h.Attempts[len(h.Attempts)-1] != newest {
			t.Fatalf("after %d attempts: %d bytes, %+v", n, len(packed), h)
		}
		if n > 1 && !h.Attempts[0].Trimmed {
			t.Fatalf("after %d attempts the oldest does not say that it is trimmed", n)
		}
	}
}

func TestSnoozesDoNotPushErrorsOut(t *testing.T) {
	h := History{Attempts: []Attempt{{Outcome: OutcomeFailed, Counted: true}}}
	h.Attempts = append(h.Attempts, slices.Repeat([]Attempt{{Outcome: OutcomeSnoozed}}, 99)...)
	h, _ = h.Pack().Unpack()
	if len(h.Attempts) != MaxAttempts || h.Omitted != 100-MaxAttempts || h.Attempts[0].Outcome != OutcomeFailed {
		t.Errorf("%+v", h)
	}
}

func TestClippedStackKeepsBothEnds(t *testing.T) {
	stack := largestAttempt(0).Error.Stack
	if !strings.HasPrefix(stack, "first") || !strings.HasSuffix(stack, "last") || len(stack) > MaxStackBytes || !utf8.ValidString(stack) {
		t.Errorf("%d bytes: %q", len(stack), stack)
	}
}

func FuzzHistory(f *testing.F) {
	f.Add(string((&History{Attempts: []Attempt{largestAttempt(1), {Outcome: OutcomeSnoozed}}}).Pack()))
	f.Add("\x00\x82\x00\x00\x01\xff\x00\x00\x00")
	f.Fuzz(func(t *testing.T, text string) {
		if clipped := ClipMiddle(text, 20); len(clipped) > 20 || !utf8.ValidString(clipped) {
			t.Errorf("%q is clipped to %q", text, clipped)
		}
		var tags kmsg.Tags
		tags.Set(TagRedeliveries, []byte(text))
		if all := Redeliveries(&tags); len(all) > len(text) {
			t.Errorf("%d redeliveries", len(all))
		}
		h, ok := PackedHistory(text).Unpack()
		if !ok {
			return
		}
		if again, ok := h.Pack().Unpack(); !ok || !reflect.DeepEqual(again.Attempts, h.Attempts) {
			t.Errorf("%+v becomes %+v, %v", h, again, ok)
		}
	})
}
