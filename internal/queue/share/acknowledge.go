package share

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/sorted"
)

// Type is the kind of an acknowledgement. The numbers are those of Kafka's protocol.
type Type int8

// The types.
const (
	Gap     Type = 0 // there is no record at this offset
	Accept  Type = 1
	Release Type = 2
	Reject  Type = 3
	Renew   Type = 4 // extends the lock

	// AcceptIn accepts the record when a transaction commits (Options.Transaction). Kafka does
	// not have it.
	AcceptIn Type = 100
	// Snooze is a Release for Options.Delay that is no failure, and whose delivery does not count. Kafka does
	// not have it.
	Snooze Type = 101
)

// Acknowledgement is a member's result for a range of records.
type Acknowledgement struct {
	First, Last int64
	Types       []Type // one for each record, or one for all
	Options     Options
}

// Options are Fanfold's additions to an acknowledgement. Kafka's protocol has no fields for them.
type Options struct {
	Delay  time.Duration // for Release: how long the record is held back; 0: the group's backoff
	Lock   time.Duration // for Renew: the new duration of the lock; 0: the group's
	Reason string        // for Reject and Release: why the delivery has failed
	// Error has the details of the failure, for the history. It must be clipped. Without a type and a message, Reason is its message.
	Error queuewire.JobError
	// NotStarted says that the member has not begun the work. After a Release, the delivery does not count, and the
	// record is not held back. A Snooze is left out of the history.
	NotStarted bool
	// Interrupted is for Release: the worker has stopped in an orderly way (outcomes.go). With the delay
	// None, the record keeps its place. With ShuttingDown, it says that the member will not answer again.
	Interrupted bool
	// Counts is for Interrupted: the delivery counts all the same, because the worker's protocol demands that.
	Counts bool
	// Lost is for a Release by a gateway: the worker's connection has broken.
	Lost bool
	// ShuttingDown is for Renew: if the member is lost from now on, the attempt is interrupted.
	ShuttingDown bool
	// Alone is for Renew: the member has no other job, and starts none until it has answered for this one.
	Alone bool
	// InPlace is for Snooze: the record does not go behind those that wait.
	InPlace bool
	// Refused is for Snooze: Reason says why the work could not be done for now.
	Refused bool
	// Excused is for Snooze: the delivery does not count even if it has exceeded Config.MaxRunning.
	Excused bool
	// Deaf says that the worker cannot be told of a stop, as over AMQP. So a cancelled record stays with it until it
	// answers or has run for too long, and its acceptance counts for a record that has run for too long, while it has the lock.
	Deaf bool
	// Transaction is for AcceptIn, and only for that.
	Transaction Transaction
	// Ran is for Renew: for how long the member has worked on the records. 0 says nothing.
	Ran time.Duration
}

// None, as Options.Delay or Options.Lock, means no delay or no lock. 0 cannot say that, because it
// selects the group's default.
const None time.Duration = -1

// Error says why acknowledgements were refused.
type Error struct {
	Kind ErrorKind
	Text string
}

// ErrorKind tells a malformed acknowledgement from one that came too late.
type ErrorKind uint8

// The kinds, with Kafka's errors.
const (
	InvalidRequest     ErrorKind = iota // INVALID_REQUEST: no correct client sends this
	InvalidRecordState                  // INVALID_RECORD_STATE: the member no longer has the records
	Stopped                             // INVALID_RECORD_STATE: it has them, but a delivery is stopped (stop.go)
)

func (e *Error) Error() string { return e.Text }

func invalid(format string, args ...any) *Error {
	return &Error{InvalidRequest, fmt.Sprintf(format, args...)}
}

// Acknowledge applies a member's acknowledgements: all of them, or none if there is an error. If
// done is true, nothing has to be stored and the member can be answered at once. Otherwise Written
// returns token after the changes are stored.
func (p *Partition) Acknowledge(now time.Time, member string, acks []Acknowledgement, token any) (done bool, err *Error) {
	p.Tick(now)
	if err := p.check(member, acks); err != nil {
		return false, err
	}
	p.noteStarts(acks)
	p.noteSurvivors(acks)
	if err := p.checkStops(acks); err != nil {
		return false, err
	}
	return p.AcknowledgeAnyway(acks, token), nil
}

// AcknowledgeAnyway applies the acknowledgements that Acknowledge has just refused with the kind Stopped. Stopped
// deliveries are not renewed, and other types end them as their stops say. The result is that of Acknowledge.
func (p *Partition) AcknowledgeAnyway(acks []Acknowledgement, token any) (done bool) {
	before := p.changes
	for i := range acks {
		a := &acks[i]
		for first, last := range a.sameType() {
			p.answer(max(first, p.start), last, a.Types[a.index(first)], &a.Options)
		}
	}
	p.advance()
	if p.changes == before && !p.finishing(acks) {
		return true
	}
	p.await(token)
	return false
}

// finishing reports whether acks cover records that are finished in memory only. A crash could
// still deliver them again, so the answer has to wait for the write.
func (p *Partition) finishing(acks []Acknowledgement) bool {
	return slices.ContainsFunc(acks, func(a Acknowledgement) bool { return a.First < p.start && a.Last >= p.stored })
}

// await makes Written return token after all changes so far are stored.
func (p *Partition) await(token any) {
	if !p.urgent && p.writing != 0 {
		p.waiting = append(p.waiting, token)
		return
	}
	p.answers, p.urgent = append(p.answers, token), true
}

// index returns the index in Types for an offset.
func (a *Acknowledgement) index(offset int64) int64 {
	if len(a.Types) == 1 {
		return 0
	}
	return offset - a.First
}

// sameType yields ranges of neighbouring offsets with the same type.
func (a *Acknowledgement) sameType() func(yield func(first, last int64) bool) {
	return func(yield func(first, last int64) bool) {
		if len(a.Types) == 1 {
			yield(a.First, a.Last)
			return
		}
		first := a.First
		for offset := a.First + 1; offset <= a.Last; offset++ {
			if a.Types[offset-a.First] == a.Types[first-a.First] {
				continue
			}
			if !yield(first, offset-1) {
				return
			}
			first = offset
		}
		yield(first, a.Last)
	}
}

// check returns an error if acks are malformed, or cover records that the member has not acquired.
func (p *Partition) check(member string, acks []Acknowledgement) *Error {
	next := int64(0)
	for i := range acks {
		a := &acks[i]
		switch n := len(a.Types); {
		case a.First < next:
			return invalid("acknowledgements begin at offset %d, after others up to %d: they have to be in order and must not overlap", a.First, next-1)
		case a.Last < a.First:
			return invalid("an acknowledgement ends at offset %d, before it begins at %d", a.Last, a.First)
		case n != 1 && int64(n) != a.Last-a.First+1:
			return invalid("%d records from offset %d on have %d acknowledgement types: give one for all, or one for each", a.Last-a.First+1, a.First, n)
		case a.Last >= p.end: // the previous leader may have delivered it
			return &Error{InvalidRecordState, fmt.Sprintf("offset %d is not acquired by this member: deliveries end before %d", a.Last, p.end)}
		}
		for _, t := range a.Types {
			if t < Gap || t > Renew && t != AcceptIn && t != Snooze {
				return invalid("acknowledgement type %d: there are 0 (gap), 1 (accept), 2 (release), 3 (reject), 4 (renew), 100 (accept in a transaction) and 101 (snooze)", t)
			}
			if (t == AcceptIn) != (a.Options.Transaction.ID != "") {
				return invalid("acknowledgement type 100, and no other, needs a transaction")
			}
		}
		next = a.Last + 1
	}
	for _, a := range acks {
		if p.cfg.NoRenewal && slices.Contains(a.Types, Renew) && !a.Options.ShuttingDown {
			return &Error{InvalidRecordState, "the group does not let its members extend locks (share.renew.acknowledge.enable)"}
		}
		in := a.Options.Transaction
		// Kafka ignores acknowledgements of finished records. Two cases need an error: a
		// transaction must not publish a job's results twice, and a member that renews its lock
		// must learn that it has lost the record.
		if a.First < p.start && (in.ID != "" || slices.Contains(a.Types[:a.index(min(a.Last, p.start-1))+1], Renew)) {
			return &Error{InvalidRecordState, fmt.Sprintf("offset %d is finished: its lock ran out, and another member has accepted it", a.First)}
		}
		for r := range overlapping(p.runs.at, max(a.First, p.start), a.Last) {
			if r.status != Acquired || r.owner.holder != (holder{member: member}) && (in.ID == "" || r.owner.in != in) {
				return &Error{InvalidRecordState, fmt.Sprintf(
					"offset %d is not acquired by this member: its lock ran out, or it was acknowledged before", max(a.First, r.first))}
			}
		}
	}
	return nil
}

// acknowledge applies one type of acknowledgement to the records from first to last.
func (p *Partition) acknowledge(first, last int64, t Type, o *Options) {
	if first > last {
		return // all of them are below the start offset
	}
	if t == Renew && o.Lock == None {
		t, o = Release, &Options{Delay: None}
	}
	outcome := outcomeOf(t, o)
	switch {
	case outcome == queuewire.OutcomeInterrupted && !o.Counts, outcome == queuewire.OutcomeNotStarted:
		p.counters.Returned += last - first + 1
	case outcome == queuewire.OutcomeSnoozed:
		p.counters.Snoozes += last - first + 1
		p.runs.at(first).owner.service.began = p.now // the next job of its prefetch begins now
	default:
		p.count(first, last, t)
	}
	switch t {
	case AcceptIn:
		p.acceptIn(first, last, o.Transaction)
	case Renew:
		p.renew(first, last, o)
	default:
		p.endAttempt(first, last, outcome, o)
	}
}

// renew extends locks, and stores them so that they survive a change of the leader.
func (p *Partition) renew(first, last int64, o *Options) {
	lock := p.after(cmp.Or(o.Lock, p.cfg.LockDuration))
	p.change(first, last, func(r *run) {
		r.lockStored = true
		r.alone = r.alone || o.Alone
		if !p.cfg.NoRenewal { // with that setting, only the notice of a shutdown gets here
			r.lock = lock
			r.renewed = true
		}
		if o.ShuttingDown {
			p.noteShutdown(r, o)
		}
	})
}

// outcomeOf returns the outcome that an acknowledgement reports.
func outcomeOf(t Type, o *Options) queuewire.Outcome {
	switch {
	case t == Accept, t == Gap:
		return queuewire.OutcomeSucceeded
	case t == Reject:
		return queuewire.OutcomeRejected
	case t == Snooze:
		return queuewire.OutcomeSnoozed
	case t != Release:
		return queuewire.OutcomeRunning
	case o.Lost:
		return queuewire.OutcomeWorkerLost
	case o.Interrupted:
		return queuewire.OutcomeInterrupted
	case o.NotStarted:
		return queuewire.OutcomeNotStarted
	}
	return queuewire.OutcomeFailed
}

// storeLocks adds the locks of the acquired records from first to last to the next write.
func (p *Partition) storeLocks(first, last int64) {
	p.change(first, last, func(r *run) { r.lockStored = true })
}

// KeepLocks stores all locks, because another node is about to lead. Written returns the token as
// for Acknowledge.
func (p *Partition) KeepLocks(now time.Time, token any) (done bool) {
	p.Tick(now)
	var young []span
	sorted.Tree(p.locks).Scan(func(t timer) bool {
		if r := p.runs.at(t.first); !r.lockStored || p.cfg.MaxRunning > 0 { // the running time is stored with the lock
			young = append(young, span{r.first, r.last})
		}
		return true
	})
	for _, s := range young {
		p.storeLocks(s.first, s.last)
	}
	return p.awaitAll(token)
}

// ExtendLocks adds by to the end of every lock, in memory only.
func (p *Partition) ExtendLocks(by time.Duration) {
	for _, t := range sorted.Tree(p.locks).Items() {
		r := p.runs.at(t.first)
		p.unindex(r)
		r.lock += instant(by)
		r.began += instant(by)
		p.index(r)
	}
}

// awaitAll reports whether all urgent changes are stored. If not, Written returns token when they
// are.
func (p *Partition) awaitAll(token any) (done bool) {
	if p.writing == 0 && !p.urgent {
		return true
	}
	p.await(token)
	return false
}

// Leave ends the deliveries of a member whose session has ended, as those of a lost worker.
func (p *Partition) Leave(now time.Time, member string) {
	p.Tick(now)
	for _, s := range p.owners[holder{member: member}].spans() {
		p.abandon(p.runs.at(s.first), &p.counters.Left, SessionEndedText)
	}
	for _, o := range p.owners {
		o.memberLeft = o.memberLeft || o.in.ID != "" && o.acceptedBy == member
	}
}

// spans returns the offsets that an owner has acquired, in ascending order. o may be nil.
func (o *owner) spans() []span {
	if o == nil {
		return nil
	}
	held := make([]span, 0, len(o.runs))
	for r := range o.runs {
		held = append(held, span{r.first, r.last})
	}
	slices.SortFunc(held, func(a, b span) int { return cmp.Compare(a.first, b.first) })
	return held
}
