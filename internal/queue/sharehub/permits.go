package sharehub

import (
	"context"
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/sorted"
)

// In a group with limits, a job is delivered only with permits of the group's limiter (package
// limiter). A fetch that finds a job and no permit notes what it wants, and waits. permits_ask.go
// gets the permits, off the lock and for many fetches and keys at a time. A key without a permit is
// held, so that the jobs of other keys pass.

// Limiter decides for all partitions of a group. Its methods try until ctx ends.
type Limiter interface {
	Ask(ctx context.Context, r *limiter.Request) ([]limiter.Grant, error)
	Claim(ctx context.Context, c *limiter.Claims) ([]limiter.Place, error)
}

// permit is what a partition may do with one key, or with the whole queue.
type permit struct {
	slots, starts int64 // see limiter.Grant
	running       int64
	started       int64     // since the last request
	want          int64     // how many more jobs the waiting fetches would take
	used          time.Time // when a job last started, or more was granted
}

// permits is the state of a partition whose group has limits, or has had some. Partition.mu guards it.
type permits struct {
	limits limiter.Limits
	queue  permit
	keys   map[uint64]*permit
	until  time.Time // when the permits lapse
	began  time.Time

	retry  time.Time // the limiter has refused the queue's permits until then
	byRate bool      // because of the rate
	// refused has the held keys that the limiter has refused, by the time at which to ask again.
	refused *sorted.TreeField[refusal]
	wanted  int      // held keys that wait for an answer
	ahead   int      // how many keys are worth asking for at a time
	resume  []uint64 // held keys that resumeKeys lets go on

	demand int64                           // of the fetch that is being served
	now    time.Time                       // when the permits were last looked at
	admit  func(key uint64, n int64) int64 // share.Limits.Admit
	count  func(key uint64, n int64)       // for share.Partition.CountRunning

	promised  time.Time // until then the permits are kept for a take that a watch has woken
	slowSince time.Time // since when all answers have been slow: see TooLate

	number  int64     // of the last request
	asked   time.Time // when it was sent
	asking  bool      // it has no answer yet
	due     bool      // the next one is to be sent at once
	changed bool      // the next one is to be sent after reportEvery
	locked  int64     // how many jobs ran by the last one
	stored  bool      // all locks were stored for the next leader
}

type refusal struct {
	until time.Duration // since permits.began, so that a step of the clock does not move it
	key   uint64
}

// mostKeysAsked is how many keys may wait for an answer.
const mostKeysAsked = 1000

// configureLimits applies the group's limits. What was granted under other limits no longer counts.
// The caller holds mu.
func (p *Partition) configureLimits(limits limiter.Limits) {
	l := p.mu.permits
	if l == nil && limits.On() {
		less := func(a, b refusal) bool { return a.until < b.until || a.until == b.until && a.key < b.key }
		l = &permits{began: p.hub.now(), keys: map[uint64]*permit{}, refused: sorted.NewTree(less)}
		l.admit, l.count, p.mu.permits = p.admit, l.addRunning, l
	}
	if l == nil || l.limits == limits {
		return
	}
	for r, ok := sorted.Tree(l.refused).PopMin(); ok; r, ok = sorted.Tree(l.refused).PopMin() {
		l.resume = append(l.resume, r.key)
	}
	for key, k := range l.keys {
		if l.resume, k.want = append(l.resume, key), 0; !limits.Key.On() {
			k.running = 0
		}
	}
	l.limits, l.until, l.retry, l.wanted, l.queue.want, l.due = limits, time.Time{}, time.Time{}, 0, 0, true
}

func (l *permits) of(key uint64) *permit {
	if key == limiter.WholeQueue {
		return &l.queue
	}
	if l.keys[key] == nil {
		l.keys[key] = &permit{}
	}
	return l.keys[key]
}

func (l *permits) addRunning(key uint64, n int64) {
	l.of(key).running += n
	if n < 0 && l.limits.Key.Concurrency > 0 {
		l.resume, l.changed = append(l.resume, key), true
	}
}

// spare returns how many more jobs of a key may start now. k may be nil.
func (l *permits) spare(k *permit, limit limiter.Limit) int64 {
	n := int64(math.MaxInt64)
	if limit.On() && (k == nil || !l.now.Before(l.until)) {
		return 0
	}
	if limit.Concurrency > 0 {
		n = k.slots - k.running
	}
	if limit.Rate > 0 {
		n = min(n, k.starts)
	}
	return max(n, 0)
}

// start uses the permits for n jobs.
func (l *permits) start(k *permit, limit limiter.Limit, n int64) {
	if limit.Rate > 0 {
		k.starts -= n
		k.started += n
	}
	k.used, l.changed, l.stored, l.promised = l.now, true, false, time.Time{}
}

// permitted returns how many jobs a fetch for most jobs may get by the queue's limits. If the next job
// has no permits, that is 0, and they will be asked for. Those of the queue and of keys are asked for
// together. Otherwise partitions could take them from each other for ever. The caller holds mu.
func (p *Partition) permitted(now time.Time, most int64) int64 {
	l, s := p.mu.permits, p.mu.share
	l.now, l.queue.running = now, s.Count(share.Acquired)
	n := l.spare(&l.queue, l.limits.Queue)
	if n == 0 && (now.Before(l.retry) || full(&l.queue, l.limits.Queue)) {
		p.mu.flow.atLimit = true
		return 0
	}
	first, _, some := s.Next(now)
	if some = some && first < p.stableEnd(); some {
		l.demand = max(1, min(most*int64(p.mu.line.Len()+1), p.counts().Ready))
	}
	keysWait := l.wanted > 0
	if some && l.limits.Key.On() && (n > 0 || !l.asking) {
		found, more := p.findPermittedKey()
		if keysWait = l.wanted > 0 && !found; more {
			n = 0
		}
	}
	if keysWait || some && n == 0 {
		l.queue.want, l.due, p.mu.undecided = l.demand, l.due || !l.asking, true
	} else if p.unclaimed() {
		p.mu.undecided = true
	}
	return n
}

// findPermittedKey holds the keys without permits until the next job has them. more says that it has
// stopped because enough keys wait for an answer. The caller holds mu.
func (p *Partition) findPermittedKey() (found, more bool) {
	l, s := p.mu.permits, p.mu.share
	s.CountRunning(l.count)
	for key, ok := s.NextKey(); ok; key, ok = s.NextKey() {
		if key == 0 || l.spare(l.keys[key], l.limits.Key) > 0 {
			return true, false
		}
		if !l.wantKey(key) {
			return false, true
		}
		s.HoldKey(key)
	}
	return false, false
}

// full reports whether this partition alone uses all slots, so that asking is of no use.
func full(k *permit, limit limiter.Limit) bool {
	return k != nil && limit.Concurrency > 0 && k.running >= limit.Concurrency
}

// wantKey notes that a key without a permit is about to be held. It returns false if enough keys wait
// for an answer already.
func (l *permits) wantKey(key uint64) bool {
	switch k := l.keys[key]; {
	case full(k, l.limits.Key), k != nil && k.want > 0:
	case l.wanted >= min(max(int(l.demand), l.ahead), mostKeysAsked):
		return false
	default:
		l.of(key).want, l.due = l.demand, true
		l.wanted++
	}
	return true
}

// admit returns how many of n jobs of a key may start, and uses their permits. The caller holds mu.
func (p *Partition) admit(key uint64, n int64) int64 {
	if key == 0 {
		return n // jobs without a key have no limit of a key
	}
	l := p.mu.permits
	p.mu.share.CountRunning(l.count)
	if n = min(n, l.spare(l.keys[key], l.limits.Key)); n > 0 {
		l.start(l.keys[key], l.limits.Key, n)
		l.ahead++
	} else if !l.wantKey(key) {
		return -1 // enough keys wait for an answer
	}
	return n
}

// limitFetch lowers the limits of a fetch to what the permits allow, and reports whether that is a job
// or more. The caller holds mu.
func (p *Partition) limitFetch(now time.Time, limits *share.Limits) bool {
	l := p.mu.permits
	if l == nil || !l.limits.On() {
		return true
	}
	if limits.Most <= 0 {
		limits.Most = math.MaxInt64
	}
	n := p.permitted(now, min(int64(limits.MaxRecords), limits.Most))
	if n > 0 && !limits.Looks { // a look waits for a permit, so that it comes just before a start, but uses none
		limits.Most, limits.Admit = min(limits.Most, n), l.admit
	}
	return n > 0
}

// delivered uses the queue's permits for jobs that a fetch has got, and returns Taken.at. The caller
// holds mu.
func (p *Partition) delivered(f *Fetch, deliveries []share.Delivery) (at time.Time) {
	l := p.mu.permits
	if l == nil || !l.limits.On() || f.Limits.Looks {
		return at
	}
	for _, d := range deliveries {
		l.start(&l.queue, l.limits.Queue, d.Last-d.First+1)
	}
	if l.limits.Queue.Rate > 0 || l.limits.Key.Rate > 0 {
		at = time.Now()
	}
	return at
}

// onTime is how long jobs may always take from the partition to the answer.
const onTime = 100 * time.Millisecond

// TooLate is called just before jobs are sent to their worker. It reports whether they have been held
// up, as by a failover of the state's partition, so that they could start together with those of the
// rate's next window. The caller then returns them. If all answers are that slow, none is too late.
func (p *Partition) TooLate(taken *Taken) bool {
	if taken.at.IsZero() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	l, now, allowed := p.mu.permits, time.Now(), time.Second
	for _, limit := range []limiter.Limit{l.limits.Queue, l.limits.Key} {
		if limit.Rate > 0 {
			allowed = min(allowed, limit.Margin())
		}
	}
	switch {
	case now.Sub(taken.at) <= max(allowed, onTime):
		l.slowSince = time.Time{}
		return false
	case l.slowSince.IsZero():
		l.slowSince = now
	}
	return taken.at.Before(l.slowSince)
}

// resumeKeys lets the keys go on whose jobs have ended, or whose time to ask again has come. The caller
// holds mu.
func (p *Partition) resumeKeys(l *permits) {
	s := p.mu.share
	l.now = p.hub.now()
	s.CountRunning(l.count)
	for r, ok := sorted.Tree(l.refused).Min(); ok && r.until <= l.now.Sub(l.began); r, ok = sorted.Tree(l.refused).Min() {
		sorted.Tree(l.refused).Delete(r)
		s.ResumeKey(r.key)
	}
	for _, key := range l.resume {
		s.ResumeKey(key)
	}
	l.resume = l.resume[:0]
	if locked := s.Count(share.Acquired); locked < l.locked && l.limits.Queue.Concurrency > 0 {
		// If the free slot is not this partition's to use again, another one may be waiting for it.
		if l.changed = true; l.queue.slots <= locked {
			if l.due = true; !l.byRate {
				l.retry = time.Time{}
			}
		}
	}
}

// stillRefused is how long after its time a refusal is shown. The next one follows in that time if a
// worker still waits.
const stillRefused = 250 * time.Millisecond

// queueLimited reports whether all ready jobs wait for a limit of the queue. The caller holds mu.
func (p *Partition) queueLimited() bool {
	l := p.mu.permits
	if l == nil {
		return false
	}
	most := l.limits.Queue.Concurrency
	return most > 0 && p.mu.share.Count(share.Acquired) >= most || p.hub.now().Before(l.retry.Add(stillRefused))
}

// limited returns how many of the ready jobs wait for a limit. It knows of a limit only since a worker
// has asked for a job. The caller holds mu.
func (p *Partition) limited(ready int64) int64 {
	const many = 1000 // with that many other jobs, no worker is idle because of the limits of keys
	s := p.mu.share
	switch {
	case p.queueLimited():
		return ready
	case s.HeldKeys() == 0:
		return 0
	}
	if free := s.Deliverable(many); free < many {
		return s.Ready() - free
	}
	return 0
}

// markLimited gives the ready runs that wait for a limit a Reason. It splits runs by key, and returns
// no more than most. The caller holds mu.
func (p *Partition) markLimited(runs []queuewire.Run, most int) (marked []queuewire.Run) {
	s, queue := p.mu.share, p.queueLimited()
	if !queue && s.HeldKeys() == 0 {
		return runs
	}
	for _, r := range runs {
		other := r.Reason
		for end := r.Last; r.First <= end && len(marked) < most; r.First = r.Last + 1 {
			r.Last, r.Reason = end, other
			switch key, last, known := s.KeyAt(r.First); {
			case r.State != queuewire.Ready:
			case queue && p.mu.permits.byRate && p.hub.now().Before(p.mu.permits.retry.Add(stillRefused)):
				r.Reason = "it waits for the rate limit of the queue"
			case queue:
				r.Reason = "it waits for the concurrency limit of the queue"
			case known && s.KeyHeld(key):
				r.Last, r.Reason = min(last, end), "it waits for a limit of its key"
			case known:
				r.Last = min(last, end)
			}
			marked = append(marked, r)
		}
	}
	return marked
}
