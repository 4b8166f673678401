//go:build ci

package replication

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestGroupStoresAppliesAndAnswersInOrder(t *testing.T) {
	rep := openReplica(t, newMem(t))
	defer rep.close()
	for i := range 50 {
		size := 20 * i
		if i%7 == 3 {
			size = -1
		}
		if a := rep.mustPut(size); a.stored != 1 {
			t.Fatalf("request %d was applied, and stored %d times", a.id, a.stored)
		}
	}
	list := rep.requests()
	if len(list) != 50 {
		t.Fatalf("%d entries were applied, want 50", len(list))
	}
	for i, a := range list {
		if a.id != uint64(i+1) || (i > 0 && a.index != list[i-1].index+1) {
			t.Fatalf("entry %d is %+v after %+v", i, a, list[max(0, i-1)])
		}
	}
	l := rep.recorder.log
	if durable, offset := l.Durable(); durable != list[49].index || offset != l.EndOffset() {
		t.Errorf("durable are index %d and offset %d, applied %d and written %d", durable, offset, list[49].index, l.EndOffset())
	}
}

// Many propose at once: the order of each is kept, and what gathers is synced
// at once.
func TestGroupConcurrentProposers(t *testing.T) {
	const proposers, each = 16, 200
	fsys := crashfs.NewErrors(newMem(t), func(crashfs.Op) error { return nil })
	rep := openReplica(t, fsys)
	defer rep.close()
	term := rep.awaitLeading()
	syncs := fsys.Count(crashfs.OpSync)
	var wg sync.WaitGroup
	for p := range proposers {
		wg.Go(func() {
			for i := range each {
				a, err := rep.propose(term, uint64(p*each+i+1), 30)
				if err != nil {
					t.Error(err)
					return
				}
				if i%20 == 19 {
					<-a.done
				}
			}
		})
	}
	wg.Wait()
	list := rep.requests()
	if len(list) != proposers*each {
		t.Fatalf("%d entries were applied, want %d", len(list), proposers*each)
	}
	last := map[uint64]uint64{}
	for i, a := range list {
		p := (a.id - 1) / each
		if a.id <= last[p] || (i > 0 && a.index <= list[i-1].index) {
			t.Fatalf("entry %+v follows %+v, proposer's last was %d", a, list[max(0, i-1)], last[p])
		}
		last[p] = a.id
	}
	if n := fsys.Count(crashfs.OpSync) - syncs; n >= proposers*each/4 {
		t.Errorf("%d entries cost %d syncs", proposers*each, n)
	}
}

// While one sync runs everything gathers, and goes with few more.
func TestGroupCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync })
		gate.Open()
		fsys := crashfs.NewErrors(newMem(t), gate.Inject)
		rep := openReplica(t, fsys)
		rep.mustPut(10)
		synctest.Wait()
		syncs := fsys.Count(crashfs.OpSync)
		gate.Shut()
		term := rep.awaitLeading()
		var asks []*ask
		for i := range 100 {
			a, err := rep.propose(term, uint64(1000+i), 10)
			if err != nil {
				t.Fatal(err)
			}
			asks = append(asks, a)
		}
		synctest.Wait()
		for _, a := range asks {
			if a.answers != 0 {
				t.Fatalf("request %d was answered before a sync", a.id)
			}
		}
		gate.Open()
		for _, a := range asks {
			<-a.done
		}
		if n := fsys.Count(crashfs.OpSync) - syncs; n > 3 {
			t.Errorf("%d syncs for 100 entries", n)
		}
		rep.close()
	})
}

func TestGroupCleanRestartReplaysNothing(t *testing.T) {
	mem := newMem(t)
	rep := openReplica(t, mem, withSegments(2000))
	for range 40 {
		rep.mustPut(100)
	}
	rep.close()
	want := rep.requests()
	for range 3 {
		rep = openReplica(t, mem, withSegments(2000))
		rep.awaitLeading()
		rep.mu.Lock()
		// What a new term writes has no request but the leader-start.
		for _, a := range rep.history[len(rep.history)-rep.replays:] {
			if a.id != 0 {
				t.Errorf("entry %+v was applied again", a)
			}
		}
		rep.mu.Unlock()
		sameHistory(t, "after a restart", want, rep.requests())
		rep.nextID = 10_000
		rep.mustPut(100)
		rep.close()
		want = rep.requests()
	}
}

// A start after a crash reads each entry once, and several small ones at once.
func TestGroupStartsWithFewReads(t *testing.T) {
	for _, c := range []struct {
		entries, bytes int
		most           int64
	}{{20_000, 10, 2000}, {1000, 8000, 1500}} {
		mem := newMem(t)
		rep := openReplica(t, mem, withFlush(FlushPolicy{Messages: int64(c.entries)}))
		term := rep.awaitLeading()
		var last *ask
		for i := range c.entries {
			a, err := rep.propose(term, uint64(i+1), c.bytes)
			if err != nil {
				t.Fatal(err)
			}
			last = a
		}
		<-last.done
		rep.group.writeMark() // the log itself checks what is behind it
		fsys := crashfs.NewErrors(mem.CrashClone(crashfs.KeepAll, nil), func(crashfs.Op) error { return nil })
		rep.close()
		rep = openReplica(t, fsys)
		rep.awaitLeading()
		if n := len(rep.requests()); n != c.entries {
			t.Fatalf("%d entries are there, want %d", n, c.entries)
		}
		if n := fsys.Count(crashfs.OpRead); n > c.most {
			t.Errorf("%d reads for %d entries of %d bytes", n, c.entries, c.bytes)
		}
		rep.close()
	}
}

// snapshotting does something before its state is taken.
type snapshotting struct {
	*recorder
	before atomic.Pointer[func()]
}

func (m *snapshotting) Snapshot() []byte {
	if f := m.before.Swap(nil); f != nil {
		(*f)()
	}
	return m.recorder.Snapshot()
}

// What is applied while a snapshot begins is in its state, and must be durable
// before it is.
func TestGroupRelaxedSnapshotIsDurable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMem(t)
		m := &snapshotting{}
		rep := openReplica(t, mem, withFlush(FlushPolicy{Messages: 1000}), func(c *GroupConfig) {
			m.recorder = c.Machine.(*recorder)
			c.Machine = m
		})
		rep.mustPut(10)
		synctest.Wait()
		late := func() {
			for range 9 {
				rep.mustPut(10)
			}
		}
		m.before.Store(&late)
		rep.group.wantSnapshot()
		synctest.Wait()
		if rep.group.snapshotIndex.Load() == 0 || rep.nextID != 11 {
			t.Fatal("there was no snapshot")
		}
		crashed := mem.CrashClone(crashfs.DropAll, nil)
		rep.close()
		after := openReplica(t, crashed)
		after.awaitLeading()
		sameHistory(t, "after the crash", rep.requests(), after.requests())
		after.nextID = 99
		after.mustPut(10)
		after.close()
	})
}

func TestGroupSnapshotsAtRolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rep := openReplica(t, newMem(t), withSegments(1000))
		rep.mustPut(100)
		synctest.Wait()
		if at := rep.group.snapshotIndex.Load(); at != 0 {
			t.Fatalf("a snapshot of entry %d before the first roll", at)
		}
		last := uint64(0)
		for rep.recorder.log.Rolls() < 4 {
			rolls := rep.recorder.log.Rolls()
			a := rep.mustPut(100)
			if rep.recorder.log.Rolls() == rolls {
				continue
			}
			synctest.Wait()
			at := rep.group.snapshotIndex.Load()
			if at <= last || at > a.index || at < a.index-1 {
				t.Fatalf("after the roll before entry %d the snapshot is of entry %d, before of %d", a.index, at, last)
			}
			last = at
		}
		rep.close()
	})
}

func TestGroupReplaysLittleOfALargeSegmentAfterACrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const entries, entryBytes = 100, 300_000
		mem := newMem(t)
		rep := openReplica(t, mem, withSegments(1<<30))
		for range entries {
			rep.mustPut(entryBytes)
			wait.For(t.Context(), markInterval/4)
		}
		crashed := mem.CrashClone(crashfs.DropAll, nil)
		rep.close()
		after := openReplica(t, crashed, withSegments(1<<30))
		after.awaitLeading()
		sameHistory(t, "after the crash", rep.requests(), after.requests())
		after.mu.Lock()
		replays := after.replays
		after.mu.Unlock()
		if replays > snapshotAfterBytes/entryBytes+8 {
			t.Errorf("%d of %d entries were applied again", replays, entries)
		}
		after.close()
	})
}

func TestGroupsTakeTurnsWithTheirSnapshots(t *testing.T) {
	node := new(Node)
	groups := make([]*Group, 2*snapshotsPerTick)
	for i := range groups {
		groups[i] = &Group{node: node}
		groups[i].countApplied(snapshotAfterBytes)
		groups[i].countApplied(snapshotAfterBytes) // it keeps its one position
	}
	for tick := 1; tick <= 2; tick++ {
		node.snapshots.next()
		for i, g := range groups {
			if due := g.snapshotDue.Load(); due != (i < tick*snapshotsPerTick) {
				t.Errorf("after tick %d, the snapshot of group %d is due: %t", tick, i, due)
			}
		}
	}
}

// fullSegments opens a replica with five full segments, which no snapshot covers. It writes none
// while noManifest is true.
func fullSegments(t *testing.T, mem *crashfs.Mem) (rep *testReplica, noManifest *atomic.Bool) {
	noManifest = new(atomic.Bool)
	fsys := crashfs.NewErrors(mem, func(op crashfs.Op) error {
		if noManifest.Load() && op.Kind == crashfs.OpRename && op.New == "/node/replica/"+manifestName {
			return errTest
		}
		return nil
	})
	rep = openReplica(t, fsys, withSegments(1000))
	noManifest.Store(true)
	for rep.recorder.log.Rolls() < 5 {
		rep.mustPut(100)
	}
	synctest.Wait()
	return rep, noManifest
}

// Files go when the log start moved, never with an entry that no snapshot
// covers.
func TestGroupDropsBehindSnapshots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMem(t)
		rep, noManifest := fullSegments(t, mem)
		l := rep.recorder.log
		rep.group.DropBefore(l.EndOffset())
		synctest.Wait()
		if l.First() != 1 || l.StartOffset() != 0 {
			t.Fatalf("files went without a snapshot: first index %d, offset %d", l.First(), l.StartOffset())
		}
		noManifest.Store(false)
		rep.group.DropBefore(l.Segments()[3].BaseOffset)
		synctest.Wait()
		// The larger of the two counts.
		if segs := l.Segments(); len(segs) != 1 || segs[0].Bytes != 0 || l.StartOffset() != l.EndOffset() {
			t.Fatalf("%+v are left, from offset %d to %d", segs, l.StartOffset(), l.EndOffset())
		}
		if l.First() > rep.group.snapshotIndex.Load()+1 {
			t.Fatalf("first index is %d, the snapshot is of %d", l.First(), rep.group.snapshotIndex.Load())
		}
		if _, s := rep.instance(); s.GetLog(1, new(raft.Log)) != raft.ErrLogNotFound {
			t.Error("a dropped entry is not just not found")
		}
		end := l.EndOffset()
		rep.mustPut(10)
		rep.close()
		rep = openReplica(t, mem)
		rep.awaitLeading()
		if l := rep.recorder.log; l.StartOffset() != end || l.EndOffset() != end+1 {
			t.Errorf("after a restart the log is from %d to %d, want %d and %d", l.StartOffset(), l.EndOffset(), end, end+1)
		}
		rep.close()
	})
}

// With one voter but without the short way everything comes through raft.
func TestGroupLongWay(t *testing.T) {
	rep := openReplica(t, newMem(t), withSegments(2000))
	rep.awaitLeading()
	rep.group.lone.Store(false)
	var wg sync.WaitGroup
	for p := range 4 {
		wg.Go(func() {
			for i := range 50 {
				a, err := rep.propose(rep.awaitLeading(), uint64(p*1000+i+1), 30)
				if err != nil {
					t.Error(err)
					return
				}
				if i%5 == 4 {
					<-a.done
				}
			}
		})
	}
	wg.Wait()
	rep.await("all is applied", func() bool { return len(rep.history) >= 200 })
	rep.group.mu.Lock()
	waiting := len(rep.group.mu.awaited)
	rep.group.mu.Unlock()
	if waiting != 0 {
		t.Errorf("%d requests are still awaited", waiting)
	}
	// Back on the short way, the order stays.
	rep.group.lone.Store(true)
	rep.nextID = 9000
	for range 50 {
		rep.mustPut(30)
	}
	rep.close()
	list := rep.requests()
	for i := 1; i < len(list); i++ {
		if list[i].index <= list[i-1].index {
			t.Fatalf("%+v follows %+v", list[i], list[i-1])
		}
	}
	if len(list) != 250 {
		t.Errorf("%d were applied, want 250", len(list))
	}
}

// What is stored but not committed when leadership is lost is dropped, and the
// leader-start of a term that is over makes nobody a leader.
func TestGroupDropsAwaited(t *testing.T) {
	rep := openReplica(t, newMem(t))
	defer rep.close()
	term := rep.awaitLeading()
	g := rep.group
	a := &ask{id: 77, done: make(chan struct{}), stored: 1}
	g.await(1<<40, term, 0, a)
	g.await(1<<40+1, term, 0, leaderStart{})
	g.mu.Lock()
	r, s := g.mu.raft, g.mu.store
	g.mu.Unlock()
	g.leadership(r, s, false)
	if a.answers != 1 || !errors.Is(a.err, ErrNotLeader) {
		t.Fatalf("answered %d times: %v", a.answers, a.err)
	}
	if request := g.takeAwaited(1<<40+1, term); request != nil {
		t.Errorf("the leader-start is still awaited: %v", request)
	}
	if _, err := rep.propose(term, 5, 10); !errors.Is(err, ErrNotLeader) {
		t.Errorf("proposing as no leader: %v", err)
	}
	// Raft still leads: it says so again, as after a loss and a new election.
	g.leadership(r, s, true)
	rep.mustPut(10)
}

// Another leader's entry in the place of one that was stored here acknowledges
// nothing, though the end of the leadership may not be known yet.
func TestGroupDropsAwaitedOfAnotherTerm(t *testing.T) {
	rep := openReplica(t, newMem(t))
	defer rep.close()
	term := rep.awaitLeading()
	g := rep.group
	a := &ask{id: 78, done: make(chan struct{}), stored: 1}
	g.await(1<<40, term, 0, a)
	if request := g.takeAwaited(1<<40, term+1); request != nil {
		t.Errorf("the entry of the next term is taken for this one: %v", request)
	}
	if a.answers != 1 || !errors.Is(a.err, ErrNotLeader) {
		t.Errorf("answered %d times: %v", a.answers, a.err)
	}
}

// A second voter ends the short way with the entry that names it. Without the other's
// answers the replica stops leading, nothing is committed, and no terms are burnt.
func TestGroupStepsDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rep := openReplica(t, newMem(t))
		rep.mustPut(10)
		term := rep.awaitLeading()
		if !rep.node.LeadsAlone(rep.group.cfg.ID) || rep.node.LeadsAlone(testGroup(9)) {
			t.Error("it does not know what it leads alone")
		}
		r, _ := rep.instance()
		r.AddVoter("2-1", "2-1", 0, 0)
		rep.await("leadership ends", func() bool { return rep.term == 0 })
		if rep.group.lone.Load() || rep.node.LeadsAlone(rep.group.cfg.ID) {
			t.Fatal("the group has one voter still")
		}
		if _, err := rep.propose(term, 8, 10); !errors.Is(err, ErrNotLeader) {
			t.Errorf("proposing as no leader: %v", err)
		}
		time.Sleep(time.Hour)
		if r, _ = rep.instance(); r.CurrentTerm() != term || r.State() == raft.Leader {
			t.Errorf("%s in term %d, it was %d", r.State(), r.CurrentTerm(), term)
		}
		rep.close()
	})
}

// What was checked in a term that is over is not in the log, but a void entry
// that takes no offset.
func TestGroupVoidsStaleProposals(t *testing.T) {
	rep := openReplica(t, newMem(t))
	defer rep.close()
	term := rep.awaitLeading()
	end := rep.recorder.log.EndOffset()
	a, err := rep.propose(term+1, 5, 10)
	if err != nil {
		t.Fatal(err)
	}
	<-a.done
	if !errors.Is(a.err, ErrTermOver) || a.stored != 0 {
		t.Fatalf("answered %v, stored %d times", a.err, a.stored)
	}
	b := rep.mustPut(10)
	l := rep.recorder.log
	if info, err := l.Entry(b.index - 1); err != nil || info.Kind != KindVoid || len(info.Data) != 0 {
		t.Errorf("the entry before is %+v, %v", info, err)
	}
	if l.EndOffset() != end+1 {
		t.Errorf("the log ends at %d, began at %d", l.EndOffset(), end)
	}
}

// Proposals that were dropped may still be in raft's channel. They come out as
// void entries, and nothing blocks.
func TestGroupStaleChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		gate := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync })
		gate.Open()
		rep := openReplica(t, crashfs.NewErrors(newMem(t), gate.Inject))
		term := rep.awaitLeading()
		synctest.Wait()
		gate.Shut()
		g := rep.group
		var asks []*ask
		fill := func() {
			for range 3 * raftChannel {
				a, err := rep.propose(term, rep.nextID, -1)
				if err != nil {
					t.Fatal(err)
				}
				rep.nextID++
				asks = append(asks, a)
			}
		}
		fill()
		synctest.Wait() // raft syncs the first
		fill()
		for range 4 {
			g.dropProposals(errTest)
			fill()
		}
		g.dropProposals(errTest)
		gate.Open()
		synctest.Wait()
		g.mu.Lock()
		r, s := g.mu.raft, g.mu.store
		g.mu.Unlock()
		g.leadership(r, s, false)
		for i, a := range asks {
			if a.answers != 1 {
				t.Fatalf("request %d of %d was answered %d times", i, len(asks), a.answers)
			}
		}
		g.leadership(r, s, true)
		rep.awaitLeading()
		rep.mustPut(10)
		rep.close()
	})
}

func TestGroupProposeBesideClose(t *testing.T) {
	for range 20 {
		rep := openReplica(t, newMem(t))
		term := rep.awaitLeading()
		stop := make(chan struct{})
		var asks []*ask
		go func() {
			defer close(stop)
			for i := uint64(1); ; i++ {
				a, err := rep.propose(term, i, 10)
				if err != nil {
					return
				}
				asks = append(asks, a)
			}
		}()
		if err := rep.group.Close(); err != nil {
			t.Fatal(err)
		}
		<-stop
		for _, a := range asks {
			<-a.done
		}
		if err := rep.group.Close(); err != nil {
			t.Error(err)
		}
		rep.close()
	}
}

func TestGroupOpenGivesUpWithItsContext(t *testing.T) {
	node, err := OpenNode(NodeConfig{FS: newMem(t), Dir: "/node", Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	g, err := node.OpenGroup(ctx, GroupConfig{ID: testGroup(1), Dir: "/node/replica", ServerID: "1-1", Machine: newRecorder(t), Logger: quiet})
	if err == nil {
		// A start that succeeds all the same is a group like any other.
		g.Close()
	} else if !errors.Is(err, context.Canceled) {
		t.Errorf("opened with %v", err)
	}
}
