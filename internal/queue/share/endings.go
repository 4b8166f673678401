package share

import (
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// In a group that keeps results, a job finishes only after its ending is stored in the results topic, so that no stored
// state has a finished job whose result is missing. Until then the job stays acquired by a holder with awaitsResult,
// whose lock does not expire. The stored state still has the worker's lock, so the worker can repeat its ack at a new
// leader. Writes of the state do not wait for results.

// Ending is how a record has ended, for the results topic.
type Ending struct {
	Offset int64
	// Kind is EndedWithoutResult for a dead job that was redriven, so that its death no longer counts.
	Kind queuewire.Ending
	// Cause, Reason and History say why a job is dead.
	Cause   Cause
	Reason  string
	History queuewire.PackedHistory
	queuewire.Result
}

// endings are the endings that are not stored yet, with the tokens of the acknowledgements that wait for them.
type endings struct {
	all    []Ending
	tokens []any
	bytes  int
}

// endingOverhead is roughly the size of an Ending without its texts.
const endingOverhead = 160

func (p *Partition) noteEnding(s span, e Ending) {
	e.FinishedMillis = p.wall(p.now).UnixMilli()
	for e.Offset = s.first; e.Offset <= s.last; e.Offset++ {
		p.endings.all = append(p.endings.all, e)
		p.endings.bytes += endingOverhead + len(e.Value) + len(e.ValueError) + len(e.Reason) + len(e.History)
	}
}

// succeed ends the deliveries of acquired records whose worker has reported a result.
func (p *Partition) succeed(first, last int64, report *queuewire.ResultReport) {
	for offset := first; offset <= last; {
		r := p.runs.at(offset)
		s := span{offset, min(r.last, last)}
		attempt := p.attemptOf(r)
		result := queuewire.Result{DurationMillis: report.DurationMillis, Worker: attempt.Worker, Attempt: max(r.attempts(), 1), ValueError: report.ValueError}
		if report.DurationMillis < 0 {
			result.DurationMillis = attempt.DurationMillis
		}
		if report.Value != "" {
			result.Value = []byte(report.Value)
		}
		p.noteEnding(s, Ending{Kind: queuewire.EndedWithResult, Result: result})
		p.awaitResult(s, r.owner.member)
		offset = s.last + 1
	}
}

// die gives up the acquired records s of one run after their last attempt. If they become dead letters, the writer of
// those records the deaths.
func (p *Partition) die(s span, cause Cause, reason string) {
	if p.cfg.DeadLetters || !p.cfg.KeepsResults {
		p.giveUp(s.first, s.last, cause, reason)
		return
	}
	p.countDeaths(s, cause)
	r := p.runs.at(s.first)
	p.noteEnding(s, Ending{Kind: queuewire.EndedDead, Cause: cause, Reason: reason, History: r.history, Result: queuewire.Result{Attempt: r.attempts()}})
	p.awaitResult(s, "") // their worker may not ack them any more
}

// awaitResult takes the records s of one run from their owner. member may repeat its acknowledgement.
func (p *Partition) awaitResult(s span, member string) {
	o := p.owner(holder{member: member, awaitsResult: true})
	o.worker = p.runs.at(s.first).owner.worker
	p.changeInMemory(s.first, s.last, func(r *run) {
		r.owner = o
		r.lock = 0
		r.cutOffAt = 0
		r.stop = 0
		r.lockStored = member != ""
	})
}

// AwaitResults reports whether acks have ended a delivery whose ending is not stored yet. If so, the token waits for that.
func (p *Partition) AwaitResults(acks []Acknowledgement, token any) bool {
	if len(p.endings.all)+len(p.storing.all) == 0 {
		return false
	}
	for i := range acks {
		a := &acks[i]
		for first, last := range a.sameType() {
			for r := range overlapping(p.runs.at, max(first, p.start), last) {
				if r.awaitsResult() && !a.Verdicts[a.index(first)].Extends() {
					p.endings.tokens = append(p.endings.tokens, token)
					return true
				}
			}
		}
	}
	return false
}

func (r *run) awaitsResult() bool { return r.owner != nil && r.owner.awaitsResult }

// keepAcks stores the locks of the records that await their results.
func (p *Partition) keepAcks() {
	for _, e := range slices.Concat(p.storing.all, p.endings.all) {
		if e.Kind == queuewire.EndedWithResult {
			p.storeLocks(e.Offset, e.Offset)
		}
	}
}

// TakeEndings returns the endings to store next. It returns none until EndingsStored has confirmed the previous ones.
func (p *Partition) TakeEndings() []Ending {
	if len(p.storing.all) > 0 {
		return nil
	}
	p.storing, p.endings = p.endings, endings{}
	return p.storing.all
}

// EndingsStored finishes the records of the last TakeEndings. It returns the tokens that can be answered now, and
// Written returns the others.
func (p *Partition) EndingsStored() (done []any) {
	for _, e := range p.storing.all {
		if e.Kind != queuewire.EndedWithoutResult {
			p.change(e.Offset, e.Offset, (*run).finish)
		}
	}
	p.advance()
	tokens := p.storing.tokens
	p.storing = endings{}
	if len(p.endings.all) == 0 { // these have repeated an acknowledgement
		tokens = append(tokens, p.endings.tokens...)
		p.endings.tokens = nil
	}
	return slices.DeleteFunc(tokens, func(token any) bool { return !p.awaitAll(token) })
}

// DismissResultWaiters returns the tokens that wait for endings, and forgets them. Their records still finish.
func (p *Partition) DismissResultWaiters() []any {
	tokens := slices.Concat(p.storing.tokens, p.endings.tokens)
	p.storing.tokens = nil
	p.endings.tokens = nil
	return tokens
}

// EndingBytes returns the approximate size of the endings that have not been taken yet.
func (p *Partition) EndingBytes() int { return p.endings.bytes }

// HasEnded reports whether a record will not be delivered again. That state may not be stored yet.
func (p *Partition) HasEnded(offset int64) bool {
	if offset >= p.end {
		return false
	}
	r := p.at(offset)
	return r == nil || r.status.finished() || r.status == Archiving || r.stop == Cancelled
}
