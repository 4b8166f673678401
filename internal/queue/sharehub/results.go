package sharehub

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/stackgrow"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// An ack with a result changes the state in memory at once, like any other ack. But the write of that state waits until
// the result is stored, and nobody learns of the ack before that write. To workers, an unavailable results topic therefore
// looks like an unavailable store: the broker extends their locks, but confirms no acks or renewals meanwhile.

// maxUnstoredResultBytes is the size of waiting results above which a partition stops delivering jobs.
const maxUnstoredResultBytes = 8 << 20

var resultsBackoff = wait.Backoff{First: 10 * time.Millisecond, Max: time.Second}

// saveAfterResults stores the results, and then the state in which their jobs are finished. It does not block.
func (p *Partition) saveAfterResults(s share.Save, successes []share.Success) {
	p.hub.wg.Go(func() {
		stackgrow.Grow()
		if p.storeResults(p.resultRecords(successes)) {
			p.hub.cfg.Store.Save(p.ctx, s, func(err error) { p.saved <- err })
		}
	})
}

// storeResults tries until it succeeds, or until the partition is discarded. A repeated record is harmless.
func (p *Partition) storeResults(records []results.Record) (stored bool) {
	reported := ""
	for failures := 0; ; failures++ {
		failure := ""
		if err := p.hub.cfg.StoreResults(p.ctx, p.key, records); err != nil {
			_, failure = protocol.ErrorOf(err)
			failure = cmp.Or(failure, err.Error()) + "; to continue without results, set --keep-results 0"
		}
		// A single failure is normal when a leader changes.
		if failure != reported && failures > 0 {
			reported = failure
			gone := p.withShare(func(*share.Partition) { p.mu.resultsFailure = failure })
			if failure != "" && !gone {
				p.hub.cfg.Logger.Warn("results cannot be stored, so jobs are neither acknowledged nor delivered",
					"topic", p.hub.topicName(p.key), "group", p.key.Group, "partition", p.key.Partition, "cause", failure)
			}
		}
		if failure == "" {
			return true
		}
		if !wait.For(p.ctx, resultsBackoff.Pause(failures)) {
			return false
		}
	}
}

// resultsError returns why results cannot be stored, or nil. A change that an operator makes meanwhile would time out,
// and then take effect much later.
func (p *Partition) resultsError() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mu.resultsFailure == "" {
		return nil
	}
	return protocol.Errorf(kerr.PolicyViolation, "the queue cannot be changed while its results cannot be stored: %s", p.mu.resultsFailure)
}

// resultRecords adds each job's identity and task, because the job's own record may be deleted before its result is.
func (p *Partition) resultRecords(successes []share.Success) []results.Record {
	slices.SortStableFunc(successes, func(a, b share.Success) int { return cmp.Compare(a.Offset, b.Offset) })
	source := recordReader{giveUp: p.ctx.Done()}
	defer source.close()
	logEnd := p.log.HighWatermark()
	records := make([]results.Record, len(successes))
	for i := range successes {
		r := &records[i]
		*r = results.Record{Offset: successes[i].Offset, LogEnd: logEnd, Result: successes[i].Result}
		job, err := source.record(p.log, r.Offset)
		if err != nil { // the success matters more than these details
			source.giveUp = nil
			continue
		}
		id, _ := limiter.ReadID(job.Headers) // an invalid id counts as none
		r.Identity = queuewire.IdentityOf(job.timestamp, source.head.TimestampType() == record.LogAppendTime, id)
		for _, h := range job.Headers {
			if string(h.Key) == queuewire.HeaderTask {
				r.Task = queuewire.ClipReason(string(h.Value))
			}
		}
	}
	slices.SortStableFunc(records, func(a, b results.Record) int { return cmp.Compare(a.FinishedMillis, b.FinishedMillis) })
	return records
}

// AwaitEnd waits until a job has ended, or until ctx ends. The result is only a hint that a lookup is worthwhile,
// and is also true for a job that does not exist.
func (p *Partition) AwaitEnd(ctx context.Context, offset int64) (ended bool, _ error) {
	woken := make(chan struct{})
	err := p.changeDurably(p.ctx, func(s *share.Partition, _ any) (done bool) {
		s.LogStarts(p.log.LogStartOffset())
		ended = s.HasEnded(offset) || offset >= p.log.HighWatermark()
		if !ended {
			if p.mu.endWaiters == nil {
				p.mu.endWaiters = map[chan struct{}]int64{}
			}
			p.mu.endWaiters[woken] = offset
		}
		return true
	})
	if ended || err != nil {
		return ended, err
	}
	select {
	case <-woken:
		return true, nil
	case <-ctx.Done():
	case <-p.ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.endWaiters, woken)
	return false, p.mu.gone
}

// wakeEndWaiters is called after each write of the state. The caller holds mu.
func (p *Partition) wakeEndWaiters() {
	for woken, offset := range p.mu.endWaiters {
		if p.mu.share.HasEnded(offset) {
			close(woken)
			delete(p.mu.endWaiters, woken)
		}
	}
}
