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
	clean := l.mu.durable.index >= end.index
	file, bytes := l.active().file, end.pos-l.mu.durable.pos
	journal := l.mu.journalDirty
	if journal {
		file, bytes = l.mu.journal.file, 0
	}
	entries := int(end.index - l.mu.durable.index)
	overwrote := l.scheduler != nil && bytes > 0 && bytes <= fewBytes && end.pos <= l.active().filled.Load()
	l.mu.Unlock()
	if err != nil || clean {
		return err
	}
	if overwrote && l.scheduler.beginAlone(&l.announcement, entries, l.cfg.SyncAlone) {
		l.alone.Store(l.cfg.SyncAlone)
		l.RetractSync() // others may wait for this one
		err = l.scheduler.syncAlone(file, &l.announcement)
	} else {
		l.alone.Store(false)
		err = l.syncFile(file, bytes)
	}
	if err != nil {
		return l.fail("sync", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.durable = end
	if journal {
		l.mu.journalSynced = size
		l.mu.journalDirty = l.mu.journalSize > size
	} else {
		l.mu.syncSizes.add(bytes)
	}
	return nil
}

// AnnounceSync says that Sync will be called soon, when the call under way has returned.
// So one sync can serve this log and others. RetractSync takes it back.
func (l *Log) AnnounceSync() {
	if l.scheduler != nil && !l.alone.Load() && !l.announced.Swap(true) {
		l.scheduler.announce(&l.announcement)
	}
}

// AnnounceMore says that Sync will be called again soon after the call that is under way or comes
// next, even if nobody calls AnnounceSync until then.
func (l *Log) AnnounceMore() {
	l.more.Store(true)
	l.AnnounceSync()
}

// MoreAnnounced reports whether AnnounceMore was called since the last time.
func (l *Log) MoreAnnounced() bool { return l.more.Load() && l.more.Swap(false) }

// RetractSync ends an announcement, if there is one.
func (l *Log) RetractSync() {
	if l.announced.Load() && l.announced.Swap(false) {
		l.scheduler.retract(&l.announcement)
	}
}

// syncFile syncs a file to which so many bytes were written since the last time.
func (l *Log) syncFile(f vfs.File, bytes int64) error {
	if l.scheduler != nil {
		again := l.more.Load()
		l.announced.Store(again)
		return l.scheduler.sync(f, bytes, &l.announcement, again)
	}
	if l.cfg.Syncer != nil {
		return l.cfg.Syncer.Sync(f)
	}
	return f.Sync()
}
