package flow

import "time"

const (
	// searchBudget limits the jobs that are skipped for one probe of the endpoint. A take counts as takeWeight more.
	searchBudget = 10_000
	takeWeight   = 10
	// mostTaken limits a take that looks for jobs behind skipped ones.
	mostTaken = 100
	// healthyFor is how long the success of a key without failures shows that others have a trouble of their own.
	healthyFor = 10 * time.Second
)

// Config has the queue's settings. It may change between calls.
type Config struct {
	Most    int           // open requests; at least 1
	Spacing time.Duration // between two jobs at the queue's rate; 0: it has none
	Grace   time.Duration // how long failures of 502 and above are an outage if nothing else can be tried
	// NoSearch has the next jobs serve as the endpoint's probes, because skipping others is too dear.
	NoSearch bool
}

// Place names a job.
type Place struct {
	Partition int32
	Offset    int64
}

// Job is a job that the caller has taken.
type Job struct {
	Place
	Key   uint64 // a hash; 0: it has none
	Bytes int
}

// Request is an attempt for which the caller must call End.
type Request struct {
	job      Job
	began    time.Time
	event    int64
	failures int // of its job so far

	// The breakers that it has passed, with their pauses if it is their probe. key may be nil.
	lane                *breaker
	key                 *key
	lanePause, keyPause *pause
}

// Wait says how a job goes back to the queue without using up a delivery.
type Wait struct {
	Delay  time.Duration // 0: it is ready at once
	Behind bool          // it goes behind the jobs that wait
}

// Choice is what to do with a job: post it if there is a Request, or else let it wait.
type Choice struct {
	Request *Request
	Wait
}

// key is the breaker of a key whose jobs have failed lately.
type key struct {
	breaker
	failedAt   time.Time
	event      int64 // of that failure
	job        Place // likewise
	firstEvent int64 // of its failures in a row
	several    bool  // different jobs have failed
}

// Flow is what is known about the endpoint of one queue. It is not safe for concurrent use.
type Flow struct {
	Config

	endpoint, retries breaker
	keys              map[uint64]*key
	suspects          map[Place]*suspect
	forgotAt          time.Time

	probes   int  // of the endpoint, ever
	skipped  int  // jobs in a row
	searched int  // of searchBudget
	moveOn   bool // the last search has not reached the end of the queue, so this one makes way for the next

	events      int64 // counts the starts and the failures of requests
	lastSuccess int64 // the latest start of a request that has succeeded
	lastUntried int64 // when a job without failures was last seen
	lastRefusal int64 // the last failure that had nothing to do with its job
	refusing    bool  // that was the last result
	streak      streak
	lastDue     time.Time // when the last of the waiting jobs should come back

	odds      odds
	healthyAt time.Time     // see healthyFor
	goodKeys  *[1024]uint64 // some keys that have had a success, by their hashes
	skipping  lines

	lastRelief      int64     // when a success has last ended a pause after 502 or above
	acquittedAt     time.Time // when a job has last succeeded after 502 or above
	innocentStrikes int       // the most that such a job has had lately
	sampledAt       time.Time // see keepsPlace
}

// New returns the Flow of an endpoint that is well.
func New(cfg Config) *Flow {
	return &Flow{Config: cfg, keys: map[uint64]*key{}, suspects: map[Place]*suspect{}}
}

// Resume ends all pauses, and forgets all failures.
func (f *Flow) Resume() {
	fresh := New(f.Config)
	fresh.events = f.events
	fresh.endpoint.open = f.endpoint.open
	fresh.retries.open = f.retries.open
	*f = *fresh
}

func (f *Flow) free() int { return max(0, f.Most-f.endpoint.open-f.retries.open) }

// Room returns how many jobs to take now. If none, the caller asks again after the next End, or after the time.
func (f *Flow) Room(now time.Time) (jobs int, after time.Duration) {
	f.forget(now)
	jobs = f.free()
	switch p := f.endpoint.pause; {
	case p == nil:
		jobs = f.endpoint.room(jobs)
	case now.Before(p.until) && (!f.searches(now, &f.endpoint) || f.searched >= searchBudget):
		return 0, p.until.Sub(now)
	default:
		jobs = min(jobs, 1)
	}
	if jobs > 0 && f.Spacing == 0 { // under a rate, each job that is taken in vain delays another one
		jobs = max(jobs, min(f.skipped, mostTaken))
	}
	return jobs, time.Minute
}

// searches reports whether a breaker chooses its next probe.
func (f *Flow) searches(now time.Time, b *breaker) bool {
	switch {
	case b.pause == nil, b == &f.endpoint && (f.refusing || f.NoSearch):
		return false
	case b == &f.endpoint && f.streak.keyRecurs: // each key may have a limit of its own
		return true
	case b == &f.endpoint && b.isLimited(now):
		return b.pause.probes >= searchIfLimited
	}
	return b.pause.probes >= searchAfter
}

// breakerOf returns the breaker that decides about a job, and the job as a candidate for its probe.
func (f *Flow) breakerOf(now time.Time, j Job) (*breaker, candidate) {
	c := candidate{Place: j.Place}
	if s := f.suspects[j.Place]; s != nil {
		c.failures = s.failures
		if !f.wasUnlucky(now, j, s) {
			return &f.retries, c
		}
	}
	k := f.keys[j.Key]
	switch {
	case k == nil:
	case f.endpoint.pause == nil, k.pause != nil && !f.isGoodKey(j.Key) && !f.searches(now, &f.endpoint) && !f.refusing:
		return &k.breaker, c
	default:
		c.keyFailures = k.failures
		c.failedAt = k.failedAt
	}
	return &f.endpoint, c
}

// Choose says what to do with each job of a take.
func (f *Flow) Choose(now time.Time, jobs []Job) []Choice {
	for _, j := range jobs {
		if b, c := f.breakerOf(now, j); f.searches(now, b) {
			c.trusted = f.probes%2 == 0 && f.isGoodKey(j.Key) // they show best that an outage is over, and the others that it is none
			b.pause.search.consider(c)
		}
	}
	f.searched += takeWeight
	choices := make([]Choice, len(jobs))
	for i, j := range jobs {
		choices[i] = f.choose(now, j)
	}
	return choices
}

func (f *Flow) choose(now time.Time, j Job) Choice {
	b, c := f.breakerOf(now, j)
	if c.failures == 0 {
		f.lastUntried = f.events
	}
	wait := b.wait(now, j.Place)
	if wait > 0 && (b != &f.endpoint || f.searches(now, b)) {
		return Choice{Wait: f.skip(now, j, b, wait)}
	}
	f.skipped = 0
	if wait > 0 || f.free() == 0 {
		return Choice{}
	}
	return Choice{Request: f.begin(now, j, b, c.failures)}
}

// skip returns how a job waits that a breaker holds back.
func (f *Flow) skip(now time.Time, j Job, b *breaker, wait time.Duration) Wait {
	f.skipped++
	f.searched += 1 + j.Bytes/skipBytes
	w := Wait{Delay: wait}
	if b.pause == nil || !b.pause.search.wants(j.Place) {
		w.Delay = (b.line.join(now, wait, f.costOfSkip(now, j, b)*f.skipping.count(now, &b.line)) + leastDelay - 1).Truncate(leastDelay) // so that one call serves many jobs
		w.Behind = f.moveOn || w.Delay >= mostDelay
	}
	f.expect(j.Place, now.Add(w.Delay))
	return w
}

// expect notes when a job should come back.
func (f *Flow) expect(job Place, due time.Time) {
	if s := f.suspects[job]; s != nil {
		s.due = due
	}
	if due.After(f.lastDue) {
		f.lastDue = due
	}
}

func (f *Flow) begin(now time.Time, j Job, b *breaker, failures int) *Request {
	f.events++
	r := &Request{job: j, began: now, event: f.events, failures: failures}
	if b == &f.retries {
		r.lane = &f.retries
		r.lanePause = f.retries.pass(now, j.Place, mostDelay)
		return r
	}
	if p := f.endpoint.pause; p != nil {
		f.probes++
		f.moveOn = f.searched >= searchBudget && pauses.Pause(p.probes) == pauses.Max
	}
	f.searched = 0
	r.lane = &f.endpoint
	r.lanePause = f.endpoint.pass(now, j.Place, pauses.Max) // a probe that hangs must not keep all jobs waiting
	if f.moveOn && r.lanePause != nil {
		r.lanePause.search.wasNewest = false
	}
	if k := f.keys[j.Key]; k != nil {
		r.key = k
		r.keyPause = k.pass(now, j.Place, mostDelay)
	}
	return r
}
