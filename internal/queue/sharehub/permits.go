package sharehub

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/sorted"
)

// In a group with limits, a job is delivered only with permits from the group's limiter (package limiter). A fetch that
// finds a job but no permit records its demand and waits. permits_ask.go requests the permits without holding mu, for
// many fetches and keys at a time.
//
// Other jobs overtake those of a key only once the key is known to be at its limit. Such a key is called held. A fetch
// never skips a key just because the limiter has yet to respond: the permit might expire before each following fetch,
// which would starve the key.

// Limiter enforces limits and deduplication across all partitions of a group. Its methods retry until ctx ends.
type Limiter interface {
	Ask(ctx context.Context, r *limiter.Request) ([]limiter.Grant, error)
	Claim(ctx context.Context, c *limiter.Claims) ([]limiter.Place, error)
}

// permit tracks a partition's grant and usage for one key, or for the whole queue.
type permit struct {
	slots, starts int64 // see limiter.Grant
	running       int64
	started       int64     // since the last request
	want          int64     // how many more jobs the waiting fetches would take
	used          time.Time // when a job last started or was about to, or more was granted
	capped        bool      // the last grant for a waiting fetch was less than it wanted
}

// permits is the state of a partition whose group has limits, or has had some. Partition.mu guards it.
type permits struct {
	limits limiter.Limits
	queue  permit
	keys   map[uint64]*permit
	until  time.Time // when the permits lapse
	began  time.Time

	configured time.Time         // when limits last changed
	unstarted  []share.Unstarted // the next request reports them

	retry  time.Time // the limiter has refused the queue's permits until then
	byRate bool      // because of the rate
	// refused has the held keys that the limiter has refused, by the time at which to ask again.
	refused *sorted.TreeField[refusal]
	wanted  int      // keys that wait for an answer
	ahead   int      // how many keys are worth asking for at a time
	resume  []uint64 // held keys for resumeKeys to resume

	size   int                             // of the last fetch; a watch asks for as many permits, because it leads to a fetch
	demand int64                           // of the fetch that is being served
	now    time.Time                       // when the permits were last looked at
	admit  func(key uint64, n int64) int64 // share.Limits.Admit
	count  func(key uint64, n int64)       // for share.Partition.CountRunning

	fetched   time.Time // when a fetch last looked for the permits of keys
	awaited   int64     // the number of the request for whose keys fetches wait; 0: none do
	answered  time.Time // when that one was answered; zero if a job has been delivered since
	promised  time.Time // until then the permits are kept for a take that a watch has woken
	slowSince time.Time // since when all answers have been slow: see TooLate

	number  int64     // of the last request
	asked   time.Time // when it was sent
	asking  bool      // that request is in flight
	due     bool      // send the next request at once
	short   bool      // the next request asks for more slots, because a fetch has had too few
	changed bool      // send the next request after reportEvery
	locked  int64     // how many jobs were running at the last request
	stored  bool      // all locks were stored for the next leader
}

type refusal struct {
	until time.Duration // since permits.began, so that a step of the clock does not move it
	key   uint64
}

// maxKeysAsked is how many keys are asked for at a time.
const maxKeysAsked = 1000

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
	l.configured = p.hub.now()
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
	if !limit.On() {
		return n
	}
	if k == nil {
		return 0
	}
	slots, starts := k.slots, k.starts
	if !l.now.Before(l.until) {
		slots, starts = 0, 0
	}
	if limit.Concurrency > 0 {
		n = slots - k.running
	}
	if limit.Rate > 0 {
		n = min(n, starts)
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

// permitted returns how many jobs the queue's limits allow for a fetch that wants up to most. If the next job has no
// permits, it returns 0 and schedules a request. Queue and key permits are requested together, because partitions could
// otherwise keep taking them from each other. The caller holds mu.
func (p *Partition) permitted(now time.Time, most int64) int64 {
	l, s := p.mu.permits, p.mu.share
	l.now, l.queue.running = now, s.Running()
	n := l.spare(&l.queue, l.limits.Queue)
	if n == 0 && (now.Before(l.retry) || full(&l.queue, l.limits.Queue)) {
		p.mu.flow.atLimit = true
		return 0
	}
	l.fetched = now
	first, _, some := s.Next(now)
	if some = some && first < p.stableEnd(); some {
		l.demand = max(1, min(most*int64(p.mu.line.Len()+1), p.counts().Ready))
	}
	if some && l.limits.Key.On() && (n > 0 || !l.asking) && p.awaitsKeys(most) {
		n = 0
	}
	// Request more slots if they would cut this fetch short. Each finished job frees a slot, so fetches might otherwise
	// never block and trigger a request.
	if some && n > 0 && l.queue.slots < min(l.queue.running+min(most, l.demand), l.limits.Queue.Concurrency) {
		l.short = true
		l.due = true
	}
	keysWait := !some && l.wanted > 0
	if keysWait || some && n == 0 {
		l.queue.want, l.due, p.mu.undecided = l.demand, l.due || !l.asking, true
	} else if p.unclaimed() {
		p.mu.undecided = true
	}
	return n
}

// awaitsKeys requests permits for the next keys in turn, and reports whether a fetch of up to most jobs must wait for
// them. To fill the fetch, it waits for every key that the fetch could reach. Right after a response it waits only for
// the first key, because new keys may keep arriving. The caller holds mu.
func (p *Partition) awaitsKeys(most int64) (waits bool) {
	l, s := p.mu.permits, p.mu.share
	s.CountRunning(l.count)
	looks := int(min(most, maxKeysAsked))
	needs := looks
	if l.now.Sub(l.answered) < takeWithin {
		needs = 1
	}
	keys := 0
	for key := range s.NextKeys {
		switch k := l.keys[key]; {
		case key == 0:
		case l.spare(k, l.limits.Key) > 0:
			if keys < needs { // the request for the other keys must not give this permit back
				k.used = l.now
			}
		case full(k, l.limits.Key):
			s.HoldKey(key)
			continue
		default:
			waits = waits || keys < needs
			if l.wantKey(key) { // the request may as well serve the next fetches
				looks = min(max(looks, int(l.demand), l.ahead), maxKeysAsked)
			}
		}
		if keys++; keys >= looks {
			break
		}
	}
	if waits && l.awaited == 0 {
		l.awaited = l.number + 1
	}
	return waits
}

// full reports whether this partition alone uses all slots, so that asking is of no use.
func full(k *permit, limit limiter.Limit) bool {
	return k != nil && limit.Concurrency > 0 && k.running >= limit.Concurrency
}

// wantKey adds a key to the next request. It returns false if the key waits for an answer already.
func (l *permits) wantKey(key uint64) (added bool) {
	k := l.of(key)
	if k.want > 0 {
		return false
	}
	k.want = max(l.demand, 1)
	l.wanted++
	l.due = true
	return true
}

// admit is share.Limits.Admit. It uses the permits of the jobs that it lets start. The caller holds mu.
func (p *Partition) admit(key uint64, n int64) int64 {
	if key == 0 {
		return n // jobs without a key are exempt from per-key limits
	}
	l := p.mu.permits
	p.mu.share.CountRunning(l.count)
	k := l.keys[key]
	if n = min(n, l.spare(k, l.limits.Key)); n > 0 {
		l.start(k, l.limits.Key, n)
		l.ahead = min(l.ahead+1, maxKeysAsked)
		return n
	}
	if full(k, l.limits.Key) {
		return 0
	}
	l.wantKey(key)
	if k != nil && k.capped && k.used.Equal(l.now) { // this fetch has used all that the key's limit allows
		return 0
	}
	return -1
}

// limitFetch lowers the limits of a fetch to what the permits allow, and reports whether they allow at least one job.
// The caller holds mu.
func (p *Partition) limitFetch(now time.Time, limits *share.Limits) bool {
	l := p.mu.permits
	if l == nil || !l.limits.On() {
		return true
	}
	if limits.Most <= 0 {
		limits.Most = math.MaxInt64
	}
	if limits.MaxRecords > 0 { // otherwise it is a watch
		l.size = int(min(int64(limits.MaxRecords), limits.Most))
	}
	n := p.permitted(now, int64(max(l.size, 1)))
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
	l.awaited = 0
	l.answered = time.Time{}
	for _, d := range deliveries {
		l.start(&l.queue, l.limits.Queue, d.Last-d.First+1)
	}
	if l.limits.Queue.Rate > 0 || l.limits.Key.Rate > 0 {
		at = time.Now()
	}
	return at
}

// fitting estimates how many jobs fit into a lease's response, starting with the batches of k. Compressed jobs that
// turn out not to fit are released, but count against the rate limit until their refund. So under a rate limit, they
// are assumed to be as large as the previous jobs, or fewBytes at first. The caller holds mu.
func (p *Partition) fitting(f *Fetch, k *logScan) int64 {
	limits := &p.mu.config.Limits
	if !f.lease || !k.compressed || limits.Queue.Rate == 0 && limits.Key.Rate == 0 {
		return math.MaxInt64
	}
	return max(1, int64(f.MaxBytes)/cmp.Or(p.jobBytes.Load(), fewBytes))
}

// NoteJobBytes records the average size of the jobs in a response.
func (p *Partition) NoteJobBytes(bytes int) { p.jobBytes.Store(int64(bytes)) }

// onTime is the delay between acquiring and sending jobs that TooLate always tolerates.
const onTime = 100 * time.Millisecond

// TooLate is called just before jobs are sent to their worker. It reports whether they were delayed so long, for
// example by a failover of the state partition, that they could start together with the jobs of the next rate window.
// The caller then releases them. If responses are consistently slow it returns false, so that the queue makes progress.
func (p *Partition) TooLate(taken *Taken) bool {
	if taken.at.IsZero() {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	l, now, allowed := p.mu.permits, time.Now(), time.Duration(math.MaxInt64)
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

// reportRefunds adds the jobs that were returned unstarted to a request. It ends the refusals of their keys, because
// the limiter now has permits for them. The caller holds mu.
func (p *Partition) reportRefunds(l *permits, r *limiter.Request) {
	refund := func(key uint64, u share.Unstarted) {
		if l.limits.Of(key).Rate > 0 {
			r.Refunds = append(r.Refunds, limiter.Refund{Key: key, Jobs: u.Records, Age: l.now.Sub(u.Acquired)})
		}
	}
	for _, u := range l.unstarted {
		if u.Acquired.Before(l.configured) { // these jobs may have been delivered without permits
			continue
		}
		r.Sent = p.hub.Wall().UnixMilli()
		refund(limiter.WholeQueue, u)
		l.retry = time.Time{}
		if u.Key != 0 {
			refund(u.Key, u)
			p.mu.share.ResumeKey(u.Key)
		}
	}
	l.unstarted = nil
}

// resumeKeys resumes the held keys whose jobs have ended or whose retry time has come. The caller holds mu.
func (p *Partition) resumeKeys(l *permits) {
	s := p.mu.share
	l.now = p.hub.now()
	s.CountRunning(l.count)
	for r, ok := sorted.Tree(l.refused).Min(); ok && r.until <= l.now.Sub(l.began); r, ok = sorted.Tree(l.refused).Min() {
		sorted.Tree(l.refused).Delete(r)
		p.retryKey(r.key)
	}
	for _, key := range l.resume {
		s.ResumeKey(key)
	}
	l.resume = l.resume[:0]
	if locked := s.Running(); locked < l.locked && l.limits.Queue.Concurrency > 0 {
		// If the free slot is not this partition's to use again, another one may be waiting for it.
		if l.changed = true; l.queue.slots <= locked {
			if l.due = true; !l.byRate {
				l.retry = time.Time{}
			}
		}
	}
}

// retryKey is called when the refusal of a key has ended. While fetches come, the key stays held until it has a permit.
// Keys that are refused again and again would otherwise keep all fetches waiting. The caller holds mu.
func (p *Partition) retryKey(key uint64) {
	l, s := p.mu.permits, p.mu.share
	inDemand := l.now.Sub(l.fetched) < undecidedWait
	if inDemand && s.KeyHeld(key) && l.wanted < maxKeysAsked && !full(l.keys[key], l.limits.Key) {
		l.wantKey(key)
	} else {
		s.ResumeKey(key)
	}
}

// refusalShownFor is how long a refusal is still reported after it expires. If a worker is still waiting, the next
// refusal arrives within that time.
const refusalShownFor = 250 * time.Millisecond

// queueLimited reports whether all ready jobs wait for a limit of the queue. The caller holds mu.
func (p *Partition) queueLimited() bool {
	l := p.mu.permits
	if l == nil {
		return false
	}
	most := l.limits.Queue.Concurrency
	return most > 0 && p.mu.share.Running() >= most || p.hub.now().Before(l.retry.Add(refusalShownFor))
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
			case queue && p.mu.permits.byRate && p.hub.now().Before(p.mu.permits.retry.Add(refusalShownFor)):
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
