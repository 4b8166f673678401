package queuewire

import (
	"reflect"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func testView() View {
	at := time.UnixMilli(1_790_000_000_123)
	return View{Counts{Ready: 1, Locked: 2, Delayed: 3, Retrying: 1, Dead: 1 << 40, Blocked: 5, Unread: 6, Offsets: 7, SparedBytes: 8, Oldest: at}, []Run{
		{First: 1 << 40, Last: 1<<40 + 5, State: Locked, Deliveries: 2, Until: at, Member: "m-1"},
		{First: 1<<40 + 6, Last: 1<<40 + 6, State: Dead, Deliveries: 5, Reason: "no such customer"},
		{First: 1<<40 + 7, Last: 1<<40 + 7, State: Delayed, Until: at.Add(time.Hour), Retrying: true, Failure: "timeout"},
	}, "the job at offset 7 is not delivered as its producer asked", Removed{5, 6, 7, 8}, true, 9, false}
}

func TestViewComesBack(t *testing.T) {
	for _, want := range []View{testView(), {Runs: []Run{}}} {
		var tags kmsg.Tags
		SetEncoded(&tags, Encode(want))
		if got, ok, err := ViewOf(&tags); !ok || err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%+v, %v, %v; want %+v", got, ok, err, want)
		}
	}
	if _, ok, err := ViewOf(&kmsg.Tags{}); ok || err != nil {
		t.Errorf("there is a view where no broker sent one: %v", err)
	}
}

// A view of release 0.6 ends before the counts of cut-off and retrying records. Nodes decode and encode it on its way.
func TestOldLeaderDoesNotReportZeroRetries(t *testing.T) {
	encoded := Encode(View{Counts: Counts{Delayed: 3}})
	const countsOfRelease = 8
	encoded = encoded[:countsBytes+1+2*8+1+1+countsOfRelease*8] // no runs, two counts, no warning, and the priority
	for range 2 {
		v, err := Decode(encoded)
		if err != nil || !v.RetryingUnknown || v.Retrying != 0 {
			t.Fatalf("%+v, %v", v, err)
		}
		encoded = Encode(v)
	}
}

func TestRequestsComeBack(t *testing.T) {
	var group, partition kmsg.Tags
	if _, _, ok := Looks(&group); ok {
		t.Error("a request looks that does not say so")
	}
	Look(&group, 77, 1<<30)
	if from, runs, ok := Looks(&group); from != 77 || runs != MostRuns || !ok {
		t.Errorf("from %d, %d runs, %v", from, runs, ok)
	}
	if how, _ := ChangeOf(&partition); how != BeginAnew {
		t.Error("a request gives up records that does not say so")
	}
	GiveUp(&partition, 88)
	if how, last := ChangeOf(&partition); last != 88 || how != GivesUp {
		t.Errorf("up to %d, %v", last, how)
	}
	partition = kmsg.Tags{}
	BringBack(&partition, 99)
	if how, last := ChangeOf(&partition); last != 99 || how != BringsBack {
		t.Errorf("up to %d, %v", last, how)
	}
	if d, ok := Holds(&partition); d != 0 || !ok {
		t.Errorf("held back for %v, %v", d, ok)
	}
	for d, valid := range map[time.Duration]bool{time.Minute: true, MaxDelay + time.Second: false, -time.Second: false} {
		partition = kmsg.Tags{}
		BringBackLater(&partition, 99, d)
		if how, last := ChangeOf(&partition); last != 99 || how != BringsBack {
			t.Errorf("up to %d, %v", last, how)
		}
		if got, ok := Holds(&partition); ok != valid || ok && got != d {
			t.Errorf("held back for %v, %v; want %v", got, ok, d)
		}
	}
}

func FuzzViewOf(f *testing.F) {
	var tags kmsg.Tags
	SetEncoded(&tags, Encode(testView()))
	tags.Each(func(_ uint32, value []byte) { f.Add(value, value) })
	f.Fuzz(func(t *testing.T, counts, runs []byte) {
		var tags kmsg.Tags
		tags.Set(tagCounts, counts)
		tags.Set(tagRuns, runs)
		v, _, err := ViewOf(&tags)
		if err != nil {
			return
		}
		var again kmsg.Tags
		SetEncoded(&again, Encode(v))
		if got, _, err := ViewOf(&again); err != nil || !reflect.DeepEqual(got, v) {
			t.Errorf("%+v comes back as %+v, %v", v, got, err)
		}
	})
}
