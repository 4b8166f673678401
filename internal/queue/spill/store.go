package spill

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"runtime"
	"slices"
	"sync"
)

// File is the scratch file of a Store.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	Truncate(size int64) error
}

// Config configures a Store.
type Config struct {
	// MemoryBytes is how much the pages in memory may take together.
	MemoryBytes int64
	// Create makes the scratch file, when the first page does not fit into memory.
	Create func() (File, error)
	// Failed is called when the scratch file cannot be created or written, once for each series of
	// failures. Pages then stay in memory, beyond MemoryBytes.
	Failed func(error)
}

// Store has the pages of a node. It is safe for concurrent use. A nil Store keeps all pages in
// memory.
type Store struct {
	cfg Config

	mu struct {
		sync.Mutex
		memory  int64 // bytes of the pages in memory
		file    File
		end     int64           // the end of the last slot in the file
		used    int64           // bytes of the slots that have a page
		free    map[int][]int64 // positions of the unused slots, by their size
		failing bool
		closed  bool
	}
}

// New makes a Store. Close it at the end.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg}
	s.mu.free = map[int][]int64{}
	return s
}

// Page is a byte string in a Store.
type Page struct {
	data []byte // nil: it is in the file
	file File
	at   int64
	size int32
	crc  uint32
}

// slot is the space that a page occupies, in memory or in the file.
type slot struct {
	store *Store
	at    int64 // in the file, or inMemory
	size  int
}

const inMemory = -1

// slotStep is the unit to which slots in the file are rounded up. With few different sizes, a free
// slot is soon reused.
const slotStep = 512

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Put stores a copy of b, which is not empty. If the file cannot be written, the page stays in
// memory beyond the limit.
func (s *Store) Put(b []byte) *Page {
	if s == nil {
		return &Page{data: bytes.Clone(b)}
	}
	return s.put(b, s.cfg.MemoryBytes)
}

// PutInFile is like Put, but uses no memory. It returns nil if the file cannot be written.
func (s *Store) PutInFile(b []byte) *Page {
	if page := s.put(b, 0); page.file != nil {
		return page
	}
	return nil
}

// put keeps the page in memory if all pages there then take no more than memoryBytes.
func (s *Store) put(b []byte, memoryBytes int64) *Page {
	page, room := &Page{}, slot{s, inMemory, len(b)}
	if file, inFile, ok := s.reserve(len(b), memoryBytes); ok {
		_, err := file.WriteAt(b, inFile.at)
		if s.wrote(inFile, err, len(b)); err == nil {
			*page, room = Page{file: file, at: inFile.at, size: int32(len(b)), crc: crc32.Checksum(b, castagnoli)}, inFile
		}
	}
	if page.file == nil {
		page.data = bytes.Clone(b)
	}
	runtime.AddCleanup(page, slot.release, room)
	return page
}

// reserve allocates a slot in the file. If ok is false, the page stays in memory, and reserve has
// added it to the memory in use.
func (s *Store) reserve(bytes int, memoryBytes int64) (_ File, room slot, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.memory+int64(bytes) <= memoryBytes || s.mu.closed || !s.open() {
		s.mu.memory += int64(bytes)
		return nil, slot{}, false
	}
	room = slot{s, s.mu.end, (bytes + slotStep - 1) / slotStep * slotStep}
	if free := s.mu.free[room.size]; len(free) > 0 {
		room.at, s.mu.free[room.size] = free[len(free)-1], free[:len(free)-1]
	} else {
		s.mu.end += int64(room.size)
	}
	s.mu.used += int64(room.size)
	return s.mu.file, room, true
}

// open creates the scratch file if necessary, and reports whether it exists. The caller holds mu.
func (s *Store) open() bool {
	if s.mu.file == nil {
		file, err := s.cfg.Create()
		if err != nil {
			s.fail(err)
			return false
		}
		s.mu.file = file
	}
	return true
}

// wrote handles the result of writing a page. After an error it frees the slot, and counts the page
// as memory.
func (s *Store) wrote(room slot, err error, bytes int) {
	if err != nil {
		room.release()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.mu.failing = false
		return
	}
	s.mu.memory += int64(bytes)
	s.fail(err)
}

// fail reports an error, unless the last attempt has failed too. The caller holds mu.
func (s *Store) fail(err error) {
	if !s.mu.failing && !s.mu.closed {
		s.cfg.Failed(err)
	}
	s.mu.failing = true
}

func (room slot) release() {
	s := room.store
	s.mu.Lock()
	defer s.mu.Unlock()
	if room.at == inMemory {
		s.mu.memory -= int64(room.size)
		return
	}
	s.mu.used -= int64(room.size)
	s.mu.free[room.size] = append(s.mu.free[room.size], room.at)
}

// Read returns the bytes of the page. They may be in *buf, which grows if it has to. The caller
// must not change them.
func (p *Page) Read(buf *[]byte) ([]byte, error) {
	if p.file == nil {
		return p.data, nil
	}
	*buf = slices.Grow((*buf)[:0], int(p.size))[:p.size]
	n, err := p.file.ReadAt(*buf, p.at)
	if n < len(*buf) {
		return nil, fmt.Errorf("read the scratch file of queues: %w", err)
	}
	if crc32.Checksum(*buf, castagnoli) != p.crc {
		return nil, fmt.Errorf("the scratch file of queues is damaged at byte %d", p.at)
	}
	runtime.KeepAlive(p) // the cleanup must not free the slot during the read
	return *buf, nil
}

// Size returns how many bytes the pages take in memory, and how large the scratch file is.
func (s *Store) Size() (memory, file int64) {
	if s == nil {
		return 0, 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.memory, s.mu.end
}

// Trim empties the scratch file if no page is in it.
func (s *Store) Trim() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.mu.closed && s.mu.used == 0 && s.mu.end > 0 && s.mu.file.Truncate(0) == nil {
		s.mu.end = 0
		clear(s.mu.free)
	}
}

// Close closes the scratch file. Its pages can no longer be read.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.closed = true
	if s.mu.file == nil {
		return nil
	}
	return s.mu.file.Close()
}
