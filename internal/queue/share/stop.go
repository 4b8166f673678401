package share

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A delivery is stopped when an operator cancels its record, or when it exceeds Config.MaxRunning. The worker may
// still be running the job, so the record stays acquired, keeps blocking its key, and still counts against the
// limits. But its lock can no longer be extended. When the worker responds or the lock expires, the Stop value
// decides what happens to the record.

// Stop says why a delivery is stopped. The numbers are stored.
type Stop int8

// The stops.
const (
	Overran   Stop = 1 // the delivery exceeded Config.MaxRunning, and counts as failed unless it is acknowledged
	Cancelled Stop = 2 // an operator cancelled the record, so it is not retried
)

// Refuses reports whether the stop overrides the verdict v, so that the member must get an error.
func (s Stop) Refuses(v Verdict, o *Options) bool {
	return s != 0 && (v.Extends() || v == AckIn) || s == Overran && (v.snoozes() || v == Ack && o.Interrupts)
}

// refusal returns the error for an acknowledgement that the stop refuses.
func (s Stop) refusal(offset int64) *Error {
	if s == Cancelled {
		return &Error{Kind: Stopped, Cause: queuewire.JobCancelled, Text: fmt.Sprintf("offset %d: %s", offset, queuewire.WasCancelled)}
	}
	return &Error{Kind: Stopped, Cause: queuewire.Overran, Text: fmt.Sprintf("offset %d: %s", offset, queuewire.RanTooLong)}
}

// notBegun is the value of Batch.Ran until the member reports that it has started the records.
const notBegun = -time.Millisecond

// Cancel stops the delivery of a locked record, and finishes the record when that delivery ends. It does nothing
// if the record is not locked, or is held by a transaction. Written returns the token as for Acknowledge.
func (p *Partition) Cancel(now time.Time, offset int64, token any) (done bool) {
	p.Tick(now)
	if r := p.runs.at(offset); r != nil && r.status == Acquired && r.owner.works() {
		p.stop(offset, offset, Cancelled)
	}
	return p.awaitAll(token)
}

// StopOf returns why the delivery of a record is stopped, or 0.
func (p *Partition) StopOf(offset int64) Stop {
	if r := p.runs.at(offset); r != nil {
		return r.stop
	}
	return 0
}

func (p *Partition) stop(first, last int64, s Stop) {
	p.change(first, last, func(r *run) {
		r.stop = s
		r.lockStored = true
	})
}

// overrunsAt returns when the delivery of an acquired run will exceed Config.MaxRunning. ok is false if the limit
// does not currently apply to the run.
func (p *Partition) overrunsAt(r *run) (at instant, ok bool) {
	return r.began + instant(p.cfg.MaxRunning), p.cfg.MaxRunning > 0 && r.lock != 0 && !r.waits && r.stop == 0
}

func (p *Partition) overruns(r *run) bool {
	at, ok := p.overrunsAt(r)
	return ok && at <= min(p.now, r.lock) // if the lock expired first, that is an expiry and not an overrun
}

// exceedsMaxRunning reports whether a cancelled delivery has exceeded Config.MaxRunning. Such a delivery stays
// Cancelled, so it needs no timer.
func (p *Partition) exceedsMaxRunning(r *run) bool {
	return p.cfg.MaxRunning > 0 && !r.waits && r.began+instant(p.cfg.MaxRunning) <= p.now
}

// setMaxRunning changes Config.MaxRunning, and reindexes the locked runs because their timers depend on it.
func (p *Partition) setMaxRunning(d time.Duration) {
	if d == p.cfg.MaxRunning {
		return
	}
	var locked []*run
	for _, s := range p.locked() {
		locked = append(locked, p.runs.at(s.first))
	}
	for _, r := range locked {
		p.unindex(r)
	}
	p.cfg.MaxRunning = d
	for _, r := range locked {
		p.index(r)
	}
}

// ran returns Batch.Ran for a run whose lock is stored. It is a duration and not a time of day, because the
// clock of the next leader may differ.
func (p *Partition) ran(r *run) time.Duration {
	switch {
	case r.waits && (p.cfg.MaxRunning > 0 || r.losses >= lossesToIsolate):
		return notBegun
	case p.cfg.MaxRunning == 0: // the value is not needed, and omitting it keeps the state small
		return 0
	}
	return max(time.Duration(p.now-r.began).Truncate(time.Millisecond), time.Millisecond)
}

// noteStarts records the start times that validated acknowledgements report. A member cannot move a start to a later time.
func (p *Partition) noteStarts(acks []Acknowledgement) {
	noted := false
	for i := range acks {
		a := &acks[i]
		ran := max(a.Options.Ran, 0)
		if ran == 0 && !slices.ContainsFunc(a.Verdicts, Verdict.starts) || a.Last < p.start {
			continue
		}
		began := p.after(-ran)
		p.changeInMemory(max(a.First, p.start), a.Last, func(r *run) {
			if r.waits || began < r.began {
				r.began = began
				r.started = p.wall(began).UnixMilli()
			}
			r.waits = false
		})
		noted = true
	}
	if noted {
		p.tickLocks()
	}
}

// noteSurvivors marks the records whose member has responded after they exceeded Config.MaxRunning. That
// distinguishes a slow job from a crashed worker, whose job also appears to overrun if its lock is longer than
// MaxRunning.
func (p *Partition) noteSurvivors(acks []Acknowledgement) {
	for i := 0; i < len(acks) && p.stopped > 0; i++ {
		if a := &acks[i]; a.Last >= p.start {
			p.changeInMemory(max(a.First, p.start), a.Last, func(r *run) { r.outlived = r.stop == Overran })
		}
	}
}

// checkStops returns an error if a stop refuses one of the acknowledgements.
func (p *Partition) checkStops(acks []Acknowledgement) *Error {
	for i := 0; i < len(acks) && p.stopped > 0; i++ {
		a := &acks[i]
		for first, last := range a.sameType() {
			for r := range overlapping(p.runs.at, max(first, p.start), last) {
				if r.stop.Refuses(a.Verdicts[a.index(first)], &a.Options) {
					return r.stop.refusal(max(first, r.first))
				}
			}
		}
	}
	return nil
}

// answer applies a verdict like acknowledge, but also handles deliveries that are stopped or await their results.
func (p *Partition) answer(first, last int64, v Verdict, o *Options) {
	for (p.stopped > 0 || len(p.endings.all)+len(p.storing.all) > 0) && first <= last {
		r := p.runs.at(first)
		end := min(r.last, last)
		switch {
		case r.awaitsResult(): // the first verdict stands
		case r.stop == 0,
			r.stop == Overran && v == Ack && !o.Interrupts, // the work is done, however long it took
			r.stop == Cancelled && o.Deaf && v.Extends() && !p.exceedsMaxRunning(r):
			p.acknowledge(first, end, v, o)
		case o.Deaf && v.Extends():
			p.renewOnce(r, span{first, end})
		case !v.Extends() || o.Lock == None:
			p.endStopped(r, span{first, end}, v, o)
		}
		first = end + 1
	}
	p.acknowledge(first, last, v, o)
}

// renewOnce extends a gateway's lock on an overrun record one last time, by Config.LockDuration. A gateway's locks
// are much shorter, so its workers would otherwise have less time to respond than other workers.
func (p *Partition) renewOnce(r *run, s span) {
	if r.lastLock {
		return
	}
	lock := p.after(p.cfg.LockDuration)
	p.change(s.first, s.last, func(r *run) {
		r.lock = max(r.lock, lock)
		r.lastLock = true
	})
}

// endStopped ends the stopped delivery of the records s of the run r, after the member's verdict.
func (p *Partition) endStopped(r *run, s span, v Verdict, o *Options) {
	records := s.last - s.first + 1
	switch {
	case r.stop == Cancelled:
		p.counters.Cancelled += records
		p.endAttempt(s.first, s.last, cancelled, o)
	case v == Return: // the job only waited in a prefetch buffer
		p.acknowledge(s.first, s.last, v, o)
	case v == Excuse:
		p.counters.Overran += records
		p.endAttempt(s.first, s.last, v, o)
	case v == Reject:
		p.counters.Overran += records
		reason := strings.TrimSuffix(queuewire.RanTooLong+"; "+o.Reason, "; ")
		p.endAttempt(s.first, s.last, v, &Options{Reason: reason, Error: o.Error})
	default:
		p.counters.Overran += records
		failure := Options{Reason: queuewire.RanTooLong}
		failure.Error.Stack = o.Error.Stack // it may show where the handler hung
		if o.Reason == lockExpiredText {
			failure.Error.Message = overranSilentlyText
		}
		if v == Release || v.snoozes() {
			failure.Delay = o.Delay
		}
		p.endAttempt(s.first, s.last, timedOut, &failure)
	}
}
