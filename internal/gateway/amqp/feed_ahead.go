package amqp

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// A message is sent only when its lease is stored. So a consumer with a small prefetch would wait for a round
// after each ack: for a sync, and for up to three calls between nodes. Instead, the feed takes ahead what
// fast consumers will ask for next, and answers an ack from its memory. These leases are stored like all
// others. The messages go back, without using a delivery, when anything else happens than the next ack.

const (
	// aheadWork is for how much of its consumers' time a feed takes ahead. Slower jobs gain little.
	aheadWork = 20 * time.Millisecond
	// aheadWithin is how long a message waits in the feed. Another worker may be idle meanwhile.
	aheadWithin = 100 * time.Millisecond
	// aheadAfter is how many acks in a row show how fast the consumers are.
	aheadAfter = 32
	// aheadPrefetch is the largest prefetch that needs this. A larger one covers the time of a round.
	aheadPrefetch = 128

	mostAhead      = 256
	mostAheadBytes = 512 << 10
)

// ahead has the messages that a feed has taken before a consumer had room. feed.mu guards it.
type ahead struct {
	jobs    []aheadJob          // in the order of their delivery
	user    principal.Principal // for whom they were taken
	wanted  int                 // how many the last plan has aimed at
	returns int                 // counts the calls of returnAhead

	acks    int           // since the last of these calls, up to mostAhead
	jobTime time.Duration // the moving average from a delivery to its ack
}

type aheadJob struct {
	*queueapi.Job
	confirmed time.Time // as in hold
	until     time.Time
}

func (a *ahead) noteAck(after time.Duration) {
	a.acks = min(a.acks+1, mostAhead)
	a.jobTime += (after - a.jobTime) / time.Duration(min(a.acks, aheadAfter))
}

// enough reports whether the next take can wait.
func (a *ahead) enough() bool { return len(a.jobs) > a.wanted/2 }

// deadline returns when the messages have to go back, or zero.
func (a *ahead) deadline() time.Time {
	if len(a.jobs) == 0 {
		return time.Time{}
	}
	return a.jobs[0].until
}

// mayTakeAhead reports whether no rule of the queue depends on the moment of a take. A delivery limit does:
// if this node dies, nobody knows which of its messages were sent, so all of them count as delivered.
func (f *feed) mayTakeAhead() bool {
	q := f.queue
	if q.Version == 0 || q.Foreign || q.Rules.SingleActive {
		return false
	}
	c := f.g.queues.Config(q.Entry.Key())
	limited := c.DeliveryCountLimit > 0 || c.TTLMillis > 0 || max(c.MaxJobs, c.MaxBytes) >= 0 || c.Concurrency+c.KeyConcurrency > 0 ||
		c.Rate != configs.Rate{} || c.KeyRate != configs.Rate{}
	reordered := c.OrderByKey || c.Fair || c.Priorities && (!q.Rules.Quorum || q.Rules.MaxPriority > 0)
	return !limited && !reordered && !c.Paused && c.Renew
}

// aheadWanted returns how many messages should wait in the feed. It leaves most of a short queue to the workers of
// other nodes. The caller holds mu.
func (f *feed) aheadWanted(p *pace) int {
	a, all := &f.mu.ahead, f.mu.consumers
	if a.acks < aheadAfter || a.jobTime > aheadWork || len(p.throttled) > 0 {
		return 0
	}
	prefetch := 0
	for _, k := range all {
		limit := k.limit()
		alike := k.priority == all[0].priority && k.channel.c.caller.Principal == all[0].channel.c.caller.Principal
		if !alike || k.noAck || limit == 0 || limit > aheadPrefetch {
			return 0
		}
		prefetch += limit
	}
	if !f.mayTakeAhead() {
		f.returnAhead()
		return 0
	}
	soon := int64(prefetch) * int64(aheadWork/max(a.jobTime, time.Microsecond))
	return min(int(min(soon, p.ready/2, int64(a.acks))), mostAheadBytes/max(p.jobBytes, 1))
}

// planAhead adds to the demand of a round. anyway says that the round is due also without it. The caller holds mu.
func (f *feed) planAhead(p *pace, r *round, anyway bool) {
	a := &f.mu.ahead
	a.wanted = f.aheadWanted(p)
	r.ahead, r.returns = a.wanted+len(a.jobs) > 0, a.returns
	if a.wanted <= len(a.jobs) || a.enough() && !anyway {
		return
	}
	if first := f.mu.consumers[0]; r.demand.Most == 0 {
		r.caller, r.demand.Priority = first.channel.c.caller, first.priority
	}
	r.demand.Most = min(r.demand.Most+a.wanted-len(a.jobs), queueapi.MaxHeld)
	r.demand.Consumers = min(len(f.mu.consumers), queueapi.MaxHeld)
}

// keepAhead is handOut for a round that has taken ahead. The caller holds mu.
func (f *feed) keepAhead(r *round, jobs []queueapi.Job, now time.Time) (returned bool) {
	a := &f.mu.ahead
	for i := range jobs {
		f.lose(placeOf(&jobs[i]))
		a.jobs, a.user = append(a.jobs, aheadJob{&jobs[i], r.began, now.Add(aheadWithin)}), r.caller.Principal
	}
	if a.returns == r.returns { // otherwise they would pass those that went back during the round
		f.deliverAhead(now)
	}
	if a.returns != r.returns || slices.ContainsFunc(a.jobs, aheadJob.expires) {
		f.returnAhead()
		return true
	}
	return false
}

func (j aheadJob) expires() bool {
	return slices.ContainsFunc(j.Headers, func(h queueapi.Header) bool { return string(h.Key) == queuewire.HeaderTTL })
}

// deliverAhead gives waiting messages to the consumers that have room. The caller holds mu.
func (f *feed) deliverAhead(now time.Time) {
	a := &f.mu.ahead
	if len(a.jobs) > 0 && !now.Before(a.deadline()) {
		f.returnAhead()
	}
	for len(a.jobs) > 0 && f.mu.anyRoom() {
		j := f.jobOf(a.jobs[0].Job, new(message.Message))
		k, tag := f.mu.offer(&j, &a.user)
		if k == nil {
			return
		}
		f.noteDelivered(j.place, hold{by: k.worker, tag: tag, confirmed: a.jobs[0].confirmed, delivered: f.g.now()}, k.noAck, now)
		a.jobs[0], a.jobs = aheadJob{}, a.jobs[1:]
	}
}

// returnAhead gives the waiting messages back to the queue, with those of the round under way. The caller holds mu.
func (f *feed) returnAhead() {
	a := &f.mu.ahead
	for _, j := range a.jobs {
		f.toSettle(placeOf(j.Job), queueapi.Return)
	}
	*a = ahead{returns: a.returns + 1}
}
