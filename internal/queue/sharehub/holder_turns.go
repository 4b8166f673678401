package sharehub

import (
	"math"
	"time"
)

// The holder on the leader's node would always ask first and starve the others. So the leader reserves a share of the
// ready records for each holder with free capacity: by priority first, and then equally per consumer.

// turnWithin is how long records stay reserved for a holder that does not ask for them.
const turnWithin = 100 * time.Millisecond

// Demand is what a holder asks for.
type Demand struct {
	Most      int   // records
	Consumers int   // consumers with free capacity; 0: a one-off request that takes no turns
	Priority  int64 // of these consumers
}

// turn is the scheduling state of a holder with free capacity.
type turn struct {
	Demand
	given float64   // records received per consumer; only differences between holders count
	since uint64    // breaks ties: the lowest goes first
	due   time.Time // when its reservation expires; zero: no deadline
}

// turns tracks the holders with free capacity, by member name.
type turns struct {
	all  map[string]*turn
	last uint64 // the last value assigned to turn.since
}

// enter returns the turn of a holder. A new holder is placed just behind the least served holders of its priority.
func (ts *turns) enter(member string, d Demand) *turn {
	own := ts.all[member]
	if own == nil || own.Priority != d.Priority {
		ts.last++
		own = &turn{given: math.Inf(1), since: ts.last}
		for _, t := range ts.all {
			if t.Priority == d.Priority {
				own.given = min(own.given, t.given)
			}
		}
		if math.IsInf(own.given, 1) {
			own.given = 0
		}
		if ts.all == nil {
			ts.all = map[string]*turn{}
		}
		ts.all[member] = own
	}
	own.Demand, own.due = d, time.Time{}
	return own
}

// share returns how many of the ready records a holder may take now.
func (ts *turns) share(now time.Time, member string, d Demand, ready int64) int {
	own := ts.enter(member, d)
	left, given, consumers, first := float64(ready), 0.0, 0.0, true
	for other, t := range ts.all {
		switch {
		case !t.due.IsZero() && now.After(t.due):
			delete(ts.all, other)
		case t.Priority > d.Priority:
			left -= float64(t.Most)
		case t.Priority == d.Priority:
			given, consumers = given+(t.given-own.given)*float64(t.Consumers), consumers+float64(t.Consumers)
			first = first && (t.given > own.given || t.given == own.given && t.since >= own.since)
		}
	}
	if len(ts.all) == 1 {
		return d.Most
	}
	if ready == 0 { // one may arrive meanwhile
		return 1
	}
	n := math.Floor(min(left, (left+given)/consumers*float64(d.Consumers)))
	if first && left > 0 {
		n = max(n, 1)
	}
	for _, t := range ts.all {
		if n < 1 && t != own && t.Priority >= d.Priority && t.due.IsZero() {
			t.due = now.Add(turnWithin)
		}
	}
	return int(min(max(n, 0), float64(d.Most)))
}

// took records how many records a holder has received.
func (ts *turns) took(member string, records int) {
	own := ts.all[member]
	if own == nil || records == 0 {
		return
	}
	ts.last++
	own.given, own.since = own.given+float64(records)/float64(own.Consumers), ts.last
	if own.Most -= records; own.Most <= 0 {
		delete(ts.all, member)
	}
}

// drained clears all reservation deadlines when no records are ready. A holder with nothing to fetch must keep its
// turn, because it would otherwise re-enter near the front and get more than its share.
func (ts *turns) drained() {
	for _, t := range ts.all {
		t.due = time.Time{}
	}
}

// ShareOf returns how many records a holder may take now. Call Took afterwards.
func (p *Partition) ShareOf(member string, d Demand) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if d.Most == 0 || d.Consumers == 0 || p.mu.gone != nil || p.mu.share == nil {
		delete(p.mu.turns.all, member)
		return d.Most
	}
	return p.mu.turns.share(p.hub.now(), member, d, p.counts().Ready)
}

// Took records how many records of its share a holder has received.
func (p *Partition) Took(member string, records int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.turns.took(member, records)
	if records > 0 && len(p.mu.turns.all) > 1 && p.mu.share != nil && p.counts().Ready == 0 {
		p.mu.turns.drained()
	}
}
