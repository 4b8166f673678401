package log

import (
	"io"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
)

// lateFile is a file that is made when it is first written to: the index of a segment
// with little in it never is.
type lateFile struct {
	vfs.File // nil until then; set by the writer, and read by others once they know of it
	fs       vfs.FS
	path     string
	named    bool // its name is durable
}

func (f *lateFile) WriteAt(b []byte, off int64) (int, error) {
	if f.File == nil {
		made, err := f.fs.Create(f.path)
		if err != nil {
			return 0, err
		}
		f.File = made
	}
	return f.File.WriteAt(b, off)
}

func (f *lateFile) ReadAt(b []byte, off int64) (int, error) {
	if f.File == nil {
		return 0, io.EOF
	}
	return f.File.ReadAt(b, off)
}

func (f *lateFile) Size() (int64, error) {
	if f.File == nil {
		return 0, nil
	}
	return f.File.Size()
}

// Sync makes the name durable too.
func (f *lateFile) Sync() error {
	if f.File == nil {
		return nil
	}
	if err := f.File.Sync(); err != nil || f.named {
		return err
	}
	if err := f.fs.SyncDir(filepath.Dir(f.path)); err != nil {
		return err
	}
	f.named = true
	return nil
}

func (f *lateFile) Close() error {
	if f.File == nil {
		return nil
	}
	return f.File.Close()
}
