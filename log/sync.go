package log

import "github.com/fanfold/fanfold/internal/vfs"

// Sync returns when all that was appended before the call is durable. Calls that come
// during a sync share the next one.
func (l *Log) Sync() error {
	l.mu.Lock()
	target := l.mu.end.index
	l.mu.Unlock()
	if done, err := l.synced(target); done {
		return err
	}
	l.syncMu.Lock()
	defer l.syncMu.Unlock()
	if done, err := l.synced(target); done {
		return err
	}
	return l.syncLocked()
}

// synced says whether all up to the entry target is durable, or never will be.
func (l *Log) synced(target uint64) (done bool, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.closed {
		return true, ErrClosed
	}
	if l.mu.durable.index >= target {
		return true, nil
	}
	return l.mu.failed != nil, l.mu.failed
}

// syncAll is Sync for one who holds writeMu.
func (l *Log) syncAll() error {
	l.syncMu.Lock()
	defer l.syncMu.Unlock()
	return l.syncLocked()
}

// SyncRest makes durable what was written, even if a later write has failed. Then it may
// be acknowledged. After a failed sync nobody knows what is on the disk, and SyncRest
// returns that failure.
func (l *Log) SyncRest() error { return l.syncAll() }

// syncLocked makes everything durable that was written. At most one file is dirty: the journal is
// written only when all data is synced, and data only when the journal is synced. The caller
// holds syncMu.
func (l *Log) syncLocked() error {
	l.mu.Lock()
	err := l.usable()
	if l.mu.sound && !l.mu.closed {
		err = nil
	}
	end, size := l.mu.end, l.mu.journalSize
	if err != nil || l.mu.durable.index >= end.index {
		l.mu.Unlock()
		return err
	}
	file, rec, to := l.active().file, walRecord{segment: end.base, pos: l.mu.durable.pos}, end.pos
	journal := l.mu.journalDirty
	if journal {
		file, rec, to = l.mu.journal.file, walRecord{segment: walJournal, pos: l.mu.journalSynced}, size
	}
	copied, m := l.mu.unsynced, l.member.Load()
	defer copied.release()
	l.mu.unsynced = nil
	logged := m != nil && copied.holds(file, rec.pos, to)
	if logged {
		rec.member, rec.data = m.member, copied.data
		l.mu.logged.segment = l.mu.logged.segment || !journal
		l.mu.logged.journal = l.mu.logged.journal || journal
	}
	l.mu.Unlock()
	if !logged || !m.wal.commit(m, &rec) {
		if err := l.syncFile(file, to-rec.pos); err != nil {
			return l.fail("sync", err)
		}
		if to-rec.pos <= smallSyncBytes {
			l.noteSmallSync()
		}
	} else if from, upTo := completedSteps(rec.pos, to); from < upTo {
		vfs.StartWriteBack(file, from, upTo)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.failed != nil && !l.mu.sound {
		return l.mu.failed // a checkpoint has failed meanwhile
	}
	l.mu.durable = end
	if journal {
		l.mu.journalSynced = size
		l.mu.journalDirty = l.mu.journalSize > size
	}
	return nil
}

// writeBackBytes is the step in which a file goes to the disk while its syncs use the write-ahead log. Otherwise the
// next checkpoint would write megabytes at once, and stall all other syncs on that disk.
const writeBackBytes = 128 << 10

// completedSteps returns the range of the steps that an append between two positions has filled. No later append
// touches their pages, so each page is written once.
func completedSteps(from, to int64) (start, end int64) {
	return from - from%writeBackBytes, to - to%writeBackBytes
}

// syncFile syncs a file to which so many bytes were written since the last time.
func (l *Log) syncFile(f vfs.File, bytes int64) error {
	l.fileMu.Lock()
	defer l.fileMu.Unlock()
	return l.syncFileLocked(f, bytes)
}

// syncFileLocked is syncFile for a caller that holds fileMu. The system reports lost data to only
// one sync, so after a failure no later one counts.
func (l *Log) syncFileLocked(f vfs.File, bytes int64) error {
	switch {
	case l.syncFailure != nil:
	case l.scheduler != nil:
		l.syncFailure = l.scheduler.sync(f, bytes)
	case l.cfg.Syncer != nil:
		l.syncFailure = l.cfg.Syncer.Sync(f)
	default:
		l.syncFailure = f.Sync()
	}
	return l.syncFailure
}
