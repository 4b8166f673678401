package vfs

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/fanfold/fanfold/internal/errno"
)

// ReserveName is the name of the file that is a directory's reserve.
const ReserveName = "reserve"

// Reserve is a file system that sets aside some space on each disk, for the time when
// others have filled the disk. The space is a file whose content means nothing. If a call
// finds no space, that file is made shorter and the call is made again. So callers need not
// know about the reserve, and everything that holds after a crash still holds.
//
// All files use the reserve, except those written through [Unreserved]. Use that for large
// data that can wait.
//
// Another program may take the freed space before the call gets it. The call then frees
// more, until nothing is left.
type Reserve struct {
	FS

	mu    sync.Mutex
	disks map[string]*reserveFile // by the volume's id
}

// reserveFile is the reserve on one disk.
type reserveFile struct {
	File
	left int64 // bytes, the file's length
}

// reserveStep is the smallest amount that is freed at once. Later calls can use the rest of
// it.
const reserveStep = 64 << 10

// NewReserve returns fsys with an empty reserve.
func NewReserve(fsys FS) *Reserve { return &Reserve{FS: fsys, disks: map[string]*reserveFile{}} }

// IsOS reports whether fsys is the operating system's, with or without a reserve and a cache.
func IsOS(fsys FS) bool {
	if r, ok := fsys.(*Reserve); ok {
		fsys = r.FS
	}
	if c, ok := fsys.(*Cache); ok {
		fsys = c.FS
	}
	return fsys == OS
}

// Find takes over what an earlier process has set aside in dir. Each disk has one reserve,
// in the directory that was named first.
func (r *Reserve) Find(dir string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	_, err := r.find(dir, r.FS.OpenReadWrite)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (r *Reserve) find(dir string, open func(name string) (File, error)) (*reserveFile, error) {
	id, err := r.FS.VolumeID(dir)
	if err != nil {
		return nil, fmt.Errorf("find the disk's reserve: %w", err)
	}
	if d := r.disks[id]; d != nil {
		return d, nil
	}
	f, err := open(filepath.Join(dir, ReserveName))
	if err != nil {
		return nil, fmt.Errorf("find the disk's reserve: %w", err)
	}
	left, err := f.Size()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("find the disk's reserve: %w", err), f.Close())
	}
	d := &reserveFile{f, left}
	r.disks[id] = d
	return d, nil
}

// Keep sets aside that many bytes on dir's disk, or as many as are missing. Call it only
// when there is enough space.
func (r *Reserve) Keep(dir string, bytes int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	d, err := r.find(dir, func(name string) (File, error) {
		f, err := r.FS.OpenReadWrite(name)
		if errors.Is(err, fs.ErrNotExist) {
			return r.FS.Create(name)
		}
		return f, err
	})
	if err != nil || d.left >= bytes {
		return err
	}
	err = allocate(d.File, d.left, bytes)
	if errors.Is(err, errors.ErrUnsupported) {
		err = writeNoise(d.File, d.left, bytes)
	}
	if err == nil {
		err = errors.Join(d.Sync(), r.FS.SyncDir(filepath.Dir(d.Name())))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("keep a reserve: %w", err), d.Truncate(d.left))
	}
	d.left = bytes
	return nil
}

// writeNoise fills part of a file with random bytes, which no file system can compress.
func writeNoise(f File, from, to int64) error {
	noise := rand.NewChaCha8([32]byte{})
	b := make([]byte, reserveStep)
	for ; from < to; from += int64(len(b)) {
		b = b[:min(to-from, reserveStep)]
		_, _ = noise.Read(b) // never fails
		if _, err := f.WriteAt(b, from); err != nil {
			return err
		}
	}
	return nil
}

// Left returns how many bytes are set aside on the disk of a directory or file.
func (r *Reserve) Left(name string) int64 {
	id, err := r.FS.VolumeID(name)
	if err != nil {
		return 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if d := r.disks[id]; d != nil {
		return d.left
	}
	return 0
}

// Do calls write, which writes that many bytes to name's disk in its own way. While write
// finds no space and the reserve has some, it is called again. After an error write must
// leave nothing half done.
func (r *Reserve) Do(name string, bytes int64, write func() error) error {
	for {
		if err := write(); !errno.Is(err, syscall.ENOSPC) || !r.take(name, bytes) {
			return err
		}
	}
}

// take frees that many bytes of the reserve, or what is left of it. It returns false if
// nothing was left.
func (r *Reserve) take(name string, bytes int64) bool {
	id, err := r.FS.VolumeID(name)
	if err != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	d := r.disks[id]
	if d == nil || d.left == 0 {
		return false
	}
	left := max(0, d.left-max(bytes, reserveStep))
	if err := d.Truncate(left); err != nil {
		return false
	}
	d.left = left
	return true
}

// Close closes the reserve's files. They stay for the next process.
func (r *Reserve) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	var err error
	for id, d := range r.disks {
		err = errors.Join(err, d.Close())
		delete(r.disks, id)
	}
	return err
}

func (r *Reserve) open(name string, open func(name string) (File, error)) (f File, err error) {
	err = r.Do(name, 0, func() (err error) { f, err = open(name); return err })
	if err != nil {
		return nil, err
	}
	return &reservedFile{f, r}, nil
}

// Create implements [FS].
func (r *Reserve) Create(name string) (File, error) { return r.open(name, r.FS.Create) }

// OpenReadWrite implements [FS].
func (r *Reserve) OpenReadWrite(name string) (File, error) { return r.open(name, r.FS.OpenReadWrite) }

// Remove implements [FS]. On some file systems removing something first needs space.
func (r *Reserve) Remove(name string) error {
	return r.Do(filepath.Dir(name), 0, func() error { return r.FS.Remove(name) })
}

// RemoveAll implements [FS].
func (r *Reserve) RemoveAll(name string) error {
	return r.Do(filepath.Dir(name), 0, func() error { return r.FS.RemoveAll(name) })
}

// Rename implements [FS].
func (r *Reserve) Rename(oldName, newName string) error {
	return r.Do(filepath.Dir(newName), 0, func() error { return r.FS.Rename(oldName, newName) })
}

// MkdirAll implements [FS].
func (r *Reserve) MkdirAll(dir string) error {
	return r.Do(dir, 0, func() error { return r.FS.MkdirAll(dir) })
}

// Lock implements [FS].
func (r *Reserve) Lock(name string) (lock io.Closer, err error) {
	err = r.Do(name, 0, func() (err error) { lock, err = r.FS.Lock(name); return err })
	return lock, err
}

// reservedFile is a file that uses the reserve. A Sync that fails is not repeated, because
// the data that it had to write may be lost.
type reservedFile struct {
	File
	reserve *Reserve
}

// Unreserved returns the same open file without the reserve.
func Unreserved(f File) File {
	if r, ok := f.(*reservedFile); ok {
		return r.File
	}
	return f
}

func (f *reservedFile) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.reserve.Do(f.Name(), int64(len(p)), func() (err error) { n, err = f.File.WriteAt(p, off); return err })
	return n, err
}

func (f *reservedFile) WritevAt(bufs [][]byte, off int64) (n int, err error) {
	var bytes int64
	for _, b := range bufs {
		bytes += int64(len(b))
	}
	err = f.reserve.Do(f.Name(), bytes, func() (err error) { n, err = f.File.WritevAt(bufs, off); return err })
	return n, err
}

func (f *reservedFile) Truncate(size int64) error {
	return f.reserve.Do(f.Name(), 0, func() error { return f.File.Truncate(size) })
}

func (f *reservedFile) Sync() error {
	err := f.File.Sync()
	if errno.Is(err, syscall.ENOSPC) {
		f.reserve.take(f.Name(), 0) // for the next one who opens the file
	}
	return err
}
