//go:build unix

package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/fanfold/fanfold/internal/stress"
)

// OS is the operating system's file system.
var OS FS = osFS{}

func (osFS) SyncDir(dir string) error {
	stress.Sync()
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}

// Volume implements [FS]. It follows links, so it returns the file system that they lead
// to.
func (osFS) Volume(name string) (Volume, error) {
	path, err := filepath.Abs(name)
	if err != nil {
		return Volume{}, err
	}
	for {
		real, err := filepath.EvalSymlinks(path)
		if err == nil {
			path = real
			break
		}
		parent := filepath.Dir(path)
		if parent == path || !errors.Is(err, fs.ErrNotExist) {
			return Volume{}, err
		}
		path = parent
	}
	device, err := deviceOf(path)
	if err != nil {
		return Volume{}, err
	}
	root := path
	for parent := filepath.Dir(path); parent != path; parent = filepath.Dir(path) {
		if above, err := deviceOf(parent); err != nil || above != device {
			break
		}
		path = parent
		if mayWrite(path) {
			root = path
		}
	}
	return Volume{ID: strconv.FormatUint(device, 10), Root: root}, nil //nolint:nilerr // a parent that cannot be read only ends the way up
}

// VolumeID implements [FS].
func (fsys osFS) VolumeID(name string) (string, error) {
	if device, err := deviceOf(name); err == nil {
		return strconv.FormatUint(device, 10), nil
	}
	v, err := fsys.Volume(name) // name may not exist yet
	return v.ID, err
}

// mayWrite reports whether this process may change a directory. In directories such as
// /tmp, only the owner may do everything.
func mayWrite(dir string) bool {
	var st unix.Stat_t
	return unix.Access(dir, unix.W_OK) == nil && unix.Stat(dir, &st) == nil &&
		(st.Mode&unix.S_ISVTX == 0 || int(st.Uid) == os.Geteuid())
}

func deviceOf(path string) (uint64, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return 0, &os.PathError{Op: "stat", Path: path, Err: err}
	}
	return uint64(st.Dev), nil
}

func lockFile(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = ErrLocked
		}
		return nil, &os.PathError{Op: "lock", Path: name, Err: err}
	}
	return f, nil
}
