package flow

import (
	"maps"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// freeFailures is how many of a job's failures are excused as a possible outage before such failures can count as
	// attempts.
	freeFailures = 2
	// downAfter is the least number of failures in a row after which the endpoint gets only probes.
	downAfter = 16
	// firstPause and maxPause bound the backoff of jobs and of probes.
	firstPause = time.Second
	maxPause   = 30 * time.Second
	// probeLead is how much earlier the chosen probe comes back than the jobs that were skipped for it.
	probeLead = 200 * time.Millisecond
	// maxProbeRetryAfter is the longest Retry-After that delays the next probe, and not only its own job.
	maxProbeRetryAfter = 2 * time.Minute
	// maxTrackedJobs limits the failed jobs and the keys that are remembered, and the jobs that are skipped for one probe.
	maxTrackedJobs = 10_000
	// skipBytes makes a large job count as several when it is skipped, because the queue has to read it.
	skipBytes = 10_000
	// longestKept is how long one slow response shows that the endpoint's jobs can be slow.
	longestKept = 24 * time.Hour
	// forgetAfter is when a failed job that has not come back is assumed to be cancelled or a dead letter.
	forgetAfter = 2 * time.Hour
)

var backoff = wait.Backoff{First: firstPause, Max: maxPause}

// Config has the queue's settings. It may change between calls.
type Config struct {
	// Slots is the maximum number of open requests. It is at least 1.
	Slots int
	// Grace is how long a job's failures may be attributed to an outage.
	Grace time.Duration
	// HasRate is true if each job taken counts against a rate limit, even if the job is returned.
	HasRate bool
}

// Place names a job.
type Place struct {
	Partition int32
	Offset    int64
}

// Job is a job that the caller has taken or looked at.
type Job struct {
	Place
	// Key is a hash of the job's key, or 0 if the job has no key.
	Key uint64
	// Attempt is the queue's attempt number, starting at 1.
	Attempt   int
	Bytes     int
	Published time.Time
}

// Request is an attempt for which the caller must call End.
type Request struct {
	job   Job
	began event
	at    time.Time
	probe bool
	// slow is true if the key's last result was a timeout when this request began.
	slow bool
	// succeeded and keySucceeded are copies of Flow.succeeded and keyRecord.succeeded from the start of the request. A
	// later success is no evidence against the job, because it may only mean that an outage has ended.
	succeeded, keySucceeded event
}

// Wait says how a job goes back to the queue without counting as an attempt.
type Wait struct {
	// Delay is how long the job waits. Zero makes it ready immediately.
	Delay time.Duration
	// Behind moves the job behind the jobs that are already waiting.
	Behind bool
}

// Choice is what to do with a job: post it if there is a Request, or else let it wait.
type Choice struct {
	Request *Request
	Wait
}

// event is the sequence number, from 1, of a request's start or end. Timestamps cannot order events, because they may
// be equal.
type event int64

// failedJob is a job that has failed and is not finished yet.
type failedJob struct {
	// failures counts failures of any kind, and determines the backoff.
	failures int
	// failed is the start of the job's last request.
	failed event
	// due is when the job is expected to be redelivered.
	due time.Time

	// before is a copy of Flow.tally from the job's last failure.
	before tally

	// The remaining fields describe the job's ambiguous failures, which an outage could have caused.
	ambiguous      int
	ambiguousSince time.Time
	// suspicious counts the ambiguous failures with evidence against the job.
	suspicious int
	// counted is true once an ambiguous failure has counted as an attempt.
	counted bool
}

// tally counts the ends of requests.
type tally struct {
	successes, failures int
	// firstFailures counts the failures of jobs that had not failed before.
	firstFailures int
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
	// hasSucceeded is true if a job with this key has succeeded, or may have done so before the Flow was created.
	hasSucceeded bool
	// succeeded is the latest start of a successful request with this key.
	succeeded event
	// failing is true if the key's last result was a failure.
	failing bool
	// timedOut is true if that failure was a timeout.
	timedOut bool
	// took is the duration of the key's last request that the handler responded to.
	took time.Duration
}

// busyKey is a key with open requests.
type busyKey struct {
	open int
	// silentSince is when one of the key's requests last ended, or else when the first one began.
	silentSince time.Time
}

// Flow is what is known about the endpoint of one queue. It is not safe for concurrent use.
type Flow struct {
	Config
	began  time.Time
	events event

	open int
	// openSlow counts the open requests that have Request.slow set.
	openSlow int
	// lastEnd is when a request last ended, or when one began while none was open.
	lastEnd time.Time
	tally   tally
	// longest is the duration of the slowest recent request that got a response, and longestAt is when that ended.
	longest   time.Duration
	longestAt time.Time
	// withheld is the number of slots by which failures have shrunk the window.
	withheld int
	// succeeded is the latest start of a successful request.
	succeeded event
	// recovered is when a previously failed job last succeeded.
	recovered time.Time
	streak    streak
	// nextProbe is the earliest time at which a request may start outside the window.
	nextProbe time.Time
	search    search

	jobs map[Place]*failedJob
	// lastDue is when the last failed or skipped job is expected to be redelivered.
	lastDue    time.Time
	lastFailed Place
	prunedAt   time.Time

	// When keys is full, it replaces olderKeys. So only keys that were not used for long are forgotten.
	keys, olderKeys map[uint64]keyRecord
	busy            map[uint64]busyKey

	// The last slot stays empty until reservedUntil, because the next job has the busy key reservedFrom.
	reservedUntil time.Time
	reservedFrom  uint64
	// skipping is true if a job of the most recent batch was skipped.
	skipping bool
	// skippedUntil is when the last skipped job of a hanging key is redelivered.
	skippedUntil time.Time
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
	if len(f.keys) >= maxTrackedJobs/2 {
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

// pruneJobs drops the failed jobs that have not come back, because the queue does not report their end.
func (f *Flow) pruneJobs(now time.Time) {
	if now.Sub(f.prunedAt) < maxPause {
		return
	}
	f.prunedAt = now
	keep := forgetAfter
	if len(f.jobs) >= maxTrackedJobs {
		keep = maxProbeRetryAfter
	}
	maps.DeleteFunc(f.jobs, func(_ Place, j *failedJob) bool { return now.Sub(j.due) > keep })
}
