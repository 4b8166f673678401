package log

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/protocol/record"
)

// Excerpt is some batches of a log in a file of their own, such as a download. It is read as a log is. Its file is never
// synced, and its index is only in memory.
type Excerpt struct{ l *Log }

// excerptIndexInterval keeps the index at 2 MiB for each GiB.
const excerptIndexInterval = 16 << 10

// NewExcerpt writes batches to a file in dir. The caller has checked them. number is above 0, and tells the file from all others there.
func NewExcerpt(fsys vfs.FS, dir string, number uint64, batches []byte) (*Excerpt, error) {
	first, err := record.ParseHeader(batches)
	if err != nil {
		return nil, err
	}
	seg, err := createSegment(fsys, dir, segmentStart{base: first.BaseOffset, firstIndex: 1, compacted: compacted{gen: number}}, time.Time{})
	if err != nil {
		return nil, err
	}
	e, at := &Excerpt{&Log{fs: fsys}}, seg.start()
	e.l.mu.segs = []*segment{seg}
	err = EachBatch(batches, func(h *record.Header, _ []byte) error {
		at.offset = h.BaseOffset
		seg.index(&at, at.index+1, h, excerptIndexInterval)
		at.advance(h)
		return nil
	})
	if err == nil {
		_, err = seg.file.WriteAt(batches, 0)
	}
	if err != nil {
		return nil, errors.Join(err, e.Remove())
	}
	seg.size, seg.endOffset, seg.maxTime, seg.maxTimeOffset = at.pos, at.offset, at.maxTime, at.maxTimeOffset
	e.l.mu.end = at
	return e, nil
}

// Read is [Log.Read], or with again [Log.ReadAgain]. An offset before the first batch stands for that batch.
func (e *Excerpt) Read(offset, maxOffset int64, maxBytes int, minOne, again bool) (Range, error) {
	return e.l.readChecked(max(offset, e.l.StartOffset()), maxOffset, maxBytes, minOne, again)
}

// OffsetForTimestamp is [Log.OffsetForTimestamp].
func (e *Excerpt) OffsetForTimestamp(ctx context.Context, ts, minOffset, maxOffset int64) (TimestampOffset, bool, error) {
	return e.l.OffsetForTimestamp(ctx, ts, minOffset, maxOffset)
}

// MaxTimestamp is [Log.MaxTimestamp].
func (e *Excerpt) MaxTimestamp(ctx context.Context, minOffset, maxOffset int64) (TimestampOffset, bool, error) {
	return e.l.MaxTimestamp(ctx, minOffset, maxOffset)
}

// Remove removes the file. Call it once. Ranges stay valid until their release, and later reads get ErrClosed.
func (e *Excerpt) Remove() error {
	e.l.mu.Lock()
	e.l.mu.closed = true
	seg := e.l.mu.segs[0]
	e.l.mu.Unlock()
	return errors.Join(seg.release(), e.l.fs.Remove(seg.path))
}

// LargestTimestamp returns the time by which look-ups and retention judge a batch, or −1.
func LargestTimestamp(h *record.Header) int64 { return batchTime(h) }

// EachBatch calls visit for each batch in data, until it returns an error.
func EachBatch(data []byte, visit func(h *record.Header, batch []byte) error) (err error) {
	var h record.Header
	for len(data) > 0 {
		if h, err = record.ParseHeader(data); err != nil {
			return err
		}
		if h.Bytes() > len(data) {
			return fmt.Errorf("the batch at offset %d is cut short", h.BaseOffset)
		}
		if err := visit(&h, data[:h.Bytes()]); err != nil {
			return err
		}
		data = data[h.Bytes():]
	}
	return nil
}
