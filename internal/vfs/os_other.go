//go:build !linux

package vfs

import (
	"errors"
	"io"
	"io/fs"
	"os"

	"github.com/fanfold/fanfold/internal/stress"
)

func openFile(name string, flag int, mode fs.FileMode) (*os.File, error) {
	return os.OpenFile(name, flag, mode)
}

// Sync also empties the disk's cache: Go uses F_FULLFSYNC on macOS, and FlushFileBuffers on Windows.
func (f *osFile) Sync() error {
	stress.Sync()
	return f.f.Sync()
}

func (f *osFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	return writevLoop(f.f, bufs, off)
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

// StartWriteBack does nothing, because only Linux can start to write a range of a file without waiting for it.
func StartWriteBack(File, int64, int64) {}
