package queueapi

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/stackgrow"
)

// maxAckLag is how long newly taken jobs wait for the acks of the same call. It is short because their leases are
// already running.
const maxAckLag = 250 * time.Millisecond

// AckAndTake acknowledges jobs and takes the next ones. Both are stored at the same time, so they can share a
// sync. acks has nil, [LeaseEnded] or [RanTooLong] for each receipt. Any other error of a receipt fails the call.
// After a failure the caller has no new jobs, and some receipts may be acknowledged.
func (s *Service) AckAndTake(ctx context.Context, c Caller, q Queue, receipts []string, take Take, results ...*queuewire.ResultReport) (acks []error, jobs []Job, err error) {
	if len(receipts) == 0 {
		jobs, err = s.Take(ctx, c, q, take)
		return nil, jobs, err
	}
	if err := checkTake(take); err != nil {
		return nil, nil, err
	}
	acked := make(chan error, 1)
	sending := make(chan struct{})
	next := lease.NextTake{Start: sync.OnceFunc(func() { close(sending) })}
	first := take
	first.Wait = 0
	if s.sharesWrite(q, take) {
		next.ID = take.ID
		first.Wait = lease.AckLinger
		take.Wait -= first.Wait
	} else {
		next.Start()
	}
	go func() {
		stackgrow.Grow()
		defer next.Start() // the acks may fail before they are sent
		var err error
		acks, err = s.ackAll(ctx, c, q, receipts, results, next)
		acked <- err
	}()
	if take.Visibility != StayVisible { // such jobs cannot be given back
		<-sending
		jobs, _ = s.Take(ctx, c, q, first) // if the error persists, the second take reports it
	}
	taken := jobs
	select {
	case err = <-acked:
	case <-time.After(maxAckLag):
		s.GiveBack(ctx, q, jobs)
		jobs, err = nil, <-acked
	}
	if err == nil && refusedBecauseOf(taken, receipts, acks) {
		s.GiveBack(ctx, q, jobs)
		jobs = nil
		err = s.ackAgain(ctx, c, q, receipts, results, acks)
	}
	if err != nil {
		s.GiveBack(ctx, q, jobs)
		return nil, nil, err
	}
	if len(jobs) == 0 { // with order by key or a concurrency limit, the next job becomes ready only after the ack
		jobs, err = s.Take(ctx, c, q, take)
	}
	return acks, jobs, err
}

// sharesWrite reports whether acks may wait for the locks of a take. That does not hold up the response,
// because the take waits at least as long for jobs.
func (s *Service) sharesWrite(q Queue, take Take) bool {
	if take.Wait < lease.AckLinger || take.ID.Text == "" || take.Visibility == StayVisible {
		return false
	}
	return s.queues.Leases.AcceptsNextTake(q.Topic, q.Group)
}

// refusedBecauseOf reports whether a late ack was refused, and the take of the same call has locked its job.
func refusedBecauseOf(taken []Job, receipts []string, acks []error) bool {
	for i, refusal := range acks {
		if refusal != nil && slices.ContainsFunc(taken, func(j Job) bool { return lease.IsReceiptOf(receipts[i], &j) }) {
			return true
		}
	}
	return false
}

// ackAgain repeats the acks, and clears the error of each ack that succeeds this time.
func (s *Service) ackAgain(ctx context.Context, c Caller, q Queue, receipts []string, results []*queuewire.ResultReport, acks []error) error {
	again, err := s.ackAll(ctx, c, q, receipts, results, lease.NextTake{})
	for i := range again {
		if again[i] == nil {
			acks[i] = nil
		}
	}
	return err
}

func (s *Service) ackAll(ctx context.Context, c Caller, q Queue, receipts []string, results []*queuewire.ResultReport, next lease.NextTake) ([]error, error) {
	errs, err := s.Settle(ctx, c, q, receipts, Outcome{Verdict: Ack, Results: results, Next: next})
	for _, failure := range errs {
		if failure != nil && !ErrorOf(failure, Unavailable).Kind.EndsWork() {
			return nil, failure
		}
	}
	return errs, err
}
