package share

import "time"

// When a push request is cut off, as by a crash of the sending node, most handlers keep running. So the job stays locked
// for the whole push timeout, and keeps its key. But nothing tells the broker when such a handler ends, and a few of these
// jobs would use up the queue's concurrency limit for minutes.
//
// The pusher renews the lock of an open request every few seconds. A pushed record whose renewals have stopped is therefore
// cut off: it stays locked, but no longer counts as running. This is not stored. A new leader counts the record again,
// until the pusher has had failoverGrace to renew it.

// CutOffAfter is how long after its last renewal a pushed record is cut off.
const CutOffAfter = 20 * time.Second

// CutOff returns how many acquired records are cut off.
func (p *Partition) CutOff() int64 { return p.cutOff }

// Running returns how many records count against the queue's concurrency limit.
func (p *Partition) Running() int64 { return p.counts[Acquired] - p.cutOff }

// awaitRenewal sets the deadline by which a pushed run must be renewed, or else be cut off. It ignores other runs.
// The run must not be in the indexes.
func (p *Partition) awaitRenewal(r *run, within time.Duration) {
	if r.owner.pushes {
		r.cutOff = false
		r.cutOffAt = p.after(within)
	}
}

// markCutOff is called when the cutOffAt of a run has passed.
func (p *Partition) markCutOff(r *run) {
	p.changeInMemory(r.first, r.last, func(r *run) {
		r.cutOff = true
		r.cutOffAt = 0
	})
}

// UnlockCutOff ends the locks of the records that are cut off, as if these locks had expired.
func (p *Partition) UnlockCutOff(now time.Time) {
	p.Tick(now)
	for _, s := range p.locked() {
		if r := p.runs.at(s.first); r.cutOff {
			p.abandon(r, &p.counters.TimedOut, lockExpiredText)
		}
	}
	p.advance()
}
