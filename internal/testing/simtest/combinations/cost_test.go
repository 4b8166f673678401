//go:build ci

package combinations

import (
	"maps"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/internal/vfs"
)

// countingDisk counts what a node reads and syncs.
type countingDisk struct {
	vfs.FS
	bytesRead, syncs atomic.Int64
}

type countingFile struct {
	vfs.File
	disk *countingDisk
}

func (d *countingDisk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return countingFile{f, d}, nil
}

func (d *countingDisk) Create(name string) (vfs.File, error) { return d.wrap(d.FS.Create(name)) }
func (d *countingDisk) Open(name string) (vfs.File, error)   { return d.wrap(d.FS.Open(name)) }
func (d *countingDisk) OpenReadWrite(name string) (vfs.File, error) {
	return d.wrap(d.FS.OpenReadWrite(name))
}

func (f countingFile) ReadAt(p []byte, off int64) (int, error) {
	f.disk.bytesRead.Add(int64(len(p)))
	return f.File.ReadAt(p, off)
}

func (f countingFile) Sync() error {
	f.disk.syncs.Add(1)
	return f.File.Sync()
}

// operations are the kinds of work that are counted. Below its floor, the work for one job does not matter: caches and
// parts of the log have fixed sizes, which a small backlog does not fill.
var operations = [...]struct {
	name  string
	floor float64
}{{"index lookups", 100}, {"bytes read", 256 << 10}, {"syncs", 1}}

// costPerJob returns the operations for each of the first deliveries from a backlog.
func costPerJob(t *testing.T, seed uint64, settings map[string]string, load workload) (cost [len(operations)]float64) {
	disk := &countingDisk{}
	cluster := simtest.Config{Seed: seed, Nodes: 1, FS: func(_ int32, fs vfs.FS) vfs.FS {
		disk.FS = fs
		return disk
	}}
	simrig.Run(t, cluster, func(r *simrig.Rig) {
		s := begin(r, rand.New(rand.NewPCG(seed, 1)), maps.Clone(settings), load)
		defer s.end()
		count := func() [len(operations)]int64 {
			return [...]int64{s.Node(1).Hub().Lookups(), disk.bytesRead.Load(), disk.syncs.Load()}
		}
		s.publish(load.backlog)
		// Each job is read and indexed once, and so is the end of its delay. That is not measured, because it is not
		// work for the jobs that are delivered meanwhile.
		_, err := s.Node(1).Queues().Count(r.T.Context(), anybody, queue)
		s.Must(err)
		s.Pass(longestDelay + time.Second)
		s.take(2*deliverWithin, nil)
		s.respond(0)
		s.delivered = 0
		before := count()
		for takes := 0; takes < 60 && s.delivered < 200; takes++ {
			s.take(2*deliverWithin, nil)
			s.respond(load.trouble)
			s.Pass(load.work)
		}
		for i, n := range count() {
			cost[i] = float64(n-before[i]) / float64(max(s.delivered, 1))
		}
	})
	return cost
}

func TestCostOfAJobDoesNotGrowWithTheBacklog(t *testing.T) {
	eachSeed(t, longtest.Seed(t), longtest.Count(t, 3, 15, 400), func(t *testing.T, seed uint64) {
		rng := rand.New(rand.NewPCG(seed, 0))
		settings, load := drawSettings(rng, false), drawWorkload(rng)
		load.abandoned = 0 // while a worker waits for a lock to end, the only work is that of the periodic statistics
		load.backlog = 600
		load.keys = pick(rng, 3, 50, 600)
		small := costPerJob(t, seed, settings, load)
		load.backlog *= 10
		load.keys *= 10
		large := costPerJob(t, seed, settings, load)
		t.Logf("%v for each job: %.1f, and %.1f with ten times the jobs and keys", operations, small, large)
		for i, op := range operations {
			if large[i] > 3*max(small[i], op.floor) {
				t.Errorf("cost: a job takes %.1f %s, and %.1f with ten times the jobs and keys", small[i], op.name, large[i])
			}
		}
	})
}
