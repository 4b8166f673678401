package lease

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/protocol/record"
)

var sample = receipt{topic: [16]byte{1, 2}, partition: 3, offset: 1 << 40, deliveries: 5, lease: 6}

// Receipts outlive upgrades, so their text must not change. This one has version 1, which release 0.3 issued.
const sampleText = "AQECAAAAAAAAAAAAAAAAAAAAAAADAAABAAAAAAAABQAAAAAAAAAGQh_gSGyWe3J7rFa_eb10"

func TestReceipt(t *testing.T) {
	if r, ok := parseReceipt("key", "g", sampleText); !ok || r != sample {
		t.Errorf("it is read as %+v, %v", r, ok)
	}
	for _, other := range [][2]string{{"other", "g"}, {"key", "h"}, {"key", ""}} {
		if _, ok := parseReceipt(other[0], other[1], sampleText); ok {
			t.Errorf("it is accepted with key and group %q", other)
		}
	}
	if _, ok := parseReceipt("", "g", sample.text("", "g")); ok {
		t.Error("a receipt without a key is accepted")
	}
	for i := range sampleText {
		changed := []byte(sampleText)
		changed[i] ^= 1
		if _, ok := parseReceipt("key", "g", string(changed)); ok {
			t.Errorf("it is accepted with another character %d", i)
		}
	}
}

const fingerprintText = "AgECAAAAAAAAAAAAAAAAAAAAAAADAAABAAAAAAAABQAAAAAAAAAGb_jKkmkWTv_tUllzl94mqPZpkdt0YhPA"

func TestReceiptWithAFingerprint(t *testing.T) {
	want := sample
	want.fingerprint = sharehub.Fingerprint(7, []byte("k"), []byte("v"), []record.RecordHeader{{Key: []byte("h"), Value: []byte("i")}})
	if text := want.text("key", "g"); text != fingerprintText {
		t.Errorf("the text is %s", text)
	}
	if r, ok := parseReceipt("key", "g", fingerprintText); !ok || r != want {
		t.Errorf("it is read as %+v, %v", r, ok)
	}
	for i := range fingerprintText {
		changed := []byte(fingerprintText)
		changed[i] ^= 1
		for _, text := range []string{string(changed), fingerprintText[:i], sampleText + strings.Repeat("\n", i+1)} {
			if _, ok := parseReceipt("key", "g", text); ok {
				t.Errorf("%q is accepted", text)
			}
		}
	}
}

func FuzzReceipt(f *testing.F) {
	f.Add("g", sampleText)
	f.Add("g", fingerprintText)
	f.Fuzz(func(t *testing.T, group, text string) {
		if _, ok := parseReceipt("key", group, text); ok != (group == "g" && (text == sampleText || text == fingerprintText)) {
			t.Errorf("accepted: %v", ok)
		}
	})
}

func TestJobsKeepNullAndEmptyApart(t *testing.T) {
	headers := []record.RecordHeader{{Key: []byte("h")}, {Key: []byte{}, Value: []byte{}}}
	b := appendJob(nil, &record.Header{BaseOffset: 7, BaseTimestamp: 9}, &record.Record{OffsetDelta: 1, Value: []byte{}, Headers: headers}, share.Delivery{Deliveries: 2}, true)
	want := []Job{{Deliveries: 2, Offset: 8, Timestamp: 9, Value: []byte{}, Headers: headers}}
	if jobs, err := parseJobs(b); err != nil || !reflect.DeepEqual(jobs, want) {
		t.Errorf("%+v, %v", jobs, err)
	}
}

func FuzzBodies(f *testing.F) {
	f.Add(appendJob(nil, &record.Header{}, &record.Record{Key: []byte("k"), Headers: []record.RecordHeader{{}}}, share.Delivery{Deliveries: 3, Uncounted: 2, Losses: 2}, true))
	f.Add(settleBody([]int64{1, 1 << 40}, "why"))
	f.Fuzz(func(t *testing.T, b []byte) {
		if jobs, _ := parseJobs(b); len(jobs) > len(b) {
			t.Errorf("%d jobs", len(jobs))
		}
		if fingerprints, _, _ := cutFingerprints(b); 8*len(fingerprints) > len(b) {
			t.Errorf("%d fingerprints", len(fingerprints))
		}
		if offsets, reason, err := parseSettleBody(b); err == nil {
			if again, why, err := parseSettleBody(settleBody(offsets, reason)); err != nil || why != reason || !slices.Equal(again, offsets) {
				t.Errorf("%v %q became %v %q, %v", offsets, reason, again, why, err)
			}
		}
	})
}
