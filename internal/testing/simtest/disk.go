package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// Disk is a node's disk. It is a file system that can crash and lives longer than the
// node's processes, with the faults that it has now.
type Disk struct {
	mu struct {
		sync.Mutex
		mem *crashfs.Mem
		rng *rand.Rand

		failOneIn int // one in so many writes and syncs fails; zero: none
		full      bool
		hang      chan struct{} // not nil: syncs wait until it is closed
		metadata  error         // not nil: writes and syncs of the metadata fail with it
		confined  string        // not empty: the faults affect only the files below this directory
		slow      time.Duration // is added to each sync
		lagUntil  time.Time     // syncs of the metadata wait until then
	}
}

func newDisk(seed uint64) *Disk {
	d := &Disk{}
	d.mu.mem = crashfs.NewMem(crashfs.MemOptions{Seed: seed})
	d.mu.rng = rand.New(rand.NewPCG(seed, 0x6469736b))
	return d
}

// open returns the file system for one process.
func (d *Disk) open() vfs.FS {
	d.mu.Lock()
	defer d.mu.Unlock()
	return crashfs.NewErrors(d.mu.mem, d.inject)
}

// crash ends the process that uses the disk. mode says what is found afterwards. Calls that
// hang go on, and fail.
func (d *Disk) crash(mode crashfs.CrashMode) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.mem = d.mu.mem.Crash(mode, d.mu.rng)
	d.release()
}

// release lets calls go on that hang. The caller holds mu.
func (d *Disk) release() {
	if d.mu.hang != nil {
		close(d.mu.hang)
		d.mu.hang = nil
	}
}

// afterPowerLoss returns what would be found if the power was lost now.
func (d *Disk) afterPowerLoss() *crashfs.Mem {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.mem.CrashClone(crashfs.DropAll, d.mu.rng)
}

// snapshot returns a copy of the disk at this moment.
func (d *Disk) snapshot() *crashfs.Mem {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.mem.CrashClone(crashfs.KeepAll, d.mu.rng)
}

// replace puts a snapshot in the place of the disk's files. No process may run.
func (d *Disk) replace(files *crashfs.Mem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.mem = files
}

// wipe removes all files. No process may run.
func (d *Disk) wipe() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.mem = crashfs.NewMem(crashfs.MemOptions{Seed: d.mu.rng.Uint64()})
}

func topicDir(topic [16]byte) string { return fmt.Sprintf("/data/topics/%x", topic) }

// replicaDir returns the directory of a replica.
func replicaDir(topic [16]byte, number int, incarnation uint64) string {
	if incarnation == 1 {
		return fmt.Sprintf("%s/%d", topicDir(topic), number)
	}
	return fmt.Sprintf("%s/%d.%d", topicDir(topic), number, incarnation)
}

// loseReplica removes the files of a replica, in all its incarnations, and returns the
// removed directories. No process may run.
func (d *Disk) loseReplica(topic [16]byte, number int32) (removed []string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	dir := topicDir(topic)
	names, err := d.mu.mem.List(dir)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if of, _, _ := strings.Cut(name, "."); of == strconv.Itoa(int(number)) {
			removed = append(removed, dir+"/"+name)
			err = errors.Join(err, d.mu.mem.RemoveAll(dir+"/"+name))
		}
	}
	return removed, errors.Join(err, d.mu.mem.SyncDir(dir))
}

// Fail makes one in so many writes and syncs fail with EIO from now on.
func (d *Disk) Fail(oneIn int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.failOneIn = oneIn
}

// Fill makes all calls that need space fail with ENOSPC from now on.
func (d *Disk) Fill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.full = true
}

// Hang makes all syncs wait from now on.
func (d *Disk) Hang() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.hang == nil {
		d.mu.hang = make(chan struct{})
	}
}

// Slow makes each sync take so much longer from now on.
func (d *Disk) Slow(extra time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.slow = extra
}

// FailMetadata makes the writes and syncs of the metadata fail from now on.
func (d *Disk) FailMetadata(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.metadata = err
}

// Confine limits errors and hangs to the files below a directory, as if that had a disk of its own.
func (d *Disk) Confine(dir string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.confined = dir
}

// Lag makes the syncs of the metadata wait for that long. Partitions go on.
func (d *Disk) Lag(last time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.lagUntil = time.Now().Add(last)
}

func (d *Disk) hangs() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.hang != nil
}

// heal ends all faults.
func (d *Disk) heal() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.failOneIn, d.mu.full = 0, false
	d.mu.metadata = nil
	d.mu.slow = 0
	d.mu.confined = ""
	d.release()
}

// longestSync is the longest time that a sync takes. If syncs took no time, no fault would
// ever come between a write and its sync.
const longestSync = 4 * time.Millisecond

// inject is the hook that is called before each call.
func (d *Disk) inject(op crashfs.Op) error {
	switch op.Kind {
	case crashfs.OpWrite, crashfs.OpSync, crashfs.OpSyncDir, crashfs.OpCreate, crashfs.OpTruncate, crashfs.OpRename:
	default:
		return nil
	}
	d.mu.Lock()
	hang, failOneIn := d.mu.hang, d.mu.failOneIn
	took := d.mu.slow + time.Duration(d.mu.rng.Int64N(int64(longestSync)))
	if !strings.HasPrefix(op.Path, d.mu.confined) {
		hang = nil
		failOneIn = 0
	}
	var err error
	if strings.HasPrefix(op.Path, "/data/metadata") {
		took = max(took, time.Until(d.mu.lagUntil))
		err = d.mu.metadata
	}
	if failOneIn > 0 && d.mu.rng.IntN(failOneIn) == 0 {
		err = syscall.EIO
	}
	if d.mu.full && (op.Grow > 0 || op.Kind == crashfs.OpCreate) {
		err = syscall.ENOSPC
	}
	d.mu.Unlock()
	if op.Kind == crashfs.OpSync && !closesDescriptor() {
		wait.For(context.Background(), took)
		if hang != nil {
			<-hang
		}
	}
	return err
}

// closesDescriptor reports whether the caller is the cache of open files, which syncs a file before it
// closes the descriptor. That sync may fail, but it takes no time. Any read can cause it, also under a
// sync.Mutex, and virtual time stands still while another goroutine waits for such a mutex.
func closesDescriptor() bool {
	var callers [12]uintptr
	frames := runtime.CallersFrames(callers[:runtime.Callers(2, callers[:])])
	for more := true; more; {
		var frame runtime.Frame
		if frame, more = frames.Next(); strings.HasSuffix(frame.Function, "vfs.(*cachedFile).closeDescriptor") {
			return true
		}
	}
	return false
}
