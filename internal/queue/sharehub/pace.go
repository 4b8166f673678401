package sharehub

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Kafka's clients ask for 500 records, take whole batches, and work on one record after the other.
// If jobs are slow, the locks of most records run out before their turn, while other workers have
// nothing. So a paced group has two more limits: a member has no more records than it has shown that
// it can finish in half a lock time, and a fetch takes no more than its share of those that are ready.
//
// Each node paces by itself, and gives a member at least one record. Java's client and franz-go fetch
// from all nodes at once, so a record may wait for one of each other node before its work begins.
// Therefore such a member's lock lasts one lock time for each node.

// Pace measures how fast one member works, over all partitions of this node. The zero value is a
// member that has shown nothing yet. It is safe for concurrent use.
type Pace struct {
	mu sync.Mutex
	// It has finished that many records in that many seconds in which it had some. Both fade, so
	// that the recent ones count.
	finished, busy float64
	since          time.Time     // when it last finished a record, or got one after it had none
	lock           time.Duration // of the group
	has            []holding
}

// holding is what a member has in one partition.
type holding struct {
	in             *Partition
	all, unrenewed int64
	until          time.Time // when their locks have run out
}

// paceGrowth is how many records a member may have for each that it has finished. So one fast job
// does not get it hundreds of slow ones.
const paceGrowth = 4

// Allowance returns how many more records the member may have. If it says exactly how many records
// it wants, those whose locks it has extended do not count: it works on them side by side.
//
// If it may have none, pause says how soon to answer its fetch. A client cannot acknowledge while
// its fetch waits, and the time for that counts as work.
func (c *Pace) Allowance(h *Hub, exact bool) (records int64, pause time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lock == 0 {
		return 1, 0
	}
	now := h.now()
	c.forget(now)
	records = int64(max(1, c.finished*min(paceGrowth, c.lock.Seconds()/2/max(c.busy, 1e-9))))
	for _, has := range c.has {
		if exact {
			records -= has.unrenewed
		} else {
			records -= has.all
		}
	}
	return max(records, 0), min(max(now.Sub(c.since)/4, time.Millisecond), 250*time.Millisecond)
}

// forget drops records that the member has lost. A member that had none for a lock time begins
// again, because the next jobs may be of another kind. The caller holds mu.
func (c *Pace) forget(now time.Time) {
	c.has = slices.DeleteFunc(c.has, func(h holding) bool { return h.all == 0 || now.After(h.until) || h.in.ctx.Err() != nil })
	if len(c.has) == 0 && now.Sub(c.since) > c.lock {
		c.finished, c.busy = 0, 0
	}
}

// note says what the member has in a partition now, and how many records it has just finished there.
func (c *Pace) note(now time.Time, lock time.Duration, has holding, finished int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lock = lock
	if finished > 0 {
		took := now.Sub(c.since).Seconds()
		fade := math.Exp(-8 * took / lock.Seconds())
		c.finished, c.busy, c.since = c.finished*fade+float64(finished), c.busy*fade+took, now
	} else if c.forget(now); len(c.has) == 0 {
		c.since = now
	}
	if i := slices.IndexFunc(c.has, func(h holding) bool { return h.in == has.in }); i >= 0 {
		c.has[i] = has
	} else {
		c.has = append(c.has, has)
	}
}

// member is a member of a paced group that reads a partition.
type member struct {
	pace  *Pace // nil: it paces itself
	nodes int   // see Fetch.Nodes; at least 1
	asked time.Time
}

// memberGone is how long after its last fetch a member without records still has a share.
const memberGone = 30 * time.Second

// limits returns the limits of a fetch with those of a paced group. The caller holds mu.
func (p *Partition) limits(now time.Time, f *Fetch) share.Limits {
	l := f.Limits
	if !p.mu.config.Paced {
		return l
	}
	if p.mu.members == nil {
		p.mu.members = map[string]member{}
	}
	asking := member{f.Pace, max(1, f.Nodes), now}
	p.mu.members[f.Member] = asking
	if now.Sub(p.mu.counted) > time.Second {
		p.mu.counted = now
		for name, m := range p.mu.members {
			if has, _ := p.mu.share.Has(name); has == 0 && now.Sub(m.asked) > memberGone {
				delete(p.mu.members, name)
			}
		}
	}
	l.Most = math.MaxInt64
	if members := int64(len(p.mu.members)); members > 1 {
		l.Most = max(1, (p.counts().Ready+members-1)/members)
	}
	if f.Pace != nil {
		l.Most, l.Lock = min(l.Most, f.Allowance), p.lockOf(asking)
	}
	return l
}

// lockOf returns how long the locks of a member with a Pace last. The caller holds mu.
func (p *Partition) lockOf(m member) time.Duration {
	return p.mu.config.LockDuration * time.Duration(m.nodes)
}

// measure tells a member's Pace that it has got, renewed or finished records. The caller holds mu.
func (p *Partition) measure(now time.Time, name string, finished int64) {
	if m := p.mu.members[name]; m.pace != nil {
		all, unrenewed := p.mu.share.Has(name)
		m.pace.note(now, p.mu.config.LockDuration, holding{p, all, unrenewed, now.Add(p.lockOf(m))}, finished)
	}
}

// tooLate tells a member's Pace that it has lost records. It was too slow, so it begins again.
// The caller holds mu.
func (p *Partition) tooLate(now time.Time, name string) {
	if m := p.mu.members[name]; m.pace != nil {
		p.measure(now, name, 0)
		m.pace.mu.Lock()
		defer m.pace.mu.Unlock()
		m.pace.finished, m.pace.busy = 0, 0
	}
}

// worked returns how many records acknowledgements are about on which the member has worked.
func worked(acks []share.Acknowledgement) (records int64) {
	for i := range acks {
		a := &acks[i]
		for _, t := range a.Types {
			switch {
			case t == share.Renew, t == share.Gap, t == share.Release && a.Options.NotStarted:
			case len(a.Types) == 1:
				records += a.Last - a.First + 1
			default:
				records++
			}
		}
	}
	return records
}
