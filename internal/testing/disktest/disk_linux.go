package disktest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Tmpfs mounts a file system in memory with that many bytes for the duration of the test,
// and returns where. If that is not possible, the test is skipped.
func Tmpfs(t testing.TB, bytes int64) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "disk")
	mountOrSkip(t, dir, func() error { return MountTmpfs(dir, bytes) })
	return dir
}

// Ext4 does the same with an ext4 file system. options are for mkfs.ext4.
func Ext4(t testing.TB, bytes int64, options ...string) string {
	t.Helper()
	root := t.TempDir()
	image, dir := filepath.Join(root, "image"), filepath.Join(root, "disk")
	if err := MakeImage(image, bytes, options...); err != nil {
		t.Skipf("no file system can be made: %v", err)
	}
	mountOrSkip(t, dir, func() error { return MountImage(image, dir) })
	return dir
}

func mountOrSkip(t testing.TB, dir string, mount func() error) {
	t.Helper()
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := mount(); err != nil {
		t.Skipf("a disk of its own cannot be mounted here: %v", err)
	}
	t.Cleanup(func() { Unmount(t, dir) })
}

// MountTmpfs mounts a file system in memory of so many bytes.
func MountTmpfs(at string, bytes int64) error {
	return unix.Mount("tmpfs", at, "tmpfs", 0, fmt.Sprintf("size=%d", bytes))
}

// MakeImage makes an ext4 file system of so many bytes in a file.
func MakeImage(image string, bytes int64, options ...string) error {
	file, err := os.Create(image)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := file.Truncate(bytes); err != nil {
		return err
	}
	return tool("mkfs.ext4", slices.Concat(options, []string{"-q", "-F", image})...)
}

// MountImage mounts a file's file system. The loop device goes with the mount.
func MountImage(image, at string) error { return tool("mount", "-o", "loop", image, at) }

func tool(name string, args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(string(out)))
	}
	return nil
}

// Unmount waits for up to two seconds until nobody uses the file system any more.
func Unmount(t testing.TB, at string) {
	t.Helper()
	err := unix.Unmount(at, 0)
	for tries := 0; errors.Is(err, syscall.EBUSY) && tries < 200; tries++ {
		<-time.After(10 * time.Millisecond)
		err = unix.Unmount(at, 0)
	}
	if err != nil {
		t.Errorf("unmount %s: %v", at, err)
		_ = unix.Unmount(at, unix.MNT_DETACH)
	}
}

// ShutDown makes an ext4 file system answer everything with EIO from now on, and prevents
// it from writing its journal (EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH). What
// was not synced is gone when it is mounted again.
func ShutDown(at string) error {
	const shutdown, withoutLogFlush = 0x8004587d, 2
	return ioctl(at, shutdown, withoutLogFlush)
}

// Freeze makes every write to a file system wait until Thaw (FIFREEZE). A process that waits cannot be killed.
func Freeze(at string) error { return ioctl(at, 0xc0045877, 0) }

// Thaw ends a Freeze (FITHAW).
func Thaw(at string) error { return ioctl(at, 0xc0045878, 0) }

func ioctl(at string, request uint, value int) error {
	dir, err := os.Open(at)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.IoctlSetPointerInt(int(dir.Fd()), request, value)
}

// SetImmutable makes every write to a file on ext4 fail, also through descriptors that are already open, or allows
// writes again.
func SetImmutable(file string, immutable bool) error {
	if immutable {
		return tool("chattr", "+i", file)
	}
	return tool("chattr", "-i", file)
}

// Stallable mounts an ext4 file system whose device can hang, for the duration of the test. Its image is a file in
// a second file system, backing. After Freeze(backing), writes still reach the page cache, but no sync returns.
func Stallable(t testing.TB) (dir, backing string) {
	t.Helper()
	backing = Ext4(t, MaxBytes)
	image := filepath.Join(backing, "image")
	if err := MakeImage(image, MaxBytes/2); err != nil {
		t.Fatal(err)
	}
	dir = filepath.Join(t.TempDir(), "disk")
	mountOrSkip(t, dir, func() error { return MountImage(image, dir) })
	return dir, backing
}

// Fill writes a file until the disk is full, and returns its path. Remove the file to get
// space again.
func Fill(at string) (ballast string, err error) {
	ballast = filepath.Join(at, "ballast")
	file, err := os.Create(ballast)
	if err != nil {
		return ballast, err
	}
	defer file.Close()
	for block := make([]byte, 1<<20); len(block) > 0; {
		if _, err = file.Write(block); err == nil {
			continue
		}
		if !errors.Is(err, unix.ENOSPC) {
			return ballast, err
		}
		block = block[:len(block)/2]
	}
	return ballast, file.Sync()
}
