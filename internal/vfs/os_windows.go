package vfs

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/windows"
)

// OS is the operating system's file system.
var OS = Rooted

// SyncDir flushes the directory, which needs a handle that may write. Windows does not promise that
// a directory can be flushed. Where it refuses, only the file system's own journal protects the names.
func (osFS) SyncDir(dir string) error {
	d, err := os.OpenFile(dir, os.O_RDWR|windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err == nil {
		defer d.Close()
		err = d.Sync()
	}
	for _, refusal := range []error{
		errors.ErrUnsupported, windows.ERROR_ACCESS_DENIED, windows.ERROR_SHARING_VIOLATION,
		windows.ERROR_INVALID_FUNCTION, windows.ERROR_INVALID_HANDLE, windows.ERROR_INVALID_PARAMETER,
	} {
		if errors.Is(err, refusal) {
			return nil
		}
	}
	return err
}

// Volume implements [FS].
func (osFS) Volume(name string) (Volume, error) {
	abs, err := filepath.Abs(name)
	if err != nil {
		return Volume{}, err
	}
	var root, id [windows.MAX_LONG_PATH]uint16
	path, err := windows.UTF16PtrFromString(abs)
	if err == nil {
		err = windows.GetVolumePathName(path, &root[0], uint32(len(root)))
	}
	if err != nil {
		return Volume{}, &os.PathError{Op: "volume", Path: name, Err: err}
	}
	if windows.GetVolumeNameForVolumeMountPoint(&root[0], &id[0], uint32(len(id))) != nil {
		id = root // a drive without a volume name is known by its path
	}
	return Volume{ID: windows.UTF16ToString(id[:]), Root: windows.UTF16ToString(root[:])}, nil
}

// VolumeID implements [FS].
func (fsys osFS) VolumeID(name string) (string, error) {
	v, err := fsys.Volume(name)
	return v.ID, err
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
