//go:build ci

package replication

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/log"
)

// What breaks and changes on the way costs what is fetched once more, and no
// more than that.
func TestInstallOverABadConnection(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 2))
			p := newInstallPair(t, rng, 150)
			defer p.close()
			var faults atomic.Int64
			faults.Store(30)
			p.src.onPart = func(q partRequest, b []byte) ([]byte, error) {
				if q.plan != 0 {
					return b, nil
				}
				left := faults.Add(-1)
				if left < 0 {
					return b, nil
				}
				switch left % 3 {
				case 0:
					return nil, errTest
				case 1:
					b[left*31%int64(len(b))] ^= 8
				}
				return b, nil
			}
			p.install(t)
			p.check(t)
		})
	}
}

// A replica that is stopped while it fetches goes on where it was; so does one
// whose machine loses power, with what it had synced.
func TestInstallGoesOnAfterARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 3))
		p := newInstallPair(t, rng, 0)
		defer p.close()
		for range 400 {
			p.leader.mustPut(500)
		}
		p.leader.drop(p.leader.recorder.log.EndOffset() / 20)
		index, term := p.leader.recorder.log.Last()
		total := p.leader.recorder.log.Size()
		for restarts := range 5 {
			left := int64(15)
			held := make(chan struct{})
			p.src.onPart = func(q partRequest, b []byte) ([]byte, error) {
				if q.plan == 0 && atomic.AddInt64(&left, -1) == 0 {
					close(held)
				}
				if atomic.LoadInt64(&left) <= 0 {
					return nil, errTest // until the follower is stopped
				}
				return b, nil
			}
			if err := p.follower.group.installWanted("1-1", index, term); err == nil {
				t.Fatal("there is nothing to be fetched")
			}
			<-held
			if pr := p.follower.group.Progress(); !pr.Fetching || pr.Total == 0 || pr.Done > pr.Total {
				t.Errorf("progress is %+v", pr)
			}
			p.follower.close()
			if restarts%2 == 1 {
				p.mem = p.mem.Crash(crashfs.DropAll, nil)
			}
			p.follower = openFollower(t, p.mem, p.src)
		}
		p.src.onPart = nil
		p.install(t)
		p.check(t)
		if fetched := p.src.fetched.Load(); fetched > total*3/2 {
			t.Errorf("%d bytes were fetched of %d", fetched, total)
		}
		if _, err := p.mem.Stat("/node/replica/" + installDir); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the side directory is still there: %v", err)
		}
	})
}

// Where retention and compaction take segments away while they are fetched the
// replica asks what there is now.
func TestInstallWhileSegmentsGo(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			rng := rand.New(rand.NewPCG(seed, 4))
			p := newInstallPair(t, rng, 0)
			defer p.close()
			for range 300 {
				p.leader.putKeyed(rng)
			}
			var plans atomic.Int64
			p.src.onPlan = func() error {
				plans.Add(1)
				return nil
			}
			var once atomic.Bool
			p.src.onPart = func(q partRequest, b []byte) ([]byte, error) {
				if q.plan == 0 && !once.Swap(true) {
					l := p.leader.recorder.log
					p.leader.drop(l.EndOffset() * 3 / 4)
					if err := p.leader.group.Settle(t.Context(), l.EndOffset()); err != nil {
						t.Error(err)
					}
					if _, err := l.Compact(t.Context(), log.CompactOptions{UpTo: l.EndOffset()}); err != nil {
						t.Error(err)
					}
				}
				return b, nil
			}
			p.install(t)
			p.check(t)
			if plans.Load() < 2 {
				t.Errorf("%d plans", plans.Load())
			}
		})
	}
}

// A log that contradicts what is committed is replaced, also where it is longer;
// hashicorp/raft's own way does not get over that (its issue 697). One that goes
// on behind it is not touched.
func TestInstallOverADivergedLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 5))
		p := newInstallPair(t, rng, 40)
		defer p.close()
		index, term := p.leader.recorder.log.Last()
		for range 200 { // which raft lets nobody do
			l := currentLog(p.follower)
			last, _ := l.Last()
			e := log.Entry{Index: last + 1, Term: term + 5, Data: batch(t, last, 10)}
			if err := l.AppendLeader([]log.Entry{e}); err != nil {
				t.Fatal(err)
			}
		}
		if last, _ := currentLog(p.follower).Last(); last <= index {
			t.Fatalf("the log to be replaced ends at %d, the leader's at %d", last, index)
		}
		if err := p.follower.node.Votes().set(p.follower.group.key, vote{term: term + 9, votedTerm: term + 8, candidate: "3-1"}); err != nil {
			t.Fatal(err)
		}
		p.install(t)
		p.check(t)
		if vt, _ := p.follower.node.Votes().get(p.follower.group.key); vt.term < term+9 || vt.votedTerm != term+8 || vt.candidate != "3-1" {
			t.Errorf("the vote is %+v now", vt)
		}
		l := currentLog(p.follower)
		last, lastTerm := l.Last()
		if err := l.AppendLeader([]log.Entry{{Index: last + 1, Term: lastTerm, Data: batch(t, 1, 10)}}); err != nil {
			t.Fatal(err)
		}
		fetched := p.src.fetched.Load()
		if err := p.follower.group.install(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
		if now, _ := l.Last(); now != last+1 || p.src.fetched.Load() != fetched || currentLog(p.follower) != l {
			t.Errorf("a log that holds the leader's was replaced: it ends at %d, want %d", now, last+1)
		}
	})
}

// stepFS crashes a file system before its call number n below a directory, and
// says how many there were.
type stepFS struct {
	mem   *crashfs.Mem
	n     int64
	mode  crashfs.CrashMode
	rng   *rand.Rand
	calls atomic.Int64
	after *crashfs.Mem
}

func (s *stepFS) inject(op crashfs.Op) error {
	if op.Kind == crashfs.OpRead || op.Kind == crashfs.OpStat || op.Kind == crashfs.OpOpen || op.Kind == crashfs.OpSize || op.Kind == crashfs.OpList {
		return nil
	}
	if s.calls.Add(1) == s.n {
		s.after = s.mem.CrashClone(s.mode, s.rng)
	}
	return nil
}

// A crash at any call, while segments are fetched and put in place, leaves the
// old replica or the new one.
func TestInstallCrashes(t *testing.T) {
	for mode, seed := range map[crashfs.CrashMode]uint64{crashfs.DropAll: 1, crashfs.KeepAll: 2, crashfs.Random: 3} {
		for n, more := int64(1), true; more; n += longtest.Size[int64](t, 7, 1, 1) {
			synctest.Test(t, func(t *testing.T) { more = installCrash(t, mode, seed, n) })
		}
	}
}

// installCrash crashes before call n of a second install; false: there was none.
func installCrash(t *testing.T, mode crashfs.CrashMode, seed uint64, n int64) bool {
	p := newInstallPair(t, rand.New(rand.NewPCG(seed, 6)), 30)
	p.install(t)
	old, oldTerm := currentLog(p.follower).Last()
	p.follower.close()
	p.leader.write(rand.New(rand.NewPCG(seed, 7)), 20)
	p.leader.drop(p.leader.recorder.log.EndOffset() / 2)
	steps := &stepFS{mem: p.mem, mode: mode, rng: rand.New(rand.NewPCG(seed, uint64(n)))}
	p.follower = openFollower(t, crashfs.NewErrors(p.mem, steps.inject), p.src)
	synctest.Wait()
	steps.n = steps.calls.Load() + n
	p.install(t)
	p.check(t)
	index, _ := currentLog(p.follower).Last()
	done := steps.calls.Load()
	p.follower.close()
	if done < steps.n || steps.after == nil {
		p.leader.close()
		return false
	}
	p.mem = steps.after
	p.follower = openFollower(t, p.mem, p.src)
	l := currentLog(p.follower)
	switch last, term := l.Last(); {
	case last == index:
		p.check(t)
	case last == old && term == oldTerm:
		if err := l.Scrub(t.Context(), nil); err != nil {
			t.Errorf("%v, call %d: %v", mode, n, err)
		}
		p.install(t)
		p.check(t)
	default:
		t.Errorf("%v, call %d: the log ends at %d; it was %d before, and %d is what was fetched", mode, n, last, old, index)
	}
	p.close()
	return true
}

// A disk that fails while segments are put in place leaves the replica offline,
// and the next attempt goes on.
func TestInstallOnAFailingDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newInstallPair(t, rand.New(rand.NewPCG(1, 8)), 60)
		defer p.close()
		p.follower.close()
		var fail atomic.Int64
		fsys := crashfs.NewErrors(p.mem, func(op crashfs.Op) error {
			moved := op.Kind == crashfs.OpRename && filepath.Base(filepath.Dir(op.Path)) == installDir && filepath.Dir(op.New) == "/node/replica"
			if moved && fail.Add(-1) >= 0 {
				return errTest
			}
			return nil
		})
		p.follower = openFollower(t, fsys, p.src)
		fail.Store(3)
		p.install(t)
		p.check(t)
		if fail.Load() >= 0 {
			t.Error("nothing has failed")
		}
	})
}

// A request that begins before what this replica has entries for is cut, so that
// raft need not know of what a snapshot stands for.
func TestRebase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newInstallPair(t, rand.New(rand.NewPCG(1, 9)), 60)
		defer p.close()
		p.install(t)
		l := currentLog(p.follower)
		first := l.First()
		before, _ := l.TermStarts()
		for prev := range first + 3 {
			a := &raft.AppendEntriesRequest{PrevLogEntry: prev, PrevLogTerm: 77}
			for i := range uint64(4) {
				a.Entries = append(a.Entries, &raft.Log{Index: prev + 1 + i})
			}
			p.follower.group.rebase(a)
			want := max(prev, first-1)
			if a.PrevLogEntry != want || prev+1 < first && a.PrevLogTerm != before {
				t.Fatalf("request behind %d begins behind %d, term %d; the log at %d", prev, a.PrevLogEntry, a.PrevLogTerm, first)
			}
			if n := uint64(len(a.Entries)); n != prev+4-min(want, prev+4) || n > 0 && a.Entries[0].Index != want+1 {
				t.Fatalf("request behind %d has %d entries left, the log begins at %d", prev, n, first)
			}
		}
	})
}
