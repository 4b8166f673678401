//go:build ci

package replication

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/log"
)

// groupCrash is what a crash left, and what was acknowledged before it.
type groupCrash struct {
	at    string
	fs    *crashfs.Mem
	acked []applied
}

func (c groupCrash) verify(t *testing.T, configs ...testConfig) {
	t.Helper()
	rep := openReplica(t, c.fs, configs...)
	defer rep.close()
	rep.awaitLeading()
	got := rep.requests()
	byID := map[uint64]applied{}
	for i, a := range got {
		if i > 0 && a.index <= got[i-1].index {
			t.Fatalf("%s: %+v follows %+v", c.at, a, got[i-1])
		}
		if _, twice := byID[a.id]; twice {
			t.Fatalf("%s: request %d is there twice", c.at, a.id)
		}
		byID[a.id] = a
	}
	for _, a := range c.acked {
		if byID[a.id] != a {
			t.Fatalf("%s: acknowledged was %+v, it is %+v now", c.at, a, byID[a.id])
		}
	}
	rep.nextID = 1 << 40
	a := rep.mustPut(50)
	if last, _ := rep.recorder.log.Last(); last < a.index || a.index <= uint64(len(got)) {
		t.Fatalf("%s: a new entry has index %d of %d", c.at, a.index, last)
	}
}

// crashRun writes under load and crashes at random operations. It returns how
// many crashes there were, and how many acknowledged entries were looked for.
func crashRun(t *testing.T, seed uint64, configs ...testConfig) (count, looked int) {
	rng := rand.New(rand.NewPCG(seed, 11))
	mem := newMem(t)
	var mu sync.Mutex // of what follows
	var acked []applied
	var crashes []groupCrash
	fsys := crashfs.NewErrors(mem, func(op crashfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind == crashfs.OpRead || len(crashes) >= 12 || rng.IntN(20) != 0 {
			return nil
		}
		mode := crashModes[rng.IntN(len(crashModes))]
		crashes = append(crashes, groupCrash{
			at: fmt.Sprintf("seed %d: %v before operation %d (%v %s)", seed, mode, op.Seq, op.Kind, op.Path),
			fs: mem.CrashClone(mode, rng), acked: append([]applied(nil), acked...),
		})
		return nil
	})
	rep := openReplica(t, fsys, configs...)
	term := rep.awaitLeading()
	var wg sync.WaitGroup
	for p := range 3 {
		wg.Go(func() {
			for i := range 30 {
				a, err := rep.propose(term, uint64(p*1000+i+1), 40*(i%5)-1)
				if err != nil {
					t.Error(err)
					return
				}
				if i%4 != p {
					continue
				}
				<-a.done
				mu.Lock()
				acked = append(acked, applied{a.index, a.id, kindFor(a)})
				mu.Unlock()
			}
		})
	}
	wg.Wait()
	rep.close()
	for _, c := range crashes {
		c.verify(t, configs...)
		looked += len(c.acked)
	}
	return len(crashes), looked
}

func kindFor(a *ask) log.Kind {
	if a.size < 0 {
		return kindTestCommand
	}
	return KindBatch
}

// seedRange is the seeds of a crash test.
type seedRange struct{ first, count uint64 }

func (r seedRange) String() string { return fmt.Sprintf("seeds %d to %d", r.first, r.first+r.count-1) }

func (r seedRange) all(yield func(seed uint64) bool) {
	for i := range r.count {
		if !yield(r.first + i) {
			return
		}
	}
}

// crashSeeds are the seeds of a crash test. usual is their number in the ci tier.
func crashSeeds(t *testing.T, usual int) seedRange {
	t.Helper()
	count := longtest.Count(t, (usual+4)/5, usual, 20*usual)
	return seedRange{longtest.Seed(t), uint64(count)}
}

// The only replica begins a term with one sync of its journal. A crash at any step of that loses nothing.
func TestGroupCrashesWhileItBeginsATerm(t *testing.T) {
	mem := newMem(t)
	rep := openReplica(t, mem)
	rep.mustPut(100)
	rep.close()
	acked := rep.requests()

	rng := rand.New(rand.NewPCG(longtest.Seed(t), 12))
	var mu sync.Mutex // of what follows, and rng
	var crashes []groupCrash
	syncs := 0
	rep = openReplica(t, crashfs.NewErrors(mem, func(op crashfs.Op) error {
		if op.Kind != crashfs.OpWrite && op.Kind != crashfs.OpSync {
			return nil
		}
		mu.Lock()
		defer mu.Unlock()
		if op.Kind == crashfs.OpSync && strings.Contains(op.Path, "journal") {
			syncs++
		}
		for _, mode := range crashModes {
			at := fmt.Sprintf("%v before operation %d (%v %s)", mode, op.Seq, op.Kind, op.Path)
			crashes = append(crashes, groupCrash{at: at, fs: mem.CrashClone(mode, rng), acked: acked})
		}
		return nil
	}))
	rep.awaitLeading()
	last, _ := rep.recorder.log.Last()
	if durable, _ := rep.recorder.log.Durable(); durable != last {
		t.Errorf("it serves with %d entries, of which %d are durable", last, durable)
	}
	rep.close()
	if syncs != 1 {
		t.Errorf("%d syncs of the journal, want 1", syncs)
	}
	for _, c := range crashes {
		c.verify(t)
	}
}

func TestGroupCrashes(t *testing.T) {
	seeds, crashes, looked := crashSeeds(t, 150), 0, 0
	for seed := range seeds.all {
		count, acked := crashRun(t, seed, withSegments(1500))
		crashes, looked = crashes+count, looked+acked
	}
	t.Logf("figures: %d crashes, %v; %d times an acknowledged entry was looked for, none lost", crashes, seeds, looked)
}

// A relaxed topic may lose what it acknowledged, but never its order, and
// never comes back with state about entries that are gone.
func TestGroupRelaxedCrashes(t *testing.T) {
	configs := []testConfig{withSegments(1000), withFlush(FlushPolicy{Messages: 1000})}
	for seed := range crashSeeds(t, 60).all {
		rng := rand.New(rand.NewPCG(seed, 13))
		mem := newMem(t)
		var mu sync.Mutex // of crashes and rng
		var crashes []groupCrash
		rep := openReplica(t, crashfs.NewErrors(mem, func(op crashfs.Op) error {
			mu.Lock()
			defer mu.Unlock()
			// Snapshots are what may know too much.
			often := op.Kind == crashfs.OpSyncDir || op.Kind == crashfs.OpRename
			if len(crashes) < 20 && (often || rng.IntN(20) == 0) {
				crashes = append(crashes, groupCrash{
					at: fmt.Sprintf("seed %d: before operation %d (%v %s)", seed, op.Seq, op.Kind, op.Path),
					fs: mem.CrashClone(crashModes[rng.IntN(2)*2], rng),
				})
			}
			return nil
		}), configs...)
		term := rep.awaitLeading()
		var last *ask
		for i := range 120 {
			a, err := rep.propose(term, uint64(i+1), 60)
			if err != nil {
				t.Fatal(err)
			}
			last = a
		}
		<-last.done
		rep.close()
		full := rep.requests()
		for _, c := range crashes {
			after := openReplica(t, c.fs, configs...)
			after.awaitLeading()
			sameHistory(t, c.at, after.requests(), full)
			after.nextID = 1 << 40
			a := after.mustPut(10)
			if last, _ := after.recorder.log.Last(); a.index != last {
				t.Fatalf("%s: the new entry has index %d, the log ends at %d", c.at, a.index, last)
			}
			after.close()
		}
	}
}
