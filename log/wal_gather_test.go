package log

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/logextra"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// slowSync is how long a sync takes in these tests. All their times are virtual, and therefore exact.
const slowSync = time.Millisecond

// slowDown makes each sync take that long, and lets the write-ahead log measure one. If hook is not
// nil, it is called before each call on the file system.
func (r *walRig) slowDown(takes time.Duration, hook func(crashfs.Op)) {
	r.before.Store(new(func(op crashfs.Op) {
		if hook != nil {
			hook(op)
		}
		if op.Kind == crashfs.OpSync {
			wait.For(r.t.Context(), takes)
		}
	}))
	appendEach(r.t, r.logs[0], 1, 10)
}

// delayOfWrite appends to a log and syncs it. It returns how much longer than one sync that took.
func (r *walRig) delayOfWrite(l *Log, syncTakes time.Duration) time.Duration {
	began := time.Now()
	appendEach(r.t, l, 1, 10)
	return time.Since(began) - syncTakes
}

func announce(logs ...*Log) {
	for _, l := range logs {
		l.Internal().Announce(100)
	}
}

func TestRoundWaitsForAnnouncedWrites(t *testing.T) {
	withWAL(t, 8, 1<<20, func(t *testing.T, r *walRig) {
		r.slowDown(slowSync, nil)
		before, began := r.fsys.Count(crashfs.OpSync), time.Now()
		announce(r.logs...)
		var wg sync.WaitGroup
		for _, l := range r.logs {
			wg.Go(func() { appendEach(t, l, 1, 100) })
			synctest.Wait()
		}
		wg.Wait()
		if syncs, took := r.fsys.Count(crashfs.OpSync)-before, time.Since(began); syncs != 1 || took != slowSync {
			t.Errorf("8 logs took %d syncs and %v", syncs, took)
		}
		r.checkPowerLoss()
	})
}

func TestRoundDoesNotWaitInVain(t *testing.T) {
	for name, prepare := range map[string]func(r *walRig, other logextra.Announcer){
		"no announcement":      func(*walRig, logextra.Announcer) {},
		"its own announcement": func(r *walRig, _ logextra.Announcer) { announce(r.logs[0]) },
		"a large write":        func(_ *walRig, other logextra.Announcer) { other.Announce(smallSyncBytes + 1) },
		"a write that has become large": func(_ *walRig, other logextra.Announcer) {
			other.Announce(100)
			other.Announce(smallSyncBytes + 1)
		},
		"an old announcement": func(r *walRig, other logextra.Announcer) {
			other.Announce(100)
			wait.For(r.t.Context(), slowSync)
		},
		"a backlog that was written": func(r *walRig, other logextra.Announcer) {
			other.AnnounceBacklog()
			other.Announce(100)
			appendEach(r.t, r.logs[1], 1, 100)
		},
		"a log that is no member": func(r *walRig, _ logextra.Announcer) {
			r.logs = append(r.logs, r.open(2))
			announce(r.logs[2])
			r.logs[2].Internal().AnnounceBacklog()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
				r.slowDown(slowSync, nil)
				prepare(r, r.logs[1].Internal())
				if delay := r.delayOfWrite(r.logs[0], slowSync); delay != 0 {
					t.Errorf("the round waited for %v", delay)
				}
			})
		})
	}
}

func TestLaterAnnouncementsDoNotExtendTheWait(t *testing.T) {
	withWAL(t, 3, 1<<20, func(t *testing.T, r *walRig) {
		r.slowDown(slowSync, nil)
		announce(r.logs[1])
		var wg sync.WaitGroup
		wg.Go(func() { appendEach(t, r.logs[0], 1, 100) })
		synctest.Wait()
		announce(r.logs[0], r.logs[2])
		if delay := r.delayOfWrite(r.logs[1], slowSync); delay != 0 {
			t.Errorf("the round waited for another %v", delay)
		}
		wg.Wait()
	})
}

// Two busy logs that begin in different rounds would alternate forever, and each write would wait for two syncs.
func TestLogsWithBacklogsShareRounds(t *testing.T) {
	withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
		const writes = 20
		r.slowDown(slowSync, nil)
		before := r.fsys.Count(crashfs.OpSync)
		var wg sync.WaitGroup
		for _, l := range r.logs {
			wg.Go(func() {
				for i := range writes {
					announce(l)
					if i < writes-1 {
						l.Internal().AnnounceBacklog()
					}
					appendEach(t, l, 1, 100)
					wait.For(t.Context(), slowSync/10) // it applies the entry
				}
			})
			synctest.Wait()
		}
		wg.Wait()
		if syncs := r.fsys.Count(crashfs.OpSync) - before; syncs != writes+1 {
			t.Errorf("%d syncs for %d writes to each log", syncs, writes)
		}
	})
}

func TestHangingLogDelaysOneRound(t *testing.T) {
	for syncTakes, limit := range map[time.Duration]time.Duration{slowSync / 10: slowSync / 10, 100 * slowSync: maxGatherWait} {
		withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
			hang := crashfs.NewGate(func(op crashfs.Op) bool { return op.Kind == crashfs.OpWrite && strings.HasPrefix(op.Path, "/data/1/") })
			r.slowDown(syncTakes, func(op crashfs.Op) { _ = hang.Inject(op) })
			var wg sync.WaitGroup
			wg.Go(func() { appendEach(t, r.logs[1], 1, 100) })
			for i, want := range []time.Duration{limit, 0, 0, 0} {
				announce(r.logs[1]) // a leader repeats its request to a follower that hangs
				if delay := r.delayOfWrite(r.logs[0], syncTakes); delay != want {
					t.Errorf("with syncs of %v, round %d waited for %v, want %v", syncTakes, i, delay, want)
				}
			}
			hang.Open()
			wg.Wait()
			r.checkPowerLoss()
		})
	}
}

func TestLateLogIsIgnoredUntilItIsOnTime(t *testing.T) {
	withWAL(t, 2, 1<<20, func(t *testing.T, r *walRig) {
		r.slowDown(slowSync, nil)
		missRounds := func() {
			for i, want := range []time.Duration{slowSync, 0, 0, 0} {
				announce(r.logs[1])
				if delay := r.delayOfWrite(r.logs[0], slowSync); delay != want {
					t.Errorf("round %d waited for %v, want %v", i, delay, want)
				}
				wait.For(t.Context(), slowSync)
				appendEach(t, r.logs[1], 1, 100)
			}
		}
		missRounds()
		announce(r.logs[1])
		appendEach(t, r.logs[1], 1, 100)
		missRounds()
	})
}

func TestGatheredRoundThatFails(t *testing.T) {
	withWAL(t, 4, 1<<20, func(t *testing.T, r *walRig) {
		r.slowDown(slowSync, nil)
		r.failing.Store("/" + walPrefix)
		announce(r.logs...)
		var wg sync.WaitGroup
		for _, l := range r.logs {
			wg.Go(func() { appendEach(t, l, 1, 100) })
		}
		wg.Wait()
		r.checkPowerLoss()
	})
}

// crashPoint is what a crash left, and the offset up to which each log had reported durability before it.
type crashPoint struct {
	after   *crashfs.Mem
	durable []int64
}

// Logs announce writes that are on time, late or never come, while files fill up and checkpoints run.
// A crash at any write or sync must keep all that was durable, and invent nothing.
func TestCrashesInGatheredRounds(t *testing.T) {
	first := longtest.Seed(t)
	for i := range longtest.Count(t, 3, 20, 500) {
		seed := first + uint64(i)
		withWAL(t, 4, 4000, func(t *testing.T, r *walRig) {
			for _, crash := range r.crashInGatheredRounds(seed) {
				r.checkCrashPoint(crash)
			}
		})
		if t.Failed() {
			t.Fatalf("FANFOLD_SEED=%d", seed)
		}
	}
}

func (r *walRig) crashInGatheredRounds(seed uint64) (crashes []crashPoint) {
	var mu sync.Mutex
	crashRNG := rand.New(rand.NewPCG(seed, 0))
	r.slowDown(slowSync, func(op crashfs.Op) {
		if op.Kind != crashfs.OpWrite && op.Kind != crashfs.OpSync {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		var crash crashPoint
		for _, l := range r.logs {
			_, end := l.Durable()
			crash.durable = append(crash.durable, end)
		}
		mode := []crashfs.CrashMode{crashfs.DropAll, crashfs.KeepAll, crashfs.Random, crashfs.Random}[crashRNG.IntN(4)]
		crash.after = r.mem.CrashClone(mode, crashRNG)
		crashes = append(crashes, crash)
	})
	var wg sync.WaitGroup
	for i, l := range r.logs {
		rng := rand.New(rand.NewPCG(seed, uint64(1+i)))
		wg.Go(func() {
			for range 15 {
				announce(l)
				if rng.IntN(4) > 0 {
					l.Internal().AnnounceBacklog()
				}
				wait.For(r.t.Context(), time.Duration(rng.Int64N(int64(slowSync*5/4))))
				if rng.IntN(8) > 0 {
					appendEach(r.t, l, 1, 1+rng.IntN(300))
				}
			}
		})
	}
	wg.Wait()
	r.before.Store(nil)
	synctest.Wait() // a checkpoint may be in the hook
	return crashes
}

func (r *walRig) checkCrashPoint(crash crashPoint) {
	for i, l := range r.logs {
		found := openOS(r.t, l.dir, Config{FS: crash.after})
		end := found.EndOffset()
		if end < crash.durable[i] || !bytes.Equal(readAll(r.t, found, 0, end), readAll(r.t, l, 0, end)) {
			r.t.Errorf("%s ends at offset %d or has other records; it was durable up to %d", l.dir, end, crash.durable[i])
		}
		must(r.t, found.Close())
	}
}
