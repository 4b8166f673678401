package share

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"testing"
)

func TestInterruptionsHaveALimitOfTheirOwn(t *testing.T) {
	f := newFailing(t, Config{DeliveryLimit: 2, DeadLetters: true}, 1)
	for delivery := int16(1); delivery <= MaxInterruptions; delivery++ {
		f.p.Next(f.now)
		got := f.p.Acquire(f.now, "a", Reading{To: 1, Batches: f.log}, Limits{MaxRecords: 1})
		if len(got) != 1 || got[0].Deliveries != delivery {
			t.Fatalf("delivery %d: %+v", delivery, got)
		}
		ack := Acknowledgement{Verdicts: []Verdict{HandBack}}
		if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{ack}, nil); err != nil {
			t.Fatal(err)
		}
		f.p.Flush()
		f.p.Written(f.now)
	}
	if r := f.p.at(0); r.status != Archiving || r.cause != DeliveryLimitReached || !strings.Contains(r.reason, strconv.Itoa(MaxInterruptions)) {
		t.Errorf("%+v", *r)
	}
}

// These bytes are stored from feature level 11 on.
func TestPackedInterruptions(t *testing.T) {
	sample := []byte{0x18, 0x09, 0x87, 0x80, 0x18}
	want := []Batch{{Last: 9, Deliveries: 7, Interruptions: 6}}
	if got, err := Unpack(nil, sample); err != nil || !slices.Equal(got, want) {
		t.Errorf("%+v, %v", got, err)
	}
	if got := Pack(nil, want); !bytes.Equal(got, sample) {
		t.Errorf("%x", got)
	}
}
