package sharehub

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Soon is how far a count of removals looks ahead. Without it, a time to live of one second would remove nothing of a
// queue that was just filled. It also covers the time from a dry run to the change.
const Soon = time.Minute

// A trial is skipped above this many unfinished jobs or runs, to bound its memory.
const (
	maxTrialJobs = 500_000
	maxTrialRuns = 50_000
)

// Change is a proposed rewind or change of settings, whose effect on a share partition can be forecast.
type Change struct {
	Before, After share.RemovalRules
	// Rewind is the offset from which all jobs are redelivered, or nil. With Anew, the jobs below it count as finished.
	Rewind *int64
	Anew   bool
	// MaxRunning is the new maximum running time if the change shortens it, and otherwise 0.
	MaxRunning time.Duration
}

// EndsDelays reports whether the change turns delays off.
func (c *Change) EndsDelays() bool { return c.Before.Later && !c.After.Later }

// Bound returns an upper bound on what the change removes, given the number of unfinished jobs and the log's end
// offset.
func (c *Change) Bound(jobs, end int64) (f Forecast) {
	before := c.Before
	if c.Anew {
		jobs = 0
	}
	if c.Rewind != nil {
		jobs += max(0, end-*c.Rewind)
		before = share.RemovalRules{Dedup: before.Dedup, LimitAtTake: before.LimitAtTake}
	}
	f.Jobs = jobs
	f.Count, f.Causes = c.After.Most(before, jobs)
	if c.MaxRunning > 0 {
		f.mayRemove(jobs-f.Count, share.ByRunning)
	}
	f.UpTo = f.Count > 0
	return f
}

// Forecast is what a Change would remove.
type Forecast struct {
	queuewire.Removal
	Jobs int64 // that are unfinished
	// Early counts the delayed jobs that would become ready. It is nil if they were not counted, as by release 0.5.
	Early *int64 `json:",omitempty"`
	// Firsts holds the claim of the first job with each id in this partition. Other partitions may have the same ids.
	Firsts []limiter.Claim
}

// Backlog returns the first unfinished record, and how many jobs are unfinished at most. It reads no record.
func (p *Partition) Backlog(ctx context.Context) (start, jobs int64, _ error) {
	if err := p.await(ctx); err != nil {
		return 0, 0, err
	}
	p.mu.Lock()
	defer p.unlock()
	if err := p.usable(); err != nil {
		return 0, 0, err
	}
	p.mu.share.LogStarts(p.log.LogStartOffset())
	n := p.counts()
	return p.mu.share.Start(), n.Ready + n.Blocked + n.Delayed + n.Locked, nil
}

// WouldRemove forecasts what a change would remove, without applying it. If the reading context ends before the jobs
// are read, it returns an upper bound.
func (p *Partition) WouldRemove(ctx, reading context.Context, c *Change) (Forecast, error) {
	_, jobs, err := p.Backlog(ctx)
	if err != nil {
		return Forecast{}, err
	}
	ofWaiting := *c
	ofWaiting.MaxRunning = 0
	f := p.forecast(reading, &ofWaiting, jobs)
	if c.MaxRunning > 0 {
		p.withShare(func(s *share.Partition) {
			f.mayRemove(s.LastDeliveries(p.hub.now(), c.MaxRunning-Soon), share.ByRunning)
		})
	}
	return f, nil
}

// WouldRemoveAnew is WouldRemove for a Change with Anew. That needs no state, so the queue need not exist yet.
func (h *Hub) WouldRemoveAnew(reading context.Context, k share.Key, l Log, c *Change) Forecast {
	return (&Partition{hub: h, key: k, log: l}).forecast(reading, c, 0)
}

func (p *Partition) forecast(reading context.Context, c *Change, jobs int64) Forecast {
	bound := c.Bound(jobs, p.log.HighWatermark())
	if bound.Jobs == 0 || bound.Jobs > maxTrialJobs {
		return bound
	}
	select {
	case p.hub.inspections <- struct{}{}:
		defer func() { <-p.hub.inspections }()
	case <-reading.Done():
		return bound
	}
	f, ok := p.try(reading, c)
	if !ok {
		return bound
	}
	f.Jobs = bound.Jobs
	return f
}

// try runs the rules from before and after a change on copies of the partition, and compares them.
func (p *Partition) try(ctx context.Context, c *Change) (f Forecast, ok bool) {
	var state share.State
	if c.Anew {
		state.Start = *c.Rewind
		ok = true
	} else {
		p.withShare(func(s *share.Partition) { state, ok = s.Copy(maxTrialRuns) })
	}
	if !ok || ctx.Err() != nil {
		return f, false
	}
	now, end := p.hub.now(), p.log.HighWatermark()
	before := p.newTrial(ctx, now, c.Before, state)
	before.reader.mu.clock = p.hub.cfg.Clock().State() // jobs whose expiry is postponed are still there to be removed
	after := p.newTrial(ctx, now, c.After, state)
	if c.Rewind != nil {
		after.machine.Replay(now, *c.Rewind, end-1, nil)
	}
	if c.After.Dedup.FindsMore(c.Before.Dedup) && after.claim(end) != nil || after.see(end) != nil {
		return f, false
	}
	is := after.outcomes()
	var was outcomes
	var early *int64
	if (is[released].Removed > 0 || c.EndsDelays()) && !c.Anew {
		if before.see(end) != nil {
			return f, false
		}
		if c.EndsDelays() {
			before.machine.Tick(now)
			early = new(before.machine.HeaderDelays())
		}
		was = before.outcomes()
	}
	f = Forecast{Removal: compare(was, is), Early: early, Firsts: after.firsts}
	if after.lateDuplicates > 0 {
		f.Count += after.lateDuplicates
		f.Causes = append(f.Causes, share.ByDuplicates)
	}
	f.allowForStoredIDs(c, p.hub.Wall())
	return f, true
}

// compare returns the additional removals under the new rules (is) compared with the old ones (was). A job that both
// remove also counts if it no longer gets a dead letter.
func compare(was, is outcomes) (r queuewire.Removal) {
	var counts [len(is)]int64
	lost, causes := int64(0), map[string]bool{}
	for i := range is {
		moreLost := is[i].Lost - was[i].Lost
		counts[i] = max(0, is[i].Removed-was[i].Removed, moreLost)
		if i != released {
			lost = max(lost, moreLost)
		}
		for cause, n := range is[i].Causes {
			if n > was[i].Causes[cause] || n > 0 && moreLost > is[i].Removed-was[i].Removed {
				causes[cause] = true
			}
		}
	}
	waiting := slices.Max(counts[:released])
	r.Count = max(waiting, counts[released])
	r.DeadLetters = waiting - lost
	r.UpTo = r.Count > counts[0] || causes[share.ByUnreadable] // the partition may not read such a header again
	r.Causes = slices.Sorted(maps.Keys(causes))
	return r
}

// allowForStoredIDs adjusts the forecast for the ids that the queue remembers, which a trial cannot see. A job within
// the old deduplication window is known to be the first with its id. An older job may be a duplicate of a finished one.
func (f *Forecast) allowForStoredIDs(c *Change, now time.Time) {
	was := c.Before.Dedup
	if was.Window == 0 {
		return
	}
	f.UpTo = f.UpTo || c.Rewind != nil || slices.Contains(f.Causes, share.ByDuplicates)
	all := len(f.Firsts)
	f.Firsts = slices.DeleteFunc(f.Firsts, func(c limiter.Claim) bool { return c.Time < now.Add(-was.Window).UnixMilli() })
	f.MayBeDuplicates(int64(all - len(f.Firsts)))
}

// MayBeDuplicates adds jobs whose ids could not be compared.
func (f *Forecast) MayBeDuplicates(jobs int64) { f.mayRemove(jobs, share.ByDuplicates) }

func (f *Forecast) mayRemove(jobs int64, cause string) {
	if jobs > 0 {
		f.Count += jobs
		f.UpTo = true
		f.Causes = append(f.Causes, cause)
	}
}

// trial reads the log for a share.Trial.
type trial struct {
	machine *share.Trial
	reader  *Partition // the hub does not know it, and only one goroutine uses it
	now     time.Time
	firsts  []limiter.Claim
	// lateDuplicates stay in the machine, because a real partition may be trimmed before its claims are answered.
	lateDuplicates int64
}

func (p *Partition) newTrial(ctx context.Context, now time.Time, rules share.RemovalRules, state share.State) *trial {
	t := &trial{machine: share.NewTrial(now, p.hub.wallOffset(p.hub.cfg.Clock().State()), rules, state), now: now}
	t.machine.LogStarts(p.log.LogStartOffset())
	t.reader = &Partition{hub: p.hub, key: p.key, log: p.log, ctx: ctx}
	t.reader.mu.share = t.machine.Partition
	t.reader.mu.config = rules.Config()
	t.reader.mu.warned = now.Add(time.Hour) // it logs no warnings about rules that do not hold
	return t
}

// outcomes samples a trial from now until Soon, so that a job also counts if it is merely removed earlier within that
// time. The last entry assumes that the workers have released all their jobs.
type outcomes [released + 1]share.Outcome

const (
	outcomeEvery = 10 * time.Second
	released     = int(Soon/outcomeEvery) + 1
)

func (t *trial) outcomes() (all outcomes) {
	for i := range released {
		all[i] = t.machine.Outcome(t.now.Add(time.Duration(i) * outcomeEvery))
	}
	t.machine.ReleaseAll()
	all[released] = t.machine.Outcome(t.now.Add(Soon))
	return all
}

// claim drops the duplicates below end.
func (t *trial) claim(end int64) error {
	part := claimPart{dedup: t.reader.mu.config.Dedup}
	ids := limiter.NewTrial(part.dedup.Window)
	for from := t.machine.NextClaim(0); from < end; from = t.machine.NextClaim(part.to) {
		part = claimPart{dedup: part.dedup, from: from, to: from, raw: part.raw, claims: part.claims[:0]}
		if err := errors.Join(t.reader.ctx.Err(), t.reader.readClaims(&part)); err != nil {
			return err
		}
		for _, c := range part.claims {
			switch {
			case !t.machine.MayBeDuplicate(c.Offset):
			case ids.IsDuplicate(c):
				part.duplicates = append(part.duplicates, c.Offset)
			default:
				t.firsts = append(t.firsts, c)
			}
		}
		if t.reader.mu.config.Length.On {
			t.lateDuplicates += int64(len(part.duplicates))
			continue
		}
		t.machine.DropDuplicates(t.now, part.duplicates)
		t.machine.Settle(t.now)
	}
	return nil
}

// see feeds the unfinished records below end to the state machine.
func (t *trial) see(end int64) error {
	k := scanPool.Get().(*logScan)
	defer scanPool.Put(k)
	for t.reader.mu.config.ReadsRecords() {
		t.machine.Settle(t.now)
		first, last, _ := t.machine.NextUnseen()
		if first >= end {
			break
		}
		if err := t.read(k, first, min(last, end-1)); err != nil {
			return err
		}
		t.machine.See(t.now, k.reading)
	}
	return nil
}

var errOpenTransaction = errors.New("the next records are behind an open transaction")

func (t *trial) read(k *logScan, first, last int64) error {
	p := t.reader
	if err := p.ctx.Err(); err != nil {
		return err
	}
	records, err := p.find(k, first, last, &Fetch{MaxBytes: fewBytes, Limits: share.Limits{MaxRecords: mostSeen}}, true)
	if err != nil {
		return err
	}
	defer records.Release()
	if k.reading.To <= first {
		return errOpenTransaction
	}
	return p.readContents(k, records)
}
