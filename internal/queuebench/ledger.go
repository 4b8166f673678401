package queuebench

import (
	"context"
	"math/bits"
	"slices"
	"sync"
)

// ledger holds each job from before it is published until all groups have finished it. A job that is
// delivered and is not in the ledger must therefore be a repeat.
type ledger struct {
	places chan struct{} // has an element for each job
	mu     struct {
		sync.Mutex
		jobs   map[int64]marks // by number
		groups []Group
	}
}

// marks have a bit for each group.
type marks struct{ failed, started, finished uint64 }

// attempt is what a delivery means for its job.
type attempt int

const (
	first   attempt = iota
	failing         // the first one, which is planned to fail
	retry           // the one after that
	repeat
)

func newLedger(groups, backlog int) *ledger {
	l := &ledger{places: make(chan struct{}, backlog)}
	l.mu.jobs = map[int64]marks{}
	l.mu.groups = make([]Group, groups)
	return l
}

// open waits until there is room, and adds a job. It returns false if ctx ends first.
func (l *ledger) open(ctx context.Context, number int64) bool {
	select {
	case l.places <- struct{}{}:
	case <-ctx.Done():
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.jobs[number] = marks{}
	return true
}

func (l *ledger) unfinished() int { return len(l.places) }

func (l *ledger) full() bool { return len(l.places) == cap(l.places) }

func (l *ledger) deliver(group int, number int64, fails bool) attempt {
	l.mu.Lock()
	defer l.mu.Unlock()
	bit := uint64(1) << group
	m, open := l.mu.jobs[number]
	if !open || m.started&bit != 0 {
		l.mu.groups[group].Repeats++
		return repeat
	}
	kind := first
	switch {
	case !fails:
		m.started |= bit
	case m.failed&bit == 0:
		kind = failing
		m.failed |= bit
		l.mu.groups[group].Failed++
	default:
		kind = retry
		m.started |= bit
	}
	l.mu.jobs[number] = m
	return kind
}

// finish is called once after each attempt that is first or retry.
func (l *ledger) finish(group int, number int64, confirmed bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.groups[group].Finished++
	if !confirmed {
		l.mu.groups[group].Unconfirmed++
	}
	m := l.mu.jobs[number]
	m.finished |= 1 << group
	if bits.OnesCount64(m.finished) < len(l.mu.groups) {
		l.mu.jobs[number] = m
		return
	}
	delete(l.mu.jobs, number)
	<-l.places
}

// balance returns the counts of the groups, with all unfinished jobs as lost.
func (l *ledger) balance() []Group {
	l.mu.Lock()
	defer l.mu.Unlock()
	groups := slices.Clone(l.mu.groups)
	for _, m := range l.mu.jobs {
		for i := range groups {
			if m.finished&(1<<i) == 0 {
				groups[i].Lost++
			}
		}
	}
	return groups
}
