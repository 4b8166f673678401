package queueapi

import (
	"cmp"
	"context"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// MaxTakeIDBytes is the longest id of a take.
const MaxTakeIDBytes = 128

// RecordsAttempts reports whether the cluster keeps histories, isolates crashing jobs and can abandon takes.
func (s *Service) RecordsAttempts() bool { return s.queues.RecordsAttempts() }

// IsLastAttempt reports whether a job is on its last attempt. A worker without crash isolation should run only one
// such job at a time.
func (s *Service) IsLastAttempt(q Queue, j *Job) bool {
	attempt := j.Attempt()
	// The first check spares most jobs the lookup of the limit.
	return attempt > 1 && share.IsLastAttempt(attempt, int(s.Config(q).DeliveryCountLimit))
}

// TakeIDOf returns the id that a caller has chosen for a take. An empty text gives the zero id.
func TakeIDOf(c Caller, text string) (lease.TakeID, error) {
	switch {
	case text == "":
		return lease.TakeID{}, nil
	case len(text) > MaxTakeIDBytes:
		return lease.TakeID{}, errorf(Invalid, "the id of a take has %d bytes; the limit is %d", len(text), MaxTakeIDBytes)
	}
	return lease.TakeID{User: c.Principal.Name, Text: text}, nil
}

// AbandonTake releases the jobs of a take whose response the caller never received. Their deliveries do not count
// as attempts. It also succeeds if the take got no jobs or never arrived.
func (s *Service) AbandonTake(ctx context.Context, c Caller, q Queue, id lease.TakeID) error {
	if id.Text == "" {
		return errorf(Invalid, "the id of the take is missing")
	}
	if err := s.begin(); err != nil {
		return err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpSettle, q)
	if err != nil {
		return err
	}
	if !s.RecordsAttempts() {
		return errorf(Conflict, "abandoning a take needs feature level %d; finish the upgrade of this cluster; until then, "+
			"the jobs are redelivered after their visibility timeout", queue.AttemptsLevel)
	}
	return classify(s.queues.Leases.AbandonTake(ctx, from, id), Unavailable)
}

var errNotAloneLevel = errorf(Conflict, "not_alone needs feature level %d; finish the upgrade of this cluster; until then, "+
	"a crash of the worker still counts as an attempt of the job", queue.NotAloneLevel)

// fitOutcome truncates the texts of an outcome to their limits, and removes what the cluster's feature level cannot record.
func (s *Service) fitOutcome(o Outcome) Outcome {
	o.Reason = cmp.Or(o.Reason, o.Error.String())
	if o.Error == (queuewire.JobError{}) && len(o.Reason) > queuewire.MaxReasonBytes {
		o.Error.Message = o.Reason // the reason keeps only the start of a long text, but the history keeps its start and end
	}
	o.Reason = queuewire.ClipReason(o.Reason)
	o.Error = o.Error.Clipped()
	if s.RecordsAttempts() {
		return o
	}
	o.Error = queuewire.JobError{}
	if o.Verdict == ExtendInShutdown || o.Verdict == ExtendAlone {
		o.Verdict = Extend
	}
	return o
}

// workerName returns the name under which a caller appears in attempt histories: the name that it supplied, or
// else its User-Agent and address.
func workerName(who register.Caller) string {
	name := cmp.Or(who.Name, who.Protocol)
	switch {
	case who.GivenName != "":
		return who.GivenName
	case who.Address.IsValid():
		return name + " at " + who.Address.String()
	}
	return who.Protocol + " on " + name
}
