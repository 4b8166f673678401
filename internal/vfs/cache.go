package vfs

import (
	"container/list"
	"errors"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
)

// Cache is a file system whose files have a descriptor only while they are in use. A file gives
// its descriptor up when it is idle ([Cache.CloseIdle]) or when another file needs it, and is
// opened again by its next call. Callers notice nothing of that:
//
//   - Unsynced writes are synced before the descriptor is closed, because Linux may forget a write
//     error of a file that nobody has open. If that fails, the next Sync reports it.
//   - A file that is renamed through the Cache is opened by its new name.
//   - A file that is removed or replaced through the Cache keeps a descriptor until it is closed.
//   - If another program removes or replaces a file that has no descriptor, its calls fail.
//
// Locks are not cached. Lock order: cachedFile.mu, Cache.mu.
type Cache struct {
	FS
	most int

	mu struct {
		sync.Mutex
		descriptors int                      // open, or about to be opened
		open        list.List                // files with a descriptor; the front one is asked for it first
		byPath      map[string][]*cachedFile // all files that have a name and are not closed
		within      map[string]int           // how many of them are in a directory, at any depth
	}
}

// NewCache returns fsys with at most that many descriptors for files. There are more only while
// all are in use. 0 or less means no limit.
func NewCache(fsys FS, most int) *Cache {
	c := &Cache{FS: fsys, most: most}
	c.mu.byPath, c.mu.within = map[string][]*cachedFile{}, map[string]int{}
	return c
}

// Descriptors returns how many descriptors the files have now.
func (c *Cache) Descriptors() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.descriptors
}

// CloseIdle closes the descriptors of the files that were not used since its last call.
func (c *Cache) CloseIdle() {
	var idle []*cachedFile
	c.mu.Lock()
	for e := c.mu.open.Front(); e != nil; e = e.Next() {
		if f := e.Value.(*cachedFile); f.marks.And(^usedSinceIdleCheck)&usedSinceIdleCheck == 0 {
			idle = append(idle, f)
		}
	}
	c.mu.Unlock()
	for _, f := range idle {
		if f.marks.Load()&usedSinceIdleCheck == 0 && f.closeDescriptor() {
			c.count(-1)
		}
	}
}

func (c *Cache) count(descriptors int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.descriptors += descriptors
}

// makeRoom counts one more descriptor, and closes others if that is above the limit.
func (c *Cache) makeRoom() {
	c.mu.Lock()
	c.mu.descriptors++
	over := 0
	if c.most > 0 {
		over = c.mu.descriptors - c.most
	}
	c.mu.Unlock()
	for range min(over, 2) { // the second one makes up for a time when all were in use
		c.evict()
	}
}

// evict closes a descriptor. It returns false if all are in use.
func (c *Cache) evict() bool {
	for range evictAttempts {
		f := c.victim()
		if f == nil {
			break
		}
		if f.closeDescriptor() {
			c.count(-1)
			return true
		}
	}
	return false
}

const (
	evictAttempts = 8  // a victim may come into use before its descriptor is closed
	victimSearch  = 16 // files among which the best victim is chosen
)

// victim chooses a file that is not in use, by the clock algorithm. It prefers one that needs no
// sync and was not used lately.
func (c *Cache) victim() (best *cachedFile) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var least uint32
	for seen := 0; seen < c.mu.open.Len() && (best == nil || least > 0 && seen < victimSearch); seen++ {
		f := c.mu.open.Front().Value.(*cachedFile)
		c.mu.open.MoveToBack(f.place)
		cost := f.marks.And(^usedSinceSearch) & (usedSinceSearch | unsynced)
		if f.pins.Load() == 0 && (best == nil || cost < least) {
			best, least = f, cost
		}
	}
	return best
}

// withDescriptor makes a call that opens something. If the process has no descriptor left, it
// closes one of the cache and calls again.
func (c *Cache) withDescriptor(call func() error) error {
	for attempt := 0; ; attempt++ {
		if err := call(); !outOfDescriptors(err) || attempt == evictAttempts || !c.evict() {
			return err
		}
	}
}

func outOfDescriptors(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

func (c *Cache) open(name string, open func(string) (File, error), writable bool) (File, error) {
	f := &cachedFile{cache: c, name: name, writable: writable}
	c.makeRoom()
	if err := c.withDescriptor(func() (err error) { f.file, err = open(name); return err }); err != nil {
		c.count(-1)
		return nil, err
	}
	f.marks.Store(used)
	c.mu.Lock()
	defer c.mu.Unlock()
	f.place = c.mu.open.PushBack(f)
	c.setPath(f, filepath.Clean(name))
	return f, nil
}

// setPath notes by which path a file is opened again. "" is none. The caller holds c.mu.
func (c *Cache) setPath(f *cachedFile, path string) {
	if f.path != "" {
		if rest := slices.DeleteFunc(c.mu.byPath[f.path], func(o *cachedFile) bool { return o == f }); len(rest) > 0 {
			c.mu.byPath[f.path] = rest
		} else {
			delete(c.mu.byPath, f.path)
		}
		c.countWithin(f.path, -1)
	}
	if f.path = path; path != "" {
		c.mu.byPath[path] = append(c.mu.byPath[path], f)
		c.countWithin(path, 1)
	}
}

func (c *Cache) countWithin(path string, files int) {
	for dir := filepath.Dir(path); dir != path; path, dir = dir, filepath.Dir(dir) {
		if c.mu.within[dir] += files; c.mu.within[dir] == 0 {
			delete(c.mu.within, dir)
		}
	}
}

// pinAt pins the files at and below a clean path. lost are those that cannot be opened.
func (c *Cache) pinAt(path string) (pinned, lost []*cachedFile) {
	c.mu.Lock()
	files := slices.Clone(c.mu.byPath[path])
	if c.mu.within[path] > 0 { // rare: callers close files before they move or remove their directory
		prefix := path + string(filepath.Separator)
		for other, same := range c.mu.byPath {
			if strings.HasPrefix(other, prefix) {
				files = append(files, same...)
			}
		}
	}
	c.mu.Unlock()
	for _, f := range files {
		if _, err := f.pin(); err == nil {
			pinned = append(pinned, f)
		} else {
			lost = append(lost, f)
		}
	}
	return pinned, lost
}

// unlink makes a call that takes the names at and below path away. The files there stay pinned.
// After an error that holds for those whose names are gone.
func (c *Cache) unlink(path string, call func() error) error {
	pinned, lost := c.pinAt(filepath.Clean(path))
	err := call()
	for i, f := range append(pinned, lost...) {
		if err != nil {
			if _, err := c.FS.Stat(f.pathNow()); !errors.Is(err, fs.ErrNotExist) {
				if i < len(pinned) {
					f.unpin()
				}
				continue
			}
		}
		c.mu.Lock()
		c.setPath(f, "")
		c.mu.Unlock()
	}
	return err
}

// Create implements [FS].
func (c *Cache) Create(name string) (File, error) { return c.open(name, c.FS.Create, true) }

// Open implements [FS].
func (c *Cache) Open(name string) (File, error) { return c.open(name, c.FS.Open, false) }

// OpenReadWrite implements [FS].
func (c *Cache) OpenReadWrite(name string) (File, error) {
	return c.open(name, c.FS.OpenReadWrite, true)
}

// Remove implements [FS].
func (c *Cache) Remove(name string) error {
	return c.unlink(name, func() error { return c.FS.Remove(name) })
}

// RemoveAll implements [FS].
func (c *Cache) RemoveAll(name string) error {
	return c.unlink(name, func() error { return c.withDescriptor(func() error { return c.FS.RemoveAll(name) }) })
}

// Rename implements [FS].
func (c *Cache) Rename(oldName, newName string) error {
	from, to := filepath.Clean(oldName), filepath.Clean(newName)
	if from == to {
		return c.FS.Rename(oldName, newName)
	}
	pinned, lost := c.pinAt(from) // so that none is opened while its path is wrong
	err := c.unlink(to, func() error { return c.FS.Rename(oldName, newName) })
	if err == nil {
		c.mu.Lock()
		for _, f := range append(pinned, lost...) {
			if rest, ok := strings.CutPrefix(f.path, from); ok {
				c.setPath(f, to+rest)
			}
		}
		c.mu.Unlock()
	}
	for _, f := range pinned {
		f.unpin()
	}
	return err
}

// SyncDir implements [FS].
func (c *Cache) SyncDir(dir string) error {
	return c.withDescriptor(func() error { return c.FS.SyncDir(dir) })
}

// List implements [FS].
func (c *Cache) List(dir string) (names []string, err error) {
	err = c.withDescriptor(func() (err error) { names, err = c.FS.List(dir); return err })
	return names, err
}
