package share

import (
	"cmp"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// drawOffset returns a record in any state. ok is false if there is none.
func (m *model) drawOffset() (offset int64, ok bool) {
	m.p.Tick(m.now)
	m.time()
	m.expiries()
	if len(m.records) == 0 {
		return 0, false
	}
	return rapid.Int64Range(0, int64(len(m.records)-1)).Draw(m.t, "offset"), true
}

func (m *model) reschedule() {
	offset, ok := m.drawOffset()
	if !ok {
		return
	}
	at := m.now.Add(rapid.SampledFrom([]time.Duration{-time.Hour, 0, 25 * time.Second, 10 * time.Minute}).Draw(m.t, "in"))
	m.token++
	done := m.p.Reschedule(m.now, offset, at, m.token)
	if r := &m.records[offset]; r.status == Available {
		r.at, r.stored, r.rescheduled = at, false, true
		r.snoozed = false
		m.round = append(m.round, offset)
		m.leaveLap(offset)
		if done {
			m.t.Fatalf("the new time of offset %d is confirmed before it is stored", offset)
		}
	}
	if !done {
		m.await()
	}
}

// isRetrying reports whether a record waits for a retry.
func (m *model) isRetrying(offset int64) bool {
	r := &m.records[offset]
	return r.status == Available && r.at.After(m.now) && r.deliveries > 0 && !r.snoozed
}

func (m *model) retryNow() {
	offset, ok := m.drawOffset()
	if !ok {
		return
	}
	r := &m.records[offset]
	want := m.isRetrying(offset)
	failed := m.p.List(m.now, offset, 1, queuewire.OnlyFailed)
	if listed := len(failed) == 1 && failed[0].First == offset && failed[0].Retrying; listed != want {
		m.t.Fatalf("offset %d is listed as %+v, and is %+v", offset, failed, *r)
	}
	if got := m.p.RetryNow(m.now, offset); got != want {
		m.t.Fatalf("RetryNow of offset %d returns %v for %+v", offset, got, *r)
	}
	if want {
		r.at = time.Time{}
		r.stored = false
		m.round = append(m.round, offset)
	}
}

func (m *model) showJob() {
	offset, ok := m.drawOffset()
	if !ok {
		return
	}
	got, want := m.p.Job(m.now, offset), m.records[offset]
	right := got.Status == want.status
	switch want.status {
	case Acquired:
		right = right && got.Member == want.member && int(got.Deliveries) == want.deliveries
	case Available:
		right = right && int(got.Deliveries) == want.deliveries && (got.Reason == want.failure || got.Reason == reasonAborted)
		right = right && (!want.at.After(m.now) || got.Until.Equal(want.at))
		right = right && (!want.rescheduled || !got.OwnDelay && (want.at.After(m.now) || got.Until.IsZero()))
	}
	if !right {
		m.t.Fatalf("offset %d is shown as %+v, and is %+v", offset, got, want)
	}
}

// listDue compares Due with the delayed records that Look shows.
func (m *model) listDue() {
	type due struct{ at, offset int64 }
	each := func(all []due, i Info) []due {
		for offset := i.First; offset <= i.Last && i.Status == Available && !i.Until.IsZero(); offset++ {
			all = append(all, due{i.Until.UnixMilli(), offset})
		}
		return all
	}
	var got, want []due
	most := rapid.IntRange(1, 5).Draw(m.t, "most")
	runs := m.p.Due(m.now, most)
	for _, i := range runs {
		got = each(got, i)
	}
	for _, i := range m.p.Look(m.now, 0, 1<<20) {
		want = each(want, i)
	}
	slices.SortFunc(want, func(a, b due) int { return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.offset, b.offset)) })
	if len(runs) == most {
		want = want[:min(len(want), len(got))]
	}
	if len(runs) > most || !slices.Equal(got, want) {
		m.t.Fatalf("the first %d runs that are due: %v, want %v", most, got, want)
	}
}

func TestReasonsOfRetriesAreBounded(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	const records = manyRetries + 2
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: records}, State{})
	p.Acquire(now, "a", Reading{To: records, Batches: []Read{{Last: records - 1}}}, Limits{MaxRecords: records, BatchRecords: records})
	failed := Options{Delay: time.Hour, Reason: strings.Repeat("é", 500)}
	for _, s := range []span{{0, records - 2}, {records - 1, records - 1}} {
		if _, err := p.Acknowledge(now, "a", []Acknowledgement{{First: s.first, Last: s.last, Verdicts: []Verdict{Release}, Options: failed}}, nil); err != nil {
			t.Fatal(err)
		}
	}
	for offset, bytes := range map[int64]int{0: keptReasonBytes, records - 1: shortReason} {
		if got, want := p.Job(now, offset).Reason, failed.Reason[:bytes]+"…"; got != want {
			t.Errorf("offset %d keeps %q, want %q", offset, got, want)
		}
	}
}

func TestOnlyOneCallerHoldsARecord(t *testing.T) {
	now := time.Unix(1_700_000_000, 0)
	p := New(now, Config{LockDuration: time.Minute, MaxAcquired: 10}, State{})
	take := func() []Delivery {
		return p.Acquire(now, "a", Reading{To: 1, Batches: []Read{{}}}, Limits{MaxRecords: 1})
	}
	if !p.Hold(now, 0, time.Second) || p.Hold(now, 0, time.Second) || take() != nil {
		t.Fatal("the first hold does not keep the record")
	}
	now = now.Add(time.Second)
	if !p.Hold(now, 0, time.Second) {
		t.Fatal("a hold does not run out")
	}
	p.EndHold(now, 0)
	if got := take(); len(got) != 1 || got[0].Deliveries != 1 || p.Hold(now, 0, time.Second) {
		t.Errorf("after the hold a worker gets %v, or does not keep it", got)
	}
}
