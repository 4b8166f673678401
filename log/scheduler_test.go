package log

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// syncRig is a scheduler over files whose syncs can be held and fail.
type syncRig struct {
	fsys  *crashfs.Errors
	gate  *crashfs.Gate
	s     *SyncScheduler
	files []vfs.File
	fail  atomic.Pointer[[]string] // paths whose syncs fail
	wg    sync.WaitGroup
	errs  []error
}

func newSyncRig(t *testing.T, files int, cfg SyncConfig) *syncRig {
	r := &syncRig{errs: make([]error, files)}
	isSync := func(op crashfs.Op) bool { return op.Kind == crashfs.OpSync }
	r.gate = crashfs.NewGate(isSync)
	fails := func(op crashfs.Op) error {
		if p := r.fail.Load(); isSync(op) && p != nil && slices.Contains(*p, op.Path) {
			return syscall.EIO
		}
		return nil
	}
	r.fsys = crashfs.NewErrors(crashfs.NewMem(crashfs.MemOptions{}), crashfs.FirstOf(r.gate.Inject, fails))
	cfg.FS, cfg.Dir = r.fsys, "/"
	r.s = NewSyncScheduler(cfg)
	for i := range files {
		f, err := r.fsys.Create(fmt.Sprintf("/f%d", i))
		must(t, err)
		r.files = append(r.files, f)
	}
	return r
}

func (r *syncRig) failing(what ...string) { r.fail.Store(&what) }

// sync syncs file i in a goroutine of its own.
func (r *syncRig) sync(i int) {
	r.wg.Go(func() {
		if err := r.s.Sync(r.files[i]); err != nil {
			r.errs[i] = err
		}
	})
	synctest.Wait()
}

// close closes the scheduler, which must wait for the syncs under way.
func (r *syncRig) close(t *testing.T) (closed chan struct{}) {
	closed = make(chan struct{})
	go func() { defer close(closed); _ = r.s.Close() }()
	synctest.Wait()
	select {
	case <-closed:
		t.Fatal("Close does not wait")
	default:
	}
	return closed
}

func (r *syncRig) count() int64 { return r.fsys.Count(crashfs.OpSync) }

func TestSyncsInFlightAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSyncRig(t, 20, SyncConfig{InFlight: 3})
		for i := range 20 {
			r.sync(i)
		}
		if files := r.count(); files != 6 { // twice, of nothing written
			t.Fatalf("%d syncs run", files)
		}
		r.failing("/f13")
		closed := r.close(t)
		r.gate.Open()
		r.wg.Wait()
		<-closed
		if files := r.count(); files != 20 {
			t.Fatalf("%d syncs for 20 files", files)
		}
		for i, err := range r.errs {
			if (err != nil) != (i == 13) {
				t.Errorf("file %d: %v", i, err)
			}
		}
	})
}

// Who wrote little does not wait for who wrote much, even where as many syncs
// run as may.
func TestLittleDoesNotWaitForMuch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSyncRig(t, 6, SyncConfig{InFlight: 2})
		sync := func(i int, bytes int64) {
			r.wg.Go(func() {
				if err := r.s.sync(r.files[i], bytes); err != nil {
					r.errs[i] = err
				}
			})
			synctest.Wait()
		}
		for i := range 3 {
			sync(i, 8<<20)
		}
		if files := r.count(); files != 2 {
			t.Fatalf("of much: %d syncs", files)
		}
		sync(3, 1000)
		sync(4, 1000)
		if files := r.count(); files != 4 {
			t.Fatalf("of little beside much: %d syncs", files)
		}
		r.gate.Open()
		r.wg.Wait()
		must(t, errors.Join(r.errs...))
		must(t, r.s.Close())
		if err := r.s.Sync(r.files[0]); err != ErrClosed {
			t.Fatalf("sync after Close: %v", err)
		}
	})
}
