//go:build !linux

package vfs

import (
	"errors"
	"io"
	"os"
)

func (f *osFile) Sync() error { return f.f.Sync() }

// LostWrites returns nil, because this system has no sync of a whole file system.
func (f *osFile) LostWrites() error { return nil }

func (f *osFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	return writevLoop(f.f, bufs, off)
}

func (osFS) SyncFS(dir string) error {
	return &os.PathError{Op: "syncfs", Path: dir, Err: errors.ErrUnsupported}
}

// writevLoop is WritevAt for systems without pwritev.
func writevLoop(f io.WriterAt, bufs [][]byte, off int64) (int, error) {
	var total int
	for _, b := range bufs {
		n, err := f.WriteAt(b, off+int64(total))
		total += n
		if err != nil {
			return total, err
		}
	}
	return total, nil
}

func allocate(File, int64, int64) error { return errors.ErrUnsupported }

func inPlace(string) bool { return false }
