package flow

import "time"

const (
	// searchBudget limits the jobs that are skipped for one probe of the endpoint. A take counts as takeWeight more.
	searchBudget = 10_000
	takeWeight   = 10
	// mostLookedAt limits the jobs of one look.
	mostLookedAt = 100
	// healthyFor is how long the success of a key without failures shows that others have a trouble of their own.
	healthyFor = 10 * time.Second
)

// Config has the queue's settings. It may change between calls.
type Config struct {
	Most    int           // open requests; at least 1
	Spacing time.Duration // between two jobs at the queue's rate; 0: it has none
	Grace   time.Duration // how long failures of 502 and above are an outage if nothing else can be tried
	HasRate bool          // the queue or its keys have one, which each job that is taken in vain uses up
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
	skipped  int  // of the last take or look
	searched int  // of searchBudget
	moveOn   bool // the last search has not reached the end of the queue, so this one makes way for the next

	events      int64 // counts the starts and the failures of requests
	lastSuccess int64 // the latest start of a request that has succeeded
	lastUntried int64 // when a job without failures was last seen
	lastRefusal int64 // the last failure that had nothing to do with its job
	refusing    bool  // that was the last result
	streak      streak
	lastDue     time.Time // when the last of the waiting jobs should come back

	odds        odds
	healthyAt   time.Time     // see healthyFor
	goodKeys    *[1024]uint64 // some keys that have had a success, by their hashes
	hanging     hanging
	failureTook time.Duration // the last one
	strangerAt  time.Time     // see isStranger
	lastKey     uint64        // that has failed
	skipping    lines

	freshFailureAt  time.Time // when a job has last got 502 or above at its first attempt
	lastRelief      int64     // when a success has last ended a pause after 502 or above
	acquittedAt     time.Time // when a job has last succeeded after 502 or above
	innocentStrikes int       // the most that such a job has had lately
	sampledAt       time.Time // see keepsPlace
}

// New returns the Flow of an endpoint that is well.
func New(cfg Config) *Flow {
	return &Flow{Config: cfg, keys: map[uint64]*key{}, suspects: map[Place]*suspect{}, hanging: hanging{open: map[uint64]openRequests{}}}
}

// Resume ends all pauses, and forgets all failures.
func (f *Flow) Resume() {
	fresh := New(f.Config)
	fresh.events = f.events
	fresh.endpoint.open = f.endpoint.open
	fresh.retries.open = f.retries.open
	fresh.hanging = f.hanging
	*f = *fresh
}

func (f *Flow) free() int { return max(0, f.Most-f.endpoint.open-f.retries.open) }
