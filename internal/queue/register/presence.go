package register

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/queue/lease"
)

const (
	// LookEvery is how often a node calls Presence.Look.
	LookEvery = 250 * time.Millisecond
	// AbsentAfter is how long a node must be silent, while this one hears a majority, to have no workers.
	AbsentAfter = lease.HoldFor
	// CutOffAfter is how long a node keeps its consumers while it hears no majority.
	CutOffAfter = AbsentAfter - 2*time.Second
)

// Presence decides which nodes can have workers. It counts looks, and not time, so a stall of this node
// makes nobody absent. The zero value is ready, and it is safe for concurrent use.
type Presence struct {
	mu     sync.Mutex
	silent map[int32]time.Duration // for how long, while this node heard a majority
	alone  time.Duration           // for how long it has heard none
	missed atomic.Int64            // the sum of all such times
}

// Look notes which nodes are not heard from, and whether the others are a majority.
func (p *Presence) Look(silent []int32, majority bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	before := p.silent
	if p.silent = nil; !majority {
		p.alone += LookEvery
		p.missed.Add(int64(LookEvery))
		return
	}
	if p.alone = 0; len(silent) > 0 {
		p.silent = map[int32]time.Duration{}
	}
	for _, node := range silent {
		p.silent[node] = before[node] + LookEvery
	}
}

// Absent reports whether a node has no workers any more, and since how long.
func (p *Presence) Absent(node int32) (since time.Duration, absent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.silent[node] - AbsentAfter, p.silent[node] > AbsentAfter
}

// Alone returns for how long this node has heard no majority, or 0.
func (p *Presence) Alone() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.alone
}

// Missed returns the sum of all times in which this node has heard no majority.
func (p *Presence) Missed() time.Duration { return time.Duration(p.missed.Load()) }
