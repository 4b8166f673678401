package front

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
)

type (
	// Place is where a job is in its topic.
	Place = lease.Place
	// Settlement is a verdict about one job of a Holder.
	Settlement = lease.Settlement
	// Demand is what a Holder asks for.
	Demand = lease.Demand
)

// Limits of a Holder.
const (
	HoldFor = lease.HoldFor // how long it has a job after it was taken or extended
	MaxHeld = lease.MaxHeld // jobs that one round takes
)

// Round is the result of Holder.Round.
type Round struct {
	lease.Round
	Refused error // why the caller may not take jobs: Denied or Throttled
}

// Holder takes jobs for a gateway whose clients have connections. The gateway extends the jobs for as
// long as their clients live. Only one goroutine may use a Holder, and it calls Rest at the end.
type Holder struct {
	s      *Service
	queue  Queue
	holder *lease.Holder
}

// NewHolder returns a Holder without jobs. It stays with this topic, and not with its name.
func (s *Service) NewHolder(t *cluster.Topic, group string) *Holder {
	return &Holder{s, Queue{Topic: t.Name, Group: group}, s.queues.Leases.NewHolder(lease.Queue{Topic: t, Group: group})}
}

// Ready returns a channel that is closed when jobs may be ready. Call Round or Rest soon after that.
func (h *Holder) Ready() <-chan struct{} { return h.holder.Ready() }

// Rest takes back Ready.
func (h *Holder) Rest() { h.holder.Rest() }

// Round stores settlements, and then takes its share of the jobs for a caller. It makes one attempt,
// and does not wait for jobs. The result counts also with an error. Settlements need no rights, because
// a Holder has only jobs that it was allowed to take.
func (h *Holder) Round(ctx context.Context, c Caller, settlements []Settlement, d Demand) (r Round, err error) {
	s := h.s
	if err := s.beginAt(node.DefinitionsLevel); err != nil {
		r.Unsettled = settlements
		return r, err
	}
	defer s.calls.Done()
	if d.Most > 0 {
		if r.Refused = s.charge(c, queue.OpTake, h.queue, 0); r.Refused != nil {
			d.Most = 0
		}
	}
	if r.Round, err = h.holder.Round(ctx, settlements, d); errors.Is(err, kerr.GroupIDNotFound) {
		return r, noQueue(h.queue)
	}
	bytes := 0
	for i := range r.Jobs {
		bytes += sizeOf(r.Jobs[i].Key, r.Jobs[i].Value, r.Jobs[i].Headers)
	}
	if bytes > 0 {
		s.gate.Charge(c, queue.OpSettle, bytes)
	}
	return r, classify(err, Unavailable)
}
