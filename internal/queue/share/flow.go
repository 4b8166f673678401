package share

import "github.com/fanfold/fanfold/internal/queue/spill"

// Flow compares what a partition has delivered during one measuring period with what it could have
// delivered. Stall detection is built on it. Nodes send it to each other as JSON.
type Flow struct {
	// Ready is how many records were ready both at the start and at the end of the period.
	Ready int64 `json:",omitzero"`
	// Allowed is a lower bound for how many of the Ready records the per-key limits and the lock limit would have allowed to start.
	Allowed int64 `json:",omitzero"`
	// Delivered leaves out the records that were returned before a worker started them.
	Delivered int64 `json:",omitzero"`
	// AtLimit is set if a worker was refused because the queue's rate or concurrency was used up.
	AtLimit bool `json:",omitzero"`
	// AtLockLimit is set if records are ready at the end of the period, and no more may be locked.
	AtLockLimit bool `json:",omitzero"`
	// HasRate is set if the queue or its keys have a rate limit.
	HasRate bool `json:",omitzero"`
	// FetchSeconds is the total time for which Kafka share fetches have waited for this partition.
	FetchSeconds float64 `json:",omitzero"`
	// FailedTakes counts the takes and fetches that have ended with an error. Their workers are idle, but do not wait.
	FailedTakes int64 `json:",omitzero"`
	// Cause describes what is blocking delivery, if the partition knows. Remedy says what to do about it, and may be
	// empty. Nodes before 0.9 send both in Cause.
	Cause, Remedy string `json:",omitzero"`
}

// StartableKeys counts the keys that have a ready record and are neither held nor at their limit, in a group with
// Config.KeyLimits. Each ready record without a key counts as one key. The result is capped by most.
func (p *Partition) StartableKeys(most int64, full func(key uint64) bool) (keys int64) {
	t := p.turns
	if t == nil {
		return 0
	}
	p.listOffers(p.seenBelow())
	counted := map[uint64]bool{} // a key has one lane for each priority
	visits := 4 * most           // bounds the cost if many lanes have nothing to start
	for at, ok := t.heads.From(spill.Pair{}); ok && keys < most && visits > 0; at, ok = t.heads.From(spill.Pair{A: at.A, B: at.B + 1}) {
		visits--
		l := head(at).lane()
		switch key := l.key(); {
		case key == 0:
			keys += p.readyInLane(l, most-keys)
		case counted[key], p.KeyHeld(key), full(key):
		case p.readyInLane(l, 1) > 0:
			counted[key] = true
			keys++
		}
	}
	return min(keys, most)
}
