package share

import (
	"bytes"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

var batchesWithAttempts = []Batch{
	{Last: 1, Deliveries: 2, Interruptions: 2, Losses: 2, History: "h"},
	{First: 2, Last: 2, Deliveries: 1, Owner: "m", Attempt: OpenAttempt{Worker: Worker{Name: "w", Isolates: true, Take: 9}, StartedMillis: 3, ShuttingDown: true}},
}

// These bytes are stored from feature level 13 on.
func TestPackedAttempts(t *testing.T) {
	sample := []byte{
		0x58, 0x01, 0x82, 0x80, 0x08, 0x80, 0, 0, 0, 0, 0, 0x80, 0x02, 1, 'h', 0, 0, 0,
		0x50, 0x01, 0x80, 0, 0, 1, 'm', 0, 0, 0x80, 0xc0, 0, 1, 'w', 9, 6,
	}
	if got, err := Unpack(nil, sample); err != nil || !slices.Equal(got, batchesWithAttempts) {
		t.Errorf("%+v, %v", got, err)
	}
	if got := Pack(nil, batchesWithAttempts); !bytes.Equal(got, sample) {
		t.Errorf("%x", got)
	}
}

// takeAll acquires what a worker that isolates can get with one fetch.
func (f *failing) takeAll(member string) []Delivery {
	f.p.Flush()
	f.p.Written(f.now)
	first, _, _ := f.p.Next(f.now)
	limits := Limits{MaxRecords: 100, BatchRecords: 100, Worker: Worker{Name: member, Isolates: true}}
	return f.p.Acquire(f.now, member, Reading{From: first, To: int64(len(f.log)), Batches: f.log[first:]}, limits)
}

func TestOneLostWorkerDoesNotSlowItsJobs(t *testing.T) {
	hour := func(int) time.Duration { return time.Hour }
	f := newFailing(t, Config{DeliveryLimit: 3, Backoff: hour, RecordsAttempts: true}, 100)
	f.takeAll("killed")
	f.p.Leave(f.now, "killed")
	want := []Delivery{{Last: 99, Deliveries: 2, Uncounted: 1}}
	if got := f.takeAll("next"); !slices.Equal(got, want) {
		t.Errorf("the next worker gets %+v", got)
	}
}

func TestOrdinaryErrorsLeadToNoIsolation(t *testing.T) {
	f := newFailing(t, Config{DeliveryLimit: 3, RecordsAttempts: true}, 50)
	for delivery := range int16(3) {
		if got := f.takeAll("a"); !slices.Equal(got, []Delivery{{Last: 49, Deliveries: delivery + 1}}) {
			t.Fatalf("the worker gets %+v", got)
		}
		if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{{Last: 49, Verdicts: []Verdict{Release}}}, nil); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRedriveRestoresTheHistoryOnce(t *testing.T) {
	f := newFailing(t, Config{DeliveryLimit: 5, RecordsAttempts: true}, 1)
	dead := queuewire.History{Omitted: 4, Attempts: []queuewire.Attempt{{Outcome: queuewire.OutcomeRejected, Counted: true}}}
	f.work(0) // a copy may fail before its history arrives
	for range 2 {
		f.p.RestoreHistory(f.now, 0, dead.Pack())
	}
	f.p.RestoreHistory(f.now, 0, "damaged")
	h := f.p.History(0)
	if len(h.Attempts) != 2 || h.Omitted != 4 || !h.Attempts[0].Redriven || h.Attempts[1].Outcome != queuewire.OutcomeFailed {
		t.Errorf("%+v", h)
	}
}

func TestHistoriesAboveTheLimitAreAbridged(t *testing.T) {
	const limit, records = 10_000, 100
	f := newFailing(t, Config{DeliveryLimit: 5, DeadLetters: true, RecordsAttempts: true}, records)
	f.p.LimitHistories(limit)
	failure := Options{Reason: "down", Error: queuewire.JobError{Stack: strings.Repeat("s", 1000)}}
	for range 2 {
		f.takeAll("a")
		for offset := range int64(records) {
			f.now = f.now.Add(time.Millisecond)
			if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{{First: offset, Last: offset, Verdicts: []Verdict{Release}, Options: failure}}, nil); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got := f.p.HistoryBytes(); got > limit+queuewire.MaxHistoryBytes+records*16 {
		t.Errorf("the histories have %d bytes", got)
	}
	h := f.p.History(records - 1)
	if len(h.Attempts) != 1 || h.Omitted != 1 || !h.Attempts[0].Trimmed || f.p.Job(f.now, records-1).Reason != "down" {
		t.Errorf("the last job has %+v", h)
	}
	f.takeAll("a")
	if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{{First: records - 1, Last: records - 1, Verdicts: []Verdict{Reject}, Options: failure}}, nil); err != nil {
		t.Fatal(err)
	}
	if h := f.p.History(records - 1); h.Attempts[len(h.Attempts)-1].Error.Stack != failure.Error.Stack {
		t.Errorf("the dead letter has %+v", h)
	}
}

func TestAbortAfterACrashIsALostWorker(t *testing.T) {
	for want, crashes := range map[queuewire.Outcome]bool{queuewire.OutcomeWorkerLost: true, queuewire.OutcomeFailed: false} {
		f := newFailing(t, Config{DeliveryLimit: 3, RecordsAttempts: true}, 1)
		f.takeAll("a")
		in := Transaction{ID: "t", Producer: 1}
		if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{{Verdicts: []Verdict{AckIn}, Options: Options{Transaction: in}}}, nil); err != nil {
			t.Fatal(err)
		}
		f.p.Leave(f.now, "another member")
		if crashes {
			f.p.Leave(f.now, "a")
		}
		f.p.EndTransaction(f.now, in.Abort(), nil)
		if a := f.p.History(0).Attempts[0]; a.Outcome != want || a.Counted == crashes {
			t.Errorf("the attempt is %+v, want %v", a, want)
		}
	}
}

// Such a record may make a supervisor stop its workers, and the others must not reach MaxInterruptions with it.
func TestManyKillsInShutdownsLeadToIsolation(t *testing.T) {
	f := newFailing(t, Config{DeliveryLimit: 3, RecordsAttempts: true}, 1)
	var waits []time.Duration
	for range maxShutdownKills + lossesToIsolate + 3 {
		if wait := IsolationWait(f.takeAll("a")[0].Losses); wait > 0 {
			waits = append(waits, wait)
		}
		if _, err := f.p.Acknowledge(f.now, "a", []Acknowledgement{{Verdicts: []Verdict{ExtendInShutdown}}}, nil); err != nil {
			t.Fatal(err)
		}
		f.p.Leave(f.now, "a")
	}
	if want := []time.Duration{10 * time.Second, 40 * time.Second, 160 * time.Second}; !slices.Equal(waits, want) {
		t.Errorf("the workers wait for %v", waits)
	}
}

func TestSnoozesBetweenCrashesDoNotPreventIsolation(t *testing.T) {
	f := newFailing(t, Config{DeliveryLimit: 3, RecordsAttempts: true}, 1)
	crashes := 0
	for ; f.takeAll("a")[0].Losses == 0; crashes++ {
		f.p.Leave(f.now, "a")
		f.takeAll("b")
		if _, err := f.p.Acknowledge(f.now, "b", []Acknowledgement{{Verdicts: []Verdict{Snooze}}}, nil); err != nil {
			t.Fatal(err)
		}
		f.now = f.now.Add(time.Second)
	}
	if crashes != interruptionsOfFailure+1 {
		t.Errorf("the record runs alone after %d crashes", crashes)
	}
}
