package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// ErrLocked is what [FS.Lock] returns when another process, or another open
// lock of this one, holds the file.
var ErrLocked = errors.New("locked by another process")

// File is an open file. Its methods are safe for concurrent use.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer

	// WritevAt writes bufs one behind the other, starting at byte off. It
	// returns the number of bytes written, and an error if that is less than
	// all of them.
	WritevAt(bufs [][]byte, off int64) (int, error)

	// Size is the file's length in bytes.
	Size() (int64, error)

	// Truncate sets the file's length in bytes.
	Truncate(size int64) error

	// Sync makes what was written durable (fdatasync where there is one).
	Sync() error

	// Name returns the path with which the file was opened.
	Name() string

	// OSFile returns the operating system's file, for sendfile and the like. It is nil if
	// there is none.
	OSFile() *os.File
}

// FS is a file system. Paths are slash-separated or the operating system's;
// errors are matched with errors.Is against fs.ErrNotExist, fs.ErrExist and
// fs.ErrPermission, and with errno.Is against syscall.ENOSPC.
type FS interface {
	// Create makes a new file for reading and writing; it must not exist.
	Create(name string) (File, error)

	// Open opens an existing file for reading.
	Open(name string) (File, error)

	// OpenReadWrite opens an existing file for reading and writing.
	OpenReadWrite(name string) (File, error)

	// Remove removes a file or an empty directory.
	Remove(name string) error

	// RemoveAll removes a directory with all in it; a missing one is no error.
	RemoveAll(name string) error

	// Rename moves a file or directory, replacing a file of the new name.
	Rename(oldName, newName string) error

	// MkdirAll creates a directory and its missing parents. They are durable only after
	// SyncDir of each parent that got a new name.
	MkdirAll(dir string) error

	// SyncDir makes the names in dir durable.
	SyncDir(dir string) error

	// List returns the names in dir, sorted, without the directory's own path.
	List(dir string) ([]string, error)

	// Stat describes a file or directory.
	Stat(name string) (fs.FileInfo, error)

	// Lock takes the exclusive lock of the file name, until the Closer is closed or the
	// process ends. A missing file is created. If somebody else has the lock, it returns
	// ErrLocked.
	Lock(name string) (io.Closer, error)

	// Volume returns the file system of name. If name does not exist, it is the one on
	// which it would be created.
	Volume(name string) (Volume, error)

	// VolumeID returns only the ID of that file system. The search for its root takes several
	// system calls for each directory in the path.
	VolumeID(name string) (string, error)
}

// Volume is a mounted file system.
type Volume struct {
	ID   string // the same wherever it is mounted
	Root string // the topmost directory on the way to the given name that this process may write to
}

// SyncParents makes all names in the path dir durable, as far as they are on its file
// system. The process that created them may have been killed before it did so. Directories
// that this process may not open are skipped, because it cannot have created them.
func SyncParents(fsys FS, dir string) error {
	home, err := fsys.Volume(dir)
	if err != nil {
		return err
	}
	for parent := filepath.Dir(dir); parent != dir; dir, parent = parent, filepath.Dir(parent) {
		if at, err := fsys.Volume(parent); err != nil || at.ID != home.ID {
			return err
		}
		if err := fsys.SyncDir(parent); err != nil && !errors.Is(err, fs.ErrPermission) {
			return err
		}
	}
	return nil
}

// ReadFile reads a whole file. A file of more than limit bytes is an error.
func ReadFile(fsys FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, &fs.PathError{Op: "read", Path: name, Err: errors.New("file is larger than expected")}
	}
	b := make([]byte, size)
	if _, err := f.ReadAt(b, 0); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return b, nil
}

// WriteFileAtomic replaces the file name by one with data, durably and all at once:
// temporary file, sync, rename, sync of the directory dir.
func WriteFileAtomic(fsys FS, dir, name string, data []byte) error {
	return WriteFileThrough(fsys, dir, name+".tmp", name, data)
}

// WriteFileThrough is WriteFileAtomic with the temporary file tmp.
func WriteFileThrough(fsys FS, dir, tmp, name string, data []byte) error {
	if err := fsys.Remove(tmp); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := fsys.Create(tmp)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(data, 0); err != nil {
		f.Close()
		return err
	}
	if err := f.Sync(); err != nil {
		f.Close()
		return err
	}
	if err := f.Close(); err != nil {
		return err
	}
	if err := fsys.Rename(tmp, name); err != nil {
		return err
	}
	return fsys.SyncDir(dir)
}
