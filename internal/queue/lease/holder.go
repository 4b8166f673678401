package lease

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Limits of a Holder.
const (
	// HoldFor is how long a Holder's lock lasts after a job was taken or extended.
	HoldFor = 8 * time.Second
	// MaxHeld limits the jobs that one round takes.
	MaxHeld = 1000
	// MaxHeldBytes limits the bytes of these jobs. The first one may be larger.
	MaxHeldBytes = 512 << 10
)

// Place is where a job is in its topic.
type Place struct {
	Partition int32
	Offset    int64
}

// Settlement is a verdict about one job of a Holder. A Release has the group's backoff.
type Settlement struct {
	Place
	Verdict share.Verdict
}

// Demand is what a round asks for.
type Demand = sharehub.Demand

// Round is the result of Holder.Round.
type Round struct {
	Jobs      []Job        // without receipts
	Ready     int64        // about how many are left in the partitions that were asked
	More      bool         // another round may get jobs at once
	Lost      []Place      // jobs that were to be extended, and are not the Holder's any more
	Unsettled []Settlement // after an error: these may not be stored
}

// Holder takes jobs for a gateway that keeps them itself, as long as its clients are connected. It is
// one lease for all of its takes, so it needs no receipts. One call to the leader and one write of the
// state settle jobs and take the next ones. Only one goroutine may use it.
type Holder struct {
	leases *Leases
	queue  Queue
	lease  int64
	next   int32   // the partition that is asked first
	waiter *waiter // nil: it is not in the queue's line
}

// NewHolder returns a Holder without jobs.
func (l *Leases) NewHolder(q Queue) *Holder {
	return &Holder{leases: l, queue: q, lease: OfHolder.newLease()}
}

// Ready returns a channel that is closed when jobs may be ready. Call Round or Rest soon after that,
// because other takes of this node wait for it.
func (h *Holder) Ready() <-chan struct{} {
	if h.waiter == nil {
		h.waiter = h.leases.join(h.queue, &waiter{holder: true}, false)
	}
	return h.waiter.woken
}

// Rest cancels the wait that Ready started.
func (h *Holder) Rest() {
	if h.waiter != nil {
		h.leases.leave(h.waiter, false)
		h.waiter = nil
	}
}

func (h *Holder) woken() bool {
	if h.waiter == nil {
		return false
	}
	select {
	case <-h.waiter.woken:
		return true
	default:
		return false
	}
}

// Round stores settlements, and then takes the Holder's share of the jobs of one partition. It makes one attempt, and
// does not wait for jobs. The result is valid even with an error. Round sorts settlements in place.
func (h *Holder) Round(ctx context.Context, settlements []Settlement, d Demand) (r Round, failure error) {
	t := h.leases.Node.Image().TopicByID(h.queue.Topic.ID)
	if t == nil {
		return r, ErrNoQueue
	}
	if h.queue.Topic = t; h.woken() {
		h.next = h.waiter.partition
	}
	slices.SortFunc(settlements, func(a, b Settlement) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	if n := len(settlements); n > 0 && settlements[0].Partition != settlements[n-1].Partition {
		failure, settlements = h.settleTogether(ctx, settlements, &r), nil
	}
	until := time.Now().Add(searchTimeout)
	first, partitions, missing := h.next, int32(len(t.Partitions)), int32(0)
	for i := range partitions {
		number := (first + i) % partitions
		own := ofPartition(settlements, number)
		if i > 0 && d.Most > 0 && d.Consumers > 0 && time.Now().After(until) {
			d.Most, h.next = 0, number
		}
		if len(own) == 0 && d.Most == 0 && partitions > 1 {
			continue
		}
		switch err := h.ask(ctx, number, own, d, &r); {
		case isNoQueue(err): // the group may have no state yet for a new partition
			missing++
		case err != nil:
			failure, r.Unsettled = unavailable("settle and take jobs", err), append(r.Unsettled, own...)
		case d.Most > 0 && len(r.Jobs) > 0:
			d.Most, h.next, r.More = 0, (number+1)%partitions, partitions > 1 || r.Ready > 0
		}
	}
	if h.woken() {
		h.leases.leave(h.waiter, len(r.Jobs) > 0)
		h.waiter = nil
	}
	if missing == partitions {
		return r, ErrNoQueue
	}
	return r, failure
}

// settleTogether sends sorted settlements to their partitions concurrently, so that one slow leader does not delay the
// renewals at the others.
func (h *Holder) settleTogether(ctx context.Context, settlements []Settlement, r *Round) (failure error) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for len(settlements) > 0 {
		own := ofPartition(settlements, settlements[0].Partition)
		settlements = settlements[len(own):]
		all.Go(func() {
			var part Round
			err := h.ask(ctx, own[0].Partition, own, Demand{}, &part)
			mu.Lock()
			defer mu.Unlock()
			if r.Lost = append(r.Lost, part.Lost...); err != nil && !isNoQueue(err) {
				failure, r.Unsettled = unavailable("settle jobs", err), append(r.Unsettled, own...)
			}
		})
	}
	all.Wait()
	return failure
}

// ofPartition returns the part of sorted settlements that is for one partition.
func ofPartition(all []Settlement, number int32) []Settlement {
	byPartition := func(s Settlement, number int32) int { return cmp.Compare(s.Partition, number) }
	from, _ := slices.BinarySearchFunc(all, number, byPartition)
	to, _ := slices.BinarySearchFunc(all, number+1, byPartition)
	return all[from:to]
}

// ask sends a Hold request to one partition and adds the response to r. If the response is lost, its jobs are never
// extended, so their locks expire.
func (h *Holder) ask(ctx context.Context, number int32, settlements []Settlement, d Demand, r *Round) error {
	l := h.leases
	if leader := l.Node.Leader(h.queue.Topic.ID, number).Node; leader < 0 || !l.Node.Alive(leader) {
		return peercall.ErrNoLeader
	}
	req := peercall.HoldRequest{
		Key: h.queue.key(number), Lease: h.lease, MaxJobs: int64(d.Most), LockMillis: HoldFor.Milliseconds(), Round: holdBody(settlements, d),
	}
	answer, err := peercall.AwaitLeaderOnce(ctx, l.Peers, peercall.Hold, holdAttemptTimeout, req, nil)
	if err == nil {
		answer.Result, err = peercall.Decode(answer.Result)
	}
	if err != nil {
		return err
	}
	lost, jobs, err := parseHoldAnswer(answer.Result)
	if err != nil {
		return err
	}
	for _, offset := range lost {
		r.Lost = append(r.Lost, Place{number, offset})
	}
	for i := range jobs {
		jobs[i].Partition = number
	}
	if r.Ready += answer.Ready; len(jobs) > 0 {
		r.Jobs = jobs
	}
	return nil
}

// holdAttemptTimeout is short enough to extend the locks at a new leader if the current one does not respond.
const holdAttemptTimeout = 4 * time.Second

// searchTimeout limits how long a round searches partitions for jobs, because no locks are extended meanwhile. Ready
// reports the jobs in the remaining partitions.
const searchTimeout = time.Second
