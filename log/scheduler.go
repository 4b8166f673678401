package log

import (
	"errors"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/vfs"
)

// SyncConfig says how a SyncScheduler works.
type SyncConfig struct {
	FS  vfs.FS // nil means that all logs count as on one disk, and that there is no write-ahead log
	Dir string // the directory that has the logs below it

	// InFlight bounds how many syncs run at once; zero means 8. Of syncs of files with
	// little to write, twice as many may run.
	InFlight int

	// WALBytes is the size of one file of a write-ahead log, which usually has two. Zero means
	// that there is no write-ahead log. A larger one means fewer checkpoints, and more to replay
	// after a crash ([ReplayWAL]).
	WALBytes int64

	// WALGrows lets a file exceed WALBytes while many logs write to it and its disk has much free space.
	WALGrows bool

	// Observe, if not nil, is told of each sync: how long it took and for how
	// many files it was. It must not block.
	Observe func(d time.Duration, files int)

	Now func() time.Time // nil means time.Now

	// WholeFrom has no effect.
	//
	// Deprecated: logs share their syncs through the write-ahead log. Set WALBytes.
	WholeFrom int

	// ZeroFill has no effect.
	//
	// Deprecated: set WALBytes.
	ZeroFill bool

	// inline makes checkpoints run in the call that starts them, and never by time. So a test
	// with a seed is repeatable.
	inline bool
}

// SyncScheduler makes files durable for all logs of a file system. Small writes share one sync of
// a write-ahead log (wal.go). Other files are synced by themselves, a bounded number at a time.
type SyncScheduler struct {
	cfg    SyncConfig
	first  *SyncScheduler           // of the file system of SyncConfig.Dir
	others *volumes[*SyncScheduler] // of others

	// Each sync of a file takes a slot of all. A large one also takes a slot of large.
	all, large chan struct{}
	running    sync.WaitGroup

	mu struct {
		sync.Mutex
		closed bool
		wals   map[string]*wal // by their directories
	}
}

// largeSyncBytes is from where on a sync counts as large. Large syncs cannot take all slots, so
// small ones do not wait for them.
const largeSyncBytes = 128 << 10

// NewSyncScheduler returns a scheduler that is ready to use.
func NewSyncScheduler(cfg SyncConfig) *SyncScheduler {
	if cfg.InFlight <= 0 {
		cfg.InFlight = 8
	}
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	s := &SyncScheduler{cfg: cfg, all: make(chan struct{}, 2*cfg.InFlight), large: make(chan struct{}, cfg.InFlight)}
	s.first, s.others = s, &volumes[*SyncScheduler]{fs: cfg.FS, dir: cfg.Dir}
	s.mu.wals = map[string]*wal{}
	return s
}

// On returns the scheduler of the file system that holds dir, or will hold it. This is s,
// or another one with the same settings, which s closes. So a slow disk does not hold up
// the syncs of others.
func (s *SyncScheduler) On(dir string) (*SyncScheduler, error) {
	if s.cfg.FS == nil {
		return s, nil
	}
	return s.others.find(dir, s.first, func(string) *SyncScheduler {
		other := NewSyncScheduler(s.cfg)
		other.first, other.others = s.first, s.others
		return other
	})
}

// Sync returns once what was written to f before the call is durable. It
// returns ErrClosed after Close.
func (s *SyncScheduler) Sync(f vfs.File) error { return s.sync(f, 0) }

// sync is Sync for a file to which so many bytes were written since the last time.
func (s *SyncScheduler) sync(f vfs.File, bytes int64) error {
	s.mu.Lock()
	if s.mu.closed {
		s.mu.Unlock()
		return ErrClosed
	}
	s.running.Add(1)
	s.mu.Unlock()
	defer s.running.Done()
	if bytes > largeSyncBytes {
		s.large <- struct{}{}
		defer func() { <-s.large }()
	}
	s.all <- struct{}{}
	defer func() { <-s.all }()
	return s.observed(f, 1)
}

// observed syncs f, which makes the writes to so many files durable.
func (s *SyncScheduler) observed(f vfs.File, files int) error {
	if s.cfg.Observe == nil {
		return f.Sync()
	}
	start := s.cfg.Now()
	err := f.Sync()
	s.cfg.Observe(s.cfg.Now().Sub(start), files)
	return err
}

// Close refuses new calls and returns once those under way are done. It removes the write-ahead
// logs. If a log that was not closed cleanly still needs records of one, these stay, and Close
// returns an error.
func (s *SyncScheduler) Close() (err error) {
	if s == s.first {
		s.others.each(func(other *SyncScheduler) { err = errors.Join(err, other.Close()) })
	}
	s.mu.Lock()
	wals := s.mu.wals
	s.mu.wals = nil
	s.mu.Unlock()
	for _, w := range wals {
		err = errors.Join(err, w.close())
	}
	s.mu.Lock()
	s.mu.closed = true
	s.mu.Unlock()
	s.running.Wait()
	return err
}
