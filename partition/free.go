package partition

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sort"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol"
)

// To free segments is to delete their records although earlier ones stay. It takes two steps, as a move of
// the log start does:
//
//  1. An entry of the log names the offsets. From then on every replica skips them when it is read, and every
//     later leader knows that they are gone.
//  2. Each replica empties its own segments that lie wholly within these offsets (EmptyFreed).

// span is the offsets from one up to, but not including, end. A batch begins at both.
type span struct{ from, end int64 }

// spans ascend, and do not touch each other. A list is replaced, never changed.
type spans []span

// after returns the number of the first span that ends after an offset.
func (all spans) after(offset int64) int {
	return sort.Search(len(all), func(i int) bool { return all[i].end > offset })
}

// around returns the part of a read that is not freed: from its first such offset up to the next freed one.
func (all spans) around(from, end int64) (int64, int64) {
	i := all.after(from)
	if i < len(all) && all[i].from <= from {
		from = all[i].end
		i++
	}
	if i < len(all) {
		end = min(end, all[i].from)
	}
	return from, end
}

// cover reports whether the spans have all offsets of a segment.
func (all spans) cover(s *log.SegmentInfo) bool {
	i := all.after(s.BaseOffset)
	return i < len(all) && all[i].from <= s.BaseOffset && s.EndOffset <= all[i].end
}

// meet reports whether the spans have any offset from first to last.
func (all spans) meet(first, last int64) bool {
	i := all.after(first)
	return i < len(all) && all[i].from <= last
}

// joined returns the offsets of a list in any order as spans. It changes the list.
func joined(list []span) (all spans) {
	slices.SortFunc(list, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	for _, s := range list {
		if n := len(all); n > 0 && s.from <= all[n-1].end {
			all[n-1].end = max(all[n-1].end, s.end)
		} else {
			all = append(all, s)
		}
	}
	return all
}

// encode appends the number of the spans (uint32), and from and end of each (int64).
func (all spans) encode(b []byte) []byte {
	b = binary.BigEndian.AppendUint32(b, uint32(len(all)))
	for _, s := range all {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(s.from)), uint64(s.end))
	}
	return b
}

// decodeSpans reads one or more spans below a high watermark, and returns what follows them.
func decodeSpans(b []byte, hw int64) (all spans, rest []byte, err error) {
	r := binread.Reader{Rest: b, Short: errStateShort}
	before := int64(-1)
	for range r.Bound(uint64(r.Uint32()), 8+8) {
		s := span{int64(r.Uint64()), int64(r.Uint64())}
		if s.from <= before || s.end <= s.from || s.end >= hw {
			return nil, nil, errStateWrong
		}
		all, before = append(all, s), s.end
	}
	if len(all) == 0 {
		return nil, nil, cmp.Or(r.Err, errStateWrong)
	}
	return all, r.Rest, r.Err
}

// FreeableSegments returns the segments that FreeSegments takes. A decided batch follows each, so that
// readers come to the end of the log. A compacted topic has none: if a tombstone were freed, the older
// record with its key would count again.
func (p *Partition) FreeableSegments() []log.SegmentInfo {
	if p.config.Load().Compact {
		return nil
	}
	stable := p.LastStableOffset()
	return slices.DeleteFunc(p.SealedSegments(), func(s log.SegmentInfo) bool { return s.EndOffset >= stable })
}

// FreeSegments deletes the records of some of the FreeableSegments, if this replica still leads in that
// epoch. done gets the result, from any goroutine, and
// must not block. After an error the records may still go. Do not call it again before done was called.
func (p *Partition) FreeSegments(epoch int32, segments []log.SegmentInfo, done func(error)) {
	if err := p.proposeFree(epoch, segments, &pendingStart{done: func(_ int64, err error) { done(err) }}); err != nil {
		done(err)
	}
}

func (p *Partition) proposeFree(epoch int32, segments []log.SegmentInfo, ps *pendingStart) error {
	var list []span
	for _, s := range segments {
		list = append(list, span{s.BaseOffset, s.EndOffset})
	}
	free, cfg := joined(list), p.config.Load()
	if cfg.Compact || cfg.KeepRecords || len(free) == 0 || free[len(free)-1].end >= p.LastStableOffset() {
		return protocol.Errorf(kerr.PolicyViolation, "these segments cannot be freed")
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	term, err := p.writableIn(epoch)
	if err != nil {
		return err
	}
	if err := (*p.group.Load()).Propose(kindFree, free.encode(nil), term, ps); err != nil {
		return protocol.Errorf(kerr.NotLeaderForPartition, "%v", err)
	}
	p.mu.freeing = free
	return nil
}

// applyFree takes a committed entry of that kind. The caller holds mu.
func (p *Partition) applyFree(e log.EntryInfo, request any) {
	if more, _, err := decodeSpans(e.Data, p.run.hw); err == nil {
		p.setFreed(joined(slices.Concat(*p.freed.Load(), more)))
	}
	if ps, ok := request.(*pendingStart); ok {
		p.run.moved = append(p.run.moved, ps)
	}
}

// setFreed replaces the freed offsets, and forgets those below the log start. The caller holds mu.
func (p *Partition) setFreed(all spans) {
	all = all[all.after(p.mu.logStart):]
	p.freed.Store(&all)
}

// Freed reports whether a record from first to last was freed, or is about to be.
func (p *Partition) Freed(first, last int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.freed.Load().meet(first, last) || p.mu.freeing.meet(first, last)
}

// EmptyFreed removes the records of this replica's freed segments from the disk. Segments whose entries
// another replica still needs are left for a later call.
func (p *Partition) EmptyFreed(ctx context.Context) error {
	freed, l, g := *p.freed.Load(), p.log.Load(), p.group.Load()
	if len(freed) == 0 || l == nil || g == nil || p.Offline() != nil {
		return nil //nolint:nilerr // an offline replica has nothing to do, and reports its failure elsewhere
	}
	var due spans
	for _, s := range l.Segments() {
		if !s.Active && s.Bytes > 0 && freed.cover(&s) {
			due = append(due, freed[freed.after(s.BaseOffset)])
		}
	}
	if len(due) == 0 {
		return nil
	}
	if end := due[len(due)-1].end; l.SettledOffset() < end {
		if err := (*g).Settle(ctx, end); err != nil {
			return err
		}
	}
	for _, s := range slices.Compact(due) {
		if err := l.EmptySegments(ctx, s.from, s.end); err != nil {
			(*g).CheckLog()
			return err
		}
	}
	return nil
}
