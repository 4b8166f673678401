package replication

import (
	"io"
	"os"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// preloadLasts is how long pages that were just read are assumed to stay in the page cache.
const preloadLasts = time.Second

// preloadedStore reads a bbolt file into the page cache before bbolt uses it. It has the methods that checkedStore calls.
//
// bbolt reads through a memory mapping, and the kernel evicts pages that are rarely used. If the disk hangs, so does
// the page fault. Go cannot preempt a goroutine in a page fault, so the next garbage collection would stop the whole
// process, which then could not report its disk. A read call that hangs blocks only its caller. Locking the pages
// instead would fail under the usual limits on locked memory.
type preloadedStore struct {
	MetadataStore
	path string

	mu struct {
		sync.Mutex
		loaded time.Time // when the last reading ended
	}
}

// preload ignores errors, because bbolt reports those that matter.
func (s *preloadedStore) preload() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.mu.loaded) < preloadLasts {
		return
	}
	file, err := os.Open(s.path)
	if err != nil {
		return
	}
	defer file.Close()
	_, _ = io.Copy(io.Discard, file)
	s.mu.loaded = time.Now()
}

func (s *preloadedStore) FirstIndex() (uint64, error) {
	s.preload()
	return s.MetadataStore.FirstIndex()
}

func (s *preloadedStore) LastIndex() (uint64, error) {
	s.preload()
	return s.MetadataStore.LastIndex()
}

func (s *preloadedStore) GetLog(index uint64, l *raft.Log) error {
	s.preload()
	return s.MetadataStore.GetLog(index, l)
}

func (s *preloadedStore) StoreLogs(logs []*raft.Log) error {
	s.preload()
	return s.MetadataStore.StoreLogs(logs)
}

func (s *preloadedStore) DeleteRange(first, last uint64) error {
	s.preload()
	return s.MetadataStore.DeleteRange(first, last)
}

func (s *preloadedStore) Get(k []byte) ([]byte, error) {
	s.preload()
	return s.MetadataStore.Get(k)
}

func (s *preloadedStore) Set(k, v []byte) error {
	s.preload()
	return s.MetadataStore.Set(k, v)
}
