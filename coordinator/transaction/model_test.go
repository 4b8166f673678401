package transaction

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/protocol/record"
)

// The model: producers that share transactional ids, lose answers and repeat requests;
// partitions that only know their records and markers; and a coordinator that fails again and
// again, and loses what is not committed. At the end, each transaction must have ended the same
// way in all its partitions, and as its producer was told.
func TestTransactionsAgainstModel(t *testing.T) {
	steps := longtest.Count(t, 2000, 20_000, 500_000)
	seed := longtest.Seed(t)
	for i := range uint64(3) {
		t.Run(fmt.Sprint(seed+i), func(t *testing.T) {
			w := newWorld(t, seed+i)
			for range steps {
				w.step()
			}
			w.settle()
			w.check()
		})
	}
}

// world is a coordinator with those around it.
type world struct {
	t       *testing.T
	rand    *rand.Rand
	now     time.Time
	m       *Machine
	epoch   int32       // of the coordinator
	log     []logRecord // committed
	steps   []*committing
	markers []*markerCall
	clients []*client
	parts   map[Partition]*partitionLog
	owners  map[Producer]*client // who was given what
	txns    []*txn
	nextID  int64
}

type logRecord struct {
	key, value []byte
	epoch      int32 // of the leader
}

// committing is a step whose records are not committed yet.
type committing struct{ machine.Effects }

// markerCall is a call of the coordinator, of which some markers are written.
type markerCall struct {
	Markers
	coordinator int32
	left        []Partition
}

// partitionLog is what a partition knows.
type partitionLog struct {
	events      []event
	epochs      map[int64]int16
	coordinator map[int64]int32
	open        map[int64]bool
}

type event struct {
	txn      *txn // nil: a marker
	producer Producer
	commit   bool
}

// txn is a transaction as its producer sees it.
type txn struct {
	owner     *client
	committed bool // the producer was told so
	aborted   bool
	written   []Partition
	outcome   map[Partition]bool // as the partitions have it at the end
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{
		t: t, rand: rand.New(rand.NewPCG(seed, 1)), now: time.UnixMilli(1_800_000_000_000),
		parts: map[Partition]*partitionLog{}, owners: map[Producer]*client{}, nextID: 1000,
	}
	for i := range 3 {
		id := fmt.Sprintf("payments-%d", i)
		// Some ids are near the end of their epochs.
		v := stored.TransactionValue{
			ProducerID: int64(i), ProducerEpoch: []int16{0, 32700, 32760}[i], PreviousProducerID: -1, NextProducerID: -1,
			NextProducerEpoch: -1, TimeoutMillis: 1000, StartedMillis: -1, UpdatedMillis: w.now.UnixMilli(),
		}
		w.log = append(w.log, logRecord{stored.TransactionKey{ID: id}.Append(nil), v.Append(nil), 0})
		for j := range 3 {
			w.clients = append(w.clients, &client{w: w, id: id, p: NoProducer, known: NoProducer, version: int8(j % 2 * 2)})
		}
	}
	for i := range 4 {
		w.parts[Partition{"orders", int32(i)}] = &partitionLog{epochs: map[int64]int16{}, coordinator: map[int64]int32{}, open: map[int64]bool{}}
	}
	w.restart()
	return w
}

// restart makes a new coordinator from what is committed.
func (w *world) restart() {
	lost := w.steps
	w.steps = nil
	w.epoch++
	w.m = replayed(w.t, w.log)
	w.do(func(out *machine.Effects) { w.m.Activate(w.now, out) })
	for _, s := range lost {
		for _, a := range s.Answers {
			a.Token.Refused(kerr.NotCoordinator)
		}
	}
	for _, c := range w.clients {
		if c.waiting != nil {
			c.waiting.Refused(kerr.NotCoordinator)
		}
	}
}

func replayed(t *testing.T, log []logRecord) *Machine {
	t.Helper()
	m := New(testSettings)
	for _, r := range log {
		if err := m.Replay(&record.Header{LeaderEpoch: r.epoch}, &record.Record{Key: r.key, Value: r.value}); err != nil {
			t.Fatal(err)
		}
	}
	return m
}

func testSettings() Settings {
	return Settings{MaxTimeout: 15 * time.Minute, AbortInterval: time.Second, IDExpiration: 100 * time.Hour, ExpirationInterval: time.Hour}
}

// do has the coordinator make a step.
func (w *world) do(f func(out *machine.Effects)) {
	s := &committing{}
	f(&s.Effects)
	w.steps = append(w.steps, s)
}

// commit commits the oldest step, and what follows from it happens.
func (w *world) commit() {
	if len(w.steps) == 0 {
		return
	}
	s := w.steps[0]
	w.steps = w.steps[1:]
	for _, r := range s.Records {
		w.log = append(w.log, logRecord{r.Key, r.Value, 0})
	}
	for _, c := range s.Calls {
		m := &markerCall{Markers: c.(Markers), coordinator: w.epoch}
		for _, t := range m.Partitions {
			for _, n := range t.Partitions {
				m.left = append(m.left, Partition{t.Topic, n})
			}
		}
		w.markers = append(w.markers, m)
	}
	for _, a := range s.Answers {
		a.Token.Answered(a.Answer)
	}
}

func (w *world) step() {
	switch n := w.rand.IntN(100); {
	case n < 45:
		w.clients[w.rand.IntN(len(w.clients))].act()
	case n < 75:
		w.commit()
	case n < 95:
		w.mark()
	case n < 99:
		w.now = w.now.Add(time.Duration(w.rand.IntN(300)) * time.Millisecond)
		if at, ok := w.m.Deadline(); ok && !at.After(w.now) {
			w.do(func(out *machine.Effects) { w.m.Tick(w.now, out) })
		}
	case w.rand.IntN(10) == 0:
		w.restart()
	}
}

// mark writes a marker, perhaps one that a former coordinator has sent. It may be written
// again later.
func (w *world) mark() {
	if len(w.markers) == 0 {
		return
	}
	i := w.rand.IntN(len(w.markers))
	m := w.markers[i]
	if len(m.left) > 0 {
		j := w.rand.IntN(len(m.left))
		if w.parts[m.left[j]].end(m) && w.rand.IntN(10) > 0 {
			m.left = slices.Delete(m.left, j, j+1)
		}
	}
	if len(m.left) == 0 || m.coordinator < w.epoch && w.rand.IntN(20) == 0 {
		w.markers = slices.Delete(w.markers, i, i+1)
		if m.coordinator == w.epoch {
			w.do(func(out *machine.Effects) { w.m.Marked(w.now, m.ID, m.Producer, out) })
		}
	}
}

// end takes a marker, and returns whether the coordinator need not send it again.
func (p *partitionLog) end(m *markerCall) bool {
	id := m.Producer.ID
	switch {
	case m.coordinator < p.coordinator[id]:
		return false
	case m.Producer.Epoch < p.epochs[id], m.Producer.Epoch == p.epochs[id] && m.Version == 2 && p.open[id]:
		return true // it has ended before
	}
	p.coordinator[id], p.epochs[id] = m.coordinator, m.Producer.Epoch
	if p.open[id] {
		p.open[id] = false
		p.events = append(p.events, event{producer: m.Producer, commit: m.Commit})
	}
	return true
}

// settle lets everything end.
func (w *world) settle() {
	for range 100 {
		for len(w.steps) > 0 {
			w.commit()
		}
		for len(w.markers) > 0 {
			w.mark()
		}
		w.now = w.now.Add(time.Minute)
		w.do(func(out *machine.Effects) { w.m.Tick(w.now, out) })
	}
}

// check compares what the partitions have with what the producers were told.
func (w *world) check() {
	committed := 0
	for name, p := range w.parts {
		open := map[int64][]event{}
		for _, e := range p.events {
			if e.txn != nil {
				open[e.producer.ID] = append(open[e.producer.ID], e)
				continue
			}
			for _, data := range open[e.producer.ID] {
				if data.producer.Epoch > e.producer.Epoch {
					w.t.Errorf("%v: a marker of %v ends records of %v", name, e.producer, data.producer)
				}
				if was, ok := data.txn.outcome[name]; ok && was != e.commit {
					w.t.Errorf("%v: a transaction has two outcomes", name)
				}
				data.txn.outcome[name] = e.commit
			}
			delete(open, e.producer.ID)
		}
		for id, left := range open {
			w.t.Errorf("%v: producer %d has %d records in a transaction that nobody has ended", name, id, len(left))
		}
	}
	for _, x := range w.txns {
		outcomes := map[bool]bool{}
		for _, name := range x.written {
			outcomes[x.outcome[name]] = true
		}
		switch {
		case len(outcomes) > 1:
			w.t.Errorf("a transaction of %s is committed in some partitions and aborted in others", x.owner.id)
		case x.committed && outcomes[false], x.aborted && outcomes[true]:
			w.t.Errorf("a transaction of %s: told committed=%v aborted=%v, and the partitions have committed=%v", x.owner.id, x.committed, x.aborted, outcomes[true])
		}
		if x.committed {
			committed++
		}
	}
	if committed < 20 && !w.t.Failed() {
		w.t.Errorf("only %d of %d transactions were committed: this tests little", committed, len(w.txns))
	}
	w.checkReplay()
}

// checkReplay compares the machine with one that has only seen the records.
func (w *world) checkReplay() {
	for len(w.steps) > 0 {
		w.commit()
	}
	again := replayed(w.t, w.log)
	if got, want := slices.Collect(maps.Keys(again.byID)), slices.Collect(maps.Keys(w.m.byID)); len(got) != len(want) {
		w.t.Fatalf("replayed %d ids, not %d", len(got), len(want))
	}
	for id, t := range w.m.byID {
		if got, want := again.byID[id].toStored(), t.toStored(); !reflect.DeepEqual(got, want) {
			w.t.Errorf("%s is replayed as\n%+v, not as\n%+v", id, got, want)
		}
	}
}

// client is a producer, or one after the other under the same name.
type client struct {
	w       *world
	id      string
	version int8 // of the protocol that it speaks
	p       Producer
	known   Producer // what it goes on from after an error
	txn     *txn
	ending  *EndRequest // that has no answer yet
	tries   int         // of ending
	waiting *call
	pause   int
}

// call is a request of a client (machine.Token).
type call struct {
	c    *client
	then func(Answer)
}

func (t *call) Answered(answer any) {
	if t.c.waiting == t { // else it has given up
		t.c.waiting = nil
		t.then(answer.(Answer))
	}
}

func (t *call) Refused(*kerr.Error) {
	if t.c.waiting == t {
		t.c.waiting = nil
	}
}

func (c *client) ask(step func(token machine.Token, out *machine.Effects), then func(Answer)) {
	t := &call{c, then}
	c.waiting = t
	c.w.do(func(out *machine.Effects) { step(t, out) })
}

// act does what a client does next.
func (c *client) act() {
	w := c.w
	switch {
	case c.waiting != nil:
		if w.rand.IntN(30) == 0 {
			c.waiting = nil // the answer is lost
		}
	case c.ending != nil:
		c.end(-1)
	case c.p == NoProducer:
		if c.pause--; c.pause <= 0 {
			c.init(-1)
		}
	case c.txn != nil && len(c.txn.written) > 0 && w.rand.IntN(3) == 0:
		c.ending = &EndRequest{ID: c.id, Producer: c.p, Commit: w.rand.IntN(4) > 0, Version: c.version}
		c.tries = 0
		c.end(-1)
	case w.rand.IntN(100) == 0:
		c.lose(NoProducer) // the process ends, and another one begins
	default:
		c.write()
	}
}

// lose begins again, after an error or as another process.
func (c *client) lose(known Producer) {
	c.p, c.known, c.txn, c.ending, c.pause = NoProducer, known, nil, nil, c.w.rand.IntN(200)
}

func (c *client) init(newID int64) {
	w := c.w
	r := InitRequest{ID: c.id, Timeout: 2 * time.Second, Known: c.known, NewID: newID}
	c.ask(func(t machine.Token, out *machine.Effects) { w.m.Init(w.now, t, r, out) }, func(a Answer) {
		switch {
		case a.NeedsID:
			w.nextID++
			c.init(w.nextID)
		case a.Err == kerr.ProducerFenced && r.Known != NoProducer:
			c.lose(NoProducer)
		case a.Err == kerr.ConcurrentTransactions:
		case a.Err != nil:
			w.t.Fatalf("init: %v", a.Err)
		default:
			c.own(a.Producer)
			c.known = a.Producer
		}
	})
}

// own notes that the client was given a producer id and epoch.
func (c *client) own(p Producer) {
	if p.Epoch == maxEpoch || p.Epoch < 0 {
		c.w.t.Fatalf("a client was given epoch %d", p.Epoch)
	}
	if other := c.w.owners[p]; other != nil && other != c {
		c.w.t.Fatalf("two clients were given %v", p)
	}
	c.w.owners[p] = c
	c.p = p
}

// write adds a partition to the transaction, and writes there.
func (c *client) write() {
	w := c.w
	to := Partition{"orders", int32(w.rand.IntN(len(w.parts)))}
	r := AddRequest{ID: c.id, Producer: c.p, Partitions: []Partition{to}, Version: c.version}
	c.ask(func(t machine.Token, out *machine.Effects) { w.m.Add(w.now, t, r, out) }, func(a Answer) {
		switch a.Err {
		case nil:
			c.append(to)
		case kerr.ConcurrentTransactions:
		case kerr.ProducerFenced, kerr.InvalidProducerIDMapping:
			known := c.p
			if w.rand.IntN(2) == 0 {
				known = NoProducer
			}
			c.lose(known)
		default:
			w.t.Fatalf("add: %v", a.Err)
		}
	})
}

// append writes a record, if the partition's leader takes it: it asks whether the partition is
// in the transaction.
func (c *client) append(to Partition) {
	w, p := c.w, c.w.parts[to]
	t := w.m.byID[c.id]
	if t == nil || t.state != Ongoing || t.producer != c.p || !t.has(to) || p.epochs[c.p.ID] > c.p.Epoch {
		return
	}
	if c.txn == nil {
		c.txn = &txn{owner: c, outcome: map[Partition]bool{}}
		w.txns = append(w.txns, c.txn)
	}
	p.epochs[c.p.ID], p.open[c.p.ID] = c.p.Epoch, true
	p.events = append(p.events, event{txn: c.txn, producer: c.p})
	if !slices.Contains(c.txn.written, to) {
		c.txn.written = append(c.txn.written, to)
	}
}

func (c *client) end(newID int64) {
	w := c.w
	c.tries++
	r := *c.ending
	r.NewID = newID
	c.ask(func(t machine.Token, out *machine.Effects) { w.m.End(w.now, t, r, out) }, func(a Answer) {
		switch {
		case a.NeedsID:
			w.nextID++
			c.tries--
			c.end(w.nextID)
		case a.Err == nil:
			c.txn.committed, c.txn.aborted = r.Commit, !r.Commit
			c.txn, c.ending = nil, nil
			c.own(a.Producer)
			c.known = a.Producer
		case a.Err == kerr.ConcurrentTransactions:
		case a.Err == kerr.ProducerFenced, a.Err == kerr.InvalidProducerIDMapping:
			c.txn.aborted = c.tries == 1 // else it may have been committed
			c.lose(NoProducer)
		default:
			w.t.Fatalf("end: %v", a.Err)
		}
	})
}
