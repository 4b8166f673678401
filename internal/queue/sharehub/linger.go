package sharehub

import (
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// An HTTP worker acknowledges jobs and takes the next ones in a single request. If the acks were written at once, the
// locks of the next jobs would queue behind that write, and each job would wait for two writes. So the acks linger:
// they are applied in memory, and stored by the next write that anyone waits for, which is usually that of the locks.
// They are confirmed only after that write.

// AckLinger is the longest time for which acks wait for the locks of their take.
const AckLinger = 20 * time.Millisecond

// lingering describes the acks that wait for a later write. It is zero if there are none.
type lingering struct {
	callers int // any further caller starts the write
	until   time.Time
	timer   *time.Timer
}

func (l *lingering) end() {
	if l.timer != nil {
		l.timer.Stop()
	}
	*l = lingering{}
}

// mayLinger reports whether acks that are about to be applied can wait for a take. The caller holds mu.
func (p *Partition) mayLinger(take uint64) bool {
	if take == 0 || acksUnblock(&p.mu.config) {
		return false
	}
	if p.mu.share.Urgent() && !p.lingers() {
		return false
	}
	return p.mu.share.AwaitsLocks(take)
}

// AcksMayLinger reports whether the settings of a queue let acks linger. Any node can ask.
func (h *Hub) AcksMayLinger(k share.Key) bool {
	rules := h.cfg.Rules(k)
	return !acksUnblock(&rules)
}

// acksUnblock reports whether other jobs, publishers or the readers of results depend on stored acks.
func acksUnblock(c *share.Config) bool {
	return c.Ordered || c.Limits.On() || c.Length.On || c.KeepsResults
}

// linger lets the current callers wait. Later acks do not prolong the wait of earlier ones. The caller holds mu.
func (p *Partition) linger() {
	l := &p.mu.lingering
	l.callers = p.mu.share.Callers()
	if l.callers > 0 && l.timer == nil {
		l.until = time.Now().Add(AckLinger)
		l.timer = time.AfterFunc(AckLinger, p.poke)
	}
}

// lingers reports whether the next write can wait, because only lingering acks need it. The caller holds mu.
func (p *Partition) lingers() bool {
	l := &p.mu.lingering
	if l.callers == 0 || l.callers != p.mu.share.Callers() {
		return false
	}
	return len(p.mu.endWaiters) == 0 && !p.mu.share.Releasing() && time.Now().Before(l.until)
}
