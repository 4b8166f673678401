package crashfs_test

import (
	"errors"
	"io/fs"
	"syscall"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
)

func volume(t *testing.T, fsys vfs.FS, name string) vfs.Volume {
	t.Helper()
	v, err := fsys.Volume(name)
	must(t, err)
	return v
}

// A sync of a whole file system is of the one that is named, and what is mounted stays
// so over a crash.
func TestMountedFileSystems(t *testing.T) {
	m := crashfs.NewMem(crashfs.MemOptions{})
	must(t, m.MkdirAll("/d/disk"))
	must(t, m.Mount("/d/disk"))
	if home, disk := volume(t, m, "/d"), volume(t, m, "/d/disk/x/y"); home.ID == disk.ID || home.Root != "/" || disk.Root != "/d/disk" {
		t.Errorf("they are %+v and %+v", home, disk)
	}
	if volume(t, m, "/").ID != volume(t, m, "/d/none").ID {
		t.Error("one file system has two names")
	}
	create(t, m, "/d/f", "here")
	create(t, m, "/d/disk/f", "there")
	wantErr(t, m.Rename("/d/f", "/d/disk/g"), syscall.EXDEV)
	wantErr(t, m.Rename("/d/disk", "/d/e"), syscall.EBUSY)
	wantErr(t, m.Remove("/d/disk"), syscall.EBUSY)
	wantErr(t, m.Mount("/d/disk"), syscall.EBUSY)
	wantErr(t, m.Mount("/d"), syscall.ENOTEMPTY)

	must(t, m.SyncFS("/d"))
	after := m.CrashClone(crashfs.DropAll, nil)
	wantContent(t, after, "/d/f", "here")
	wantList(t, after, "/d/disk")
	must(t, m.SyncFS("/d/disk"))
	after = m.CrashClone(crashfs.DropAll, nil)
	wantContent(t, after, "/d/disk/f", "there")
	if volume(t, after, "/d/disk").ID == volume(t, after, "/d").ID {
		t.Error("a crash has unmounted it")
	}

	wantErr(t, m.RemoveAll("/d"), syscall.EBUSY)
	wantList(t, m, "/d", "disk")
	wantList(t, m, "/d/disk")
}

// A file system that was shut down does nothing any more.
func TestFileSystemThatIsShutDown(t *testing.T) {
	m := crashfs.NewMem(crashfs.MemOptions{})
	must(t, m.MkdirAll("/d/disk"))
	must(t, m.Mount("/d/disk"))
	f := create(t, m, "/d/disk/f", "old")
	must(t, m.SyncFS("/d/disk"))
	writeAt(t, f, "new", 0)
	m.ShutDown("/d/disk")

	for name, call := range map[string]func() error{
		"write":    func() error { _, err := f.WriteAt([]byte("x"), 0); return err },
		"read":     func() error { _, err := f.ReadAt(make([]byte, 1), 0); return err },
		"truncate": func() error { return f.Truncate(0) },
		"sync":     f.Sync,
		"syncfs":   func() error { return m.SyncFS("/d/disk") },
		"syncdir":  func() error { return m.SyncDir("/d/disk") },
		"create":   func() error { _, err := m.Create("/d/disk/g"); return err },
		"open":     func() error { _, err := m.Open("/d/disk/f"); return err },
		"remove":   func() error { return m.Remove("/d/disk/f") },
		"rename":   func() error { return m.Rename("/d/disk/f", "/d/disk/g") },
		"mkdir":    func() error { return m.MkdirAll("/d/disk/e") },
	} {
		if err := call(); !errors.Is(err, syscall.EIO) {
			t.Errorf("%s: %v", name, err)
		}
	}
	must(t, f.Close())
	create(t, m, "/d/f", "the other one works")

	killed := m.CrashClone(crashfs.KeepAll, nil)
	_, err := killed.Open("/d/disk/f")
	wantErr(t, err, syscall.EIO)
	wantContent(t, m.Crash(crashfs.DropAll, nil), "/d/disk/f", "old")
	_, err = m.Volume("/d")
	wantErr(t, err, crashfs.ErrCrashed)
}

func TestVolumeOfTheOperatingSystem(t *testing.T) {
	dir := t.TempDir()
	home := volume(t, vfs.OS, dir)
	if home != volume(t, vfs.OS, dir+"/not/there/yet") {
		t.Error("what is not there is elsewhere")
	}
	if info, err := vfs.OS.Stat(home.Root); err != nil || !info.IsDir() {
		t.Errorf("its root is %s: %v", home.Root, err)
	}
	_, err := crashfs.NewErrors(vfs.OS, crashfs.Fail(crashfs.OpStat, 1, fs.ErrPermission)).Volume(dir)
	wantErr(t, err, fs.ErrPermission)
}

func TestSyncParents(t *testing.T) {
	m := crashfs.NewMem(crashfs.MemOptions{})
	must(t, m.MkdirAll("/a/disk"))
	must(t, m.Mount("/a/disk"))
	must(t, m.MkdirAll("/a/disk/b/c/d"))
	must(t, m.MkdirAll("/a/disk/b/c/other"))
	must(t, m.MkdirAll("/e"))
	wantErr(t, vfs.SyncParents(crashfs.NewErrors(m, crashfs.Fail(crashfs.OpSyncDir, 2, syscall.EIO)), "/a/disk/b/c/d"), syscall.EIO)
	must(t, vfs.SyncParents(crashfs.NewErrors(m, crashfs.Fail(crashfs.OpSyncDir, 4, syscall.EIO)), "/a/disk/b/c/d"))
	after := m.CrashClone(crashfs.DropAll, nil)
	wantList(t, after, "/a/disk/b/c", "d", "other")
	wantList(t, after, "/", "a")
	must(t, vfs.SyncParents(crashfs.NewErrors(m, crashfs.Fail(crashfs.OpSyncDir, 1, fs.ErrPermission)), "/e"))
}
