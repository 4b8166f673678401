package sharehub

import (
	"context"
	"errors"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Records that the group has not read yet are counted as ready, which may be wrong: they may be
// delayed, blocked by their key, or transaction markers. So a partition reads ahead when its counts
// are requested. The work is not lost, because later fetches need the same delays and keys.
// A group that follows the log (share.Config.FollowsLog) always reads ahead.

// plainAhead is the largest backlog that a group reads ahead if it needs no keys or headers. Such a
// group can only find transaction markers, which are not worth reading a long backlog.
const plainAhead = 10_000

// ReadAhead starts to read the partition to the end of its log in the background, so that the next
// fetch does not have to wait for that. It does not block.
func (p *Partition) ReadAhead() {
	p.hub.wg.Go(func() { p.withShare(func(*share.Partition) { p.readAhead(plainAhead) }) })
}

// readAhead starts reading ahead to the end of the log. It reads the first part itself, and turn reads the rest. It
// does nothing if the backlog exceeds plain and the group needs no keys or headers. The caller holds mu.
func (p *Partition) readAhead(plain int64) {
	end := p.stableEnd()
	if p.mu.config.ReadsRecords() || end-p.mu.share.End() <= plain {
		p.mu.aheadTo = end
		p.readOn()
	}
}

// follow starts reading ahead if the group follows the log and is behind it. The caller holds mu.
func (p *Partition) follow() {
	if !p.mu.config.FollowsLog() || p.mu.aheadTo != 0 {
		return
	}
	end := p.stableEnd()
	if first, _, _ := p.mu.share.NextUnseen(); first < end && end != p.mu.stuckAt {
		p.mu.aheadTo = end
	}
}

// catchUp reads the newest records for a group that follows the log, so that a record counts as soon
// as its producer is answered. A longer backlog is left to turn. The caller holds mu.
func (p *Partition) catchUp() {
	if p.follow(); p.mu.aheadTo == 0 || !p.mu.config.FollowsLog() {
		return
	}
	p.mu.aheadTo = p.stableEnd()
	for left := scanBytes; left > 0 && p.mu.aheadTo != 0 && p.unread() <= mostSeen; left -= fewBytes {
		p.readOn()
	}
}

// readOn reads the next part ahead, if reading ahead is under way. The caller holds mu.
func (p *Partition) readOn() {
	if p.mu.aheadTo == 0 {
		return
	}
	first, last, ok := p.mu.share.NextUnseen()
	if !ok {
		return // reading ahead continues after the next write
	}
	if first < p.mu.aheadTo {
		k := scanPool.Get().(*logScan)
		defer scanPool.Put(k)
		records, err := p.read(k, first, last, &Fetch{MaxBytes: fewBytes, Limits: share.Limits{MaxRecords: mostSeen}}, true)
		if errors.Is(err, errLogStart) || downloadOf(err) != nil {
			return
		}
		if records.Release(); err == nil && k.reading.To > first { // an error ends reading ahead; the next fetch reports it
			p.mu.share.See(p.hub.now(), k.reading)
			if first, _, _ = p.mu.share.NextUnseen(); first < p.mu.aheadTo {
				return
			}
		} else {
			p.mu.stuckAt = p.stableEnd()
		}
	}
	p.endAhead()
}

// endAhead ends reading ahead and wakes the callers of awaitAhead. The caller holds mu.
func (p *Partition) endAhead() {
	if p.mu.aheadTo = 0; p.mu.ahead != nil {
		close(p.mu.ahead)
		p.mu.ahead = nil
	}
}

// aheadWait is how long View waits for reading ahead. After that, it reports the rest as Unread.
const aheadWait = 2 * time.Second

// awaitAhead starts reading ahead, and waits up to aheadWait for it to finish.
func (p *Partition) awaitAhead(ctx context.Context, plain int64) {
	ctx, cancel := context.WithTimeout(ctx, aheadWait)
	defer cancel()
	_ = p.awaitClaims(ctx, p.committedEnd) // the rest counts as Unread
	p.mu.Lock()
	if p.usable() == nil {
		p.readAhead(plain)
	}
	if p.mu.aheadTo != 0 && p.mu.ahead == nil {
		p.mu.ahead = make(chan struct{})
	}
	done := p.mu.ahead
	p.unlock()
	if done == nil {
		return
	}
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// stableEnd returns the offset below which the group may get records. The caller holds mu.
func (p *Partition) stableEnd() int64 {
	if p.mu.config.Dedup.Window > 0 {
		return min(p.mu.claims.to, p.committedEnd())
	}
	return p.committedEnd()
}

// committedEnd is like stableEnd, but includes the records that have yet to claim their ids.
func (p *Partition) committedEnd() int64 {
	if l, ok := p.log.(interface{ LastStableOffset() int64 }); ok && p.mu.config.Committed {
		return l.LastStableOffset()
	}
	return p.log.HighWatermark()
}
