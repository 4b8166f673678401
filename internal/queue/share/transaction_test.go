package share

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

var modelTransactions = []Transaction{{"t", 1, 1}, {"t", 1, 2}, {"u", 2, 0}}

// acceptIn has a member accept records in a transaction.
func (m *model) acceptIn() {
	m.p.Tick(m.now)
	m.time()
	if len(m.records) == 0 {
		return
	}
	member := rapid.SampledFrom(modelMembers).Draw(m.t, "member")
	in := rapid.SampledFrom(modelTransactions).Draw(m.t, "transaction")
	first := rapid.Int64Range(max(0, m.p.Start()-2), int64(len(m.records))).Draw(m.t, "first")
	last := first + rapid.Int64Range(0, 4).Draw(m.t, "more")
	mine := first >= m.p.Start() && last < m.p.End()
	for offset := first; offset <= last && mine; offset++ {
		r := &m.records[offset]
		mine = r.status == Acquired && r.stop == 0 && (r.member == member || r.in == in)
	}
	m.token++
	ack := Acknowledgement{First: first, Last: last, Verdicts: []Verdict{AckIn}, Options: Options{Transaction: in}}
	done, err := m.p.Acknowledge(m.now, member, []Acknowledgement{ack}, m.token)
	if (err == nil) != mine || done && err == nil {
		m.t.Fatalf("%d–%d are accepted in %+v by %s: %v, %v; they are the member's: %v", first, last, in, member, done, err, mine)
	}
	if err != nil {
		return
	}
	if m.records[first].in != in {
		m.acceptedBy[in] = modelAcceptor{member: member}
	}
	for offset := first; offset <= last; offset++ {
		r := &m.records[offset]
		r.in, r.member, r.at, r.lockStored, r.stored = in, "transaction "+in.ID, time.Time{}, false, false
		m.round = append(m.round, offset)
	}
	m.answers[m.token] = false
}

// modelAcceptor is the member that has last acknowledged records in a transaction.
type modelAcceptor struct {
	member string
	left   bool
}

func (m *model) abort(offset int64) {
	r := &m.records[offset]
	by := m.acceptedBy[r.in]
	if !by.left || !m.isolates(by.member) {
		m.release(offset, 0)
		return
	}
	r.member = by.member
	r.shuttingDown = false
	m.lose(offset)
}

// endTransaction has a marker come, perhaps of a transaction that has no records.
func (m *model) endTransaction() {
	m.p.Tick(m.now)
	m.time()
	e := End{
		Producer: rapid.Int64Range(1, 2).Draw(m.t, "producer"), Epoch: int16(rapid.IntRange(0, 3).Draw(m.t, "epoch")),
		Raised: rapid.Bool().Draw(m.t, "raised"), Commit: rapid.Bool().Draw(m.t, "commit"),
	}
	m.token++
	done := m.p.EndTransaction(m.now, e, m.token)
	for offset := range m.records {
		r := &m.records[offset]
		ends := r.in.Producer == e.Producer && (r.in.Epoch < e.Epoch || !e.Raised && r.in.Epoch == e.Epoch)
		if r.in.ID == "" || !ends {
			continue
		}
		if late := e.Raised && r.in.Epoch+1 < e.Epoch || !e.Raised && r.in.Epoch < e.Epoch; late || !e.Commit {
			m.abort(int64(offset))
			continue
		}
		r.status, r.stored, r.in = Acknowledged, false, Transaction{}
		m.round = append(m.round, int64(offset))
	}
	if !done {
		m.await()
	}
}

// A worker whose lock ran out must not publish results for a record that another one has
// finished. With a plain acknowledgement that is no error.
func TestLateWorkerCannotAcceptInTransaction(t *testing.T) {
	p, now := lateness(t)
	for range 2 { // before and after it is stored
		in := Acknowledgement{Verdicts: []Verdict{AckIn}, Options: Options{Transaction: Transaction{ID: "t"}}}
		if _, err := p.Acknowledge(now, "slow", []Acknowledgement{in}, "slow"); err == nil || err.Kind != InvalidRecordState {
			t.Errorf("it is answered with %+v", err)
		}
		p.Flush()
		p.Written(now)
	}
}

// An acknowledgement that comes twice is answered when it is stored, and not because the first
// one is in memory.
func TestRepeatedAcceptanceWaits(t *testing.T) {
	now := time.Now()
	p := New(now, Config{LockDuration: time.Second, DeliveryLimit: 5, MaxAcquired: 10}, State{})
	p.Acquire(now, "a", Reading{To: 1, Batches: []Read{{}}}, Limits{MaxRecords: 1})
	in := []Acknowledgement{{Verdicts: []Verdict{AckIn}, Options: Options{Transaction: Transaction{ID: "t"}}}}
	for i, flying := range []bool{false, true} {
		if done, err := p.Acknowledge(now, "a", in, i); done || err != nil {
			t.Fatalf("time %d: %v, %v", i, done, err)
		}
		if !flying {
			p.Flush()
		}
	}
	if got := p.Written(now); !slices.Equal(got, []any{0}) {
		t.Errorf("%v are answered by the first write", got)
	}
	p.Flush()
	if got := p.Written(now); !slices.Equal(got, []any{1}) {
		t.Errorf("%v are answered by the second write", got)
	}
	p.Leave(now, "a") // it is no longer the member's
	if p.Tick(now.Add(time.Hour)); p.Count(Acquired) != 1 {
		t.Error("the record of an open transaction is available")
	}
}

// Verdicts and transactions have to fit.
func TestAcceptanceNeedsTransaction(t *testing.T) {
	now := time.Now()
	p := New(now, Config{LockDuration: time.Second, MaxAcquired: 10}, State{})
	p.Acquire(now, "a", Reading{To: 1, Batches: []Read{{}}}, Limits{MaxRecords: 1})
	for _, a := range []Acknowledgement{
		{Verdicts: []Verdict{AckIn}}, {Verdicts: []Verdict{6}}, {Verdicts: []Verdict{Ack}, Options: Options{Transaction: Transaction{ID: "t"}}},
	} {
		if _, err := p.Acknowledge(now, "a", []Acknowledgement{a}, nil); err == nil || err.Kind != InvalidRequest {
			t.Errorf("%+v is answered with %+v", a, err)
		}
	}
}

// After a new leader has loaded them, neighbouring records of a transaction end together, though
// they were delivered apart.
func TestNeighboursOfATransactionAreRestored(t *testing.T) {
	now, in := time.Now(), Transaction{ID: "t", Producer: 1}
	p := New(now, Config{LockDuration: time.Second, MaxAcquired: 10}, State{Batches: []Batch{
		{First: 0, Last: 0, Deliveries: 1, Transaction: in}, {First: 1, Last: 1, Deliveries: 2, Transaction: in},
	}})
	p.EndTransaction(now, End{Producer: 1, Commit: true}, nil)
	if p.Start() != 2 {
		t.Errorf("the group is at %d, and %d records are still acquired", p.Start(), p.Count(Acquired))
	}
}
