package sharehub

import (
	"cmp"
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/protocol"
)

// JobChange describes a change to a single job.
type JobChange struct {
	Action queuewire.JobAction // an unknown action reschedules the job
	At     time.Time           // zero: after Delay
	Delay  time.Duration
	// CheckDelay returns why the job cannot wait for so long after it was published, or nil.
	CheckDelay func(time.Duration) error
}

// Jobs returns the states of the records at offsets, with the history if there is only one. It reports a record as
// finished only once that is stored. It does not wait until earlier records are read. The error is OFFSET_OUT_OF_RANGE
// if a record has not been published.
func (p *Partition) Jobs(ctx context.Context, offsets []int64) ([]queuewire.JobState, error) {
	delays, err := p.ownDelays(offsets)
	if err != nil {
		return nil, err
	}
	states := make([]queuewire.JobState, len(offsets))
	err = p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		finished := false
		unstored := false
		for i, offset := range offsets {
			states[i] = p.jobState(offset, delays[i])
			finished = finished || states[i].State == queuewire.Finished
			unstored = unstored || states[i].State == queuewire.Finished && offset >= min(s.Start(), s.StoredStart())
		}
		if len(offsets) == 1 && !finished {
			states[0].History = historyOf(s, offsets[0])
		}
		return !unstored || s.Stored(token)
	})
	return states, err
}

// ChangeJob changes a job if it waits, or cancels one that runs, in one step: no worker can take it between the check and the change. It returns
// the job's state when that is stored.
func (p *Partition) ChangeJob(ctx context.Context, offset int64, c JobChange) (state queuewire.JobState, changed bool, _ error) {
	if c.Action == queuewire.HoldJob || c.Action == queuewire.EndHoldJob {
		return p.hold(ctx, offset, c.Action == queuewire.HoldJob)
	}
	delays, err := p.ownDelays([]int64{offset})
	if err != nil {
		return state, false, err
	}
	at := cmp.Or(c.At, p.hub.Wall().Add(c.Delay))
	if c.Action == queuewire.RescheduleJob && !delays[0].published.IsZero() {
		if err := c.CheckDelay(at.Sub(delays[0].published)); err != nil {
			return state, false, protocol.Errorf(kerr.PolicyViolation, "%v", err)
		}
	}
	err = p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		switch state = p.jobState(offset, delays[0]); {
		case c.Action == queuewire.CancelRunningJob && state.State == queuewire.Locked && !state.InTransaction && !state.AwaitsResult:
			done = s.Cancel(p.hub.now(), offset, token)
		case state.State != queuewire.Ready && state.State != queuewire.Delayed && state.State != queuewire.Blocked:
			return s.Stored(token)
		case c.Action == queuewire.CancelJob, c.Action == queuewire.CancelRunningJob:
			done = s.Discard(p.hub.now(), offset, offset, token)
		default:
			done = s.Reschedule(p.hub.now(), offset, at, token)
		}
		state, changed = p.jobState(offset, delays[0]), true
		return done
	})
	return state, changed, err
}

// RetryNow ends the backoff of those of the records that wait for a retry. It returns their number when that is stored.
func (p *Partition) RetryNow(ctx context.Context, offsets []int64) (records int64, err error) {
	err = p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		now := p.hub.now()
		for _, offset := range offsets {
			if s.RetryNow(now, offset) {
				records++
			}
		}
		return s.Stored(token)
	})
	return records, err
}

// hold begins or ends the hold of a record. changed says that a hold has begun.
func (p *Partition) hold(ctx context.Context, offset int64, begin bool) (state queuewire.JobState, changed bool, _ error) {
	if offset >= p.log.HighWatermark() {
		return state, false, protocol.Errorf(kerr.OffsetOutOfRange, "the log has no offset %d", offset)
	}
	err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		if !begin {
			s.EndHold(p.hub.now(), offset)
			return true
		}
		s.LogStarts(p.log.LogStartOffset())
		changed = s.Hold(p.hub.now(), offset, queuewire.HoldFor)
		state = p.jobState(offset, ownDelay{})
		return state.State != queuewire.Finished || s.Stored(token)
	})
	return state, changed, err
}

// ownDelay is the delay that a record's own headers request.
type ownDelay struct {
	at        time.Time // zero: at once
	published time.Time // zero: not known
	missing   bool      // the offset has no job, or not any more
}

func (p *Partition) ownDelays(offsets []int64) ([]ownDelay, error) {
	source := recordReader{giveUp: p.ctx.Done()}
	defer source.close()
	delays := make([]ownDelay, len(offsets))
	for i, offset := range offsets {
		if end := p.log.HighWatermark(); offset >= end {
			return nil, protocol.Errorf(kerr.OffsetOutOfRange, "the next job of its partition gets the offset %d", end)
		}
		r, err := source.record(p.log, offset)
		if err != nil {
			return nil, err
		}
		found := source.ahead != nil && source.head.RecordOffset(source.ahead) == offset
		if delays[i].missing = !found && r.unreadable == nil || found && source.head.IsControl(); found {
			delays[i].published = p.hub.onClock(time.UnixMilli(r.timestamp))
			delays[i].at, _ = deliveryTime(r.Headers, delays[i].published) // as in readDelay, an invalid delay is ignored
		}
	}
	return delays, nil
}

// jobState returns the state of a record. The caller holds mu.
func (p *Partition) jobState(offset int64, delay ownDelay) queuewire.JobState {
	s, now := p.mu.share, p.hub.now()
	s.LogStarts(p.log.LogStartOffset())
	j := s.Job(now, offset)
	if j.Unseen && p.mu.config.Ordered && p.mu.aheadTo == 0 {
		p.readAhead(0)
		j = s.Job(now, offset)
	}
	if j.Status == share.Acknowledged || j.Status == share.Available && delay.missing {
		return queuewire.JobState{Group: p.key.Group, State: queuewire.Finished}
	}
	if j.OwnDelay && delay.at.After(p.hub.Wall()) {
		j.Until = delay.at
	}
	run := p.markLimited([]queuewire.Run{runOf(j.Info)}, 1)[0]
	state := queuewire.JobState{Group: p.key.Group, State: run.State, Deliveries: run.Deliveries, Member: run.Member, Failure: j.Failure, Retrying: j.Retrying}
	if !run.Until.IsZero() {
		state.UntilMillis = run.Until.UnixMilli()
	}
	state.InTransaction = j.InTransaction
	state.AwaitsResult = j.AwaitsResult
	switch {
	case j.Stop == share.Cancelled:
		state.State, state.UntilMillis = queuewire.Finished, 0
		state.Member, state.WaitsFor = "", "it was cancelled, and its worker may still be running it"
	case j.Stop == share.Overran:
		state.Failure, state.WaitsFor = queuewire.RanTooLong, "this delivery has failed, and ends when its worker responds or its visibility timeout expires"
	case j.CutOff:
		state.WaitsFor = "its request was cut off and its handler may still be running, so it waits for the push timeout"
	case j.AwaitsIsolation:
		state.WaitsFor = "it has not started: its worker is finishing its other jobs, to run this one alone"
	case run.State == queuewire.Delayed && j.Cause.IsSnoozed():
		state.WaitsFor = "its worker has snoozed it"
	case run.State == queuewire.Dead:
		state.Failure = run.Reason
	case run.State == queuewire.Blocked:
		state.WaitsFor = "it waits for an earlier job with its key"
	case run.State != queuewire.Ready:
	case offset >= p.committedEnd():
		state.State, state.WaitsFor = queuewire.Blocked, "it waits for an open transaction"
	case p.mu.config.Paused:
		state.WaitsFor = "the queue is paused"
	case j.Unseen && p.mu.config.Ordered:
		state.WaitsFor = "it may wait for an earlier job with its key: the broker has not read that far yet"
	default:
		state.WaitsFor = run.Reason
	}
	if j.Suspect && state.WaitsFor == "" {
		state.WaitsFor = "it will run alone, because its last workers were lost"
	}
	return state
}

// Due returns a View whose runs are delayed records, in the order in which they are due (share.Partition.Due).
func (p *Partition) Due(ctx context.Context, runs int) (queuewire.View, error) {
	v, err := p.View(ctx, 0, 0) // it reads ahead
	if err != nil {
		return v, err
	}
	p.mu.Lock()
	defer p.unlock()
	if err := p.usable(); err != nil {
		return v, err
	}
	for _, i := range p.mu.share.Due(p.hub.now(), runs) {
		v.Runs = append(v.Runs, runOf(i))
	}
	return v, nil
}
