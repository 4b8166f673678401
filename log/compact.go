package log

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync/atomic"

	"github.com/fanfold/fanfold/protocol/record"
)

// CompactOptions say how a compaction works.
type CompactOptions struct {
	// UpTo is the offset up to which the log is compacted: only settled segments that end
	// at or below it.
	UpTo int64

	// DeleteRetention is how long tombstones stay after they were first compacted, in
	// milliseconds (delete.retention.ms).
	DeleteRetention int64

	// MapBytes bounds the memory for the keys; zero means 128 MiB.
	MapBytes int64

	// MapTaken, if not nil, gets how much of that memory is in use, and zero when the
	// compaction is over.
	MapTaken *atomic.Int64

	// MapLoad is the share of that memory that may be used; zero means 0.9.
	MapLoad float64

	// BufferBytes is how much is read or written at once; zero means 256 KiB. A larger
	// batch is read as a whole.
	BufferBytes int

	// MaxDecompressedBytes is the most that a batch may decompress to; zero means 64 MiB.
	// Larger batches stay as they are. Only a part of a batch is in memory at a time.
	MaxDecompressedBytes int

	// Aborted reports whether a record of a transaction belongs to one that was aborted. All
	// transactions with records below UpTo are committed or aborted. If it is nil, all are
	// committed.
	Aborted func(producerID, offset int64) bool

	// Pace, if not nil, is called before that many bytes are read or written. It may
	// wait. If it returns an error, the compaction ends.
	Pace func(ctx context.Context, bytes int) error
}

func (o CompactOptions) withDefaults() CompactOptions {
	if o.MapBytes <= 0 {
		o.MapBytes = 128 << 20
	}
	if o.MapTaken == nil {
		o.MapTaken = new(atomic.Int64)
	}
	if o.MapLoad <= 0 || o.MapLoad > 1 {
		o.MapLoad = 0.9
	}
	o.BufferBytes = max(o.BufferBytes, record.HeaderBytes)
	if o.BufferBytes == record.HeaderBytes {
		o.BufferBytes = bodyWindow
	}
	if o.Aborted == nil {
		o.Aborted = func(int64, int64) bool { return false }
	}
	if o.Pace == nil {
		o.Pace = func(ctx context.Context, _ int) error { return ctx.Err() }
	}
	return o
}

// CompactStats says what a pass did, also one that ended early.
type CompactStats struct {
	From, To     int64 // the records from From on and below To were compared with all before them
	ReadBytes    int64
	WrittenBytes int64
	Records      int64 // that the segments held
	Removed      int64 // of them
	Segments     int   // that were replaced
	Into         int   // how many took their place
	MapFill      float64
	Opaque       int64 // batches that could not be decoded, and stay
}

// Compact makes one pass over the settled segments. It removes records that have a newer
// one with the same key there, records of aborted transactions, and tombstones and
// transaction markers whose time is over. Offsets stay as they are.
//
// A pass begins where the one before it ended. If there are more keys than fit into
// memory, it covers a part, and stats.To says up to where. Readers and writers wait only
// for the moment in which files are replaced.
//
// Damage is a *CorruptionError. An error takes nothing from the log: segments that were
// not replaced by then stay as they are.
func (l *Log) Compact(ctx context.Context, opts CompactOptions) (stats CompactStats, err error) {
	ctx, leave, err := l.compaction.enter(ctx)
	if err != nil {
		return stats, err
	}
	defer leave()
	c, err := l.newCompactor(ctx, opts.withDefaults())
	if err != nil || len(c.segs) == 0 {
		return stats, err
	}
	defer c.release()
	err = c.run()
	if err != nil {
		err = fmt.Errorf("compact log: %w", err)
	}
	return c.stats, err
}

// compactor is one pass.
type compactor struct {
	l     *Log
	ctx   context.Context
	opts  CompactOptions
	stats CompactStats
	now   int64 // milliseconds

	state journalState
	segs  []*segment   // each with a reference
	next  segmentStart // behind the last of segs
	keys  *offsetMap
	last  int64 // newest offset that was compared

	records record.Compactor
	window  []byte
	batch   []byte // one that is larger than the window
	made    []byte // one that was written anew
}

// newCompactor takes the segments to compact. There are none if nothing is dirty.
func (l *Log) newCompactor(ctx context.Context, opts CompactOptions) (*compactor, error) {
	c := &compactor{l: l, ctx: ctx, opts: opts, now: l.cfg.Now().UnixMilli()}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.usable(); err != nil {
		return nil, err
	}
	c.state = *l.mu.state
	n := 0
	for n < c.state.settled && l.mu.segs[n].endOffset <= opts.UpTo {
		n++
	}
	from := max(c.state.cleaned, c.state.segs[0].base)
	if n == 0 || l.mu.segs[n-1].endOffset <= from {
		return c, nil
	}
	c.stats.From, c.stats.To = from, from
	c.last = from - 1
	c.next = c.state.segs[n]
	c.segs = l.mu.segs[:n:n]
	for _, s := range c.segs {
		s.acquire()
	}
	return c, nil
}

func (c *compactor) release() {
	for _, s := range c.segs {
		_ = s.release() // it was read only
	}
}

func (c *compactor) run() error {
	c.window = make([]byte, c.opts.BufferBytes)
	c.records.Limits.MaxDecompressedBytes = c.opts.MaxDecompressedBytes
	c.keys = newOffsetMap(c.opts.MapBytes, c.opts.MapLoad, c.opts.MapTaken)
	defer c.opts.MapTaken.Store(0)
	if err := c.gather(); err != nil {
		return err
	}
	c.stats.MapFill = c.keys.fill()
	for i := c.dropped(); i < len(c.segs) && c.segs[i].base <= c.last; {
		n := c.groupFrom(i)
		err := c.rewrite(i, n)
		if gone := c.dropped(); errors.Is(err, errDropped) && gone > i {
			i = gone // of the group there may be some left
			continue
		}
		if err != nil {
			return err
		}
		i += n
	}
	if err := c.l.setCleaned(c.last + 1); err != nil {
		return err
	}
	c.stats.To = c.last + 1
	return nil
}

// dropped is how many of the segments retention took meanwhile.
func (c *compactor) dropped() int {
	start, n := c.l.StartOffset(), 0
	for n < len(c.segs) && c.segs[n].endOffset <= start {
		n++
	}
	return n
}

// startAfter returns the offset at which segment i ends.
func (c *compactor) startAfter(i int) segmentStart {
	if i+1 < len(c.segs) {
		return c.segs[i+1].segmentStart
	}
	return c.next
}

// errStop ends a walk before its end.
var errStop = errors.New("stop")

// gather fills the map with keys, from the offset that the last pass came to, until the map is
// full.
func (c *compactor) gather() error {
	for i, seg := range c.segs {
		if seg.endOffset <= c.stats.From {
			continue
		}
		err := c.walk(seg, c.gatherBatch)
		if errors.Is(err, errStop) {
			return nil
		}
		if err != nil {
			return err
		}
		c.last = c.startAfter(i).base - 1
	}
	return nil
}

// gatherBatch takes a batch's keys; errStop says that there was no room for all
// of them.
func (c *compactor) gatherBatch(h *record.Header, b []byte) error {
	if h.LastOffset() < c.stats.From {
		return nil
	}
	if h.Records == 0 || h.IsControl() || c.aborted(h) {
		c.last = h.LastOffset()
		return nil
	}
	before, full := c.last, false
	err := record.Scan(b, c.records.Limits, func(r *record.Record) bool {
		offset := h.RecordOffset(r)
		if offset < c.stats.From {
			return true
		}
		if r.Key != nil && !c.keys.put(hashKey(r.Key), offset) {
			full = true
			return false
		}
		c.last = offset
		return true
	})
	switch {
	case err != nil && before >= c.stats.From:
		// Its keys may be in the map already: the pass ends before it. What the
		// map says beyond the end does not count.
		c.last = before
		return errStop
	case err != nil:
		// It is the first: it stays, and the pass begins behind it.
		c.keys.reset()
		c.last = h.LastOffset()
		return nil
	case full:
		return errStop
	}
	c.last = h.LastOffset()
	return nil
}

// aborted reports whether a batch is part of a transaction that was aborted.
func (c *compactor) aborted(h *record.Header) bool {
	return h.IsTransactional() && !h.IsControl() && c.opts.Aborted(h.ProducerID, h.BaseOffset)
}

// walk reads the batches of a segment, checks them, and calls visit for each;
// the bytes are valid during the call.
func (c *compactor) walk(seg *segment, visit func(h *record.Header, b []byte) error) error {
	r := newBatchReader(seg.file, 0, seg.size, c.window)
	m := mergeFrom(&c.state, seg.start())
	for {
		h, err := r.header()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = m.check(&h)
		}
		var b []byte
		if err == nil {
			b, err = c.read(r, &h)
		}
		if err != nil {
			return corruptIf(err, seg.path, r.pos, m.offset)
		}
		if err := visit(&h, b); err != nil {
			return err
		}
		m.pass(&h)
		r.skip(&h)
	}
	if m.holes && m.sum != m.wantSum {
		return &CorruptionError{File: seg.path, Pos: -1, Offset: seg.base, Cause: errWrongBatches}
	}
	if m.offset > seg.endOffset || m.offset < seg.endOffset && !m.holes {
		return &CorruptionError{File: seg.path, Pos: r.pos, Offset: m.offset, Cause: fmt.Errorf(
			"segment ends at offset %d, the next begins at offset %d", m.offset, seg.endOffset)}
	}
	return nil
}

// read reads the batch at r and checks its CRC.
func (c *compactor) read(r *batchReader, h *record.Header) ([]byte, error) {
	n := h.Bytes()
	if err := c.opts.Pace(c.ctx, n); err != nil {
		return nil, err
	}
	if err := c.ctx.Err(); err != nil {
		return nil, err
	}
	c.stats.ReadBytes += int64(n)
	var b []byte
	var err error
	if n <= len(r.win) {
		b, err = r.load(r.pos, n)
	} else {
		if cap(c.batch) < n {
			c.batch = make([]byte, n)
		}
		b = c.batch[:n]
		_, err = readFull(r.file, b, r.pos)
	}
	if err != nil {
		return nil, err
	}
	if err := record.CheckCRC(b); err != nil {
		return nil, &errViolation{err}
	}
	return b, nil
}

// groupFrom is how many segments from i on become one: as many as together are
// not larger than a segment may be.
func (c *compactor) groupFrom(i int) int {
	c.l.mu.Lock()
	limit := min(c.l.mu.limits.SegmentBytes, maxRelative)
	c.l.mu.Unlock()
	first, bytes, n := c.segs[i], c.segs[i].size, 1
	for ; i+n < len(c.segs) && c.segs[i+n].base <= c.last; n++ {
		bytes += c.segs[i+n].size
		if bytes > limit || !first.reaches(c.startAfter(i+n)) {
			break
		}
	}
	return n
}

// reaches reports whether a segment's index could count the offsets and entries up to another start.
func (s segmentStart) reaches(behind segmentStart) bool {
	return behind.base-s.base <= maxRelative && behind.firstIndex-s.firstIndex <= maxRelative
}

// keepsHeader reports whether a batch stays although it has lost all its records. This is so for
// the last batch of all, so that readers come to the end of the log. Producers' state is not read
// from settled batches.
func (c *compactor) keepsHeader(h *record.Header) bool { return h.NextOffset() == c.next.base }

// horizon is when tombstones that are compacted now may go.
func (c *compactor) horizon() int64 {
	return c.now + min(max(c.opts.DeleteRetention, 0), math.MaxInt64-c.now)
}

// verdict says what happens to a batch: it stays, is replaced or is removed.
func (c *compactor) verdict(h *record.Header, b []byte) (out []byte, keep bool, err error) {
	due := h.HasDeleteHorizon() && c.now >= h.BaseTimestamp
	switch {
	case h.BaseOffset > c.last:
		return b, true, nil
	case h.Records == 0, due && h.IsControl():
		return b, c.keepsHeader(h), nil
	case c.aborted(h):
		c.stats.Records += int64(h.Records)
		c.stats.Removed += int64(h.Records)
		return c.emptied(h)
	}
	var done record.Compacted
	c.made, done, err = c.records.Compact(c.made[:0], b, c.horizon(), func(r *record.Record) bool {
		offset := h.RecordOffset(r)
		switch {
		case offset > c.last, h.IsControl():
			return true
		case r.Key == nil:
			return false
		case r.Value == nil && due:
			return false
		}
		newest := c.keys.get(hashKey(r.Key))
		return newest <= offset || newest > c.last
	})
	var undecoded *record.Error
	if errors.As(err, &undecoded) {
		c.stats.Opaque++
		return b, true, nil
	}
	if err != nil {
		return nil, false, err
	}
	c.stats.Records += int64(done.Records)
	c.stats.Removed += int64(done.Records - done.Kept)
	switch {
	case done.Kept == 0:
		return c.emptied(h)
	case !done.Changed && !(h.IsTransactional() && !h.IsControl()):
		return b, true, nil
	case !done.Changed:
		c.made = append(c.made[:0], b...)
	}
	if !h.IsControl() {
		record.SetCommitted(c.made)
	}
	return c.made, true, nil
}

// emptied returns the rest of a batch that has lost all its records.
func (c *compactor) emptied(h *record.Header) (out []byte, keep bool, err error) {
	if !c.keepsHeader(h) {
		return nil, false, nil
	}
	c.made = record.AppendEmpty(c.made[:0], *h)
	return c.made, true, nil
}
