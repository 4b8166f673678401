package sharestate

import (
	"maps"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// exactlyOnce has workers that each take a record, accept it in a transaction and commit. Every
// message between them, the partition's leader, its state and the coordinator can be late or come
// twice, and everybody can fail between any two steps.
type exactlyOnce struct {
	t       *rapid.T
	now     time.Time
	state   *topic
	leader  *share.Partition
	epoch   int32 // of the leader
	saves   uint64
	flying  *share.Save
	arrived bool
	workers []*transactor
	records int64
	results []int               // committed results of each record
	markers []share.End         // all that were ever sent
	over    []share.Transaction // of which the leader was told that they have ended
	late    []func()            // acknowledgements on their way, for whose answer nobody waits any more
}

// transactor is a worker with its transactional id, as the coordinator knows it.
type transactor struct {
	id     share.Transaction // of the open transaction, or of the next
	open   bool
	joined bool // the state's partition is in the transaction
	ending *share.End

	phase  phase
	offset int64
	in     share.Transaction // in which it accepts the record
}

type phase int

const (
	idle     phase = iota
	working        // it has a record
	joining        // the coordinator has added the state's partition
	sending        // the leader has the acknowledgement
	kept           // so has the state
	answered       // the worker was told so, and may commit
	failed         // the worker was told of an error, and aborts
)

func (w *exactlyOnce) load() {
	w.epoch++
	l := w.state.loadAs(key(1), w.epoch, uint64(w.epoch))
	if !l.Known {
		l.State = &share.Stored{}
	}
	w.leader = share.Restore(w.now, 0, share.Config{LockDuration: 10 * time.Second, MaxAcquired: 100}, l.State)
	w.leader.Begin()
	w.saves, w.flying, w.arrived = 0, nil, false
	for _, one := range w.workers {
		if one.phase == sending || one.phase == kept {
			one.phase = failed
		}
	}
}

// isOpen is what the coordinator says about a transaction. known is false while it ends.
func (w *exactlyOnce) isOpen(t share.Transaction) (open, known bool) {
	one := w.workers[t.Producer]
	return one.open && one.id == t && one.joined, one.ending == nil
}

func (w *exactlyOnce) take(one *transactor) {
	first, _, ok := w.leader.Next(w.now)
	if one.phase != idle || !ok || first >= w.records {
		return
	}
	read := share.Reading{From: first, To: w.records}
	for offset := first; offset < w.records; offset++ {
		read.Batches = append(read.Batches, share.Read{First: offset, Last: offset})
	}
	for _, d := range w.leader.Acquire(w.now, one.id.ID, read, share.Limits{MaxRecords: 1, Exact: true}) {
		if w.results[d.First] > 0 {
			w.t.Fatalf("record %d comes again, though its result is published", d.First)
		}
		one.phase, one.offset = working, d.First
	}
}

// proceed does the next step of a worker.
func (w *exactlyOnce) proceed(one *transactor) {
	switch one.phase {
	case working:
		if one.ending == nil {
			one.open, one.joined, one.phase, one.in = true, true, joining, one.id
		}
	case joining:
		// Perhaps the transaction was aborted since, and this comes late.
		one.phase = sending
		if !w.accept(one.in, one.offset, one) {
			one.phase = failed
		}
	case kept:
		if open, known := w.isOpen(one.in); open {
			one.phase = answered
		} else if known {
			w.over, one.phase = append(w.over, one.in), failed
		}
	case answered:
		if one.open && one.in == one.id {
			w.results[one.offset]++
			w.end(one, true)
		}
		one.phase = idle
	case failed:
		if one.in == one.id {
			w.end(one, false)
		}
		one.phase = idle
	}
}

func (w *exactlyOnce) accept(in share.Transaction, offset int64, token any) bool {
	ack := share.Acknowledgement{First: offset, Last: offset, Verdicts: []share.Verdict{share.AckIn}, Options: share.Options{Transaction: in}}
	_, err := w.leader.Acknowledge(w.now, in.ID, []share.Acknowledgement{ack}, token)
	return err == nil
}

// giveUp has a worker wait no longer for the answer to its acknowledgement, which is still on its
// way.
func (w *exactlyOnce) giveUp(one *transactor) {
	if one.phase == joining {
		in, offset := one.in, one.offset
		w.late = append(w.late, func() { w.accept(in, offset, nil) })
		one.phase = failed
	}
}

func (w *exactlyOnce) arriveLate() {
	if len(w.late) > 0 {
		w.late[0]()
		w.late = w.late[1:]
	}
}

// end decides the outcome of a transaction.
func (w *exactlyOnce) end(one *transactor, commit bool) {
	if one.open {
		one.open = false
		one.ending = &share.End{Producer: one.id.Producer, Epoch: one.id.Epoch + 1, Raised: true, Commit: commit}
		w.markers = append(w.markers, *one.ending)
	}
}

// mark sends a marker to the state's partition, which asks the leader if it has to.
func (w *exactlyOnce) mark(one *transactor) {
	if one.ending == nil {
		return
	}
	keys := w.state.step(func(out *machine.Effects) { w.state.m.Ending(token{}, *one.ending, out) }).([]share.Key)
	if len(keys) > 0 {
		w.leader.EndTransaction(w.now, *one.ending, nil)
		return
	}
	one.id.Epoch, one.ending, one.joined = one.ending.Epoch, nil, false
}

// save sends the leader's changes to the state.
func (w *exactlyOnce) save() {
	if w.flying == nil {
		changes, ok := w.leader.Flush()
		if !ok {
			return
		}
		w.saves++
		changes.Batches = slices.Clone(changes.Batches)
		w.flying = &share.Save{Key: key(1), Epoch: w.epoch, Session: uint64(w.epoch), Number: w.saves, Changes: changes}
		return
	}
	if err := w.state.save(*w.flying); err != nil {
		w.t.Fatal(err)
	}
	w.arrived = true
}

func (w *exactlyOnce) saved() {
	if w.flying == nil || !w.arrived {
		return
	}
	w.flying, w.arrived = nil, false
	for _, waits := range w.leader.Written(w.now) {
		if one, ok := waits.(*transactor); ok && one.phase == sending {
			one.phase = kept
		}
	}
}

// check has the leader ask about all transactions that have records, as it does after it was
// loaded. What it is told takes effect later.
func (w *exactlyOnce) check() {
	for _, t := range w.leader.Transactions() {
		if open, known := w.isOpen(t); !open && known {
			w.over = append(w.over, t)
		}
	}
}

func (w *exactlyOnce) release() {
	for _, t := range w.over {
		w.leader.EndTransaction(w.now, t.Abort(), nil)
	}
	w.over = nil
}

func (w *exactlyOnce) failLeader() {
	if old := w.flying; old != nil {
		w.load()
		if w.state.save(*old) == nil {
			w.t.Fatal("the former leader has stored something")
		}
		return
	}
	w.load()
}

// settle lets everything finish without faults.
func (w *exactlyOnce) settle() {
	w.now = w.now.Add(time.Hour)
	for range 40 * (w.records + 10) {
		w.check()
		w.release()
		for _, one := range w.workers {
			w.take(one)
			w.proceed(one)
			w.save()
			w.save()
			w.saved()
			w.mark(one)
		}
	}
	for offset, n := range w.results {
		if n != 1 {
			w.t.Errorf("record %d has %d results", offset, n)
		}
	}
	if w.leader.Start() != w.records || len(w.leader.Transactions()) > 0 {
		w.t.Errorf("the group is at %d of %d, transactions %v", w.leader.Start(), w.records, w.leader.Transactions())
	}
}

func newExactlyOnce(t *rapid.T) *exactlyOnce {
	w := &exactlyOnce{t: t, now: time.UnixMilli(1_790_000_000_000), state: newTopic(t), records: 6, results: make([]int, 6)}
	for i, id := range []string{"a", "b"} {
		w.workers = append(w.workers, &transactor{id: share.Transaction{ID: id, Producer: int64(i)}})
	}
	w.load()
	return w
}

func TestRecordsAndTheirResultsExactlyOnce(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		w := newExactlyOnce(t)
		on := func(do func(*transactor)) func() {
			return func() { do(rapid.SampledFrom(w.workers).Draw(t, "worker")) }
		}
		steps := map[string]func(){
			"take": on(w.take), "next": on(w.proceed), "save": w.save, "saved": w.saved, "mark": on(w.mark), "give up": on(w.giveUp),
			"time-out": on(func(one *transactor) { w.end(one, false) }), "arrive late": w.arriveLate, "check": w.check, "release": w.release,
			"late marker": func() {
				if len(w.markers) > 0 {
					w.leader.EndTransaction(w.now, rapid.SampledFrom(w.markers).Draw(t, "marker"), nil)
				}
			},
			"fail leader": w.failLeader, "fail state": w.state.replay,
			"wait": func() { w.now = w.now.Add(6 * time.Second) },
		}
		often := []string{"take", "next", "next", "next", "save", "save", "saved", "mark"}
		seldom := slices.Sorted(maps.Keys(steps))
		for range rapid.IntRange(0, 150).Draw(t, "steps") {
			from := often
			if rapid.IntRange(0, 5).Draw(t, "seldom") == 0 {
				from = seldom
			}
			steps[rapid.SampledFrom(from).Draw(t, "step")]()
		}
		w.settle()
	})
}

// An acknowledgement comes after its transaction was aborted. The next transaction of the producer
// commits: that says nothing about the record.
func TestLateAcceptanceIsNotOfTheNextTransaction(t *testing.T) {
	longtest.Check(t, func(t *rapid.T) {
		w := newExactlyOnce(t)
		one := w.workers[0]
		write := func() {
			for range 2 {
				w.save()
				w.save()
				w.saved()
			}
		}
		w.take(one)
		w.proceed(one)
		w.giveUp(one)
		w.proceed(one)
		w.mark(one)
		w.arriveLate()
		write()
		w.take(one)
		w.proceed(one)
		w.proceed(one)
		write()
		w.proceed(one)
		w.proceed(one)
		if w.results[1] != 1 || len(w.leader.Transactions()) != 2 {
			t.Fatalf("results %v, transactions %v", w.results, w.leader.Transactions())
		}
		w.mark(one)
		w.settle()
	})
}
