package shard

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol/record"
)

// What was answered is there after a power loss, and so is nothing else.
func TestAnswersOutlastACrash(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", 1).want(1)
		n.add("a", 2).want(3)
		n.add("b", 5).want(5)
		n.get("a").want(3)
		n.gate.Shut()
		late := n.add("a", 100)
		synctest.Wait()
		if late.told.Load() != 0 {
			t.Fatal("answered before the sync")
		}
		n.crash()
		late.sumRefused()
		n = c.leader()
		n.get("a").want(3)
		n.wantSums(map[string]int64{"a": 3, "b": 5})
		n.add("a", 4).want(7)
	})
}

// A read that may have seen what is not committed waits for it.
func TestReadsWaitForTheCommit(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.gate.Shut()
		add, get := n.add("a", 1), n.get("a")
		synctest.Wait()
		if add.told.Load()+get.told.Load() != 0 {
			t.Error("answered before the sync")
		}
		n.gate.Open()
		add.want(1)
		get.want(1)
	})
}

// All steps that come during a sync share the next one.
func TestStepsShareABatch(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.gate.Shut()
		const steps = 50
		var all []*reply
		for i := range steps {
			all = append(all, n.add(fmt.Sprint(i%3), 1))
		}
		if s := n.shard.Stats(); s.Gathered != 1 || s.Answers != steps-1 {
			t.Errorf("%+v", s)
		}
		n.gate.Open()
		for i, r := range all {
			r.want(int64(i/3) + 1)
		}
		if batches, records := counted(t, n.batches), counted(t, n.records); batches != 2 || records != steps {
			t.Errorf("%v records in %v batches", records, batches)
		}
	})
}

// Another replica takes over with all that was answered, and who waits is sent there.
func TestLeadershipMoves(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *cluster) {
		old := c.leader()
		old.add("a", 3).want(3)
		waits := old.await("a", 10, time.Hour)
		next := c.nodes[old.id%3]
		next.wantSums(map[string]int64{"a": 3}) // it follows
		next.add("a", 1).wantRefused(kerr.NotCoordinator)
		must(t, old.group.TransferTo(t.Context(), next.id))
		waits.wantRefused(kerr.NotCoordinator)
		if n := c.leader(); n != next {
			t.Fatalf("node %d leads, want %d", n.id, next.id)
		}
		next.add("a", 4).want(7)
		old.add("a", 1).wantRefused(kerr.NotCoordinator)
		old.wantSums(map[string]int64{"a": 7})
	})
}

// What a leader could not commit is forgotten, by it too.
func TestDeposedLeaderForgets(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *cluster) {
		old := c.leader()
		old.add("a", 3).want(3)
		old.unsure.Store(true)
		c.isolate(old)
		lost, read := old.add("a", 100), old.get("a")
		read.wantRefused(kerr.CoordinatorLoadInProgress)
		lost.sumRefused()
		next := c.leader()
		if next == old {
			t.Fatal("a node that hears nobody leads")
		}
		next.get("a").want(3)
		next.add("a", 1).want(4)
		c.net.HealAll()
		old.wantSums(map[string]int64{"a": 4})
	})
}

// A read waits for the word that no other replica led when it came, whichever of the two is
// there first, and for no answer where one did.
func TestReadsWaitForTheWord(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", 3).want(3)
		var word func(leads bool)
		n.shard.core.cfg.Confirm = func(done func(bool)) { word = done }
		read := n.get("a")
		synctest.Wait()
		if read.told.Load() != 0 {
			t.Fatal("a read is answered without a word")
		}
		word(true)
		read.want(3)
		read = n.get("a")
		word(false)
		read.wantRefused(kerr.CoordinatorLoadInProgress)
	})
}

// While the log takes no records the machine stands still, and can be read.
func TestFullDisk(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", 3).want(3)
		waits := n.await("a", 10, time.Minute)
		n.setFull(true)
		n.add("a", 1).wantRefused(kerr.CoordinatorNotAvailable)
		n.submit("add that has its own refusal", func(t machine.Token) Request[*counters] {
			return Request[*counters]{Token: t, Halted: kerr.PolicyViolation, Step: func(*counters, time.Time, *machine.Effects) {}}
		}).wantRefused(kerr.PolicyViolation)
		time.Sleep(2 * time.Hour)
		n.get("a").want(3) // it would be idle
		if waits.told.Load() != 0 {
			t.Error("time went on")
		}
		n.setFull(false)
		time.Sleep(30 * time.Second)
		if waits.told.Load() != 0 {
			t.Error("the time that nothing was written counts")
		}
		time.Sleep(time.Minute)
		waits.want(3)
		n.add("a", 1).want(4)
		time.Sleep(2 * time.Hour)
		n.get("a").want(0)
		if log := n.notes.String(); strings.Count(log, "counters cannot change for now") != 1 || strings.Contains(log, "stops on this node") {
			t.Errorf("the log says:\n%s", log)
		}
	})
}

func TestAStallPostponesDeadlines(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", 3).want(3)
		waits := n.await("a", 10, time.Minute)
		n.stalls.Beat(time.Now())
		wait.For(t.Context(), 50*time.Second) // without beats
		go n.stalls.Run(t.Context())
		if wait.For(t.Context(), 50*time.Second); waits.told.Load() != 0 {
			t.Error("the time of the stall counts")
		}
		wait.For(t.Context(), 11*time.Second)
		waits.want(3)
	})
}

// A machine that begins on a full disk can be read, and is activated later.
func TestBeginsOnAFullDisk(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", fullSum).want(fullSum)
		n.close()
		n.setFull(true)
		n.start()
		c.leader().get("a").want(fullSum)
		if calls := n.called(); len(calls) != 1 {
			t.Errorf("called %v", calls)
		}
		n.setFull(false)
		time.Sleep(5 * time.Second)
		if calls := n.called(); len(calls) != 2 {
			t.Errorf("called %v", calls)
		}
	})
}

// A replica that has missed records may have missed what was deleted.
func TestMissedDeletions(t *testing.T) {
	for name, miss := range map[string]func(n *node){
		"the log jumps":        func(n *node) { n.replica.jumps.Add(1) },
		"the log begins later": func(*node) {},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 1, func(t *testing.T, c *cluster) {
				n := c.leader()
				n.add("a", 1).want(1)
				n.add("b", 2).want(2)
				n.stop() // the shard alone
				<-n.stopped
				deleted := make(chan error, 1)
				n.replica.DeleteRecords(1, func(_ int64, err error) { deleted <- err })
				must(t, <-deleted)
				// The same machine, as if it had followed as far as "a".
				s := New(n.shardConfig)
				s.core.mu.next = 1
				if name == "the log begins later" {
					n.replica.DeleteRecords(2, func(_ int64, err error) { deleted <- err })
					must(t, <-deleted)
				}
				s.core.mu.machine.(*counters).byName["a"] = &counter{sum: 1}
				miss(n)
				n.shard = s
				ctx, stop := context.WithCancel(context.Background())
				n.stop, n.stopped = stop, make(chan struct{})
				go func() {
					defer close(n.stopped)
					s.Run(ctx)
				}()
				c.leader().get("a").want(0)
				n.add("a", 5).want(5)
			})
		})
	}
}

// What others are to do is begun when it is committed, and again by the next leader.
func TestCalls(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.gate.Shut()
		add := n.add("a", fullSum)
		synctest.Wait()
		if calls := n.called(); len(calls) != 0 {
			t.Errorf("called %v before the sync", calls)
		}
		n.gate.Open()
		add.want(fullSum)
		for _, want := range []string{"[{a 1000}]", "[{a 1000} {a 1000}]"} {
			synctest.Wait()
			if got := fmt.Sprint(n.called()); got != want {
				t.Errorf("called %s, want %s", got, want)
			}
			n.close()
			n.start()
			c.leader()
		}
	})
}

// While nothing is committed, requests are taken up to a limit, but for urgent ones.
func TestGatheredIsBounded(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.gate.Shut()
		name := strings.Repeat("n", 1<<19)
		var taken []*reply
		for n.shard.Stats().Bytes <= MaxGatheredBytes {
			taken = append(taken, n.add(name, 1))
		}
		n.add(name, 1).wantRefused(kerr.CoordinatorLoadInProgress)
		taken = append(taken, n.submit("urgent", func(t machine.Token) Request[*counters] {
			return Request[*counters]{Token: t, Urgent: true, Step: func(m *counters, now time.Time, out *machine.Effects) { m.Add(now, name, 1, t, out) }}
		}))
		n.gate.Open()
		for i, r := range taken {
			r.want(int64(i) + 1)
		}
	})
}

// A step that makes more records than one batch takes is committed in several.
func TestLargeSteps(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		name := func(i int) string { return fmt.Sprintf("%d%s", i, strings.Repeat("n", 1000)) }
		const names = 3000
		n.submit("add to many", func(t machine.Token) Request[*counters] {
			return Request[*counters]{Token: t, Step: func(m *counters, now time.Time, out *machine.Effects) {
				for i := range names {
					m.Add(now, name(i), int64(i), nil, out)
				}
				out.Answer(t, int64(names))
			}}
		}).want(names)
		if hw := n.replica.HighWatermark(); hw != names {
			t.Errorf("%d records", hw)
		}
		if batches := counted(t, n.batches); batches < 3 || batches > 5 {
			t.Errorf("%v batches", batches)
		}
	})
}

// sideWrite is a batch that did not come from the machine.
type sideWrite chan error

func (w sideWrite) Produced(_ int, r partition.ProduceResult) { w <- r.Err }
func (w sideWrite) Released(int)                              {}

// Where others wrote, the log decides. What is not understood is left out, loudly.
func TestOthersWrite(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", 1).want(1)
		b, err := record.NewBuilder(record.None, 0)
		must(t, err)
		b.Append(1, []byte("a"), []byte("7"), []record.RecordHeader{{Key: []byte("h")}})
		b.Append(1, []byte("b"), []byte("seven"), nil)
		b.Append(1, []byte("c"), []byte("9"), nil)
		data, err := b.Build(nil)
		must(t, err)
		done := make(sideWrite, 1)
		n.replica.Produce(data, partition.AcksAll, 0, done)
		must(t, <-done)
		n.add("d", 1).wantRefused(kerr.NotCoordinator)
		c.leader()
		n.wantSums(map[string]int64{"a": 7, "c": 9, "d": 1}) // refused, and written all the same
		if log := n.notes.String(); strings.Count(log, "a record could not be read, and is skipped") != 1 || !strings.Contains(log, "seven") {
			t.Errorf("the log says:\n%s", log)
		}
	})
}

// Who waits when the shard stops is refused, and who comes later.
func TestStopRefuses(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.add("a", 1).want(1)
		waits := n.await("a", 10, time.Hour)
		n.close()
		waits.wantRefused(kerr.NotCoordinator)
		n.add("a", 1).wantRefused(kerr.CoordinatorNotAvailable)
	})
}

// Records that are not needed any more go when what replaces them is committed.
func TestDropBefore(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *cluster) {
		n := c.leader()
		for i := range 10 {
			n.add("a", 1).want(int64(i) + 1)
		}
		n.add("b", 7).want(7)
		compact := func(t machine.Token) Request[*counters] {
			return Request[*counters]{Token: t, Step: func(m *counters, _ time.Time, out *machine.Effects) { m.Compact(t, out) }}
		}
		n.gate.Shut()
		snapshot := n.submit("compact", compact)
		synctest.Wait()
		if start := n.replica.LogStartOffset(); start != 0 {
			t.Errorf("the log starts at %d before the snapshot is committed", start)
		}
		n.gate.Open()
		snapshot.want(2)
		time.Sleep(time.Second)
		for _, one := range c.nodes {
			if start := one.replica.LogStartOffset(); start != 11 {
				t.Errorf("the log of node %d starts at %d", one.id, start)
			}
		}
		n.crash()
		for _, one := range c.nodes {
			one.wantSums(map[string]int64{"a": 10, "b": 7})
		}
		c.leader().add("a", 1).want(11)
	})
}

// witness is a machine that notes what it replays.
type witness struct {
	counters
	seen []string
}

func (w *witness) Replay(batch *record.Header, r *record.Record) error {
	w.seen = append(w.seen, fmt.Sprintf("%d %s=%s %s control=%v", batch.RecordOffset(r), r.Key, r.Value, r.Headers, batch.IsControl()))
	return nil
}

// Headers are written and replayed; control records can be told apart.
func TestRecordsAreWhole(t *testing.T) {
	w := &witness{}
	s := &core{}
	s.mu.machine = w
	b := batch{records: []machine.Record{
		{Key: []byte("k"), Value: []byte("v"), Headers: []record.RecordHeader{{Key: []byte("h"), Value: []byte("x")}}}, {Key: []byte("gone")},
	}}
	data, err := b.encode(1)
	must(t, err)
	h, err := record.Validate(data)
	must(t, err)
	s.replay(&h, data)
	marker, err := record.NewBuilder(record.None, 0)
	must(t, err)
	marker.SetControl()
	marker.Append(1, []byte("m"), nil, nil)
	data, err = marker.Build(nil)
	must(t, err)
	h, err = record.Verify(data)
	must(t, err)
	s.replay(&h, data)
	if got, want := fmt.Sprint(w.seen), "[0 k=v [{h x}] control=false 1 gone= [] control=false 0 m= [] control=true]"; got != want {
		t.Errorf("replayed\n%s, want\n%s", got, want)
	}
}
