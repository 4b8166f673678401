package share

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/sorted"
)

// Acknowledgement is a member's result for a range of records.
type Acknowledgement struct {
	First, Last int64
	Verdicts    []Verdict // one for each record, or one for all
	Options     Options
}

// Options are the arguments of a verdict.
type Options struct {
	Delay  time.Duration // for a release or a snooze: how long the record is held back; 0: the group's backoff
	Lock   time.Duration // for an extension: the new duration of the lock; 0: the group's
	Reason string        // why the delivery has failed, or why the work could not be done for now
	// Error has the details of the failure, for the history. It must be clipped. Without a type and a message, Reason is its message.
	Error queuewire.JobError
	// Result makes an Ack add its records to Partition.TakeEndings.
	Result *queuewire.ResultReport
	// Transaction is for AckIn, and only for that.
	Transaction Transaction
	// Ran is for an extension: for how long the member has worked on the records. 0 says nothing.
	Ran time.Duration
	// Deaf says that the worker cannot be told of a stop, as over AMQP. So a cancelled record stays with it until it
	// answers or has run for too long.
	Deaf bool
	// Interrupts says that the worker interrupts its handlers at Config.MaxRunning, as the Go library does. It cannot
	// tell whether a handler that then returns has finished its work, so its Ack does not count after that time.
	Interrupts bool
}

// None, as Options.Delay or Options.Lock, means no delay or no lock. 0 cannot say that, because it
// selects the group's default.
const None time.Duration = -1

// Error says why acknowledgements were refused.
type Error struct {
	Kind ErrorKind
	Text string
	// Cause may be empty.
	Cause queuewire.Cause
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
	return &Error{Kind: InvalidRequest, Text: fmt.Sprintf(format, args...)}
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
			p.answer(max(first, p.start), last, a.Verdicts[a.index(first)], &a.Options)
		}
	}
	p.advance()
	if p.AwaitResults(acks, token) {
		return false
	}
	if p.changes == before && !p.finishing(acks) {
		return true
	}
	p.await(token)
	return false
}

// AreFinished reports whether the group has finished with all records of acks.
func (p *Partition) AreFinished(acks []Acknowledgement) bool {
	for i := range acks {
		for r := range overlapping(p.at, max(acks[i].First, p.start), acks[i].Last) {
			if !r.status.finished() {
				return false
			}
		}
		if acks[i].Last >= p.end {
			return false
		}
	}
	return true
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

// index returns the index in Verdicts for an offset.
func (a *Acknowledgement) index(offset int64) int64 {
	if len(a.Verdicts) == 1 {
		return 0
	}
	return offset - a.First
}

// sameType yields ranges of neighbouring offsets with the same type.
func (a *Acknowledgement) sameType() func(yield func(first, last int64) bool) {
	return func(yield func(first, last int64) bool) {
		if len(a.Verdicts) == 1 {
			yield(a.First, a.Last)
			return
		}
		first := a.First
		for offset := a.First + 1; offset <= a.Last; offset++ {
			if a.Verdicts[offset-a.First] == a.Verdicts[first-a.First] {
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
		switch n := len(a.Verdicts); {
		case a.First < next:
			return invalid("acknowledgements begin at offset %d, after others up to %d: they have to be in order and must not overlap", a.First, next-1)
		case a.Last < a.First:
			return invalid("an acknowledgement ends at offset %d, before it begins at %d", a.Last, a.First)
		case n != 1 && int64(n) != a.Last-a.First+1:
			return invalid("%d records from offset %d on have %d acknowledgement types: give one for all, or one for each", a.Last-a.First+1, a.First, n)
		case a.Last >= p.end: // the previous leader may have delivered it
			return &Error{Kind: InvalidRecordState, Text: fmt.Sprintf("offset %d is not acquired by this member: deliveries end before %d", a.Last, p.end)}
		}
		for _, t := range a.Verdicts {
			if !t.isKnown() {
				return invalid("an acknowledgement type is unknown: there are 0 (gap), 1 (accept), 2 (release), 3 (reject), 4 (renew), 100 (accept in a transaction) and 101 (snooze)")
			}
			if (t == AckIn) != (a.Options.Transaction.ID != "") {
				return invalid("acknowledgement type 100, and no other, needs a transaction")
			}
		}
		next = a.Last + 1
	}
	for _, a := range acks {
		if p.cfg.NoRenewal && slices.ContainsFunc(a.Verdicts, needsRenewal) {
			return &Error{Kind: InvalidRecordState, Cause: queuewire.NoRenewal, Text: "the group does not let its members extend locks (share.renew.acknowledge.enable)"}
		}
		in := a.Options.Transaction
		// Kafka ignores acknowledgements of finished records. Two cases need an error: a
		// transaction must not publish a job's results twice, and a member that renews its lock
		// must learn that it has lost the record.
		if a.First < p.start && (in.ID != "" || slices.ContainsFunc(a.Verdicts[:a.index(min(a.Last, p.start-1))+1], Verdict.Extends)) {
			return &Error{Kind: InvalidRecordState, Text: fmt.Sprintf("offset %d is finished: its lock ran out, and another member has accepted it", a.First)}
		}
		for r := range overlapping(p.runs.at, max(a.First, p.start), a.Last) {
			if r.status != Acquired || !r.owner.takesAcks(member, in) {
				return &Error{Kind: InvalidRecordState, Text: fmt.Sprintf(
					"offset %d is not acquired by this member: its lock ran out, or it was acknowledged before", max(a.First, r.first))}
			}
		}
	}
	return nil
}

// takesAcks reports whether a member may acknowledge the holder's records, in a transaction or without one.
func (h *holder) takesAcks(member string, in Transaction) bool {
	switch {
	case h.in.ID != "":
		return h.in == in
	case h.awaitsResult:
		return h.member == member && in.ID == ""
	}
	return h.member == member
}

// needsRenewal reports whether Config.NoRenewal forbids a verdict. The notice of a shutdown is always accepted.
func needsRenewal(v Verdict) bool { return v.Extends() && !v.shutsDown() }

// acknowledge applies one verdict to the records from first to last.
func (p *Partition) acknowledge(first, last int64, v Verdict, o *Options) {
	if first > last {
		return // all of them are below the start offset
	}
	if v.Extends() && o.Lock == None {
		v = Release
		o = &Options{Delay: None}
	}
	p.count(first, last, v)
	switch {
	case v == AckIn:
		p.acceptIn(first, last, o.Transaction)
	case v.Extends():
		p.renew(first, last, v, o)
	default:
		p.endAttempt(first, last, v, o)
	}
}

// renew extends locks, and stores them so that they survive a change of the leader.
func (p *Partition) renew(first, last int64, v Verdict, o *Options) {
	lock := p.after(cmp.Or(o.Lock, p.cfg.LockDuration))
	p.change(first, last, func(r *run) {
		r.lockStored = true
		r.noteCompany(v)
		p.awaitRenewal(r, CutOffAfter)
		if !p.cfg.NoRenewal { // with that setting, only the notice of a shutdown gets here
			r.lock = lock
			r.renewed = true
			r.fullLock = 0
		}
		if v.shutsDown() {
			p.noteShutdown(r, v)
		}
	})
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
	p.keepAcks()
	return p.awaitAll(token)
}

// ExtendLocks adds by to the end of every lock, in memory only.
func (p *Partition) ExtendLocks(by time.Duration) {
	for _, t := range sorted.Tree(p.locks).Items() {
		r := p.runs.at(t.first)
		p.unindex(r)
		r.lock += instant(by)
		r.began += instant(by)
		if r.cutOffAt != 0 {
			r.cutOffAt += instant(by)
		}
		if r.fullLock != 0 {
			r.fullLock += instant(by)
		}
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
