package log

import (
	"encoding/binary"
	"math/rand/v2"
	"path/filepath"
	"sync"

	"github.com/fanfold/fanfold/internal/vfs"
)

const (
	// smallSyncBytes is the most that a sync puts into the write-ahead log. With more, writing the
	// bytes twice costs more than a sync of their own.
	smallSyncBytes = 64 << 10

	// joinAfter is after how many small syncs a log joins a write-ahead log. Joining and leaving
	// cost syncs too, which a log that is hardly written would not get back.
	joinAfter = 4

	// walDepth is how many directories above a log its write-ahead log can be.
	walDepth = 3
)

// walMember is one log in a write-ahead log, from when it joins until it leaves. In that time the
// log only appends. So each of its records is right whenever it is replayed, in any order.
type walMember struct {
	walMarker
	wal    *wal
	log    *Log
	coming announcement
}

func (m *walMember) path() string { return filepath.Join(m.log.dir, m.name()) }

// checkpoint returns nil if the member no longer needs the records that it has made so far.
func (m *walMember) checkpoint() error {
	if m.log.member.Load() != m {
		return nil // it has left
	}
	err := m.log.syncLogged()
	if err == nil {
		return nil
	}
	if _, missing := m.log.fs.Stat(m.path()); isNotExist(missing) {
		return nil // the log was opened again, replaced or removed
	}
	return err
}

// walOf returns the write-ahead log for l, and how far above l it is. It is in the topmost
// directory that is on the same disk, up to SyncConfig.Dir. So it belongs to one node, and is
// mounted and copied together with its logs. It is nil if there is none.
func (s *SyncScheduler) walOf(l *Log) (w *wal, up int, err error) {
	own, err := s.cfg.FS.VolumeID(l.dir)
	if err != nil {
		return nil, 0, err
	}
	dir := l.dir
	for ; up < walDepth; up++ {
		parent := filepath.Join(dir, "..")
		if rel, err := filepath.Rel(s.cfg.Dir, parent); err != nil || !filepath.IsLocal(rel) || parent == dir {
			break
		}
		if at, err := s.cfg.FS.VolumeID(parent); err != nil {
			return nil, 0, err
		} else if at != own {
			break
		}
		dir = parent
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if up == 0 || s.mu.wals == nil {
		return nil, 0, nil
	}
	if s.mu.wals[dir] == nil {
		s.mu.wals[dir] = &wal{s: s, dir: dir, reserve: l.cfg.Reserve, logger: l.cfg.Logger, run: rand.Uint64()}
	}
	return s.mu.wals[dir], up, nil
}

// noteSmallSync counts a small sync of the log's own file, and joins the write-ahead log when
// there were enough. If that fails, the log goes on without it, and tries again later. The caller
// holds syncMu.
func (l *Log) noteSmallSync() {
	s := l.scheduler
	if s == nil || s.cfg.FS == nil || s.cfg.WALBytes <= 0 || l.member.Load() != nil {
		return
	}
	// If writes are further apart than checkpoints, each would still cost a sync of the log's own file.
	now := s.cfg.Now()
	if now.Sub(l.lastSmall) > checkpointAfter {
		l.smallSyncs = min(l.smallSyncs, 0)
	}
	l.lastSmall = now
	if l.smallSyncs++; l.smallSyncs < l.cfg.joinAfter {
		return
	}
	l.smallSyncs = -64 * l.cfg.joinAfter
	w, up, err := s.walOf(l)
	if err != nil || w == nil || l.cfg.Reserve.takeFetched(0) != nil {
		return
	}
	w.forgetRemoved()
	m := &walMember{walMarker: walMarker{up: up, member: rand.Uint64()}, wal: w, log: l}
	if createDurably(l.fs, m.path(), binary.BigEndian.AppendUint64(nil, w.run)) != nil {
		_ = l.fs.Remove(m.path()) // a marker without records does no harm
		return
	}
	l.smallSyncs = 0
	l.member.Store(m)
}

// leaveWAL makes the log's own files durable, and then makes sure that no record of the
// write-ahead log is replayed into them. It comes before anything but an append changes the last
// segment or the journal. The caller holds writeMu and syncMu, and has synced the log.
func (l *Log) leaveWAL() error {
	m := l.member.Load()
	if m == nil {
		return nil
	}
	if err := l.syncLogged(); err != nil {
		return err
	}
	if err := removeDurably(l.fs, m.path()); err != nil {
		return l.fail("leave the write-ahead log", err)
	}
	l.member.Store(nil)
	return nil
}

// SyncFiles is like [Log.Sync], but does not rely on the write-ahead log. Call it before a snapshot
// is stored, so that [AcceptWALLoss] never cuts entries that the snapshot covers.
func (l *Log) SyncFiles() error {
	if err := l.Sync(); err != nil {
		return err
	}
	return l.syncLogged()
}

// syncLogged syncs the files that have bytes which are durable only in the write-ahead log. It
// waits neither for the writer nor for Sync.
func (l *Log) syncLogged() error {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	l.mu.Lock()
	logged, seg, journal := l.mu.logged, l.active(), l.mu.journal
	if logged == (loggedFiles{}) {
		l.mu.Unlock()
		return l.syncFailure
	}
	if l.mu.closed {
		l.mu.Unlock()
		return ErrClosed
	}
	l.mu.logged = loggedFiles{}
	seg.acquire()
	journal.refs.Add(1)
	l.mu.Unlock()
	var err error
	if logged.segment {
		err = l.syncFileLocked(seg.file, 0)
	}
	if logged.journal && err == nil {
		err = l.syncFileLocked(journal.file, 0)
	}
	_, _ = seg.release(), journal.release() // they close a file only if the log was aborted
	if err != nil {
		return l.fail("sync", err)
	}
	return nil
}

// loggedFiles says which files of a log have bytes that are durable only in the write-ahead log.
type loggedFiles struct{ segment, journal bool }

// unsynced is a copy of the last bytes that were written to a file. The write-ahead log gets this
// copy. Reading them back would cost a system call, and trust the page cache.
type unsynced struct {
	file vfs.File
	pos  int64
	data []byte
}

var unsynceds = sync.Pool{New: func() any { return new(unsynced) }}

func (u *unsynced) release() {
	if u != nil {
		u.file = nil
		unsynceds.Put(u)
	}
}

// holds reports whether u has exactly the bytes of f between two positions.
func (u *unsynced) holds(f vfs.File, from, to int64) bool {
	return u != nil && u.file == f && u.pos == from && int64(len(u.data)) == to-from
}

// keepUnsynced copies what was written to f between two positions, if the next sync can be a
// small one. The caller holds writeMu.
func (l *Log) keepUnsynced(f vfs.File, from, to int64, bufs ...[]byte) {
	if l.member.Load() == nil || to-from > smallSyncBytes {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.unsynced == nil {
		l.mu.unsynced = unsynceds.Get().(*unsynced)
	}
	u := l.mu.unsynced
	if u.file == nil {
		u.file, u.pos, u.data = f, from, u.data[:0]
	}
	if u.holds(f, u.pos, from) && to-u.pos <= smallSyncBytes {
		for _, b := range bufs {
			u.data = append(u.data, b...)
		}
	}
}
