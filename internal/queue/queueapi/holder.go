package queueapi

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/register"
)

type (
	// Place is a job's partition and offset.
	Place = lease.Place
	// Settlement is a verdict about one job of a Holder.
	Settlement = lease.Settlement
	// Demand is what a Holder asks for.
	Demand = lease.Demand
)

// Limits of a Holder.
const (
	HoldFor      = lease.HoldFor      // how long a job stays locked after it is taken or extended
	MaxHeld      = lease.MaxHeld      // the maximum number of jobs that one round takes
	MaxHeldBytes = lease.MaxHeldBytes // the maximum size of those jobs; the first job may exceed it
)

// Round is the result of Holder.Round.
type Round struct {
	lease.Round
	Bytes   int   // of the jobs
	Refused error // why the caller may not take jobs: Denied or Throttled
}

// Holder takes jobs for a gateway whose clients keep a connection, as with AMQP. The gateway extends the locks
// while those clients are connected. A Holder is not safe for concurrent use. Call Rest when it is no longer
// needed.
type Holder struct {
	s      *Service
	entry  Entry
	holder *lease.Holder
	again  chan struct{} // a polling timer that Ready returns while awaitsMember is true
	// waiting measures idle time, from the first round that asks for jobs until a round gets jobs or the demand ends.
	waiting *register.Wait
}

// NewHolder returns a Holder without jobs. It is bound to this queue, and does not follow a later queue with the same name.
func (s *Service) NewHolder(e Entry) *Holder {
	return &Holder{s: s, entry: e, holder: s.queues.Leases.NewHolder(lease.Queue{Topic: e.Log, Group: e.Group})}
}

// Ready returns a channel that is closed when jobs may be ready. Call Round or Rest soon after that.
func (h *Holder) Ready() <-chan struct{} {
	h.beginWait()
	if h.again != nil {
		return h.again
	}
	return h.holder.Ready()
}

// Rest cancels the wait that Ready has started.
func (h *Holder) Rest() {
	h.endWait(false)
	h.holder.Rest()
}

func (h *Holder) beginWait() {
	if h.waiting == nil {
		h.waiting = h.s.queues.Register.BeginWait(WorkplaceOf(h.entry))
	}
}

func (h *Holder) endWait(empty bool) {
	h.waiting.End(empty)
	h.waiting = nil
}

// Round stores settlements, and then takes this node's share of the ready jobs. It makes one attempt, and does not
// wait for jobs. The result is valid even if there is an error. Settlements need no permissions, because a Holder
// has only jobs that it was allowed to take.
func (h *Holder) Round(ctx context.Context, c Caller, settlements []Settlement, d Demand) (r Round, err error) {
	s := h.s
	if err := s.begin(); err != nil {
		r.Unsettled = settlements
		return r, err
	}
	defer s.calls.Done()
	before := s.Definitions()
	if !before.Current(h.entry).Works() {
		return r, noQueue(h.entry.Key())
	}
	if d.Most > 0 {
		if r.Refused = s.charge(c, queue.OpTake, h.entry.Key(), 0); r.Refused != nil {
			d.Most = 0
		}
	}
	h.again = nil
	if d.Most > 0 {
		h.beginWait()
	} else {
		h.endWait(false)
	}
	r.Round, err = h.holder.Round(ctx, settlements, d)
	if len(r.Jobs) > 0 || d.Consumers == 0 { // a demand without consumers is a single poll
		h.endWait(len(r.Jobs) == 0 && err == nil)
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		if !awaitsMember(s.Definitions().Current(h.entry)) {
			return r, noQueue(h.entry.Key())
		}
		again := make(chan struct{})
		h.again = again
		time.AfterFunc(memberPause, func() { close(again) })
		return r, nil
	}
	if now := s.Definitions(); now != before && !now.Current(h.entry).Works() {
		h.giveBack(ctx, r.Jobs)
		return Round{}, noQueue(h.entry.Key())
	}
	for i := range r.Jobs {
		r.Bytes += sizeOf(r.Jobs[i].Key, r.Jobs[i].Value, r.Jobs[i].Headers)
	}
	if r.Bytes > 0 {
		s.gate.Charge(c, queue.OpSettle, r.Bytes)
	}
	return r, classify(err, Unavailable)
}

// giveBack releases jobs that were taken while the queue was being deleted, because they may belong to a newer
// queue on the same topic.
func (h *Holder) giveBack(ctx context.Context, jobs []Job) {
	returns := make([]Settlement, len(jobs))
	for i := range jobs {
		returns[i] = Settlement{Place: Place{Partition: jobs[i].Partition, Offset: jobs[i].Offset}, Verdict: Return}
	}
	_, _ = h.holder.Round(ctx, returns, Demand{}) // if this fails, the leases expire
}
