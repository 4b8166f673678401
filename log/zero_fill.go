package log

import (
	"bytes"
	"fmt"
	"io"
	"time"
)

// A sync of a file that has grown also has to store its new length and its new blocks. That can
// take longer than the data. So a log that is synced often, with little each time, writes zeros
// ahead of its end. One sync pays for the growth, and many after it only overwrite.
//
// The zeros are no part of the log. Only the last segment has any, and only while the log is open.
// After a crash they are cut like a torn tail.

// fillRule says when a log writes zeros, and how many.
type fillRule struct {
	syncs int64 // it begins after so many syncs, and one step is for that many
	small int64 // bytes that a sync may have on average
	block int64 // the zeros end at a multiple of it

	leastStep, mostStep int64
}

var defaultFillRule = fillRule{syncs: 64, small: 128 << 10, block: 4 << 10, leastStep: 32 << 10, mostStep: 1 << 20}

// zeros is what is written at once. Linux may keep the bytes of one write in one piece of its
// cache. The larger that is, the more each later write and sync of a part of it costs.
var zeros [64 << 10]byte

// syncSizes is what the syncs of a log's segments were like.
type syncSizes struct {
	count   int64
	average int64 // bytes
}

func (s *syncSizes) add(bytes int64) {
	s.count++
	s.average += (bytes - s.average) / min(s.count, 8)
}

// fillAhead writes zeros behind end if that pays. The batches that are written next end there.
// The caller holds writeMu.
func (l *Log) fillAhead(seg *segment, end int64) error {
	if l.scheduler == nil || !l.scheduler.cfg.ZeroFill {
		return nil
	}
	l.mu.Lock()
	sizes, unsynced, most := l.mu.syncSizes, end-l.mu.durable.pos, l.mu.limits.SegmentBytes
	l.mu.Unlock()
	rule := &l.cfg.fillRule
	step := min(max(rule.syncs*sizes.average, rule.leastStep), rule.mostStep)
	from := max(seg.filled.Load(), end)
	to := min((from+step)/rule.block*rule.block, most)
	// The next step is due when half of one is left, because the log may have to wait for its turn.
	if sizes.count < rule.syncs || sizes.average > rule.small || unsynced > 2*rule.small || from-end > step/2 || to <= from {
		return nil
	}
	if !l.scheduler.mayFill() {
		return nil
	}
	if l.cfg.Reserve.takeFetched(to-from) != nil {
		l.mu.Lock()
		l.mu.syncSizes.count = 0 // so that it does not ask again at once
		l.mu.Unlock()
		return nil
	}
	seg.filled.Store(to)
	for from < to {
		piece := zeros[:min(to-from, int64(len(zeros))-from%int64(len(zeros)))]
		n, err := l.recordsFile(seg).WriteAt(piece, from)
		if err == nil && n < len(piece) {
			err = io.ErrShortWrite
		}
		if err != nil {
			return fmt.Errorf("write zeros ahead: %w", err)
		}
		from += int64(n)
	}
	return nil
}

// cutZeros makes the active segment's file end with its last batch, durably. The caller holds
// writeMu and syncMu, and has synced the log.
func (l *Log) cutZeros() error {
	seg, end := l.active(), l.mu.end.pos
	if seg.filled.Load() <= end {
		return nil
	}
	if err := l.cutFile(seg, end); err != nil {
		return l.fail("cut the zeros behind the last batch", err)
	}
	return nil
}

// cutFile makes a segment's file end at pos, durably.
func (l *Log) cutFile(seg *segment, pos int64) error {
	if err := truncateFile(seg.file, pos); err != nil {
		return err
	}
	seg.filled.Store(0)
	return l.syncFile(seg.file, 0)
}

// onlyZeros reports whether the reader has nothing but zeros from its position on.
func (r *batchReader) onlyZeros() (bool, error) {
	for pos := r.pos; pos < r.end; {
		b, err := r.load(pos, int(min(r.end-pos, int64(len(r.win)), int64(len(zeros)))))
		if err != nil {
			return false, err
		}
		if !bytes.Equal(b, zeros[:len(b)]) {
			return false, nil
		}
		pos += int64(len(b))
	}
	return true, nil
}

// Zeros double what a log writes. That costs more than it saves if syncs wait for the disk to
// write the bytes. They do not if they have few bytes, or are quick all the same.
const (
	fewBytes  = 64 << 10
	quickSync = 4 * time.Millisecond
)

// diskLoad is what the syncs of a file system were like.
type diskLoad struct {
	bytes  int64         // of all that ran or waited, on average
	took   time.Duration // on average
	filled bool          // a log has written zeros since the last one ended
}

func (d *diskLoad) add(bytes int64, took time.Duration) {
	d.bytes += (bytes - d.bytes) / 8
	d.took += (took - d.took) / 8
	d.filled = false
}

// mayFill reports whether a log may write zeros now. Only one may until a sync has ended. Otherwise
// the partitions of a topic, which grow alike, would make one sync very long.
func (s *SyncScheduler) mayFill() bool {
	if !s.inPlace() {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	d := &s.mu.load
	if d.filled || d.bytes > mostGathered || d.bytes > fewBytes && d.took > quickSync {
		return false
	}
	d.filled = true
	return true
}

// writesInPlace reports whether the file system overwrites blocks where they are. Others look for
// new blocks each time, and zeros save nothing.
func (s *SyncScheduler) writesInPlace() bool {
	if s.cfg.FS == nil {
		return false
	}
	at, err := s.cfg.FS.Volume(s.cfg.Dir)
	return err == nil && at.InPlace
}
