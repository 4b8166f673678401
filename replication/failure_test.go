//go:build ci

package replication

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/log"
)

// breaker fails the operations that it is told to.
type breaker struct {
	match atomic.Pointer[func(crashfs.Op) error]
}

func (b *breaker) inject(op crashfs.Op) error {
	if match := b.match.Load(); match != nil {
		return (*match)(op)
	}
	return nil
}

func (b *breaker) set(match func(crashfs.Op) error) { b.match.Store(&match) }
func (b *breaker) clear()                           { b.match.Store(nil) }

func failing(kind crashfs.OpKind, suffix string, err error) func(crashfs.Op) error {
	return func(op crashfs.Op) error {
		if op.Kind == kind && strings.HasSuffix(op.Path, suffix) {
			return err
		}
		return nil
	}
}

// After a failed write or sync proposals are answered with the error, reads go
// on, and the replica comes back by itself with what was durable.
func TestGroupFailsAndComesBack(t *testing.T) {
	for _, c := range []struct {
		name string
		fail func(crashfs.Op) error
	}{
		{"write", failing(crashfs.OpWrite, ".log", syscall.ENOSPC)},
		{"short write", failing(crashfs.OpWrite, ".log", &crashfs.ShortWrite{N: 30, Err: syscall.ENOSPC})},
		{"sync", failing(crashfs.OpSync, ".log", syscall.EIO)},
		{"everything", func(op crashfs.Op) error {
			if op.Kind != crashfs.OpRead && op.Kind != crashfs.OpClose {
				return syscall.EIO
			}
			return nil
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var b breaker
				mem := newMem(t)
				rep := openReplica(t, crashfs.NewErrors(mem, b.inject), withSegments(3000))
				for range 20 {
					rep.mustPut(100)
				}
				synctest.Wait()
				before := rep.requests()
				b.set(c.fail)
				term := rep.awaitLeading()
				var asks []*ask
				for range 30 {
					if a, err := rep.propose(term, rep.nextID, 100); err == nil {
						asks = append(asks, a)
					}
					rep.nextID++
				}
				rep.awaitOffline()
				for _, a := range asks {
					<-a.done
					if a.err == nil {
						t.Fatalf("request %d was acknowledged", a.id)
					}
				}
				if _, err := rep.propose(term, 1, 10); err == nil {
					t.Error("a proposal is taken offline")
				}
				if info, err := rep.recorder.log.Entry(before[19].index); err != nil || uint64(info.Header.BaseTimestamp) != before[19].id {
					t.Errorf("reading offline: %+v, %v", info, err)
				}
				if err := rep.group.Err(); err == nil {
					t.Error("the group has no error")
				}
				time.Sleep(10 * time.Minute)
				b.clear()
				rep.awaitLeading()
				if err := rep.group.Err(); err != nil {
					t.Errorf("back, with the error %v", err)
				}
				got := rep.requests()
				sameHistory(t, "once back", before, got)
				for _, a := range got[len(before):] {
					t.Errorf("%+v was refused and is there", a)
				}
				rep.mustPut(100)
				rep.close()
			})
		})
	}
}

// A replica on a full disk tries again at growing intervals, without a new term
// each time, and is back soon after there is room.
func TestGroupFullDiskBurnsNoTerms(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		budget := crashfs.NewDiskBudget(40 << 10)
		mem := newMem(t)
		rep := openReplica(t, crashfs.NewErrors(mem, budget.Inject), withSegments(4<<10))
		term := rep.awaitLeading()
		acked := 0
		for {
			if _, err := rep.put(500); err != nil {
				break
			}
			acked++
		}
		if err := rep.awaitOffline(); !errors.Is(err, syscall.ENOSPC) {
			t.Fatalf("offline with %v", err)
		}
		for range 24 * 60 {
			time.Sleep(time.Minute)
			budget.Add(300 - budget.Left()) // others leave a little: a term fits, a batch does not
			rep.mu.Lock()
			now := rep.term
			rep.mu.Unlock()
			if now != 0 { // it takes something: whoever writes goes on
				if a, err := rep.propose(now, 1<<40, 500); err == nil {
					<-a.done
				}
			}
		}
		rep.mu.Lock()
		attempts := rep.restore
		rep.mu.Unlock()
		if attempts > 3 {
			t.Errorf("%d instances in a day", attempts)
		}
		budget.Add(4 << 20)
		full := time.Now()
		if now := rep.awaitLeading(); now > term+4 {
			t.Errorf("term %d after the day, %d before", now, term)
		}
		if d := time.Since(full); d > 2*restartBackoff.Max {
			t.Errorf("back after %v", d)
		}
		if n := len(rep.requests()); n != acked {
			t.Errorf("%d entries are there, %d were acknowledged", n, acked)
		}
		rep.mustPut(500)
		rep.close()
	})
}

// Where each attempt fails in the same way the terms grow slowly.
func TestGroupBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b breaker
		rep := openReplica(t, crashfs.NewErrors(newMem(t), b.inject))
		term := rep.awaitLeading()
		b.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpWrite && strings.HasSuffix(op.Path, "journal") {
				if _, running := rep.group.view(); running { // or it would not stand for election
					return syscall.EIO
				}
			}
			return nil
		})
		a, err := rep.propose(term, 7, -1)
		if err != nil {
			t.Fatal(err)
		}
		<-a.done
		time.Sleep(time.Hour)
		b.clear()
		if now := rep.awaitLeading(); now < term+100 || now > term+130 {
			t.Errorf("%d terms in an hour", now-term)
		}
		rep.close()
	})
}

// The owner is in a snapshot, which waits for raft's main goroutine, when that
// fails: it must get out.
func TestGroupFailsDuringSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b breaker
		rep := openReplica(t, crashfs.NewErrors(newMem(t), b.inject))
		rep.mustPut(10)
		synctest.Wait()
		release := make(chan struct{})
		b.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpWrite && strings.HasSuffix(op.Path, ".log") {
				<-release
				return syscall.EIO
			}
			return nil
		})
		a, err := rep.propose(rep.awaitLeading(), 7, 10)
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait() // raft's main goroutine writes
		rep.group.wantSnapshot()
		synctest.Wait()
		close(release)
		<-a.done
		rep.awaitOffline()
		b.clear()
		rep.mustPut(10)
		rep.close()
	})
}

// A failure is noticed however many other things the owner is asked for.
func TestGroupFailureIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b breaker
		rep := openReplica(t, crashfs.NewErrors(newMem(t), b.inject))
		for range 3 {
			rep.mustPut(10)
			release := make(chan struct{})
			b.set(func(op crashfs.Op) error {
				if op.Kind == crashfs.OpRename && op.New == "/node/replica/"+manifestName {
					<-release
				}
				return nil
			})
			rep.group.wantSnapshot()
			synctest.Wait() // the owner is in the snapshot
			for i := range 100 {
				rep.group.DropBefore(int64(i))
			}
			_, s := rep.instance()
			rep.group.fail(s, errTest)
			rep.group.fail(s, errors.New("a second failure"))
			close(release)
			if err := rep.awaitOffline(); !errors.Is(err, errTest) {
				t.Fatalf("offline with %v", err)
			}
			b.clear()
			rep.awaitLeading()
		}
		rep.close()
	})
}

// raft panics over entries that it cannot read; here the replica goes offline.
func TestGroupCannotReadAtStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMem(t)
		rep := openReplica(t, mem)
		for range 10 {
			rep.mustPut(10)
		}
		killed := mem.CrashClone(crashfs.KeepAll, nil)
		rep.close()

		var b breaker
		fsys := crashfs.NewErrors(killed, b.inject)
		for _, kind := range []string{".log", "journal"} {
			node, err := OpenNode(NodeConfig{FS: fsys, Dir: "/node", Logger: quiet})
			if err != nil {
				t.Fatal(err)
			}
			m := &breakAtRestore{recorder: newRecorder(t), then: func() { b.set(failing(crashfs.OpRead, kind, syscall.EIO)) }}
			g, err := node.OpenGroup(context.Background(), GroupConfig{
				ID: testGroup(1), Dir: "/node/replica", ServerID: "1-1", Machine: m, Logger: quiet,
			})
			if err != nil {
				t.Fatal(err)
			}
			if err := m.awaitOffline(); !errors.Is(err, syscall.EIO) {
				t.Fatalf("%s: offline with %v", kind, err)
			}
			if g.Err() == nil {
				t.Error("the group has no error")
			}
			m.then = func() {}
			b.clear()
			m.awaitLeading()
			if n := len(m.requests()); n != 10 {
				t.Errorf("%s: %d entries are there", kind, n)
			}
			node.Close()
		}
	})
}

// breakAtRestore breaks the disk between the log's recovery and raft's start.
type breakAtRestore struct {
	*recorder
	then func()
}

func (m *breakAtRestore) Restore(state []byte) (uint64, error) {
	m.then()
	return m.recorder.Restore(state)
}

// The state of a snapshot that the machine refuses keeps the replica offline,
// and says why.
func TestGroupCannotRestore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMem(t)
		rep := openReplica(t, mem)
		rep.mustPut(10)
		rep.close()
		node, err := OpenNode(NodeConfig{FS: mem, Dir: "/node", Logger: quiet})
		if err != nil {
			t.Fatal(err)
		}
		m := &refusing{newRecorder(t)}
		g, err := node.OpenGroup(context.Background(), GroupConfig{ID: testGroup(1), Dir: "/node/replica", ServerID: "1-1", Machine: m, Logger: quiet})
		if err != nil {
			t.Fatal(err)
		}
		if !errors.Is(m.awaitOffline(), errTest) || !errors.Is(g.Err(), errTest) {
			t.Errorf("offline with %v", g.Err())
		}
		node.Close()
	})
}

type refusing struct{ *recorder }

func (refusing) Restore([]byte) (uint64, error) { return 0, errTest }

// A replica that took part in votes and has lost what it knew is not started.
func TestGroupLost(t *testing.T) {
	for name, lose := range map[string]func(*crashfs.Mem) error{
		"directory": func(m *crashfs.Mem) error { return m.RemoveAll("/node/replica") },
		"log": func(m *crashfs.Mem) error {
			names, err := m.List("/node/replica")
			for _, n := range names {
				if n != manifestName {
					err = errors.Join(err, m.Remove("/node/replica/"+n))
				}
			}
			return err
		},
		"all in it": func(m *crashfs.Mem) error {
			return errors.Join(m.RemoveAll("/node/replica"), m.MkdirAll("/node/replica"))
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := newMem(t)
			rep := openReplica(t, mem)
			rep.mustPut(10)
			rep.close()
			if err := lose(mem); err != nil {
				t.Fatal(err)
			}
			node, err := OpenNode(NodeConfig{FS: mem, Dir: "/node", Logger: quiet})
			if err != nil {
				t.Fatal(err)
			}
			defer node.Close()
			g, err := node.OpenGroup(t.Context(), GroupConfig{ID: testGroup(1), Dir: "/node/replica", ServerID: "1-1", Machine: newRecorder(t), Logger: quiet})
			if !errors.Is(err, ErrReplicaLost) || g != nil {
				t.Errorf("opened: %v", err)
			}
		})
	}
}

// Where a node dies while it makes one of the first replicas, that one is made anew:
// nobody has heard of it yet.
func TestGroupMadeHalf(t *testing.T) {
	for name, leave := range map[string]func(node *Node) error{
		"its term alone": func(*Node) error { return nil },
		"a log without entries": func(node *Node) error {
			l, err := log.Open(context.Background(), "/node/replica", log.Config{FS: node.cfg.FS})
			if err != nil {
				return err
			}
			return l.Close()
		},
	} {
		t.Run(name, func(t *testing.T) {
			mem := newMem(t)
			node, err := OpenNode(NodeConfig{FS: mem, Dir: "/node", Logger: quiet})
			if err != nil {
				t.Fatal(err)
			}
			if err := errors.Join(node.Votes().set(voteKey{testGroup(1), 1}, vote{term: firstTerm}), leave(node)); err != nil {
				t.Fatal(err)
			}
			node.Close()
			rep := openReplica(t, mem)
			rep.mustPut(10)
			rep.close()
		})
	}
}

// A log whose snapshot is gone cannot be started where its beginning is, too.
func TestGroupManifestLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mem := newMem(t)
		rep := openReplica(t, mem, withSegments(1000))
		for range 30 {
			rep.mustPut(100)
		}
		rep.group.DropBefore(rep.recorder.log.EndOffset())
		synctest.Wait()
		rep.close()
		if err := mem.Remove("/node/replica/" + manifestName); err != nil {
			t.Fatal(err)
		}
		node, err := OpenNode(NodeConfig{FS: mem, Dir: "/node", Logger: quiet})
		if err != nil {
			t.Fatal(err)
		}
		_, err = node.OpenGroup(t.Context(), GroupConfig{ID: testGroup(1), Dir: "/node/replica", ServerID: "1-1", Machine: newRecorder(t), Logger: quiet})
		if !errors.Is(err, ErrReplicaLost) {
			t.Errorf("opened: %v", err)
		}
		node.Close()
	})
}

// A vote file that takes nothing keeps a replica from standing; it comes back
// when the file does.
func TestGroupVotesFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b breaker
		mem := newMem(t)
		rep := openReplica(t, crashfs.NewErrors(mem, b.inject))
		rep.mustPut(10)
		b.set(failing(crashfs.OpSync, "votes", syscall.EIO))
		if err := rep.node.Votes().set(voteKey{testGroup(2), 1}, testVote(2)); !errors.Is(err, syscall.EIO) {
			t.Fatal(err)
		}
		rep.mustPut(10) // who leads needs no votes
		_, s := rep.instance()
		rep.group.fail(s, errTest)
		rep.awaitOffline()
		b.set(func(op crashfs.Op) error {
			if strings.Contains(op.Path, "votes") && op.Kind != crashfs.OpRead {
				return syscall.EIO
			}
			return nil
		})
		time.Sleep(5 * time.Minute)
		if err := rep.group.Err(); !errors.Is(err, syscall.EIO) {
			t.Errorf("offline with %v", err)
		}
		b.clear()
		rep.mustPut(10)
		rep.close()
	})
}

// Errors at any operation of a run: nothing is acknowledged that a crash right
// after the run does not keep.
func TestGroupErrorAtAnyOperation(t *testing.T) {
	seeds, looked := crashSeeds(t, 120), 0
	for seed := range seeds.all {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 3))
			mem := newMem(t)
			at, cause := int64(rng.IntN(400)), []error{syscall.EIO, syscall.ENOSPC}[rng.IntN(2)]
			var count atomic.Int64
			var open atomic.Bool
			fsys := crashfs.NewErrors(mem, func(op crashfs.Op) error {
				if !open.Load() || op.Kind == crashfs.OpClose || count.Add(1) != at {
					return nil
				}
				return cause
			})
			rep := openReplica(t, fsys, withSegments(1500))
			rep.awaitLeading()
			open.Store(true)
			var acked []applied
			for range 40 {
				if a, err := rep.put(60); err == nil {
					acked = append(acked, applied{a.index, a.id, KindBatch})
				} else {
					rep.nextID++
				}
			}
			mode := crashModes[rng.IntN(len(crashModes))]
			c := groupCrash{
				at: fmt.Sprintf("seed %d: %v at operation %d, then %v", seed, cause, at, mode),
				fs: mem.CrashClone(mode, rng), acked: acked,
			}
			rep.close()
			c.verify(t, withSegments(1500))
			looked += len(acked)
		})
	}
	t.Logf("figures: %d errors, %v; %d times an acknowledged entry was looked for after a crash, none lost", seeds.count, seeds, looked)
}

// Errors in the files of one group are that group's alone: all others of the node
// acknowledge everything, in the term that they were in.
func TestGroupErrorsDisturbNoOther(t *testing.T) {
	seeds, failed, others := crashSeeds(t, 20), 0, 0
	for seed := range seeds.all {
		inCluster(t, 1, func(t *testing.T, c *testCluster) {
			rng := rand.New(rand.NewPCG(seed, 4))
			c.addGroups(4, 1)
			c.startAll()
			c.awaitLeaders(time.Second, -1)
			node := c.nodes[1]
			terms := map[GroupID]uint64{}
			for _, g := range c.groups {
				terms[g.id] = node.parts[g.id].awaitLeading()
			}
			dir := fmt.Sprintf("-%d/", c.groups[0].id.Partition)
			kind := []crashfs.OpKind{crashfs.OpWrite, crashfs.OpSync, crashfs.OpCreate, crashfs.OpRename}[rng.IntN(4)]
			node.disk.set(func(op crashfs.Op) error {
				if op.Kind == kind && strings.Contains(op.Path+"/", dir) {
					return syscall.EIO
				}
				return nil
			})
			for range 50 {
				var asks []*ask
				for i, g := range c.groups {
					c.pending++
					a, err := node.parts[g.id].propose(terms[g.id], c.pending, 60)
					switch {
					case err == nil:
						asks = append(asks, a)
					case i == 0:
						failed++
					default:
						t.Errorf("seed %d: group %v takes nothing: %v", seed, g.id, err)
					}
				}
				for i, a := range asks {
					<-a.done
					switch first := i == 0 && len(asks) == len(c.groups); {
					case first && a.err != nil:
						failed++
					case a.err != nil:
						t.Errorf("seed %d: a request to another group fails: %v", seed, a.err)
					case !first:
						others++
					}
				}
				time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond)
			}
			node.disk.clear()
			node.parts[c.groups[0].id].awaitLeading() // it is tried again at growing intervals
			c.put(c.groups[0].id)
			for _, g := range c.groups[1:] {
				if _, term := node.parts[g.id].group.Leader(); term != terms[g.id] {
					t.Errorf("seed %d: group %v is in term %d, before in term %d", seed, g.id, term, terms[g.id])
				}
			}
		})
	}
	t.Logf("figures: %d requests refused by a group whose files fail, %v; %d to others of the node, none of them refused", failed, seeds, others)
}

// Closing works in whatever state the group is.
func TestGroupCloseOffline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b breaker
		rep := openReplica(t, crashfs.NewErrors(newMem(t), b.inject))
		rep.mustPut(10)
		b.set(func(op crashfs.Op) error {
			if op.Kind == crashfs.OpWrite {
				return syscall.EIO
			}
			return nil
		})
		if _, err := rep.put(10); err == nil {
			t.Error("acknowledged")
		}
		rep.awaitOffline()
		time.Sleep(3 * time.Second)
		if err := rep.group.Close(); err != nil {
			t.Error(err)
		}
		if _, err := rep.propose(1, 5, 10); err == nil {
			t.Error("a closed group takes proposals")
		}
		rep.close()
	})
}
