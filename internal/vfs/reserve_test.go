package vfs_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

// What is written on a full disk takes from the reserve, and only as much as it needs; what
// leaves the reserve alone fails, as all does on another disk.
func TestReserve(t *testing.T) {
	const kept = 1 << 20
	mem := newMem(t)
	must(t, mem.MkdirAll("/d/other"))
	must(t, mem.Mount("/d/other"))
	disk := crashfs.NewDiskBudget(2 * kept)
	limited := crashfs.NewErrors(mem, disk.Inject)
	r := vfs.NewReserve(limited)
	must(t, r.Find("/d"))
	must(t, r.Keep("/d", kept))
	if disk.Left() != kept || r.Left("/d") != kept || r.Left("/d/other") != 0 {
		t.Fatalf("%d bytes are left, and %d set aside", disk.Left(), r.Left("/d"))
	}
	f, err := r.Create("/d/records")
	must(t, err)
	disk.Add(-disk.Left())

	data := make([]byte, 100<<10)
	_, err = vfs.Unreserved(f).WriteAt(data, 0)
	wantErr(t, err, syscall.ENOSPC)
	wantErr(t, vfs.WriteFileAtomic(r, "/d/other", "/d/other/votes", data), syscall.ENOSPC)
	if r.Left("/d") != kept {
		t.Errorf("%d bytes are left of the reserve", r.Left("/d"))
	}
	must(t, vfs.WriteFileAtomic(r, "/d", "/d/votes", data))
	_, err = f.WritevAt([][]byte{data, data}, 0)
	must(t, err)
	if left := r.Left("/d"); left < kept-450<<10 || left+disk.Left() != kept-300<<10 {
		t.Errorf("%d bytes are left of the reserve, and %d of the disk", left, disk.Left())
	}
	must(t, r.Close())

	r = vfs.NewReserve(limited) // of the next process
	must(t, r.Find("/d"))
	f, err = r.OpenReadWrite("/d/records")
	must(t, err)
	written := int64(0)
	for err == nil {
		_, err = f.WriteAt(data, 200<<10+written)
		written += int64(len(data))
	}
	wantErr(t, err, syscall.ENOSPC)
	if r.Left("/d") != 0 || written < 700<<10 {
		t.Errorf("%d bytes were written, and %d are left", written, r.Left("/d"))
	}
	wantErr(t, r.Keep("/d", kept), syscall.ENOSPC)
	disk.Add(kept)
	must(t, r.Keep("/d", kept))
	if r.Left("/d") != kept {
		t.Errorf("%d bytes are set aside again", r.Left("/d"))
	}
	must(t, r.Close())
}

// A sync that found no space is not done again: what it was to write may be lost.
func TestReserveRepeatsNoSync(t *testing.T) {
	e := crashfs.NewErrors(newMem(t), crashfs.Fail(crashfs.OpSync, 2, syscall.ENOSPC))
	r := vfs.NewReserve(e)
	must(t, r.Keep("/d", 1<<20))
	f, err := r.Create("/d/f")
	must(t, err)
	wantErr(t, f.Sync(), syscall.ENOSPC)
	if r.Left("/d") == 1<<20 {
		t.Error("whoever writes it anew finds no space")
	}
	must(t, errors.Join(f.Close(), r.Close()))
}

// The operating system's files are set aside in blocks of their own.
func TestReserveOfTheSystem(t *testing.T) {
	dir := t.TempDir()
	r := vfs.NewReserve(vfs.OS)
	if !vfs.IsOS(r) || vfs.IsOS(vfs.NewReserve(newMem(t))) {
		t.Error("the operating system's file system is taken for another one")
	}
	must(t, r.Keep(dir, 1<<20))
	must(t, r.Close())
	if info, err := os.Stat(filepath.Join(dir, vfs.ReserveName)); err != nil || info.Size() != 1<<20 {
		t.Errorf("%v, %v", info, err)
	}
}

// newMem returns a file system with the directory /d.
func newMem(t *testing.T) *crashfs.Mem {
	t.Helper()
	m := crashfs.NewMem(crashfs.MemOptions{Unix: true})
	must(t, m.MkdirAll("/d"))
	return m
}

func must(t *testing.T, err error) {
	t.Helper()
	wantErr(t, err, nil)
}

func wantErr(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("error is %v, want %v", err, want)
	}
}
