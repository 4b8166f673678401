package vfs

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/windows"
)

// SyncDir does nothing: NTFS journals directory entries, and a directory
// cannot be flushed through an ordinary handle.
func (osFS) SyncDir(string) error { return nil }

// Volume implements [FS].
func (osFS) Volume(name string) (Volume, error) {
	var root, id [windows.MAX_LONG_PATH]uint16
	path, err := windows.UTF16PtrFromString(name)
	if err == nil {
		err = windows.GetVolumePathName(path, &root[0], uint32(len(root)))
	}
	if err == nil {
		err = windows.GetVolumeNameForVolumeMountPoint(&root[0], &id[0], uint32(len(id)))
	}
	if err != nil {
		return Volume{}, &os.PathError{Op: "volume", Path: name, Err: err}
	}
	return Volume{ID: windows.UTF16ToString(id[:]), Root: windows.UTF16ToString(root[:])}, nil
}

func lockFile(name string) (io.Closer, error) {
	f, err := os.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o640)
	if err != nil {
		return nil, err
	}
	const flags = windows.LOCKFILE_EXCLUSIVE_LOCK | windows.LOCKFILE_FAIL_IMMEDIATELY
	err = windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, new(windows.Overlapped))
	if err != nil {
		f.Close()
		if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
			err = ErrLocked
		}
		return nil, &os.PathError{Op: "lock", Path: name, Err: err}
	}
	return f, nil
}
