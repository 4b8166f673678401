package share

import (
	"slices"
	"testing"
	"time"
)

// lateness is a partition of which one member has had record 0 for too long, and another
// has accepted it since. Nothing is stored yet.
func lateness(t *testing.T) (p *Partition, now time.Time) {
	t.Helper()
	now = time.Now()
	p = New(now, Config{LockDuration: time.Second, DeliveryLimit: 5, MaxAcquired: 10}, State{})
	for _, member := range []string{"slow", "quick"} {
		if d := p.Acquire(now, member, Reading{To: 1, Batches: []Read{{}}}, Limits{MaxRecords: 1}); len(d) != 1 {
			t.Fatalf("%s gets %v", member, d)
		}
		if member == "slow" {
			now = now.Add(time.Minute)
			p.Tick(now)
			p.Flush()
			p.Written(now)
		}
	}
	if done, err := p.Acknowledge(now, "quick", []Acknowledgement{{Verdicts: []Verdict{Ack}}}, "quick"); done || err != nil {
		t.Fatal(done, err)
	}
	return p, now
}

// A record that another member has finished may come again until that is stored: who
// speaks of it meanwhile is not told before.
func TestLateAcknowledgementWaitsForTheOther(t *testing.T) {
	for _, flying := range []bool{false, true} {
		p, now := lateness(t)
		if flying {
			p.Flush()
		}
		done, err := p.Acknowledge(now, "slow", []Acknowledgement{{Verdicts: []Verdict{Ack}}}, "slow")
		if done || err != nil {
			t.Fatalf("flying %v: it is answered at once: %v, %v", flying, done, err)
		}
		if !flying {
			p.Flush()
		}
		if got := p.Written(now); !slices.Equal(got, []any{"quick", "slow"}) {
			t.Errorf("flying %v: %v are answered", flying, got)
		}
		if done, err := p.Acknowledge(now, "slow", []Acknowledgement{{Verdicts: []Verdict{Ack}}}, nil); !done || err != nil {
			t.Errorf("flying %v: after it is stored: %v, %v", flying, done, err)
		}
	}
}

// So does who gives records up that others finish.
func TestDiscardWaitsForOthers(t *testing.T) {
	p, now := lateness(t)
	p.Flush()
	if p.Discard(now, 0, 0, "purge") {
		t.Fatal("it is answered at once")
	}
	if got := p.Written(now); !slices.Equal(got, []any{"quick", "purge"}) {
		t.Errorf("%v are answered", got)
	}
}

// A new leader does not know what the one before has delivered: whoever speaks of it has
// done nothing wrong.
func TestAcknowledgementAtANewLeader(t *testing.T) {
	p := New(time.Now(), Config{LockDuration: time.Second}, State{Start: 5})
	_, err := p.Acknowledge(time.Now(), "a", []Acknowledgement{{First: 7, Last: 7, Verdicts: []Verdict{Ack}}}, nil)
	if err == nil || err.Kind != InvalidRecordState {
		t.Errorf("it is refused as %+v", err)
	}
}
