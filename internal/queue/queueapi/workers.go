package queueapi

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/pauseclock"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/text/units"
)

type (
	// Worker is a worker of a queue.
	Worker = register.Worker
	// Workplace is a queue's key in the register of workers.
	Workplace = register.Queue
)

// WorkplaceOf returns a queue's key in the register. The queue must have a topic.
func WorkplaceOf(e Entry) Workplace { return Workplace{Group: e.Group, Topic: e.Log.ID} }

// SetConsumers adds the AMQP gateway to the register.
func (s *Service) SetConsumers(of queue.Consumers) { s.queues.SetConsumers(of) }

// Workers returns the workers of queues on all nodes. The gateway checks that its caller may count them.
func (s *Service) Workers(ctx context.Context, queues []Workplace) register.Roll {
	return s.queues.Workers(ctx, queues)
}

// Idle returns how long this node has seen no worker on a queue, ignoring AMQP consumers, or [register.InUse].
func (s *Service) Idle(e Entry) time.Duration { return s.queues.Idle(WorkplaceOf(e)) }

// Unheard returns the other nodes that are not in answered and may still have workers. Any remaining nodes have
// had no workers for at least idle.
func (s *Service) Unheard(answered []int32) (nodes []int32, idle time.Duration) {
	return s.queues.Unheard(answered)
}

// HearsMajority reports whether a majority of the metadata voters is reachable from this node.
func (s *Service) HearsMajority() bool { return s.queues.HearsMajority() }

// Alone returns how long this node has been cut off from the majority, or 0.
func (s *Service) Alone() time.Duration { return s.queues.Presence.Alone() }

// Missed returns the total time for which this node has been frozen or cut off from the majority. Other nodes may
// have continued without it.
func (s *Service) Missed() time.Duration {
	return s.Clock().Total(time.Now()) + s.queues.Presence.Missed()
}

// Clock returns a clock that does not advance while the process is frozen.
func (s *Service) Clock() *pauseclock.Clock { return s.queues.Clock() }

// WallClock returns the node's source of wall-clock time.
func (s *Service) WallClock() *clock.Clock { return s.queues.WallClock() }

// Now returns the node's wall-clock time.
func (s *Service) Now() time.Time { return s.WallClock().Now() }

// visit records a call in the register of workers. most is how many jobs the call asks for, and name is the worker
// name given in a take.
func (s *Service) visit(c Caller, q lease.Queue, most int, name string) (register.Visit, register.Caller) {
	product, _, _ := strings.Cut(c.Agent, " ") // the AWS SDKs vary the rest of the User-Agent between calls
	who := register.Caller{Protocol: c.Listener, User: c.Principal.Name, Name: register.CleanName(product), Address: c.Address.Addr().Unmap()}
	who.GivenName = register.CleanName(name)
	if c.WorkerID != "" {
		who.ID = register.HashID(c.WorkerID)
		who.Host = register.CleanName(c.WorkerHost)
	}
	return s.queues.Register.Begin(Workplace{Group: q.Group, Topic: q.Topic.ID}, who, most), who
}

// takeAs calls Leases.Take, and records the caller in the register of workers.
func (s *Service) takeAs(ctx context.Context, c Caller, q Queue, from lease.Queue, take Take) (jobs []Job, err error) {
	visit, who := s.visit(c, from, take.Max, take.Worker)
	if e := s.Definitions().Queue(q); e.Works() && e.Closing && !e.Sealed { // it is about to be deleted as unused
		err = s.Keep(ctx, e)
	}
	take.Mark = who.Mark()
	take.Worker = workerName(who)
	if err == nil {
		var waiting *register.Wait
		if !take.Look { // a caller that only inspects jobs does not count as an idle worker
			waiting = s.queues.Register.BeginWait(Workplace{Group: from.Group, Topic: from.Topic.ID})
		}
		jobs, err = s.queues.Leases.Take(ctx, from, take)
		waiting.End(len(jobs) == 0 && err == nil)
	}
	if len(jobs) == 0 {
		visit.End(0)
	} else {
		visit.End(s.lockDuration(q, take.Visibility))
	}
	return jobs, err
}

// BeginMemoryWait records that an idle worker of a queue gets no jobs until the node has memory for them.
// `queue describe` reports that, and it is the cause of the stall that may follow. The caller must call end.
func (s *Service) BeginMemoryWait(q Queue) (end func()) {
	e := s.Definitions().Queue(q)
	if !e.Works() {
		return func() {}
	}
	waiting := s.queues.Register.BeginMemoryWait(WorkplaceOf(e))
	return func() { waiting.End(false) }
}

// settleAs calls Leases.Settle, and records the caller in the register of workers.
func (s *Service) settleAs(ctx context.Context, c Caller, q Queue, from lease.Queue, receipts []string, o Outcome) []error {
	var holds time.Duration
	if o.Verdict.Extends() {
		holds = s.lockDuration(q, o.Time)
	}
	visit, _ := s.visit(c, from, 0, "")
	defer visit.End(holds)
	return s.queues.Leases.Settle(ctx, from, receipts, o)
}

// VisibilityOf returns the effective visibility timeout of a take.
func (s *Service) VisibilityOf(q Queue, take Take) time.Duration {
	if take.Visibility == StayVisible {
		return 0
	}
	return s.lockDuration(q, take.Visibility)
}

// lockDuration returns the requested lock duration if it is positive, and otherwise the queue's default.
func (s *Service) lockDuration(q Queue, named time.Duration) time.Duration {
	if named > 0 {
		return named
	}
	return units.Millis(int64(s.Config(q).LockMillis))
}

// describeWorkers adds the workers to the descriptions of entries.
func (s *Service) describeWorkers(ctx context.Context, entries []Entry, all []queuewire.Described) {
	places := make([]Workplace, len(entries))
	for i, e := range entries {
		if e.Works() {
			places[i] = WorkplaceOf(e)
		}
	}
	roll := s.queues.Workers(ctx, places)
	for i, place := range places {
		workers := roll.Workers[place]
		all[i].Workers = &queuewire.Workers{Listed: workers[:min(len(workers), queuewire.MaxWorkers)], Total: len(workers), Unheard: roll.Unheard}
		for _, waits := range roll.Waits[place] {
			all[i].Workers.WaitingForMemory += waits.ForMemory
		}
	}
}

// nameWorkers adds the worker of each locked run to a partition's description. most limits the number of runs that it keeps.
func (s *Service) nameWorkers(ctx context.Context, e Entry, p *queuewire.Partition, most int) error {
	v, err := queuewire.Decode(p.View)
	if err != nil || !slices.ContainsFunc(v.Runs, func(r queuewire.Run) bool { return r.State == queuewire.Locked }) {
		return err
	}
	place := WorkplaceOf(e)
	v.Runs = register.NameRuns(v.Runs, s.queues.WorkersWithJobs(ctx, []Workplace{place}, p.Partition).Workers[place])
	v.Runs = v.Runs[:min(len(v.Runs), most)]
	p.View = queuewire.Encode(v)
	for _, run := range v.Runs {
		p.Workers = append(p.Workers, run.Worker)
	}
	return nil
}
