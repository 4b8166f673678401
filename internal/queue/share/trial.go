package share

import "time"

// A trial finds out what different settings would remove, by applying them to a copy of the partition. That avoids
// a second implementation of each rule.

// trialLock is the lock duration in a trial. It is longer than any trial looks ahead, so locked records stay with
// their workers.
const trialLock = 24 * time.Hour

// Copy returns the state for a Trial, in which dead letters count as finished. ok is false if it has more than most batches.
func (p *Partition) Copy(most int) (s State, ok bool) {
	k := newScratch()
	defer scratches.Put(k)
	s.Start = p.start
	for r := range overlapping(p.runs.at, p.start, p.end-1) {
		if len(s.Batches) > most {
			return State{}, false
		}
		if r.page != nil {
			k.batches = k.batches[:0]
			p.read(k, r.page)
			s.Batches = append(s.Batches, k.batches...)
			continue
		}
		b := p.batch(r)
		if r.status == Acquired {
			b.Owner = "a worker"
			b.NotBefore = p.wall(p.now).Add(trialLock)
		}
		s.Batches = append(s.Batches, b)
	}
	for i := range s.Batches {
		b := &s.Batches[i]
		b.blocked = false
		if b.Status == Archiving {
			b.Status = Acknowledged
		}
	}
	return s, p.Err() == nil
}

// Trial is a partition that is not stored, and has no members.
type Trial struct {
	*Partition
	usedUp int64
}

// NewTrial creates a Trial from the result of Copy.
func NewTrial(now time.Time, step time.Duration, rules RemovalRules, s State) *Trial {
	var stored Stored
	stored.Apply(s)
	return &Trial{Partition: Restore(now, step, rules.Config(), &stored)}
}

// Settle acts as if all changes were stored, because the partition would otherwise wait for that.
func (t *Trial) Settle(now time.Time) (changed bool) {
	for _, ok := t.Flush(); ok; _, ok = t.Flush() {
		t.Written(now)
		changed = true
	}
	return changed
}

// Outcome is what a Trial has removed so far.
type Outcome struct {
	Removed int64
	Lost    int64            // the part of Removed without a dead letter
	Causes  map[string]int64 // Removed, by cause
}

// Outcome applies the rules as of now, and returns what they have removed. The caller must have passed all records to See.
func (t *Trial) Outcome(now time.Time) (o Outcome) {
	t.Tick(now)
	for more := true; more; more = t.Settle(now) {
		t.Trim(now)
	}
	t.giveUpUsedUp()
	c := &t.counters
	o.Lost = c.Dropped + c.Duplicates + c.Replaced
	o.Removed = o.Lost + t.counts[Archiving]
	o.Causes = map[string]int64{
		ByExpiry: c.Expired, ByLength: c.Overflowed, ByDuplicates: c.Duplicates, ByDeliveries: t.usedUp, ByReplacement: c.Replaced,
		ByUnreadable: o.Removed - c.Expired - c.Overflowed - c.Duplicates - t.usedUp - c.Replaced,
	}
	return o
}

// giveUpUsedUp gives up the records that have no attempts left, as the next takes would.
func (t *Trial) giveUpUsedUp() {
	for offset := t.start; offset < t.end && t.cfg.DeliveryLimit > 0; t.pageOutIfMany() {
		r := t.at(offset)
		offset = r.last + 1
		if r.available() && t.Partition.usedUp(r) {
			t.usedUp += r.size()
			t.giveUp(r.first, r.last, DeliveryLimitReached, "")
		}
	}
}

// ReleaseAll acts as if all workers gave their jobs back.
func (t *Trial) ReleaseAll() {
	var held []span
	for _, owner := range t.owners {
		for r := range owner.runs {
			held = append(held, span{r.first, r.last})
		}
	}
	for _, s := range held {
		t.endAttempt(s.first, s.last, Release, &Options{})
	}
}

// LastDeliveries counts the jobs that are on their last attempt, and have run for at least the duration running.
func (p *Partition) LastDeliveries(now time.Time, running time.Duration) (jobs int64) {
	for _, owner := range p.owners {
		for r := range owner.runs {
			if p.usedUp(r) && now.Sub(p.born)-time.Duration(r.began) >= running {
				jobs += r.size()
			}
		}
	}
	return jobs
}
