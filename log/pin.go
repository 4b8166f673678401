package log

import (
	"slices"
	"sort"
)

// Pin is the segments that a log had at one moment. They can be read until Release, also after retention,
// compaction or the deletion of the log has removed them. Their disk space is not free until then.
type Pin struct {
	l    *Log
	segs []snapshot
}

// PinnedSegment describes a segment of a Pin.
type PinnedSegment struct {
	BaseOffset, EndOffset, Bytes int64
	// Compacted says that offsets may be missing. Sum then tells the segment from other compacted ones with
	// these offsets, and ModifiedMillis is when its newest part was written.
	Compacted      bool
	Sum            uint32
	ModifiedMillis int64
}

// Pin keeps the present segments. It reads no file.
func (l *Log) Pin() (*Pin, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.closed {
		return nil, ErrClosed
	}
	l.pins.Add(1)
	p := &Pin{l: l, segs: make([]snapshot, len(l.mu.segs))}
	for i := range p.segs {
		p.segs[i] = l.snap(i)
	}
	return p, nil
}

// Pinned reports whether a Pin is not released yet.
func (l *Log) Pinned() bool { return l.pins.Load() > 0 }

// Segments returns the segments in the order of their offsets.
func (p *Pin) Segments() []PinnedSegment {
	all := make([]PinnedSegment, len(p.segs))
	for i, s := range p.segs {
		all[i] = PinnedSegment{
			BaseOffset: s.seg.base, EndOffset: s.endOffset, Bytes: s.size,
			Compacted: s.seg.holes(), Sum: s.seg.sum, ModifiedMillis: s.seg.compacted.modified,
		}
	}
	return all
}

// Read is like [Log.Read] with minOne, but stays in the segment that has offset. All records below maxOffset must
// have been committed when the log was pinned.
func (p *Pin) Read(offset, maxOffset int64, maxBytes int) (Range, error) {
	i := sort.Search(len(p.segs), func(i int) bool { return p.segs[i].endOffset > offset })
	if i == len(p.segs) || offset < p.segs[i].seg.base || offset >= maxOffset {
		return Range{}, ErrOffsetOutOfRange
	}
	f := finder{l: p.l, snapshot: p.segs[i]}
	if !f.seg.reacquire() {
		return Range{}, ErrClosed
	}
	defer f.done()
	start := place{base: f.seg.base, offset: offset}
	end := place{base: f.seg.base, offset: min(maxOffset, f.endOffset), pos: f.size}
	r, err := f.find(start, false, end, maxOffset >= f.endOffset, maxBytes, true, false)
	if err != nil || r.n == 0 {
		_ = f.seg.release() // it was only read
		return Range{}, err
	}
	return r, nil
}

// KeepsRemoved reports whether the Pin has a segment that the log no longer has.
func (p *Pin) KeepsRemoved() bool {
	p.l.mu.Lock()
	defer p.l.mu.Unlock()
	return p.l.mu.closed || slices.ContainsFunc(p.segs, func(s snapshot) bool {
		return p.l.mu.segs[p.l.segmentFor(s.seg.base)] != s.seg
	})
}

// Release lets the files go. Call it once. Ranges that were read stay valid.
func (p *Pin) Release() {
	p.l.pins.Add(-1)
	for _, s := range p.segs {
		_ = s.seg.release() // it was only read
	}
}
