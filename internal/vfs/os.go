package vfs

import (
	"io"
	"io/fs"
	"os"
)

type osFS struct{}

type osFile struct{ f *os.File }

func (f *osFile) ReadAt(p []byte, off int64) (int, error)  { return f.f.ReadAt(p, off) }
func (f *osFile) WriteAt(p []byte, off int64) (int, error) { return f.f.WriteAt(p, off) }
func (f *osFile) Close() error                             { return f.f.Close() }
func (f *osFile) Truncate(size int64) error                { return f.f.Truncate(size) }
func (f *osFile) Name() string                             { return f.f.Name() }
func (f *osFile) OSFile() *os.File                         { return f.f }

func (f *osFile) Size() (int64, error) {
	info, err := f.f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

func openOS(name string, flag int) (File, error) { return openWithMode(name, flag, 0o640) }

func openWithMode(name string, flag int, mode fs.FileMode) (File, error) {
	f, err := openFile(name, flag, mode)
	if err != nil {
		return nil, err
	}
	return &osFile{f}, nil
}

func (osFS) Create(name string) (File, error) {
	return openOS(name, os.O_RDWR|os.O_CREATE|os.O_EXCL)
}
func (osFS) Open(name string) (File, error)          { return openOS(name, os.O_RDONLY) }
func (osFS) OpenReadWrite(name string) (File, error) { return openOS(name, os.O_RDWR) }
func (osFS) Remove(name string) error                { return os.Remove(name) }
func (osFS) RemoveAll(name string) error             { return os.RemoveAll(name) }
func (osFS) Rename(oldName, newName string) error    { return os.Rename(oldName, newName) }
func (osFS) MkdirAll(dir string) error               { return os.MkdirAll(dir, 0o750) }
func (osFS) Stat(name string) (fs.FileInfo, error)   { return os.Stat(name) }
func (osFS) Lock(name string) (io.Closer, error)     { return lockFile(name) }

func (osFS) List(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return names, nil
}

// Private is the operating system's file system, where only their owner can read new files and directories.
var Private FS = privateFS{}

type privateFS struct{ osFS }

func (privateFS) Create(name string) (File, error) {
	return openWithMode(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

func (privateFS) MkdirAll(dir string) error { return os.MkdirAll(dir, 0o700) }
