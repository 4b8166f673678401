package queueapi

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

type (
	// Take is a request for jobs.
	Take = lease.Take
	// Job is a record that a caller has taken.
	Job = lease.Job
	// Outcome is what a worker reports about a job.
	Outcome = lease.Outcome
	// Verdict is the kind of an Outcome.
	Verdict = share.Verdict
	// Counts says how many jobs are in each state.
	Counts = queuewire.Counts
)

// The verdicts. NoDelay, as the Time of a Release, makes the job ready at once.
const (
	Ack              = share.Ack
	Release          = share.Release
	Reject           = share.Reject
	Extend           = share.Extend
	Return           = share.Return
	Snooze           = share.Snooze
	Postpone         = share.Postpone
	Excuse           = share.Excuse
	Abandon          = share.Abandon
	ExtendStarted    = share.ExtendStarted
	ExtendInShutdown = share.ExtendInShutdown
	ExtendAlone      = share.ExtendAlone
	ExtendNotAlone   = share.ExtendNotAlone
	Skip             = share.Skip
	SkipInPlace      = share.SkipInPlace
	Interrupt        = share.Interrupt
	HandBack         = share.HandBack
	WorkerLeft       = share.WorkerLeft
	WorkerLost       = share.WorkerLost
	NoDelay          = lease.NoDelay
)

// StayVisible is a visibility timeout of 0 s, for a Take or as the Time of an Extend. The job is
// ready again at once, and its delivery counts.
const StayVisible = -time.Millisecond

// Limits of calls.
const (
	MaxBatch      = lease.MaxJobs // messages, jobs or receipts in one call
	MaxWait       = 30 * time.Second
	MaxVisibility = queuewire.MaxLock
	MaxDelay      = queuewire.MaxDelay
	// MaxWaiting limits the concurrent long polls on a node.
	MaxWaiting = 16_000
)

func checkVisibility(d time.Duration) error {
	if d != StayVisible && (d < 0 || d > MaxVisibility) {
		return errorf(Invalid, "the visibility timeout is %v; it must be from 0s to 12h", d)
	}
	return nil
}

func CheckBatch(n int, what string) error {
	if n < 1 || n > MaxBatch {
		return errorf(Invalid, "one call is for 1 to %d %s, not for %d", MaxBatch, what, n)
	}
	return nil
}

func checkTake(take Take) error {
	if err := errors.Join(CheckBatch(take.Max, "jobs"), checkVisibility(take.Visibility)); err != nil {
		return classify(err, Invalid)
	}
	if take.Wait < 0 || take.Wait > MaxWait {
		return errorf(Invalid, "a take waits from 0s to %v, not %v; take again when it ends", MaxWait, take.Wait)
	}
	return nil
}

// Take leases jobs. It returns no jobs if the wait times out or the node is stopping. If ctx ends, no job remains
// leased to the caller. A gateway that cannot deliver the jobs to its client must call GiveBack.
func (s *Service) Take(ctx context.Context, c Caller, q Queue, take Take) ([]Job, error) {
	if err := checkTake(take); err != nil {
		return nil, err
	}
	if err := s.begin(); err != nil {
		return nil, err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpTake, q)
	if err != nil {
		return nil, err
	}
	if take.Wait > 0 {
		defer s.waiting.Add(-1)
		if s.waiting.Add(1) > MaxWaiting {
			return nil, errorf(Throttled, "this node has %d long polls, which is the limit; ask another node, or take without waiting", MaxWaiting)
		}
		var stop func()
		ctx, stop = s.untilClose(ctx)
		defer stop()
	}
	stayVisible := take.Visibility == StayVisible
	if stayVisible {
		take.Visibility = time.Second // in case the release fails
	}
	jobs, err := s.takeAs(ctx, c, q, from, take)
	switch {
	case errors.Is(err, kerr.GroupIDNotFound) && awaitsMember(s.Definitions().Queue(q)):
		wait.For(ctx, min(take.Wait, memberPause))
		return nil, nil
	case errors.Is(err, kerr.GroupIDNotFound):
		return nil, noQueue(q)
	case lease.IsAbandoned(err):
		return nil, classify(err, Conflict)
	case err != nil && s.open.Err() != nil:
		return nil, nil
	case len(jobs) == 0:
		return nil, classify(err, Unavailable)
	}
	if err := s.gate.Allow(c, queue.OpTake, q.Topic, q.Group); err != nil { // the permission was revoked during the wait
		s.settleAll(ctx, from, jobs, Outcome{Verdict: Return})
		return nil, classify(err, Denied)
	}
	if s.Definitions().Queue(q).ReceiptID() != from.ID { // the queue was recreated, and the new queue would refuse these receipts
		s.settleAll(ctx, from, jobs, Outcome{Verdict: Return})
		return nil, nil
	}
	if stayVisible {
		s.settleAll(ctx, from, jobs, Outcome{Verdict: Release, Time: NoDelay})
	}
	bytes := 0
	for i := range jobs {
		bytes += sizeOf(jobs[i].Key, jobs[i].Value, jobs[i].Headers)
	}
	s.gate.Charge(c, queue.OpSettle, bytes)
	return jobs, nil
}

// memberPause is the polling interval of a take while awaitsMember is true.
const memberPause = time.Second

// awaitsMember reports whether a queue without delivery state should be treated as empty instead of missing. That
// is the case if a Kafka consumer created the queue by joining, because the state is then created by the first
// fetch.
func awaitsMember(e Entry) bool {
	_, known := e.Begins(0)
	return e.Works() && e.Version != 0 && !known
}

// GiveBack releases jobs that could not be sent to the client. Their deliveries do not count as attempts. If the
// release fails, their leases expire.
func (s *Service) GiveBack(ctx context.Context, q Queue, jobs []Job) {
	if t := s.queues.Image().Topic(q.Topic); t != nil && len(jobs) > 0 && s.begin() == nil {
		defer s.calls.Done()
		s.settleAll(ctx, lease.Queue{Topic: t, Group: q.Group, ID: s.Definitions().Queue(q).ReceiptID()}, jobs, Outcome{Verdict: Return})
	}
}

func (s *Service) settleAll(ctx context.Context, q lease.Queue, jobs []Job, o Outcome) {
	receipts := make([]string, len(jobs))
	for i := range jobs {
		receipts[i] = jobs[i].Receipt
	}
	s.queues.Leases.Settle(context.WithoutCancel(ctx), q, receipts, o)
}

// Settle applies an outcome to the jobs of receipts, and returns when that is stored. Unless the whole
// call is refused, there is an error or nil for each receipt.
func (s *Service) Settle(ctx context.Context, c Caller, q Queue, receipts []string, o Outcome) ([]error, error) {
	err := CheckBatch(len(receipts), "receipts")
	switch {
	case err != nil:
	case o.Verdict.Extends() && o.Time == StayVisible:
		o.Verdict, o.Time = Release, NoDelay
	case o.Verdict.Extends():
		err = checkVisibility(o.Time)
	case o.Time < NoDelay || o.Time > MaxDelay:
		err = errDelay
	}
	if err == nil {
		err = s.begin()
	}
	if err != nil {
		return nil, err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpSettle, q)
	if err != nil {
		return nil, err
	}
	if o.Verdict == ExtendNotAlone && !s.queues.WithdrawsAlone() {
		return nil, errNotAloneLevel
	}
	errs := s.settleAs(ctx, c, q, from, receipts, s.fitOutcome(o))
	for i := range errs {
		errs[i] = classify(errs[i], Unavailable)
	}
	return errs, nil
}

// Count returns exact counts of a queue's jobs, including everything that was published or settled before the
// call. Unlike Describe, it is cheap enough to call often, and fails if it cannot be exact.
func (s *Service) Count(ctx context.Context, c Caller, q Queue) (Counts, error) {
	if err := s.begin(); err != nil {
		return Counts{}, err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpCount, q)
	if err != nil {
		return Counts{}, err
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	counts, err := s.queues.Leases.Count(ctx, from)
	if errors.Is(err, kerr.GroupIDNotFound) {
		if awaitsMember(s.Definitions().Queue(q)) {
			return Counts{}, nil
		}
		return Counts{}, noQueue(q)
	}
	return counts, classify(err, Unavailable)
}

var errDelay = errorf(Invalid, "a delay is from 0s to 365 days")
