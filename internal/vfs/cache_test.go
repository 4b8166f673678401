package vfs_test

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// cachedFile creates a file that has its own name as content.
func cachedFile(t *testing.T, c *vfs.Cache, name string) vfs.File {
	t.Helper()
	f, err := c.Create(name)
	must(t, err)
	t.Cleanup(func() { _ = f.Close() })
	_, err = f.WriteAt([]byte(name), 0)
	must(t, err)
	return f
}

func wantOwnName(t *testing.T, f vfs.File) {
	t.Helper()
	got := make([]byte, len(f.Name()))
	if _, err := f.ReadAt(got, 0); err != nil || string(got) != f.Name() {
		t.Errorf("%s has %q: %v", f.Name(), got, err)
	}
}

// wantIdle lets all files become idle, and checks how many descriptors are left.
func wantIdle(t *testing.T, c *vfs.Cache, want int) {
	t.Helper()
	c.CloseIdle()
	c.CloseIdle()
	if got := c.Descriptors(); got != want {
		t.Errorf("%d descriptors are open, want %d", got, want)
	}
}

func TestCacheKeepsItsLimit(t *testing.T) {
	mem := newMem(t)
	counted := crashfs.NewErrors(mem, func(crashfs.Op) error { return nil })
	c := vfs.NewCache(counted, 3)
	var files []vfs.File
	for i := range 20 {
		files = append(files, cachedFile(t, c, fmt.Sprint("/", i)))
	}
	open := func() int64 {
		return counted.Count(crashfs.OpCreate) + counted.Count(crashfs.OpOpen) - counted.Count(crashfs.OpClose)
	}
	for _, f := range files {
		if wantOwnName(t, f); open() != 3 {
			t.Fatalf("%d files are open", open())
		}
	}
	c.CloseIdle()
	wantOwnName(t, files[19])
	if c.CloseIdle(); open() != 1 {
		t.Errorf("%d files are open, want the one in use", open())
	}
	wantIdle(t, c, 0)
	if syncs := counted.Count(crashfs.OpSync); syncs != 20 {
		t.Errorf("%d syncs, want one for each written file", syncs)
	}
	if n := testing.AllocsPerRun(10, func() { _, _ = files[0].Size() }); n != 0 {
		t.Errorf("a call allocates %v times", n)
	}
}

func TestCacheReportsAFailedSyncOnce(t *testing.T) {
	for name, report := range map[string]func(vfs.File) error{"Sync": vfs.File.Sync, "Close": vfs.File.Close} {
		c := vfs.NewCache(crashfs.NewErrors(newMem(t), crashfs.Fail(crashfs.OpSync, 1, syscall.EIO)), 0)
		f := cachedFile(t, c, "/f")
		wantIdle(t, c, 0)
		if err := report(f); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s returns %v", name, err)
		}
		if err := report(f); errors.Is(err, syscall.EIO) {
			t.Errorf("%s returns the error twice", name)
		}
	}
}

func TestCacheFollowsNames(t *testing.T) {
	c := vfs.NewCache(newMem(t), 0)
	must(t, c.MkdirAll("/a/b"))
	must(t, c.MkdirAll("/gone/b"))
	var files []vfs.File
	for _, name := range []string{"/a/b/moved", "/ab", "/renamed", "/replaced", "/removed", "/gone/b/f"} {
		files = append(files, cachedFile(t, c, name))
	}
	wantIdle(t, c, 0)
	must(t, c.Rename("/a", "/z"))
	must(t, c.Rename("/renamed", "/replaced"))
	must(t, c.Remove("/removed"))
	must(t, c.RemoveAll("/gone/"))
	if c.Remove("/z") == nil || c.Rename("/missing", "/ab") == nil {
		t.Fatal("a call succeeds that cannot")
	}
	must(t, vfs.WriteFileAtomic(c, "/", "/removed", []byte("another file")))
	wantIdle(t, c, 3) // those without a name
	for _, f := range files {
		wantOwnName(t, f)
		must(t, f.Close())
		if _, err := f.Size(); !errors.Is(err, fs.ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	}
	wantIdle(t, c, 0)
}

func TestCacheNoticesOtherPrograms(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("files have no inodes here")
	}
	dir, c := t.TempDir(), vfs.NewCache(vfs.OS, 0)
	early, late := cachedFile(t, c, filepath.Join(dir, "early")), cachedFile(t, c, filepath.Join(dir, "late"))
	must(t, os.Remove(early.Name()))
	wantIdle(t, c, 1)
	wantOwnName(t, early)
	must(t, vfs.WriteFileAtomic(vfs.OS, dir, late.Name(), nil))
	if _, err := late.WriteAt([]byte("x"), 0); err == nil {
		t.Error("a write went to another file of the same name")
	}
}

func TestCacheKeepsABorrowedFileOpen(t *testing.T) {
	c := vfs.NewCache(vfs.OS, 0)
	f := cachedFile(t, c, filepath.Join(t.TempDir(), "f"))
	wantIdle(t, c, 0)
	own := vfs.Borrow(f)
	wantIdle(t, c, 1)
	_, err := own.Stat()
	must(t, err)
	vfs.Return(f)
	wantIdle(t, c, 0)
}

func TestCacheMakesRoomIfTheProcessHasNoDescriptor(t *testing.T) {
	c := vfs.NewCache(crashfs.NewErrors(newMem(t), crashfs.Fail(crashfs.OpCreate, 2, syscall.EMFILE)), 0)
	cachedFile(t, c, "/first")
	if cachedFile(t, c, "/second"); c.Descriptors() != 1 {
		t.Errorf("%d descriptors are open", c.Descriptors())
	}
}

func TestCacheUnderConcurrentUse(t *testing.T) {
	c := vfs.NewCache(newMem(t), 2)
	var wg sync.WaitGroup
	for i := range 6 {
		f := cachedFile(t, c, fmt.Sprint("/", i))
		wg.Go(func() {
			for range 300 {
				wantOwnName(t, f)
			}
		})
		wg.Go(func() {
			for n, name := 0, f.Name(); n < 100; n++ {
				_, err := f.WriteAt([]byte(f.Name()), 0)
				if err = errors.Join(err, c.Rename(name, name+"x")); err != nil {
					t.Error(err)
				}
				name += "x"
				c.CloseIdle()
			}
		})
	}
	wg.Wait()
	wantIdle(t, c, 0)
}
