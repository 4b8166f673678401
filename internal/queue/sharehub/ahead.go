package sharehub

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Records that the group has not read yet are counted as ready, which may be wrong: they may be
// delayed, blocked by their key, or transaction markers. So a partition reads ahead when its counts
// are requested. The work is not lost, because later fetches need the same delays and keys.

// plainAhead is the largest backlog that a group without delays and ordering reads ahead. Such a
// group can only find transaction markers, which are not worth reading a long backlog.
const plainAhead = 10_000

// ReadAhead starts to read the partition to the end of its log in the background, so that the next
// fetch does not have to wait for that. It does not block.
func (p *Partition) ReadAhead() {
	p.hub.wg.Go(func() { p.withShare(func(*share.Partition) { p.readAhead() }) })
}

// readAhead starts reading ahead to the end of the log. It reads the first part itself, and turn
// reads the others. The caller holds mu.
func (p *Partition) readAhead() {
	end := p.stableEnd()
	if cfg := &p.mu.config; cfg.Later || cfg.Ordered || end-p.mu.share.End() <= plainAhead {
		p.mu.aheadTo = end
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
		if err == errLogStart {
			return
		}
		if records.Release(); err == nil && k.reading.To > first { // an error ends reading ahead; the next fetch reports it
			p.mu.share.See(p.hub.now(), k.reading)
			if first, _, _ = p.mu.share.NextUnseen(); first < p.mu.aheadTo {
				return
			}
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
func (p *Partition) awaitAhead(ctx context.Context) {
	p.mu.Lock()
	if p.usable() == nil {
		p.readAhead()
	}
	if p.mu.aheadTo != 0 && p.mu.ahead == nil {
		p.mu.ahead = make(chan struct{})
	}
	done := p.mu.ahead
	p.unlock()
	if done == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, aheadWait)
	defer cancel()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// stableEnd returns the offset below which the group may get records. The caller holds mu.
func (p *Partition) stableEnd() int64 {
	if l, ok := p.log.(interface{ LastStableOffset() int64 }); ok && p.mu.config.Committed {
		return l.LastStableOffset()
	}
	return p.log.HighWatermark()
}
