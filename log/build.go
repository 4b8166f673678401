package log

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/protocol/record"
)

// Builder makes a new log of batches that have their offsets and leader epochs already, such as those of a
// backup. Their segments are settled, so the log has no entries. The same calls give the same indexes and
// terms on every node. After an error or a crash, remove the directory and begin again.
type Builder struct {
	cfg   Config
	dir   string
	state *journalState
	index *indexer // of the segment that is being written; nil: none is
	at    point    // behind the last batch
}

// NewBuilder begins a log in an empty directory, which it creates. Call Close after an error.
func NewBuilder(dir string, cfg Config) (*Builder, error) {
	// Raft takes the entries 1 and 2 for those of a group that was just founded.
	b := &Builder{cfg: cfg.withDefaults(), dir: dir, at: point{index: 2, term: 1}}
	return b, makeDir(b.cfg.FS, dir)
}

// Begin ends the segment before, and begins one with the base offset and the kind of s.
func (b *Builder) Begin(s PinnedSegment) error {
	start := segmentStart{base: s.BaseOffset, firstIndex: b.at.index + 1, termBefore: b.at.term}
	if s.Compacted {
		start.gen, start.modified = 1, s.ModifiedMillis
	}
	if b.state == nil {
		b.state = newJournalState(journalHeader{generation: 1, first: start})
	} else {
		start.firstIndex = max(start.firstIndex, b.index.seg.firstIndex+1) // an empty segment takes an index too
		if err := b.seal(start); err != nil {
			return err
		}
		b.state.segs = append(b.state.segs, start)
	}
	seg, err := createSegment(b.cfg.FS, b.dir, start, b.cfg.Now())
	if err != nil {
		return err
	}
	b.index = &indexer{seg: seg, interval: int64(b.cfg.Limits.IndexIntervalBytes), flushAt: b.cfg.indexFlush}
	b.at = seg.start()
	return nil
}

// Append adds whole batches to the segment. It checks their offsets and epochs, and not their CRCs.
func (b *Builder) Append(batches []byte) error {
	if _, err := b.index.seg.file.WriteAt(batches, b.at.pos); err != nil {
		return fmt.Errorf("write segment: %w", err)
	}
	for len(batches) > 0 {
		h, err := record.ParseHeader(batches)
		if err != nil {
			return err
		}
		if h.Bytes() > len(batches) {
			return fmt.Errorf("the batch at offset %d is cut short", h.BaseOffset)
		}
		if err := b.note(&h); err != nil {
			return err
		}
		batches = batches[h.Bytes():]
	}
	return nil
}

// note adds a batch to the index, and its epoch to the journal.
func (b *Builder) note(h *record.Header) error {
	if err := b.skipTo(h.BaseOffset); err != nil {
		return err
	}
	if int64(h.LeaderEpoch) < int64(b.at.term) {
		return fmt.Errorf("the batch at offset %d has leader epoch %d, after %d", h.BaseOffset, h.LeaderEpoch, b.at.term)
	}
	if term := uint64(h.LeaderEpoch); term != b.at.term {
		b.state.addTerm(&journalRecord{index: b.at.index + 1, term: term, offset: h.BaseOffset}, true)
	}
	if seg := b.index.seg; seg.holes() {
		seg.sum, seg.bytes = headSum(seg.sum, h), seg.bytes+int64(h.Bytes())
	}
	return b.index.batch(&b.at, h)
}

// skipTo moves to the offset of the next batch or segment.
func (b *Builder) skipTo(offset int64) error {
	if offset < b.at.offset || offset > b.at.offset && !b.index.seg.holes() {
		return fmt.Errorf("the log goes on at offset %d, expected %d", offset, b.at.offset)
	}
	b.at.offset = offset
	return nil
}

// seal ends the segment's index, and syncs both files.
func (b *Builder) seal(next segmentStart) error {
	defer b.Close()
	if err := b.skipTo(next.base); err != nil {
		return err
	}
	seg := b.index.seg
	footer, ok := seg.entryAt(&b.at, next.firstIndex, footerEpoch)
	if !ok || next.base == seg.base {
		return fmt.Errorf("a segment cannot reach from offset %d to %d", seg.base, next.base)
	}
	seg.idx.add(footer)
	b.state.segs[len(b.state.segs)-1] = seg.segmentStart
	return errors.Join(b.index.flush(false), seg.file.Sync(), seg.idx.file.Sync())
}

// Finish ends the log at an offset, durably. It returns the entry that a snapshot has to cover.
func (b *Builder) Finish(endOffset int64) (index, term uint64, err error) {
	defer b.Close()
	if err := b.Begin(PinnedSegment{BaseOffset: endOffset}); err != nil {
		return 0, 0, err
	}
	b.state.settled = len(b.state.segs) - 1
	b.state.header.bytes = b.state.liveBytes()
	var journal []byte
	_, err = b.state.encodeLive(nil, func(part []byte) error {
		journal = append(journal, part...)
		return nil
	})
	if err == nil {
		err = vfs.WriteFileAtomic(b.cfg.FS, b.dir, filepath.Join(b.dir, journalName), journal)
	}
	if err == nil {
		err = markClean(b.cfg.FS, b.dir, b.at, b.state.header)
	}
	return b.at.index, b.at.term, err
}

// Close gives up the files.
func (b *Builder) Close() {
	if b.index != nil {
		_ = b.index.seg.release() // all that counts was synced
		b.index = nil
	}
}
