package share

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/spill"
)

// The length of a partition is the number of its available records, including delayed and blocked ones. Locked
// records do not count. At the limit, the caller either refuses new records or calls Trim.

// Length limits the records that wait. With its zero value there is no limit.
type Length struct {
	On         bool
	Records    int64 // NoLimit: any number
	Bytes      int64 // the total size of their values, or NoLimit
	DropOldest bool  // Trim removes the oldest records beyond the limit
}

// NoLimit, in a Length, allows any number.
const NoLimit = math.MaxInt64

// CountsBytes reports whether the sizes of records are needed.
func (l Length) CountsBytes() bool { return l.On && l.Bytes != NoLimit }

// Part returns one partition's share of a topic's limits.
func (l Length) Part(partition, partitions int64) Length {
	part := func(limit int64) int64 {
		if limit == NoLimit {
			return limit
		}
		return setting.PartOfLimit(limit, partition, partitions)
	}
	l.Records, l.Bytes = part(l.Records), part(l.Bytes)
	return l
}

// Sized is a record with the size of its value.
type Sized struct{ Offset, Bytes int64 }

// length is the state that is needed to enforce Config.Length.
type length struct {
	sizes  *spill.Set // (offset, bytes) of the available and the locked records that were seen; nil: bytes are not counted
	bytes  int64      // the total size of the available records in sizes
	oldest int64      // no record below this offset can be trimmed
}

// configureLength begins or ends keeping track of the length.
func (p *Partition) configureLength(before Length) {
	now := p.cfg.Length
	if now.On == before.On && now.CountsBytes() == before.CountsBytes() {
		return
	}
	if p.length = nil; !now.On {
		return
	}
	if p.length = new(length); now.CountsBytes() {
		p.length.sizes = spill.NewSet(p.pages)
	}
	p.unseen.add(p.start, p.end-1)
}

// seeSizes notes the sizes of the records in s.
func (p *Partition) seeSizes(all []Sized, s span) {
	l := p.length
	if l == nil || l.sizes == nil {
		return
	}
	for _, one := range all {
		if one.Offset < s.first || one.Offset > s.last {
			continue
		}
		status, before := p.at(one.Offset).status, l.sizes.Len()
		if status == Available || status == Acquired {
			l.sizes.Add(spill.Pair{A: one.Offset, B: one.Bytes})
		}
		if status == Available && l.sizes.Len() > before { // a record may be seen twice
			l.bytes += one.Bytes
		}
	}
}

// moved updates the length after a run's status has changed from before.
func (l *length) moved(r *run, before Status) {
	if r.status == Available {
		l.oldest = min(l.oldest, r.first)
	}
	if l.sizes == nil {
		return
	}
	for at, ok := l.sizeFrom(r.first); ok && at.A <= r.last; at, ok = l.sizeFrom(at.A + 1) {
		if before == Available {
			l.bytes -= at.B
		}
		if r.status == Available {
			l.bytes += at.B
		} else if r.status != Acquired {
			l.sizes.Remove(at)
		}
	}
}

// sizeFrom returns the first entry of sizes at an offset or above.
func (l *length) sizeFrom(offset int64) (spill.Pair, bool) {
	return l.sizes.From(spill.Pair{A: offset})
}

// err returns the first error from reading a page. l may be nil.
func (l *length) err() error {
	if l == nil || l.sizes == nil {
		return nil
	}
	return l.sizes.Err()
}

// Length returns how many records below End wait, and the bytes of those that were seen. Bytes are
// counted only if they have a limit.
func (p *Partition) Length() (records, bytes int64) {
	if p.length != nil {
		bytes = p.length.bytes
	}
	return p.counts[Available], bytes
}

// Trim removes the oldest available records that exceed the limit, if Length.DropOldest is set. It skips redriven
// records. It does nothing while records are unseen, because those may turn out not to be jobs, and it stops if
// too many changes are waiting for a write. So call it after each change.
func (p *Partition) Trim(now time.Time) {
	if !p.cfg.Length.DropOldest || !p.tooLong() {
		return
	}
	if p.Tick(now); p.firstUnseen().first < p.end {
		return
	}
	if from := p.cfg.TrimFromMillis; from != 0 && p.wall(p.now).UnixMilli() < from {
		return
	}
	for l := p.length; p.tooLong() && !p.Full(); p.pageOutIfMany() {
		offset := max(l.oldest, p.start)
		r := p.runs.at(offset)
		if r == nil {
			break
		}
		if r.page != nil && r.page.available() > 0 {
			r = p.at(offset)
		}
		last := r.last
		if r.available() && !r.cause.redriven() {
			last = p.lastToTrim(offset, last)
			p.counters.Overflowed += last - offset + 1
			p.remove(r, span{offset, last}, Overflowed, false)
		}
		l.oldest = last + 1
	}
	p.advance()
}

func (p *Partition) tooLong() bool {
	return p.length != nil && (p.counts[Available] > p.cfg.Length.Records || p.length.bytes > p.cfg.Length.Bytes)
}

// lastToTrim returns the last offset, between first and last, that must be removed to bring the length within its limits.
func (p *Partition) lastToTrim(first, last int64) int64 {
	l, end := p.length, first
	if over := p.counts[Available] - p.cfg.Length.Records; over > 0 {
		end += over - 1
	}
	for over, next := l.bytes-p.cfg.Length.Bytes, first; over > 0 && next <= last; {
		at, ok := l.sizeFrom(next)
		if !ok {
			break
		}
		over, next, end = over-at.B, at.A+1, max(end, at.A)
	}
	return min(end, last)
}
