package flow

import (
	"maps"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// freeFailures is how often a job may fail in a way that could be an outage before such a failure can count.
	freeFailures = 2
	// downAfter is the least number of failures in a row after which the endpoint gets only probes.
	downAfter = 16
	// firstPause and longestPause bound the backoff of jobs and of probes.
	firstPause   = time.Second
	longestPause = 30 * time.Second
	// probeLead is how much earlier the chosen probe comes back than the jobs that were skipped for it.
	probeLead = 200 * time.Millisecond
	// longestFollowed is the longest Retry-After that delays the next probe, and not only its own job.
	longestFollowed = 2 * time.Minute
	// mostJobs limits the failed jobs and the keys that are remembered, and the jobs that are skipped for one probe.
	mostJobs = 10_000
	// skipBytes makes a large job count as several when it is skipped, because the queue has to read it.
	skipBytes = 10_000
	// forgetAfter is when a failed job that has not come back is assumed to be cancelled or a dead letter.
	forgetAfter = 2 * time.Hour
)

var backoff = wait.Backoff{First: firstPause, Max: longestPause}

// Config has the queue's settings. It may change between calls.
type Config struct {
	Slots   int           // the most open requests; at least 1
	Grace   time.Duration // how long a job's failures may be taken for an outage
	HasRate bool          // each job that is taken counts against a rate, even if it goes back
}

// Place names a job.
type Place struct {
	Partition int32
	Offset    int64
}

// Job is a job that the caller has taken or looked at.
type Job struct {
	Place
	Key       uint64 // a hash; 0 if the job has no key
	Attempt   int    // as the queue counts it, from 1
	Bytes     int
	Published time.Time
}

// Request is an attempt for which the caller must call End.
type Request struct {
	job   Job
	began event
	at    time.Time
	probe bool
	slow  bool // its key had timed out when it began
	// These are Flow.succeeded and keyRecord.succeeded when it began. A success while it hangs shows only that an outage has ended.
	succeeded, keySucceeded event
}

// Wait says how a job goes back to the queue without counting as an attempt.
type Wait struct {
	Delay  time.Duration // 0: it is ready at once
	Behind bool          // it goes behind the jobs that are waiting
}

// Choice is what to do with a job: post it if there is a Request, or else let it wait.
type Choice struct {
	Request *Request
	Wait
}

// event numbers the starts and ends of requests from 1. Times could not order them, because several may be equal.
type event int64

// failedJob is a job that has failed and is not finished yet.
type failedJob struct {
	failures int       // of any kind; they set its backoff
	failed   event     // the start of its last request
	due      time.Time // when it should come back

	before tally // Flow.tally at its last failure

	// These describe its failures that could be an outage.
	unclear      int
	unclearSince time.Time
	suspicious   int  // those with evidence against the job
	counted      bool // one of them has counted
}

// tally counts the ends of requests.
type tally struct {
	successes, failures int
	firstFailures       int // those of jobs that had not failed before
}

// isPartialOutage reports whether more than a third of the new jobs have failed since an earlier tally.
func (t tally) isPartialOutage(before tally) bool {
	return 2*(t.firstFailures-before.firstFailures) > t.successes-before.successes
}

// mostlySucceeds reports whether at least four of five requests have succeeded since an earlier tally.
func (t tally) mostlySucceeds(before tally) bool {
	return t.successes-before.successes >= 4*(t.failures-before.failures)
}

// keyRecord has the recent results of a key.
type keyRecord struct {
	worked    bool          // one of its jobs has succeeded, or may have before the Flow began
	succeeded event         // the latest start of such a request
	failing   bool          // its last result was a failure
	timedOut  bool          // that failure was a timeout
	took      time.Duration // its last request that got a response
}

// busyKey is a key with open requests.
type busyKey struct {
	open        int
	silentSince time.Time // when one of them last ended, or else when the first began
}

// Flow is what is known about the endpoint of one queue. It is not safe for concurrent use.
type Flow struct {
	Config
	began  time.Time
	events event

	open      int
	openSlow  int       // the open requests with Request.slow
	lastEnd   time.Time // when a request last ended, or else began while none was open
	tally     tally
	withheld  int       // by how many slots failures have shrunk the window
	succeeded event     // the latest start of a request that has succeeded
	recovered time.Time // when a job that had failed before has last succeeded
	streak    streak
	nextProbe time.Time // before this, no request starts outside the window
	search    search

	jobs       map[Place]*failedJob
	lastDue    time.Time // when the last failed or skipped job should come back
	lastFailed Place
	forgotAt   time.Time

	// When keys is full, it replaces olderKeys. So only keys that were not used for long are forgotten.
	keys, olderKeys map[uint64]keyRecord
	busy            map[uint64]busyKey

	// The last slot stays empty until reservedUntil, because the next job has the busy key reservedFrom.
	reservedUntil time.Time
	reservedFrom  uint64
	skipping      bool      // the last jobs included one that was skipped
	skippedUntil  time.Time // when the last job of a hanging key comes back
}

// New returns the Flow of a healthy endpoint.
func New(now time.Time, cfg Config) *Flow {
	return &Flow{Config: cfg, began: now, jobs: map[Place]*failedJob{}, keys: map[uint64]keyRecord{}, busy: map[uint64]busyKey{}}
}

// Resume ends all pauses, and forgets the failures of the endpoint and of its jobs.
func (f *Flow) Resume() {
	f.withheld = 0
	f.streak = streak{}
	f.search = search{}
	f.jobs = map[Place]*failedJob{}
	f.lastDue = time.Time{}
	f.skippedUntil = time.Time{}
}

func (f *Flow) nextEvent() event {
	f.events++
	return f.events
}

// key returns the zero record for an unknown key, and for jobs without a key.
func (f *Flow) key(hash uint64) keyRecord {
	if k, ok := f.keys[hash]; ok {
		return k
	}
	return f.olderKeys[hash]
}

func (f *Flow) setKey(hash uint64, k keyRecord) {
	if hash == 0 {
		return
	}
	if len(f.keys) >= mostJobs/2 {
		f.olderKeys = f.keys
		f.keys = map[uint64]keyRecord{}
	}
	f.keys[hash] = k
}

// expect notes when a job should come back.
func (f *Flow) expect(job Place, due time.Time) {
	if j := f.jobs[job]; j != nil {
		j.due = due
	}
	if due.After(f.lastDue) {
		f.lastDue = due
	}
}

// forget drops the failed jobs that have not come back, because the queue does not report their end.
func (f *Flow) forget(now time.Time) {
	if now.Sub(f.forgotAt) < longestPause {
		return
	}
	f.forgotAt = now
	keep := forgetAfter
	if len(f.jobs) >= mostJobs {
		keep = longestFollowed
	}
	maps.DeleteFunc(f.jobs, func(_ Place, j *failedJob) bool { return now.Sub(j.due) > keep })
}
