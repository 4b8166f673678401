package sharehub

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Records that the group has not read yet count as ready. Some are not: they are for a later time,
// wait for their key, or are no jobs at all, like the markers of transactions. So a partition reads
// ahead when somebody asks for its counts. Workers do not have to read these records again to learn
// their times and keys.

// plainAhead is up to how many unread records a group without delays and order reads ahead. It can
// only find markers among them, and these are not worth reading a long backlog.
const plainAhead = 10_000

// ReadAhead has a partition read up to the end of its log in the background, so that the next worker
// does not have to wait for that. It does not block.
func (p *Partition) ReadAhead() {
	p.hub.wg.Go(func() { p.withShare(func(*share.Partition) { p.readAhead() }) })
}

// readAhead begins to read up to the end of the log. It reads the first part itself. The caller
// holds mu.
func (p *Partition) readAhead() {
	end := p.stableEnd()
	if cfg := &p.mu.config; cfg.Later || cfg.Ordered || end-p.mu.share.End() <= plainAhead {
		p.mu.aheadTo = end
		p.readOn()
	}
}

// readOn reads the next part, if there is one. The caller holds mu.
func (p *Partition) readOn() {
	if p.mu.aheadTo == 0 {
		return
	}
	first, last, ok := p.mu.share.NextUnseen()
	if !ok {
		return // it goes on after the next write
	}
	if first < p.mu.aheadTo {
		k := lookPool.Get().(*look)
		defer lookPool.Put(k)
		records, err := p.read(k, first, last, &Fetch{MaxBytes: fewBytes, Limits: share.Limits{MaxRecords: mostSeen}}, true)
		if err == errLogStart {
			return
		}
		if records.Release(); err == nil && k.reading.To > first { // an error is for the workers to see
			p.mu.share.See(p.hub.now(), k.reading)
			if first, _, _ = p.mu.share.NextUnseen(); first < p.mu.aheadTo {
				return
			}
		}
	}
	p.endAhead()
}

// endAhead tells those who wait that reading ahead is over. The caller holds mu.
func (p *Partition) endAhead() {
	if p.mu.aheadTo = 0; p.mu.ahead != nil {
		close(p.mu.ahead)
		p.mu.ahead = nil
	}
}

// aheadWait is how long a view waits for reading ahead. After that it says how much is unread.
const aheadWait = 2 * time.Second

// awaitAhead reads ahead, and waits a while for the end of that.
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
