package log

import (
	"errors"
	"io"
	"math"
	"slices"
)

// intact knows which parts of a segment's file are good: those that this process wrote or
// recovered, and those that readers have got. Bytes can change on the disk at any time. So if
// somebody asks for the same part twice, it is checked again (ReadAgain). Scrub checks
// everything.
type intact struct {
	parts []filePart // in order, with bytes between them
	bad   int64      // where damage was found; 0: nowhere, or at the start, where it is found again
}

type filePart struct{ from, to int64 }

// mostParts limits how many parts of a segment are remembered. Few are enough, because readers go
// through it in order.
const mostParts = 16

// has reports whether the bytes of part are known to be good.
func (i *intact) has(part filePart) bool {
	if i.bad > 0 && part.to > i.bad {
		return false
	}
	return slices.ContainsFunc(i.parts, func(p filePart) bool { return p.from <= part.from && part.to <= p.to })
}

// add notes that the bytes of part are good.
func (i *intact) add(part filePart) {
	kept := make([]filePart, 0, len(i.parts)+1)
	for _, p := range i.parts {
		if p.to < part.from || part.to < p.from {
			kept = append(kept, p)
			continue
		}
		part = filePart{min(p.from, part.from), max(p.to, part.to)}
	}
	at, _ := slices.BinarySearchFunc(kept, part, func(a, b filePart) int { return int(min(max(a.from-b.from, -1), 1)) })
	i.parts = slices.Insert(kept, at, part)
	if len(i.parts) > mostParts {
		i.parts = i.parts[1:] // what is read again is checked again
	}
}

// written notes that all bytes from a position on are this process's own.
func (i *intact) written(from int64) { i.add(filePart{from, math.MaxInt64}) }

// intactPart checks the batches of r, unless they are known to be good. The first one must have
// the offset base. It cuts r before the first batch that is not good. If that is the very first
// one, it returns an error.
func (f *finder) intactPart(r Range, base int64, again bool) (Range, error) {
	part := filePart{r.pos, r.pos + int64(r.n)}
	f.l.mu.Lock()
	known := !again && f.seg.intact.has(part)
	f.l.mu.Unlock()
	if known || r.n == 0 {
		return r, nil
	}
	buf := bodyBuffers.Get().(*[bodyWindow]byte)
	defer bodyBuffers.Put(buf)
	br := newBatchReader(f.seg.file, part.from, part.to, buf[:])
	at := base
	for {
		h, err := br.header()
		if errors.Is(err, io.EOF) {
			break
		}
		if err == nil {
			err = f.follows(at, h.BaseOffset)
		}
		if err == nil {
			err = br.checkCRC(&h)
		}
		if err != nil && br.pos == part.from {
			return Range{}, f.damaged(err, br.pos, at)
		}
		if err != nil {
			_ = f.damaged(err, br.pos, at) // whoever reads on from there is told
			r.n, r.end = int(br.pos-part.from), at
			break
		}
		br.skip(&h)
		at = h.NextOffset()
	}
	f.l.mu.Lock()
	defer f.l.mu.Unlock()
	if f.l.mu.cuts == f.cuts && r.n > 0 {
		f.seg.intact.add(filePart{part.from, part.from + int64(r.n)})
	}
	return r, nil
}

// damaged returns err for a position. If it is damage, its place is remembered.
func (f *finder) damaged(err error, pos, offset int64) error {
	err = corruptIf(err, f.seg.path, pos, offset)
	var damage *CorruptionError
	if errors.As(err, &damage) {
		f.l.mu.Lock()
		defer f.l.mu.Unlock()
		if f.l.mu.cuts == f.cuts && (f.seg.intact.bad == 0 || pos < f.seg.intact.bad) {
			f.seg.intact.bad = pos
		}
	}
	return err
}
