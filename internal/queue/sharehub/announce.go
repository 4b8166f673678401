package sharehub

import (
	"context"
	"time"
)

// A take that waits at another node needs a round trip to learn of a job and ask for it. Replicating the job takes a
// round trip too, so the two can overlap: the leader announces records to the watches as soon as they are proposed, and
// holds the takes that arrive before the commit. An announcement is only a hint. Takes still get only committed records,
// and a take that gets nothing goes back to its line.

// maxAnnouncedWait is how long a take waits for announced records. It is short, because the take cannot get the jobs of
// other partitions meanwhile.
const maxAnnouncedWait = 100 * time.Millisecond

// announcement describes the last records that were announced. Partition.mu guards it.
type announcement struct {
	end  int64         // the high watermark after their commit
	over chan struct{} // closed when takes need not wait for them any more; nil: that has happened
	// unproven says that no job has been delivered since. The next announcement waits for a delivery, because a stream of
	// delayed or blocked jobs would otherwise wake a take for each of them.
	unproven bool
}

// Proposed notes that records up to end are being replicated. The log calls it, as it calls Advanced.
func (p *Partition) Proposed(end int64) {
	p.proposedEnd.Store(end)
	if p.announces.Load() {
		p.poke()
	}
}

// announce ends an announcement whose records are committed, and makes the next one if it is due. The caller holds mu,
// and has served the line.
func (p *Partition) announce() {
	a := &p.mu.announcement
	if a.over != nil && p.log.HighWatermark() >= a.end {
		p.endAnnouncement()
	}
	wanted := p.wantsAnnouncement()
	p.announces.Store(wanted)
	if !wanted {
		return
	}
	end := p.proposedEnd.Load()
	records := end - p.log.HighWatermark()
	if records <= 0 {
		return
	}
	*a = announcement{end: end, over: make(chan struct{}), unproven: true}
	p.announces.Store(false)
	for e := p.mu.line.Front(); e != nil; e = p.mu.line.Front() {
		if w := e.Value.(*Wait); w.end(p, Taken{ready: records}, nil) {
			p.mu.calls = append(p.mu.calls, w.wake)
		}
		p.leaveLine(e)
	}
}

// wantsAnnouncement reports whether new records should be announced. They are not if anything but early watches waits,
// because a fetch or a take on this node gets the job sooner. The caller holds mu.
func (p *Partition) wantsAnnouncement() bool {
	a, c := &p.mu.announcement, &p.mu.config
	if p.mu.line.Len() == 0 || a.over != nil || a.unproven {
		return false
	}
	for e := p.mu.line.Front(); e != nil; e = e.Next() {
		if !e.Value.(*Wait).fetch.early {
			return false
		}
	}
	return !c.Paused && !c.Limits.On() && !p.withholdsJobs()
}

// endAnnouncement releases the takes that wait for the announced records. The caller holds mu.
func (p *Partition) endAnnouncement() {
	close(p.mu.announcement.over)
	p.mu.announcement.over = nil
	p.watchLog()
}

// awaitAnnounced waits for the commit of the announced records, if there are any. If they are late, it ends the
// announcement, so that a partition which cannot commit delays takes only once.
func (p *Partition) awaitAnnounced(ctx context.Context) {
	p.mu.Lock()
	over := p.mu.announcement.over
	p.mu.Unlock()
	if over == nil {
		return
	}
	timer := time.NewTimer(maxAnnouncedWait)
	defer timer.Stop()
	select {
	case <-over:
	case <-p.ctx.Done():
	case <-ctx.Done():
	case <-timer.C:
		p.mu.Lock()
		defer p.unlock()
		if p.mu.announcement.over == over {
			p.endAnnouncement()
		}
	}
}
