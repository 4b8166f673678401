package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/disktest"
)

// What a link leads to, and what is mounted, is on another disk than what is beside it.
func TestVolumeOfLinksAndMounts(t *testing.T) {
	disk, home := disktest.Tmpfs(t, 1<<20), t.TempDir()
	if err := errors.Join(os.Mkdir(filepath.Join(disk, "topics"), 0o700), os.Symlink(filepath.Join(disk, "topics"), filepath.Join(home, "topics"))); err != nil {
		t.Fatal(err)
	}
	of := func(name string) Volume {
		t.Helper()
		v, err := OS.Volume(name)
		if err != nil {
			t.Fatal(err)
		}
		if id, err := OS.VolumeID(name); err != nil || id != v.ID {
			t.Errorf("%s is on %+v, but its id alone is %q (%v)", name, v, id, err)
		}
		return v
	}
	real, err := filepath.EvalSymlinks(disk)
	if err != nil {
		t.Fatal(err)
	}
	linked := of(filepath.Join(home, "topics", "new"))
	if linked != of(disk) || linked != of(filepath.Join(home, "topics")) || linked.Root != real || linked.ID == of(home).ID {
		t.Errorf("the link leads to %+v, the disk is %+v, and home %+v", linked, of(disk), of(home))
	}
}
