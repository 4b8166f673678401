package log

import "github.com/fanfold/fanfold/internal/vfs"

// A sync of a few bytes that overwrite zeros is short, and needs no commit of the file system's
// journal. It takes less time than waiting for a sync that runs, and then for a shared one. But each
// flushes the disk once more, so sharing is faster if many wait.

// The crowd is about how many entries of other logs wait when a log asks for a sync. It is an average,
// because logs that share their syncs come in waves, and the first of each wave finds nobody else.
const (
	smallCrowd   = 3  // up to here files are synced alone
	crowdSyncs   = 64 // about how many syncs the average is of
	largestCrowd = 12 // what one sync counts at most, so that the average soon falls after a burst
)

// beginAlone reports whether a log that has overwritten a few bytes may call syncAlone, which it
// then must. It may while the crowd is small. An urgent one also may if no other file is being synced
// alone. entries is how many the log has to sync. The others are taken to have as many.
func (s *SyncScheduler) beginAlone(a *announcement, entries int, urgent bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	others := s.mu.alone + len(s.mu.active) + s.mu.whole + len(s.mu.queue) + s.mu.coming - a.counts()
	s.mu.crowd += (float64(min(others*entries, largestCrowd)) - s.mu.crowd) / crowdSyncs
	quiet := s.mu.crowd <= smallCrowd && s.mu.alone < s.cfg.InFlight
	if s.mu.closed || !quiet && (!urgent || s.mu.alone > 0) {
		return false
	}
	s.mu.alone++
	s.update(a, a.made, true)
	return true
}

// syncAlone syncs a file at once, beside whatever runs, and nobody waits for it.
func (s *SyncScheduler) syncAlone(f vfs.File, a *announcement) error {
	start := s.cfg.Now()
	err := f.Sync()
	if s.cfg.Observe != nil {
		s.cfg.Observe(s.cfg.Now().Sub(start), 1)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.alone--
	s.mu.load.filled = false
	s.update(a, a.made, false)
	s.mu.idle.Broadcast()
	return err
}
