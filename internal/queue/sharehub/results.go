package sharehub

import (
	"cmp"
	"context"
	"fmt"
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

// A job stays locked until its result is stored (share/endings.go). One goroutine stores a partition's results, beside
// the writes of its state, so renewals, nacks and purges continue while the results topic is unavailable.

// maxUnstoredResultBytes is the size of waiting results above which a partition stops delivering jobs.
const maxUnstoredResultBytes = 8 << 20

var resultsBackoff = wait.Backoff{First: 10 * time.Millisecond, Max: time.Second}

// resultPatience is how long an ack waits for its result before it gets errResultPending.
const resultPatience = time.Second

// errResultPending lets a member go on to its renewals, because it sends one request at a time.
var errResultPending = queuewire.Fail(kerr.RequestTimedOut, queuewire.ResultPending,
	"the job's result is not stored yet; the job finishes as soon as it is, and the acknowledgement may be repeated")

// startResults begins to store the next endings, unless that is under way. The caller holds mu.
func (p *Partition) startResults() {
	endings := p.mu.share.TakeEndings()
	if len(endings) == 0 {
		return
	}
	// A ticker loop would need a second goroutine for each batch of acks.
	var slow *time.Timer // nil once the endings are stored; mu guards it
	slow = time.AfterFunc(resultPatience, func() {
		p.withShare(func(s *share.Partition) {
			if slow == nil {
				return
			}
			slow.Reset(resultPatience)
			s.ExtendLocks(resultPatience) // for the jobs whose acks wait behind these
			p.answer(s.DismissResultWaiters(), errResultPending)
		})
	})
	p.hub.wg.Go(func() {
		stackgrow.Grow()
		if !p.storeResults(p.resultRecords(endings)) {
			return
		}
		p.withShare(func(s *share.Partition) {
			slow.Stop()
			slow = nil
			p.answer(s.EndingsStored(), nil)
		})
	})
}

// recordDeaths stores the endings of dead letters, which must not be confirmed before. The caller holds one of the
// node's slots for writing dead letters. Other queues get it meanwhile, because the results topic may be unavailable.
func (p *Partition) recordDeaths(ctx context.Context, dead []share.DeadLetter) error {
	keeps := false
	if p.withShare(func(*share.Partition) { keeps = p.mu.config.KeepsResults }) || !keeps {
		return nil
	}
	endings := make([]share.Ending, len(dead))
	for i, l := range dead {
		endings[i] = share.Ending{Offset: l.Offset, Kind: queuewire.EndedDead, Cause: l.Cause, Reason: l.Reason, History: l.History}
		endings[i].FinishedMillis = p.hub.Wall().UnixMilli()
		endings[i].Attempt = int(l.Deliveries)
	}
	records := p.resultRecords(endings)
	<-p.hub.deadLetterSlots
	defer func() { p.hub.deadLetterSlots <- struct{}{} }()
	if err := p.hub.cfg.StoreResults(ctx, p.key, records); err != nil {
		return fmt.Errorf("record their jobs' endings: %w", err)
	}
	return nil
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

// resultRecords adds each job's identity and task, because the job's own record may be deleted before its result is.
func (p *Partition) resultRecords(endings []share.Ending) []results.Record {
	inLogOrder := make([]int, len(endings))
	for i := range inLogOrder {
		inLogOrder[i] = i
	}
	slices.SortFunc(inLogOrder, func(a, b int) int { return cmp.Compare(endings[a].Offset, endings[b].Offset) })
	source := recordReader{giveUp: p.ctx.Done()}
	defer source.close()
	logEnd := p.log.HighWatermark()
	records := make([]results.Record, len(endings))
	for _, i := range inLogOrder {
		e := &endings[i]
		r := &records[i]
		*r = results.Record{Offset: e.Offset, LogEnd: logEnd, Result: e.Result, Ending: e.Kind}
		if e.Kind == queuewire.EndedDead {
			r.Failure = cmp.Or(e.Reason, causes[e.Cause])
			r.History = e.History
		}
		job, err := source.record(p.log, r.Offset)
		if err != nil { // the ending matters more than these details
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
	return records
}

// AwaitEnd waits until a job has ended, or until ctx ends. The result is only a hint that a lookup is worthwhile,
// and is also true for a job that does not exist.
func (p *Partition) AwaitEnd(ctx context.Context, offset int64) (ended bool, _ error) {
	woken := make(chan struct{})
	err := p.changeDurably(p.ctx, func(s *share.Partition, _ any) (done bool) {
		s.LogStarts(p.log.LogStartOffset())
		ended = p.mayHaveEnded(offset)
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

// Ended is AwaitEnd for many jobs, without the wait. It returns a 1 for each job that may have ended, and otherwise a 0.
func (p *Partition) Ended(ctx context.Context, offsets []int64) ([]byte, error) {
	ended := make([]byte, len(offsets))
	err := p.changeDurably(ctx, func(s *share.Partition, _ any) (done bool) {
		s.LogStarts(p.log.LogStartOffset())
		for i, offset := range offsets {
			if p.mayHaveEnded(offset) {
				ended[i] = 1
			}
		}
		return true
	})
	return ended, err
}

// mayHaveEnded is also true for a job that does not exist. The caller holds mu.
func (p *Partition) mayHaveEnded(offset int64) bool {
	return p.mu.share.HasEnded(offset) || offset >= p.log.HighWatermark()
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

func hasResult(a share.Acknowledgement) bool { return a.Options.Result != nil }
