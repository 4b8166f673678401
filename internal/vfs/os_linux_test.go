package vfs

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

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
		return v
	}
	real, err := filepath.EvalSymlinks(disk)
	if err != nil {
		t.Fatal(err)
	}
	linked := of(filepath.Join(home, "topics", "new"))
	if linked != of(disk) || linked.Root != real || linked.ID == of(home).ID {
		t.Errorf("the link leads to %+v, the disk is %+v, and home %+v", linked, of(disk), of(home))
	}
}

func TestSyncedWhole(t *testing.T) {
	for name, c := range map[string]struct {
		kind   uint32
		flags  int64
		answer error
		want   error
	}{
		"ext4":                            {unix.EXT4_SUPER_MAGIC, unix.ST_NOATIME, unix.ENODATA, nil},
		"XFS":                             {unix.XFS_SUPER_MAGIC, 0, unix.ENODATA, nil},
		"btrfs":                           {unix.BTRFS_SUPER_MAGIC, 0, unix.EIO, nil},
		"read-only since it had an error": {unix.EXT4_SUPER_MAGIC, unix.ST_NOATIME | unix.ST_RDONLY, unix.ENODATA, syscall.EROFS},
		"the same in silence":             {unix.EXT4_SUPER_MAGIC, unix.ST_NOATIME, unix.EROFS, syscall.EROFS},
		"shut down in silence":            {unix.EXT4_SUPER_MAGIC, unix.ST_NOATIME, unix.EIO, syscall.EIO},
		"without attributes":              {unix.EXT4_SUPER_MAGIC, 0, unix.EOPNOTSUPP, errors.ErrUnsupported},
		"somebody else's directory":       {unix.EXT4_SUPER_MAGIC, 0, unix.EACCES, errors.ErrUnsupported},
		"FUSE":                            {unix.FUSE_SUPER_MAGIC, 0, unix.ENODATA, errors.ErrUnsupported},
		"one that nobody knows":           {1, 0, unix.ENODATA, errors.ErrUnsupported},
	} {
		if err := syncedWhole(c.kind, c.flags, func() error { return c.answer }); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
}

// What syncedWhole relies on: a file system that gave up after an error lets no attribute
// be removed, one that works says that there is none.
func TestFileSystemThatGaveUp(t *testing.T) {
	for name, giveUp := range map[string]func(dir string) error{
		"shut down": disktest.ShutDown,
		"read-only": func(dir string) error { return unix.Mount("", dir, "", unix.MS_REMOUNT, "abort") },
	} {
		t.Run(name, func(t *testing.T) {
			dir := disktest.Ext4(t, 16<<20)
			if err := errors.Join(OS.SyncFS(dir), os.WriteFile(filepath.Join(dir, "f"), []byte("x"), 0o600)); err != nil {
				t.Fatal(err)
			}
			if err := unix.Removexattr(dir, noAttribute); err != unix.ENODATA {
				t.Errorf("while it works: %v", err)
			}
			if err := giveUp(dir); err != nil {
				t.Skipf("the file system cannot be made to fail: %v", err)
			}
			if err := unix.Removexattr(dir, noAttribute); err != unix.EIO && err != unix.EROFS {
				t.Errorf("after the error: %v", err)
			}
			if err := OS.SyncFS(dir); err == nil {
				t.Error("it says that it is synced")
			}
		})
	}
}
