package sharehub

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Kafka's clients fetch 500 records, in whole batches, and process them one by one. If jobs are
// slow, most locks expire before their record's turn, while other workers are idle. So a paced
// group has two more limits. A member holds no more records than it can finish in half a lock
// duration, at its measured speed. And one fetch takes no more than the ready records divided by
// the number of members.
//
// A record that waits in a client has passed the group's priorities, limits and expiry too early. So
// in a group with these, a member holds less: see workAhead.
//
// Each node paces independently, and gives a member at least one record. The Java client and
// franz-go fetch from all nodes at once, so a record may wait in the client behind one record from
// each other node. The locks of such a member therefore last the lock duration times the number of
// nodes.

// Pace measures how fast one member works, over all partitions of this node. The zero value is a
// member whose speed is not known yet. It is safe for concurrent use.
type Pace struct {
	mu sync.Mutex
	// The member has finished that many records in that many seconds of holding records. Both decay
	// exponentially, so that recent work counts most.
	finished, busy float64
	since          time.Time     // when it last finished a record, or got one after it had none
	lock           time.Duration // the group's answerWithin
	ahead          time.Duration // the group's workAhead
	has            []holding
}

// holding counts the records that a member has acquired in one partition.
type holding struct {
	in             *Partition
	all, unrenewed int64
	until          time.Time // when the last of their locks expires
}

// paceGrowth is how many records a member may hold for each one that it has finished. Without this
// limit, one fast job could earn it hundreds of slow ones.
const paceGrowth = 4

// shortAhead is how long an urgent job, or an idle worker, may wait for the jobs that a member holds.
const shortAhead = 100 * time.Millisecond

// workAhead returns for how long a member may hold work. It may always hold one record.
func workAhead(c *share.Config) time.Duration {
	queue, key := c.Limits.Queue, c.Limits.Key
	switch {
	case queue.Rate > 0 || key.Rate > 0:
		return 0 // a job that starts late starts together with those of the next period
	case c.Priorities || c.Fair || c.Limits.On() || c.Expiry.Headers:
		return shortAhead
	case c.Expiry.TTL > 0:
		return min(answerWithin(c)/2, max(c.Expiry.TTL/100, shortAhead))
	}
	return answerWithin(c) / 2
}

// answerWithin returns how long a member may keep a record that it does not renew.
func answerWithin(c *share.Config) time.Duration {
	if c.MaxRunning > 0 {
		return min(c.LockDuration, c.MaxRunning)
	}
	return c.LockDuration
}

// Allowance returns how many more records the member may acquire. exact says that the member asks
// for an exact number of records. Then workAhead does not apply, and those whose locks it has renewed
// do not count, because it processes them in parallel.
//
// If records is 0, the fetch should be answered after pause. A client cannot acknowledge while its
// fetch waits, and a long wait would be measured as slow work.
func (c *Pace) Allowance(h *Hub, exact bool) (records int64, pause time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lock == 0 {
		return 1, 0
	}
	now := h.now()
	c.forget(now)
	ahead := c.ahead
	if exact {
		ahead = c.lock / 2
	}
	records = int64(max(1, c.finished*min(paceGrowth, ahead.Seconds()/max(c.busy, 1e-9))))
	for _, has := range c.has {
		if exact {
			records -= has.unrenewed
		} else {
			records -= has.all
		}
	}
	return max(records, 0), min(max(now.Sub(c.since)/4, time.Millisecond), 250*time.Millisecond)
}

// forget drops the holdings that are empty or have expired. It resets the measured speed of a
// member that has had no records for a lock duration, because the next jobs may be of another kind.
// The caller holds mu.
func (c *Pace) forget(now time.Time) {
	c.has = slices.DeleteFunc(c.has, func(h holding) bool { return h.all == 0 || now.After(h.until) || h.in.ctx.Err() != nil })
	if len(c.has) == 0 && now.Sub(c.since) > c.lock {
		c.finished, c.busy = 0, 0
	}
}

// note updates the member's holding in one partition, and its speed if it has just finished records
// there.
func (c *Pace) note(now time.Time, group *share.Config, has holding, finished int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lock, c.ahead = answerWithin(group), workAhead(group)
	if finished > 0 {
		took := now.Sub(c.since).Seconds()
		fade := math.Exp(-8 * took / c.lock.Seconds())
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
	pace  *Pace // nil for a member that limits its own fetches
	nodes int   // see Fetch.Nodes; at least 1
	asked time.Time
}

// memberGone is how long after its last fetch an idle member still counts when the ready records
// are divided among the members.
const memberGone = 30 * time.Second

// limits returns the limits of a fetch, lowered by pacing if the group is paced. The caller holds
// mu.
func (p *Partition) limits(now time.Time, f *Fetch) share.Limits {
	l := f.Limits
	l.Prefetches = f.Pace != nil
	if !p.mu.config.Paced {
		return l
	}
	if f.lease { // its caller has said how many jobs it can finish in time
		l.Most = math.MaxInt64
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

// measure updates a member's Pace after the member has acquired, renewed or finished records. The
// caller holds mu.
func (p *Partition) measure(now time.Time, name string, finished int64) {
	if m := p.mu.members[name]; m.pace != nil {
		all, unrenewed := p.mu.share.Has(name)
		m.pace.note(now, &p.mu.config, holding{p, all, unrenewed, now.Add(p.lockOf(m))}, finished)
	}
}

// resetPace forgets the measured speed of a member whose locks have expired, because it was
// evidently too high. The caller holds mu.
func (p *Partition) resetPace(now time.Time, name string) {
	if m := p.mu.members[name]; m.pace != nil {
		p.measure(now, name, 0)
		m.pace.mu.Lock()
		defer m.pace.mu.Unlock()
		m.pace.finished, m.pace.busy = 0, 0
	}
}

// worked returns how many of the acknowledged records the member has processed. Renewals, gaps and
// records that it returns unstarted do not count.
func worked(acks []share.Acknowledgement) (records int64) {
	for i := range acks {
		a := &acks[i]
		for _, t := range a.Verdicts {
			switch {
			case t.Extends(), t == share.Gap, t == share.Return:
			case len(a.Verdicts) == 1:
				records += a.Last - a.First + 1
			default:
				records++
			}
		}
	}
	return records
}
