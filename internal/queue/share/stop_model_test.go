package share

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

func drawMaxRunning(t *rapid.T) time.Duration {
	return rapid.SampledFrom([]time.Duration{0, 0, 15 * time.Second, 50 * time.Second}).Draw(t, "longest running time")
}

// drawLocked returns a record that a member has. ok is false if there is none.
func (m *model) drawLocked() (offset int64, ok bool) {
	var all []int64
	for offset := range m.records {
		if r := &m.records[offset]; r.status == Acquired && r.in.ID == "" {
			all = append(all, int64(offset))
		}
	}
	if len(all) == 0 {
		return 0, false
	}
	return rapid.SampledFrom(all).Draw(m.t, "locked record"), true
}

func (m *model) stop(offset int64, s Stop) {
	m.records[offset].stop = s
	m.records[offset].lockStored = false
	m.storeLocks(offset)
}

// overrun stops a delivery whose time was over while it had its lock.
func (m *model) overrun(offset int64) {
	r := &m.records[offset]
	if r.status != Acquired || r.in.ID != "" || r.stop != 0 || r.began.IsZero() || m.cfg.MaxRunning == 0 {
		return
	}
	if end := r.began.Add(m.cfg.MaxRunning); !end.After(m.now) && !end.After(r.at) {
		m.stop(offset, Overran)
	}
}

func (m *model) cancel() {
	offset, ok := m.drawOffset()
	if !ok {
		return
	}
	if locked, ok := m.drawLocked(); ok && rapid.Bool().Draw(m.t, "a locked one") {
		offset = locked
	}
	m.token++
	done := m.p.Cancel(m.now, offset, m.token)
	if r := &m.records[offset]; r.status == Acquired && r.in.ID == "" {
		m.stop(offset, Cancelled)
		if done {
			m.t.Fatalf("offset %d is cancelled before that is stored", offset)
		}
	}
	if !done {
		m.await()
	}
}

// isStopped applies the start that a member reports for its own records, and checks that it is refused for
// exactly those stops of which it must hear.
func (m *model) isStopped(a Acknowledgement, err *Error) (stopped bool) {
	starts := a.Options.Ran > 0 || slices.ContainsFunc(a.Verdicts, func(v Verdict) bool {
		return v == ExtendStarted || v == ExtendAlone || v == ExtendNotAlone
	})
	for offset := a.First; offset <= a.Last; offset++ {
		r := &m.records[offset]
		if began := m.now.Add(-a.Options.Ran); starts && (r.began.IsZero() || began.Before(r.began)) {
			r.began = began
		}
		m.overrun(offset)
		r.outlived = r.stop == Overran
		t := a.Verdicts[a.index(offset)]
		stopped = stopped || r.stop != 0 && slices.Contains(modelExtensions, t) || r.stop == Overran && (t == Ack && a.Options.Interrupts || t == Snooze || t == Skip)
	}
	if stopped != (err != nil && err.Kind == Stopped) {
		m.t.Fatalf("%+v is answered with %v; a stop refuses it: %v", a, err, stopped)
	}
	return stopped
}

// answerStopped applies an acknowledgement, and returns true, if a stop changes its meaning.
func (m *model) answerStopped(offset int64, t Verdict, o Options) bool {
	r := &m.records[offset]
	switch {
	case r.stop == 0, r.stop == Overran && (t == Reject || t == Return || t == Ack && !o.Interrupts):
		return false
	case slices.Contains(modelExtensions, t) && o.Lock != None:
	case t == Release, t == Snooze, t == Skip:
		m.release(offset, o.Delay)
	default:
		m.release(offset, 0)
	}
	return true
}

func (m *model) snooze(offset int64, t Verdict, o Options) {
	r := &m.records[offset]
	r.stored, r.lockStored = false, false
	m.round = append(m.round, offset)
	if offset < m.log {
		r.status, r.at = Acknowledged, time.Time{}
		return
	}
	r.status, r.snoozed = Available, true
	r.at = m.now.Add(max(o.Delay, time.Millisecond))
	past := r.past
	m.account(offset, queuewire.OutcomeSnoozed, false)
	if t == Skip {
		r.past = past
	}
	if m.cfg.BehindAfter > 0 && !m.cfg.Ordered {
		m.goBehind(offset)
	}
}

// checkRunning compares the stops, and the snoozed and retrying records.
func (m *model) checkRunning() {
	var snoozed, stopped, retrying int64
	for offset := m.p.Start(); offset < m.p.End(); offset++ {
		r := &m.records[offset]
		if r.status == Available && r.snoozed && r.at.After(m.now) {
			snoozed++
		}
		if m.isRetrying(offset) {
			retrying++
		}
		if r.status != Acquired {
			continue
		}
		if got := m.p.StopOf(offset); got != r.stop {
			m.t.Fatalf("offset %d has the stop %d, and is %+v", offset, got, *r)
		}
		if r.stop != 0 {
			stopped++
		}
	}
	if retrying != m.p.Retrying() {
		m.t.Fatalf("%d records are retrying, want %d", m.p.Retrying(), retrying)
	}
	if snoozed != m.p.Snoozed() || stopped != m.p.stopped {
		m.t.Fatalf("%d records are snoozed and %d stopped, want %d and %d", m.p.Snoozed(), m.p.stopped, snoozed, stopped)
	}
}

// nextLeader stores the changes of a partition in packed form, and returns the partition that a leader makes of
// them at some time.
func nextLeader(t *testing.T, p *Partition, stored *Stored, now time.Time) *Partition {
	t.Helper()
	changes, ok := p.Flush()
	batches, err := Unpack(nil, Pack(nil, changes.Batches))
	if !ok || err != nil {
		t.Fatalf("there are changes to store: %v; they are read with %v", ok, err)
	}
	changes.Batches = batches
	stored.Apply(changes)
	return Restore(now, 0, p.cfg, stored.Snapshot())
}

func TestRunningTimeAddsUpOverLeaders(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxRunning: 20 * time.Second, DeliveryLimit: 1, DeadLetters: true, MaxAcquired: 10}, State{})
	read := Reading{To: 2, Batches: []Read{{Last: 1}}}
	p.Acquire(now, "runs", read, Limits{MaxRecords: 1, Exact: true})
	p.Acquire(now, "waits", read, Limits{MaxRecords: 1, Exact: true, ReportsStarts: true})
	var stored Stored
	for i, want := range []Stop{0, 0, Overran} {
		now = now.Add(8 * time.Second)
		p.KeepLocks(now, nil)
		now = now.Add(3 * time.Hour) // the next leader's clock is wrong
		p = nextLeader(t, p, &stored, now)
		p.Tick(now)
		if got := []Stop{p.StopOf(0), p.StopOf(1)}; !slices.Equal(got, []Stop{want, 0}) {
			t.Fatalf("after %d times 8 s the stops are %v", i+1, got)
		}
	}
	p.Tick(now.Add(failoverGrace))
	if j := p.Job(now.Add(failoverGrace), 0); j.Status != Archiving || j.Reason != queuewire.RanTooLong {
		t.Errorf("when its lock has ended, the job is %+v", j)
	}
}

func TestCancelledRecordStaysFinishedAfterACrash(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10}, State{})
	p.Acquire(now, "a", Reading{To: 1, Batches: []Read{{}}}, Limits{MaxRecords: 1})
	p.Cancel(now, 0, nil)
	p = nextLeader(t, p, new(Stored), now)
	if p.Count(Acquired) != 1 {
		t.Error("its member does not keep it")
	}
	p.Leave(now, "a")
	if j := p.Job(now, 0); j.Status != Acknowledged {
		t.Errorf("when its member has left, the job is %+v", j)
	}
}
