package transaction

import (
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol/record"
)

// desk is a coordinator whose records are committed at once.
type desk struct {
	t     *testing.T
	m     *Machine
	now   time.Time
	log   []logRecord
	calls []Markers
	ids   int64
	epoch int32 // of the leader
}

// mailbox gets the answer to a request (machine.Token).
type mailbox struct {
	answer  Answer
	answers int
}

func (b *mailbox) Answered(a any)      { b.answer, b.answers = a.(Answer), b.answers+1 }
func (b *mailbox) Refused(*kerr.Error) { b.answers++ }

// newDesk has one transactional id, "payments", which is free at this epoch.
func newDesk(t *testing.T, epoch int16) *desk {
	d := &desk{t: t, m: New(testSettings), now: time.UnixMilli(1_800_000_000_000), ids: 100}
	v := stored.TransactionValue{
		ProducerID: 17, ProducerEpoch: epoch, PreviousProducerID: -1, NextProducerID: -1, NextProducerEpoch: -1,
		TimeoutMillis: 1000, StartedMillis: -1, UpdatedMillis: d.now.UnixMilli(),
	}
	d.log = append(d.log, logRecord{stored.TransactionKey{ID: "payments"}.Append(nil), v.Append(nil), 0})
	d.restart()
	return d
}

func (d *desk) restart() {
	d.m, d.calls = replayed(d.t, d.log), nil
	d.step(func(out *machine.Effects) { d.m.Activate(d.now, out) })
}

func (d *desk) step(f func(out *machine.Effects)) {
	out := machine.Effects{Epoch: d.epoch}
	f(&out)
	for _, r := range out.Records {
		d.log = append(d.log, logRecord{r.Key, r.Value, d.epoch})
	}
	for _, a := range out.Answers {
		a.Token.Answered(a.Answer)
	}
	for _, c := range out.Calls {
		d.calls = append(d.calls, c.(Markers))
	}
}

// ask repeats a request if it needs a producer id.
func (d *desk) ask(request func(box *mailbox, newID int64, out *machine.Effects)) *mailbox {
	box := &mailbox{}
	d.step(func(out *machine.Effects) { request(box, -1, out) })
	if box.answer.NeedsID {
		d.ids++
		*box = mailbox{}
		d.step(func(out *machine.Effects) { request(box, d.ids, out) })
	}
	return box
}

func (d *desk) init(known Producer) *mailbox {
	return d.ask(func(box *mailbox, newID int64, out *machine.Effects) {
		d.m.Init(d.now, box, InitRequest{ID: "payments", Timeout: time.Minute, Known: known, NewID: newID}, out)
	})
}

func (d *desk) add(p Producer) Answer {
	return d.ask(func(box *mailbox, _ int64, out *machine.Effects) {
		d.m.Add(d.now, box, AddRequest{ID: "payments", Producer: p, Partitions: []Partition{{"orders", 0}}, Version: 2}, out)
	}).answer
}

func (d *desk) end(p Producer, version int8, commit bool) Answer {
	return d.ask(func(box *mailbox, newID int64, out *machine.Effects) {
		d.m.End(d.now, box, EndRequest{ID: "payments", Producer: p, Commit: commit, Version: version, NewID: newID}, out)
	}).answer
}

// mark says that all markers are written.
func (d *desk) mark() {
	calls := d.calls
	d.calls = nil
	for _, c := range calls {
		d.step(func(out *machine.Effects) { d.m.Marked(d.now, c.ID, c.Producer, out) })
	}
}

func (d *desk) tick(after time.Duration) {
	d.now = d.now.Add(after)
	d.step(func(out *machine.Effects) { d.m.Tick(d.now, out) })
}

// want checks an answer. If there is an error, nothing else counts.
func want(t *testing.T, what string, got Answer, err *kerr.Error, p Producer) {
	t.Helper()
	if got.Err != err || err == nil && got.Producer != p {
		t.Errorf("%s: %v, %v; want %v, %v", what, got.Producer, got.Err, p, err)
	}
}

// A transaction that begins right after a commit is neither fenced nor a part of the one
// before.
func TestBeginRightAfterCommit(t *testing.T) {
	d := newDesk(t, 4)
	p := Producer{17, 4}
	want(t, "add", d.add(p), nil, p)
	want(t, "commit", d.end(p, 2, true), nil, Producer{17, 5})
	next := Producer{17, 5}
	want(t, "add before the markers", d.add(next), kerr.ConcurrentTransactions, next)
	if c := d.calls[0]; !c.Commit || c.Producer != next || c.Version != 2 {
		t.Errorf("markers: %+v", c)
	}
	d.mark()
	want(t, "add", d.add(next), nil, next)
	want(t, "a late commit of the first", d.end(p, 2, true), kerr.ProducerFenced, p)
	want(t, "abort", d.end(next, 2, false), nil, Producer{17, 6})
	want(t, "abort again, before the markers", d.end(next, 2, false), kerr.ConcurrentTransactions, p)
}

// If the answer to EndTxn is lost, the repeated request gets the same.
func TestLostAnswerToEnd(t *testing.T) {
	for _, c := range []struct {
		p, next Producer
	}{
		{Producer{17, 4}, Producer{17, 5}},
		{Producer{17, maxEpoch - 1}, Producer{101, 0}}, // the last epoch: another producer id
	} {
		for _, failovers := range [][2]bool{{false, false}, {true, false}, {false, true}, {true, true}} { // before and after the markers
			d := newDesk(t, c.p.Epoch)
			d.add(c.p)
			want(t, "commit", d.end(c.p, 2, true), nil, c.next)
			if m := d.calls[0].Producer; m != (Producer{17, c.p.Epoch + 1}) {
				t.Errorf("the markers have %v", m)
			}
			if failovers[0] {
				d.restart()
			}
			d.mark()
			if failovers[1] {
				d.restart()
			}
			want(t, "commit again", d.end(c.p, 2, true), nil, c.next)
			want(t, "abort what is committed", d.end(c.p, 2, false), kerr.InvalidTxnState, c.next)
			want(t, "init after the lost answer", d.init(c.p).answer, nil, c.next)
			want(t, "add", d.add(c.next), nil, c.next)
		}
	}
}

// A transaction that takes too long is aborted. A late abort succeeds, a late commit does not.
func TestTimeOut(t *testing.T) {
	d := newDesk(t, maxEpoch-1)
	d.init(NoProducer)
	p := Producer{101, 0} // another id, since 17 has used all its epochs
	d.add(p)
	d.tick(59 * time.Second)
	want(t, "add in time", d.add(p), nil, p)
	d.tick(2 * time.Second)
	if len(d.calls) != 1 || d.calls[0].Commit || d.calls[0].Producer != (Producer{101, 1}) {
		t.Fatalf("after the time-out: %+v", d.calls)
	}
	want(t, "add while it is aborted", d.add(p), kerr.ConcurrentTransactions, p)
	d.mark()
	want(t, "add", d.add(p), kerr.ProducerFenced, p)
	want(t, "commit", d.end(p, 2, true), kerr.ProducerFenced, p)
	want(t, "commit of an old client", d.end(p, 0, true), kerr.ProducerFenced, p)
	want(t, "abort of an old client", d.end(p, 0, false), kerr.ProducerFenced, p)
	want(t, "abort", d.end(p, 2, false), nil, Producer{101, 1})
	want(t, "init", d.init(p).answer, nil, Producer{101, 1})
}

// The last epoch of a producer id is never given to a client, not even after a time-out.
func TestTimeOutAtLastEpoch(t *testing.T) {
	d := newDesk(t, maxEpoch-1)
	p := Producer{17, maxEpoch - 1}
	d.add(p)
	d.tick(time.Minute)
	d.mark()
	want(t, "abort", d.end(p, 2, false), nil, Producer{101, 0})
	want(t, "abort again", d.end(p, 2, false), nil, Producer{101, 0})
	want(t, "add", d.add(Producer{101, 0}), nil, Producer{101, 0})
}

// Whoever takes a transactional id over ends the open transaction, and is answered after
// that. The old producer is refused everywhere.
func TestTakeOverOpenTransaction(t *testing.T) {
	d := newDesk(t, 4)
	old := Producer{17, 4}
	d.add(old)
	box := d.init(NoProducer)
	if box.answers != 0 || len(d.calls) != 1 || d.calls[0].Commit {
		t.Fatalf("%d answers before the abort, markers %+v", box.answers, d.calls)
	}
	d.mark()
	want(t, "init", box.answer, nil, Producer{17, 6})
	want(t, "add", d.add(old), kerr.ProducerFenced, old)
	want(t, "commit", d.end(old, 2, true), kerr.ProducerFenced, old)
	want(t, "abort", d.end(old, 2, false), kerr.ProducerFenced, old)
	want(t, "init of the old one", d.init(old).answer, kerr.ProducerFenced, old)
	want(t, "add of the new one", d.add(Producer{17, 6}), nil, Producer{17, 6})
	want(t, "init of the old one, while a transaction is open", d.init(old).answer, kerr.ProducerFenced, old)
	if len(d.calls) != 0 {
		t.Errorf("the old producer has ended the new one's transaction: %+v", d.calls)
	}

	// If the markers take too long, the client has to ask again.
	box = d.init(NoProducer)
	d.tick(longestWait)
	want(t, "init", box.answer, kerr.ConcurrentTransactions, old)
	if box.answers != 1 {
		t.Errorf("%d answers", box.answers)
	}
	d.mark()
	want(t, "init again", d.init(NoProducer).answer, nil, Producer{17, 8})
}

// While a transaction commits, nobody is told that it has ended: not all partitions know the
// outcome yet.
func TestVerifyWhileCommitting(t *testing.T) {
	d := newDesk(t, 4)
	d.add(Producer{17, 4})
	verify := func() Answer {
		return d.ask(func(box *mailbox, _ int64, out *machine.Effects) {
			d.m.Verify(box, AddRequest{ID: "payments", Producer: Producer{17, 4}, Partitions: []Partition{{"orders", 0}}}, out)
		}).answer
	}
	want(t, "verify", verify(), nil, Producer{17, 4})
	d.end(Producer{17, 4}, 2, true)
	want(t, "verify while it commits", verify(), kerr.ConcurrentTransactions, NoProducer)
	d.mark()
	want(t, "verify afterwards", verify(), kerr.ProducerFenced, NoProducer)
}

// A transaction that begins while the markers of the last one are being written begins when they
// are: nobody has to ask again.
func TestBeginWhileMarkersAreWritten(t *testing.T) {
	d := newDesk(t, 4)
	d.add(Producer{17, 4})
	next := d.end(Producer{17, 4}, 2, true).Producer
	begin := func(wait time.Duration) *mailbox {
		return d.ask(func(box *mailbox, _ int64, out *machine.Effects) {
			d.m.Add(d.now, box, AddRequest{ID: "payments", Producer: next, Partitions: []Partition{{"orders", 1}}, Version: 2, Wait: wait}, out)
		})
	}
	want(t, "begin without waiting", begin(0).answer, kerr.ConcurrentTransactions, next)
	patient, hasty := begin(time.Minute), begin(time.Second)
	d.tick(time.Second)
	want(t, "begin after a second", hasty.answer, kerr.ConcurrentTransactions, next)
	if patient.answers != 0 {
		t.Errorf("it is answered with %+v before the markers are written", patient.answer)
	}
	records := len(d.log)
	d.mark()
	want(t, "begin", patient.answer, nil, next)
	if len(d.log) != records+2 || hasty.answers != 1 {
		t.Errorf("%d records, %d answers", len(d.log)-records, hasty.answers)
	}
}

// What EndTxn gets in each state, in both versions of the protocol.
func TestEndInEachState(t *testing.T) {
	p := Producer{17, 4}
	reach := map[State]func(d *desk, version int8){
		Empty:          func(*desk, int8) {},
		Ongoing:        func(d *desk, _ int8) { d.add(p) },
		PrepareCommit:  func(d *desk, v int8) { d.add(p); d.end(p, v, true) },
		PrepareAbort:   func(d *desk, v int8) { d.add(p); d.end(p, v, false) },
		CompleteCommit: func(d *desk, v int8) { d.add(p); d.end(p, v, true); d.mark() },
		CompleteAbort:  func(d *desk, v int8) { d.add(p); d.end(p, v, false); d.mark() },
	}
	none, invalid, busy, fenced := (*kerr.Error)(nil), kerr.InvalidTxnState, kerr.ConcurrentTransactions, kerr.ProducerFenced
	for _, c := range []struct {
		state         State
		version       int8
		before        bool // with the epoch before
		commit, abort *kerr.Error
	}{
		{Empty, 0, false, invalid, invalid},
		{Ongoing, 0, false, none, none},
		{PrepareCommit, 0, false, busy, busy},
		{PrepareAbort, 0, false, busy, busy},
		{CompleteCommit, 0, false, none, invalid},
		{CompleteAbort, 0, false, invalid, none},
		{CompleteAbort, 0, true, fenced, fenced},

		{Empty, 2, false, invalid, none},
		{Ongoing, 2, false, none, none},
		{PrepareCommit, 2, false, busy, busy},
		{PrepareAbort, 2, false, busy, busy},
		{CompleteCommit, 2, false, invalid, none},
		{CompleteAbort, 2, false, invalid, none},

		{Empty, 2, true, fenced, fenced},
		{Ongoing, 2, true, fenced, fenced},
		{PrepareCommit, 2, true, busy, busy},
		{CompleteCommit, 2, true, none, invalid},
		{CompleteAbort, 2, true, fenced, none},
	} {
		for _, commit := range []bool{true, false} {
			d := newDesk(t, 4)
			reach[c.state](d, c.version)
			i, _ := d.m.Find("payments")
			if i.State != c.state {
				t.Fatalf("the state is %v, not %v", i.State, c.state)
			}
			asked, err := i.Producer, c.abort
			if c.before {
				asked.Epoch--
			}
			if commit {
				err = c.commit
			}
			if got := d.end(asked, c.version, commit).Err; got != err {
				t.Errorf("%v, version %d, epoch before: %v, commit: %v: %v, want %v", c.state, c.version, c.before, commit, got, err)
			}
		}
	}
}

func TestRefusedRequests(t *testing.T) {
	d := newDesk(t, 4)
	ask := func(r InitRequest) *kerr.Error {
		return d.ask(func(box *mailbox, newID int64, out *machine.Effects) {
			r.NewID = newID
			d.m.Init(d.now, box, r, out)
		}).answer.Err
	}
	for _, c := range []struct {
		what string
		got  *kerr.Error
		want *kerr.Error
	}{
		{"no time-out", ask(InitRequest{ID: "a", Known: NoProducer}), kerr.InvalidTransactionTimeout},
		{"a long time-out", ask(InitRequest{ID: "a", Known: NoProducer, Timeout: 16 * time.Minute}), kerr.InvalidTransactionTimeout},
		{"another producer's init", d.init(Producer{16, 4}).answer.Err, kerr.ProducerFenced},
		{"another producer's add", d.add(Producer{16, 4}).Err, kerr.InvalidProducerIDMapping},
		{"another producer's commit", d.end(Producer{16, 4}, 2, true).Err, kerr.InvalidProducerIDMapping},
		{"an older epoch's add", d.add(Producer{17, 3}).Err, kerr.ProducerFenced},
	} {
		if c.got != c.want {
			t.Errorf("%s: %v, want %v", c.what, c.got, c.want)
		}
	}
	var out machine.Effects
	box := &mailbox{}
	d.m.Verify(box, AddRequest{ID: "unknown", Producer: Producer{17, 4}}, &out)
	if a := out.Answers[0].Answer.(Answer); a.Err != kerr.InvalidProducerIDMapping {
		t.Errorf("an unknown transactional id: %v", a.Err)
	}
}

// Verify says which partitions are missing, and changes nothing.
func TestVerify(t *testing.T) {
	d := newDesk(t, 4)
	p := Producer{17, 4}
	verify := func() []Partition {
		var out machine.Effects
		d.m.Verify(&mailbox{}, AddRequest{ID: "payments", Producer: p, Partitions: []Partition{{"orders", 0}, {"orders", 1}}}, &out)
		if len(out.Records) > 0 {
			t.Error("it writes")
		}
		return out.Answers[0].Answer.(Answer).Missing
	}
	if got := verify(); len(got) != 2 {
		t.Errorf("before the transaction: %v", got)
	}
	d.add(p)
	if got := fmt.Sprint(verify()); got != "[{orders 1}]" {
		t.Errorf("missing: %v", got)
	}
}

// While the markers are written, the transaction's producer is told to ask again. Producers that
// lost the transactional id before learn it at once.
func TestVerifyBeforeTheMarkers(t *testing.T) {
	d := newDesk(t, 4)
	d.add(Producer{17, 4})
	d.end(Producer{17, 4}, 0, true)
	for p, err := range map[Producer]*kerr.Error{
		{17, 4}: kerr.ConcurrentTransactions, {17, 3}: kerr.ProducerFenced, {16, 4}: kerr.InvalidProducerIDMapping,
	} {
		var out machine.Effects
		d.m.Verify(&mailbox{}, AddRequest{ID: "payments", Producer: p, Partitions: []Partition{{"orders", 0}}}, &out)
		want(t, fmt.Sprint("verify for ", p), out.Answers[0].Answer.(Answer), err, p)
	}
}

// If the newest records of a transactional id may be lost, its producer has to begin again, with
// another producer id. A transaction that was committed stays so.
func TestLostRecords(t *testing.T) {
	for state, reach := range map[State]func(d *desk, p Producer){
		Empty:          func(*desk, Producer) {},
		Ongoing:        func(d *desk, p Producer) { d.add(p) },
		PrepareCommit:  func(d *desk, p Producer) { d.add(p); d.end(p, 2, true) },
		CompleteCommit: func(d *desk, p Producer) { d.add(p); d.end(p, 2, true); d.mark() },
	} {
		d := newDesk(t, 4)
		reach(d, Producer{17, 4})
		i, _ := d.m.Find("payments")
		d.epoch += machine.RestoredEpochs
		for range 2 { // the next coordinator has to know too
			d.restart()
		}
		for _, c := range d.calls {
			if c.Commit != (state == PrepareCommit) || !c.Commit && c.Producer.Epoch != maxEpoch {
				t.Errorf("%v: %+v", state, c)
			}
		}
		d.mark()
		d.restart()
		want(t, fmt.Sprint("add in ", state), d.add(i.Producer), kerr.ProducerFenced, i.Producer)
		want(t, fmt.Sprint("init in ", state), d.init(NoProducer).answer, nil, Producer{101, 0})
		d.restart()
		want(t, fmt.Sprint("add after ", state), d.add(Producer{101, 0}), nil, Producer{101, 0})
	}
}

// Ids are forgotten after a long time, but not in a transaction.
func TestExpiry(t *testing.T) {
	d := newDesk(t, 4)
	d.tick(99 * time.Hour)
	if _, ok := d.m.Find("payments"); !ok {
		t.Fatal("it is forgotten too early")
	}
	d.tick(2 * time.Hour)
	if _, ok := d.m.Find("payments"); ok {
		t.Fatal("it is not forgotten")
	}
	if m := replayed(t, d.log); len(m.byID) > 0 {
		t.Error("it comes back")
	}
	want(t, "init", d.init(NoProducer).answer, nil, Producer{101, 0})
}

// What stands still does not count as time.
func TestDelay(t *testing.T) {
	d := newDesk(t, 4)
	d.add(Producer{17, 4})
	d.m.Delay(time.Hour)
	d.tick(time.Hour)
	if len(d.calls) > 0 {
		t.Errorf("aborted: %+v", d.calls)
	}
}

// Broken records are errors and change nothing. Unknown keys are left out.
func TestReplayOfBrokenRecords(t *testing.T) {
	m := New(testSettings)
	key := stored.TransactionKey{ID: "a"}.Append(nil)
	bad := stored.TransactionValue{State: 9}.Append(nil)
	for _, r := range []record.Record{{Key: key, Value: []byte{0}}, {Key: []byte{0}, Value: bad}, {Key: key, Value: bad}} {
		if m.Replay(&record.Header{}, &r) == nil || len(m.byID) > 0 {
			t.Errorf("%x=%x is taken", r.Key, r.Value)
		}
	}
	if err := m.Replay(&record.Header{}, &record.Record{Key: []byte{0, 7}}); err != nil {
		t.Error(err)
	}
}

// kafka-go names producer 0 and epoch 0 when it has none. If two such clients got the same id and
// epoch, partitions would drop the records of the second as repeated ones.
func TestTwoClientsNameTheSameProducerOfANewID(t *testing.T) {
	for _, firstFree := range []int64{0, 17} {
		d := newDesk(t, 4)
		next := firstFree
		init := func() Answer {
			for newID := int64(-1); ; newID, next = next, next+1 {
				var out machine.Effects
				d.m.Init(d.now, &mailbox{}, InitRequest{ID: "new", Timeout: time.Minute, NewID: newID}, &out)
				if a := out.Answers[0].Answer.(Answer); !a.NeedsID {
					return a
				}
			}
		}
		if first := init(); first.Err != nil {
			t.Fatalf("the first client: %v", first.Err)
		}
		if second := init(); second.Err != kerr.ProducerFenced {
			t.Errorf("with ids from %d on, the second client gets %+v, want PRODUCER_FENCED", firstFree, second)
		}
	}
}
