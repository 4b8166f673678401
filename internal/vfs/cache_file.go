package vfs

import (
	"cmp"
	"container/list"
	"errors"
	"io/fs"
	"os"
	"sync/atomic"

	"github.com/fanfold/fanfold/internal/lock"
)

// cachedFile is a file of a [Cache]. Each call pins the descriptor, so that it is not closed meanwhile.
type cachedFile struct {
	cache    *Cache
	name     string
	writable bool

	pins  atomic.Int64 // how many use file; noDescriptor is added while there is none
	marks atomic.Uint32
	lost  atomic.Pointer[error] // of the sync before a descriptor was closed, until it is reported

	mu     lock.Mutex // held while the descriptor is opened or closed
	file   File       // may be read without mu while it is pinned
	inode  uint64     // when the descriptor was closed; 0: not known
	closed bool

	// Guarded by Cache.mu.
	path  string        // "": the file has no name any more
	place *list.Element // in Cache.mu.open
}

const noDescriptor = -1 << 40

// The marks of a file. Of the last two, the higher one makes a file the worse victim.
const (
	usedSinceIdleCheck uint32 = 1 << iota
	usedSinceSearch
	unsynced

	used = usedSinceIdleCheck | usedSinceSearch
)

var errReplaced = errors.New("another program has replaced the file")

func (f *cachedFile) mark(marks uint32) {
	if f.marks.Load()&marks != marks {
		f.marks.Or(marks)
	}
}

// pin returns the open file, which stays open until unpin.
func (f *cachedFile) pin() (File, error) {
	f.mark(used)
	if f.pins.Add(1) > 0 {
		return f.file, nil
	}
	f.cache.makeRoom() // not under f.mu, because it takes that of another file
	var file File
	var opened bool
	err := f.cache.withDescriptor(func() (err error) { file, opened, err = f.reopen(); return err })
	if !opened {
		f.cache.count(-1)
	}
	if err != nil {
		f.unpin()
	}
	return file, err
}

func (f *cachedFile) unpin() { f.pins.Add(-1) }

func (f *cachedFile) pathNow() string {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	return f.path
}

// reopen gives the file a descriptor, unless another call was faster.
func (f *cachedFile) reopen() (file File, opened bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	c, path := f.cache, f.pathNow()
	switch {
	case f.closed:
		return nil, false, &fs.PathError{Op: "use", Path: f.name, Err: fs.ErrClosed}
	case f.file != nil:
		return f.file, false, nil
	case path == "":
		return nil, false, &fs.PathError{Op: "open again", Path: f.name, Err: fs.ErrNotExist}
	case f.writable:
		file, err = c.FS.OpenReadWrite(path)
	default:
		file, err = c.FS.Open(path)
	}
	if err != nil {
		return nil, false, err
	}
	if inodeOfFile(file) != f.inode {
		return nil, false, errors.Join(&fs.PathError{Op: "open again", Path: path, Err: errReplaced}, file.Close())
	}
	f.file = file
	c.mu.Lock()
	f.place = c.mu.open.PushBack(f)
	c.mu.Unlock()
	f.pins.Add(-noDescriptor)
	return file, true, nil
}

// closeDescriptor reports whether it has closed the descriptor. The caller counts that.
func (f *cachedFile) closeDescriptor() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.pins.CompareAndSwap(0, noDescriptor) {
		return false
	}
	if f.inode = inodeOfFile(f.file); f.inode != 0 {
		if info, err := f.cache.FS.Stat(f.pathNow()); err != nil || inodeOf(info) != f.inode {
			f.pins.Add(1 - noDescriptor) // it could not be opened again, so it stays pinned
			return false
		}
	}
	f.leaveList()
	var err error
	if f.marks.And(^unsynced)&unsynced != 0 {
		err = f.file.Sync()
	}
	if err := cmp.Or(err, f.file.Close()); err != nil && f.writable {
		f.lost.CompareAndSwap(nil, &err)
	}
	f.file = nil
	return true
}

func (f *cachedFile) leaveList() {
	f.cache.mu.Lock()
	defer f.cache.mu.Unlock()
	f.cache.mu.open.Remove(f.place)
	f.place = nil
}

// inodeOfFile returns 0 if the file system has no inodes.
func inodeOfFile(f File) uint64 {
	if file := f.OSFile(); file != nil {
		if info, err := file.Stat(); err == nil {
			return inodeOf(info)
		}
	}
	return 0
}

// takeLost returns the error of the sync before a descriptor was closed, once.
func (f *cachedFile) takeLost() error {
	if f.lost.Load() != nil {
		if err := f.lost.Swap(nil); err != nil {
			return *err
		}
	}
	return nil
}

// Close also returns a write error that no Sync has reported.
func (f *cachedFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		return &fs.PathError{Op: "close", Path: f.name, Err: fs.ErrClosed}
	}
	f.closed = true
	f.cache.mu.Lock()
	f.cache.setPath(f, "")
	f.cache.mu.Unlock()
	if f.file == nil {
		return f.takeLost()
	}
	f.pins.Add(noDescriptor) // f.file stays, because calls may still use it
	f.leaveList()
	defer f.cache.count(-1)
	return cmp.Or(f.takeLost(), f.file.Close())
}

func (f *cachedFile) Name() string { return f.name }

func (f *cachedFile) ReadAt(p []byte, off int64) (int, error) {
	file, err := f.pin()
	if err != nil {
		return 0, err
	}
	defer f.unpin()
	return file.ReadAt(p, off)
}

// written ends a call that changes the file. The mark is set after the change, so that a Sync
// beside it cannot clear the mark without syncing the change.
func (f *cachedFile) written() {
	f.mark(unsynced)
	f.unpin()
}

func (f *cachedFile) WriteAt(p []byte, off int64) (int, error) {
	file, err := f.pin()
	if err != nil {
		return 0, err
	}
	defer f.written()
	return file.WriteAt(p, off)
}

func (f *cachedFile) WritevAt(bufs [][]byte, off int64) (int, error) {
	file, err := f.pin()
	if err != nil {
		return 0, err
	}
	defer f.written()
	return file.WritevAt(bufs, off)
}

func (f *cachedFile) Truncate(size int64) error {
	file, err := f.pin()
	if err != nil {
		return err
	}
	defer f.written()
	return file.Truncate(size)
}

func (f *cachedFile) Size() (int64, error) {
	file, err := f.pin()
	if err != nil {
		return 0, err
	}
	defer f.unpin()
	return file.Size()
}

func (f *cachedFile) Sync() error {
	file, err := f.pin()
	if err != nil {
		return err
	}
	defer f.unpin()
	f.marks.And(^unsynced)
	return cmp.Or(f.takeLost(), file.Sync())
}

// OSFile keeps the descriptor until the file is closed. [Borrow] keeps it for a while.
func (f *cachedFile) OSFile() *os.File { return Borrow(f) }

// Borrow is like [File.OSFile], but a file of a [Cache] keeps its descriptor only until [Return].
// Call that unless the result is nil.
func Borrow(f File) *os.File {
	cached, ok := Unreserved(f).(*cachedFile)
	if !ok {
		return f.OSFile()
	}
	file, err := cached.pin()
	if err != nil {
		return nil // the caller reads the file instead, and gets the error
	}
	own := file.OSFile()
	if own == nil {
		cached.unpin()
	}
	return own
}

// Return ends a [Borrow].
func Return(f File) {
	if cached, ok := Unreserved(f).(*cachedFile); ok {
		cached.unpin()
	}
}
