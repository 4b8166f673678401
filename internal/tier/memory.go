package tier

import (
	"bytes"
	"os"

	"github.com/fanfold/fanfold/internal/vfs"
)

// leastCache is what the cache holds even if the disk has no room. Such downloads stay in memory.
const leastCache = 4 * objectBytes

// memoryFS has only the methods that a log.Excerpt calls. Its files have no names, and go with their last reader.
type memoryFS struct{ vfs.FS }

func (memoryFS) Create(string) (vfs.File, error) { return &memoryFile{}, nil }

func (memoryFS) Remove(string) error { return nil }

// memoryFile is written once, before it is read.
type memoryFile struct {
	vfs.File
	data bytes.Reader
}

func (f *memoryFile) WriteAt(p []byte, _ int64) (int, error) {
	f.data.Reset(bytes.Clone(p))
	return len(p), nil
}

func (f *memoryFile) ReadAt(p []byte, off int64) (int, error) { return f.data.ReadAt(p, off) }

func (f *memoryFile) Size() (int64, error) { return f.data.Size(), nil }

func (*memoryFile) Name() string { return "a download in memory" }

func (*memoryFile) OSFile() *os.File { return nil }

func (*memoryFile) Close() error { return nil }
