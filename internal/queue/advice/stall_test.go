package advice

import (
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// stallRig feeds a Meter and a Tracker with the readings of one queue. The tests in simtest/scaling run
// real brokers; these cover what is hard to arrange there.
type stallRig struct {
	meter   Meter
	tracker Tracker
	now     time.Time
	leader  LeaderReading
	waits   queuewire.Waits

	flows        []share.Flow
	waited       float64 // in each period
	busy         int
	limits       Limits
	missing      string
	othersUnread bool
}

// newStallRig starts with the symptom: one idle worker, a large backlog, and 17 deliveries in 10 seconds.
func newStallRig() *stallRig {
	return &stallRig{now: epoch, waited: 10, flows: []share.Flow{{Ready: 86_000, Allowed: 1000, Delivered: 17}}}
}

func (r *stallRig) run(d time.Duration) (a Advice) {
	for end := r.now.Add(d); r.now.Before(end); {
		r.now = r.now.Add(10 * time.Second)
		r.waits.Seconds += r.waited
		r.leader.Ready, r.leader.Locked, r.leader.Busy = 86_000, int64(r.busy), nil
		for i := range r.busy {
			r.leader.Busy = append(r.leader.Busy, uint64(i))
		}
		for _, f := range r.flows {
			r.leader.Done += f.Delivered
			r.leader.Ended += f.Delivered
			r.leader.Work.Add(f.Delivered, time.Millisecond)
		}
		a = r.tracker.Add(r.meter.Read(&Reading{
			At: r.now, Consumers: max(1, r.busy), Leaders: []LeaderReading{r.leader}, Missing: r.missing, Limits: r.limits,
			Queues: []QueueReading{{Topic: "jobs", Flows: r.flows, Waits: map[int32]queuewire.Waits{1: r.waits}, OthersUnread: r.othersUnread}},
		}))
	}
	return a
}

func TestStallSymptom(t *testing.T) {
	for _, c := range []struct {
		name    string
		change  func(*stallRig)
		stalled bool
	}{
		{"a trickle", func(*stallRig) {}, true},
		{"takes fail at once", func(r *stallRig) {
			r.waited = 0
			r.flows[0].FailedTakes = 40
		}, true},
		{"an older leader sends no flows", func(r *stallRig) { r.flows = nil }, false},
		{"an older node sends no waits", func(r *stallRig) { r.waited = 0 }, false},
		{"a node does not report", func(r *stallRig) { r.missing = "node 2 is down" }, false},
		{"as fast as the brokers can", func(r *stallRig) { r.flows[0] = share.Flow{Ready: 86_000, Allowed: 86_000, Delivered: 5000} }, false},
		{"busy workers with slow takes", func(r *stallRig) { r.busy = 30 }, false},
		{"one starved worker among busy ones", func(r *stallRig) { r.busy, r.flows[0].Delivered = 30, 3 }, true},
		{"a low rate that is not used", func(r *stallRig) {
			r.flows[0] = share.Flow{Ready: 8000, Allowed: 8000, HasRate: true}
			r.limits.PerSecond = 1.0 / 60
		}, true},
		{"at the limit", func(r *stallRig) { r.flows[0].AtLimit = true }, false},
		{"a paused queue of the group has the slots", func(r *stallRig) {
			r.flows[0] = share.Flow{Ready: 5, AtLimit: true}
			r.othersUnread = true
		}, false},
		{"at the concurrency limit while nothing runs", func(r *stallRig) { r.flows[0] = share.Flow{Ready: 5, AtLimit: true} }, true},
	} {
		r := newStallRig()
		c.change(r)
		if a := r.run(4 * time.Minute); len(a.Stalls) > 0 != c.stalled || c.stalled && (a.State != Stalled || a.Needed > a.Consumers) {
			t.Errorf("%s: %+v", c.name, a)
		}
	}
}

func TestStallOfAWorkerThatPollsRarely(t *testing.T) {
	r := newStallRig()
	r.waited = 0
	r.flows[0].Delivered = 0
	for poll := range 6 {
		r.waits.Empty++
		if a := r.run(time.Minute); poll >= 2 && len(a.Stalls) == 0 {
			t.Fatalf("after %d polls: %+v", poll+1, a)
		}
	}
	if a := r.run(time.Minute); len(a.Stalls) > 0 {
		t.Errorf("without a worker: %+v", a)
	}
}

// A new coordinator must not take the totals of a long time for the waits of one period.
func TestOldWaitsAreNoStall(t *testing.T) {
	r := newStallRig()
	r.waits, r.waited = queuewire.Waits{Seconds: 1e6, Empty: 1e6}, 0
	for range 10 {
		if a := r.run(10 * time.Second); len(a.Stalls) > 0 {
			t.Fatalf("%+v", a)
		}
	}
}

func TestStallOutlastsAMissingReport(t *testing.T) {
	r := newStallRig()
	const cause = "the ids cannot be read: no leader; try again" // an error's text may have any punctuation
	r.flows[0].Cause = cause
	r.flows[0].Remedy = "look at it"
	first := r.run(time.Minute).Stalls[0]
	if first.Cause != cause || first.Remedy != "look at it" {
		t.Errorf("%+v", first)
	}
	for _, missing := range []string{"node 2 is slow", "", "", ""} {
		r.missing = missing
		if a := r.run(10 * time.Second); len(a.Stalls) != 1 || !a.Stalls[0].Since.Equal(first.Since) {
			t.Fatalf("%+v", a)
		}
	}
	r.missing = "node 2 is down"
	if a := r.run(2 * time.Minute); len(a.Stalls) > 0 || a.State != Unknown {
		t.Errorf("%+v", a)
	}
}

// Alerts on the released state keep firing for a queue that finishes nothing.
func TestLongStallIsStuckToo(t *testing.T) {
	r := newStallRig()
	r.flows[0].Delivered = 0
	if a := r.run(stuckFor + time.Minute); a.State != Stuck || len(a.Stalls) != 1 || !strings.Contains(a.Text, "is stalled") {
		t.Errorf("%+v", a)
	}
}

// A worker that visits each node in turn waits for the empty partitions, and is not idle for that.
func TestWaitsForEmptyPartitionsDoNotCapTheAdvice(t *testing.T) {
	r := newStallRig()
	r.waited = 0
	r.flows = []share.Flow{{Ready: 86_000, Allowed: 86_000, Delivered: 100}, {FetchSeconds: 10}}
	var s Sample
	for period := range 3 {
		s = r.meter.Read(&Reading{
			At: epoch.Add(time.Duration(period) * 10 * time.Second), Consumers: 3, Leaders: []LeaderReading{{}},
			Queues: []QueueReading{{Topic: "jobs", Flows: r.flows}},
		})
	}
	if s.WorkersIdle {
		t.Error("the workers count as idle")
	}
}

func TestIdleWorkerOfAnotherQueueDoesNotCapTheAdvice(t *testing.T) {
	for _, backlog := range []int64{0, 3000} {
		var meter Meter
		var s Sample
		for period := range 3 {
			idle := QueueReading{Topic: "empty", Waits: map[int32]queuewire.Waits{1: {Seconds: float64(10 * period)}}}
			busy := QueueReading{Topic: "busy", Flows: []share.Flow{{Ready: backlog, Allowed: backlog, Delivered: 10}}}
			s = meter.Read(&Reading{
				At: epoch.Add(time.Duration(period) * 10 * time.Second), Consumers: 2, Leaders: []LeaderReading{{}},
				Queues: []QueueReading{idle, busy},
			})
		}
		if s.WorkersIdle != (backlog == 0) {
			t.Errorf("with a backlog of %d in the other queue, the workers count as idle: %t", backlog, s.WorkersIdle)
		}
	}
}
