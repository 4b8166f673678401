package sharehub

import (
	"cmp"
	"context"
	"errors"
	"math"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// await waits until the state is loaded, or until the partition is thrown away.
func (p *Partition) await(ctx context.Context) error {
	select {
	case <-p.loaded:
		return nil
	case <-ctx.Done():
		return errLoading
	}
}

// timeoutShown is how long View warns of a lock that has run out.
const timeoutShown = 10 * time.Minute

// View returns the state of the group in the partition. It lists no more than runs ranges of
// records, from the offset from on.
func (p *Partition) View(ctx context.Context, from int64, runs int) (queuewire.View, error) {
	return p.List(ctx, from, runs, queuewire.WithoutErrors)
}

// List is View with a choice of the runs and their details.
func (p *Partition) List(ctx context.Context, from int64, runs int, listing queuewire.Listing) (queuewire.View, error) {
	return p.view(ctx, from, runs, listing, plainAhead)
}

// Count returns the counts of a View, but reads ahead however long the backlog is. They are exact if
// Unread is 0. It waits until the released records can be taken again: a consumer that begins when
// nothing is locked any more must not pass them.
func (p *Partition) Count(ctx context.Context) (queuewire.Counts, error) {
	v, err := p.view(ctx, 0, 0, queuewire.WithoutErrors, math.MaxInt64)
	if err != nil {
		return v.Counts, err
	}
	v.Offsets = p.log.HighWatermark()
	return v.Counts, p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		return !s.Releasing() || s.Stored(token)
	})
}

func (p *Partition) view(ctx context.Context, from int64, runs int, listing queuewire.Listing, plain int64) (queuewire.View, error) {
	if err := p.await(ctx); err != nil {
		return queuewire.View{}, err
	}
	p.awaitAhead(ctx, plain)
	p.mu.Lock()
	defer p.unlock()
	if err := p.usable(); err != nil {
		return queuewire.View{}, err
	}
	p.mu.share.LogStarts(p.log.LogStartOffset())
	p.mu.share.Tick(p.hub.now())
	v := queuewire.View{Counts: p.counts(), Warning: p.mu.warning}
	v.Unread, v.Limited = p.unread(), p.limited(v.Ready)
	v.Priority, _ = p.mu.share.NextPriority()
	_, v.WaitingBytes = p.mu.share.Length()
	p.collectCounters() // so that the view includes the jobs that this call has removed
	v.Died = p.diedRecently()
	v.Removed, v.SparedBytes = queuewire.Removed(p.mu.removed), p.spared()
	if v.Warning == "" && p.mu.share.TimedOutWithin(timeoutShown) {
		v.Warning = "a visibility timeout has expired in the last 10 minutes, so its job may run twice; " +
			"check whether a worker has crashed or was blocked; if jobs take longer than the timeout, raise it with --visibility of: fanfold queue create"
	}
	if why := p.whyFull(1); why != "" && !p.mu.config.Length.DropOldest {
		v.Warning = "the queue is full, so publishers are refused: " + why + "; add workers, or raise --max-length of: fanfold queue create"
	}
	if why := p.mu.deadLetterWriter.why; v.Dead > 0 && why != "" {
		v.Warning = "dead letters cannot be written, so their jobs stay in the queue: " + why
	}
	if why := p.mu.claims.failure; why != "" && p.unclaimed() {
		v.Warning = "the ids of new jobs cannot be read, so the jobs wait: " + why
	} else if p.limiterSilent() {
		v.Warning = "jobs wait for the leader of a partition of __share_group_limits, which checks limits and duplicates and is not responding"
	}
	v.Warning = p.tieringWarning(v.Warning)
	if why := p.mu.resultsFailure; why != "" {
		v.Warning = "results cannot be stored, so jobs are neither acknowledged nor delivered: " + why
	}
	if runs > 0 {
		for _, i := range p.mu.share.List(p.hub.now(), from, runs, listing) {
			v.Runs = append(v.Runs, runOf(i))
		}
	}
	// The records that the state machine does not track yet are ready, unless they are behind an
	// open transaction.
	next, stable := max(p.mu.share.End(), from), p.committedEnd()
	for _, r := range []queuewire.Run{{First: next, Last: stable - 1}, {First: max(next, stable), Last: p.log.HighWatermark() - 1, State: queuewire.Blocked}} {
		if r.First <= r.Last && len(v.Runs) < runs && listing != queuewire.OnlyFailed {
			v.Runs = append(v.Runs, r)
		}
	}
	v.Runs = p.markLimited(v.Runs, runs)
	start := p.mu.share.Start()
	if start < p.log.HighWatermark() {
		v.Oldest = timeAt(p.log, start)
	}
	return v, nil
}

// counts returns how many records are in each state. The caller holds mu.
func (p *Partition) counts() queuewire.Counts {
	s := p.mu.share
	stable := max(p.committedEnd(), s.End())
	return queuewire.Counts{
		Ready: s.Ready() + stable - s.End(), Blocked: s.Blocked() + max(0, p.log.HighWatermark()-stable),
		Locked: s.Count(share.Acquired), Delayed: s.Held(), Dead: s.Count(share.Archiving), Snoozed: s.Snoozed(), CutOff: s.CutOff(),
		Retrying: s.Retrying(),
	}
}

// unread returns how many offsets remain to be read ahead. The caller holds mu.
func (p *Partition) unread() int64 {
	unclaimed := int64(0)
	if p.unclaimed() {
		unclaimed = p.committedEnd() - p.mu.claims.to
	}
	if p.mu.aheadTo == 0 {
		return unclaimed
	}
	first, _, _ := p.mu.share.NextUnseen()
	return unclaimed + max(0, p.mu.aheadTo-first)
}

func runOf(i share.Info) queuewire.Run {
	r := queuewire.Run{First: i.First, Last: i.Last, Deliveries: i.Deliveries, Until: i.Until, Member: i.Member, Retrying: i.Retrying, Failure: i.Failure, Detail: i.Detail}
	switch {
	case i.Status == share.Acquired:
		r.State = queuewire.Locked
	case i.Status == share.Archiving:
		r.State, r.Reason = queuewire.Dead, cmp.Or(i.Reason, causes[i.Cause])
	case !i.Until.IsZero():
		r.State = queuewire.Delayed
	case i.Blocked:
		r.State = queuewire.Blocked
	}
	return r
}

// timeAt returns the first timestamp of the batch that has an offset, or of the next one.
// It is zero if that is not known.
func timeAt(l Log, offset int64) time.Time {
	if isRemote(l, offset) {
		if millis := l.(*partition.Partition).Manifest().TimeAt(max(offset, l.LogStartOffset())); millis >= 0 {
			return time.UnixMilli(millis)
		}
		return time.Time{}
	}
	r := l.Read(partition.FetchRequest{Offset: max(offset, l.LogStartOffset()), MaxBytes: 1, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1})
	defer r.Records.Release()
	b := make([]byte, record.HeaderBytes)
	if r.Err != nil || r.Records.Len() < len(b) {
		return time.Time{}
	}
	if _, err := r.Records.ReadAt(b, 0); err != nil {
		return time.Time{}
	}
	h, err := record.ParseHeader(b)
	if err != nil || h.BaseTimestamp < 0 {
		return time.Time{}
	}
	return time.UnixMilli(h.RecordTimestamp(&record.Record{}))
}

// BringBack makes the finished records from first to last available again after the delay hold
// (share.Partition.BringBack). It returns when that is stored. If the log does not have all of
// them, the error is OFFSET_OUT_OF_RANGE.
func (p *Partition) BringBack(ctx context.Context, first, last int64, hold time.Duration) error {
	if start, end := p.log.LogStartOffset(), p.log.HighWatermark(); first < start || last >= end || first > last {
		return protocol.Errorf(kerr.OffsetOutOfRange, "the log has the offsets %d to %d, not all from %d to %d", start, end-1, first, last)
	}
	if p.freed(first, last) {
		return protocol.Errorf(kerr.OffsetOutOfRange, "records from offset %d to %d were deleted, because all groups had finished with them", first, last)
	}
	if err := CheckReachable(ctx, p.log, first); err != nil {
		return err
	}
	var refused error
	err := p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		if s.HasUnconfirmedDeadLetter(first, last) || p.mu.deadLetterWriter.routing.hasCopies(first, last) {
			refused, p.mu.deadLetterWriter.retry = errUnconfirmed, time.Time{}
			return true
		}
		if hold > 0 && p.mu.config.Length.DropOldest && p.jobState(first, ownDelay{}).State == queuewire.Finished {
			if why := p.whyFull(last - first + 1); why != "" {
				refused = queuewire.Fail(kerr.PolicyViolation, queuewire.Full, "%s: %s", queuewire.NoRoomText, why)
				return true
			}
		}
		p.noteReopened(first, last)
		return s.BringBack(p.hub.now(), first, last, hold, token)
	})
	return cmp.Or(err, refused)
}

// Replay makes the finished records from first to last available again, as a rewind does
// (share.Partition.Replay). It returns when that is stored.
func (p *Partition) Replay(ctx context.Context, first, last int64) error {
	if err := CheckReachable(ctx, p.log, first); err != nil {
		return err
	}
	return p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		p.mu.claims.to = min(p.mu.claims.to, first) // the duplicates among them must be found again
		p.noteReopened(first, last)
		return s.Replay(p.hub.now(), first, last, token)
	})
}

// noteReopened is for Reopened. The caller holds mu.
func (p *Partition) noteReopened(first, last int64) {
	if r := p.mu.reopened; r != nil {
		first, last = min(first, r.First), max(last, r.Last)
	}
	p.mu.reopened = &Span{first, last}
}

// Span is the offsets from First to Last.
type Span struct{ First, Last int64 }

// Reopened returns a span with all records that were brought back or replayed since the last call, or nil. Only the scheduler calls it.
func (p *Partition) Reopened() *Span {
	p.mu.Lock()
	defer p.unlock()
	r := p.mu.reopened
	p.mu.reopened = nil
	return r
}

// MoveAhead gives the unfinished records from first to last the places of their originals
// (share.Partition.MoveAhead). It returns when that is stored.
func (p *Partition) MoveAhead(ctx context.Context, first, last int64) error {
	return p.changeDurably(ctx, func(s *share.Partition, token any) (done bool) {
		return s.MoveAhead(p.hub.now(), first, min(last, p.log.HighWatermark()-1), token)
	})
}

// errUnconfirmed refuses to bring back a record whose dead letter may be written but is not
// confirmed yet. The redrive would remove the dead letter, the confirmation would then finish the
// record, and the job would be lost.
var errUnconfirmed = errors.New("the job's dead letter is still being written: try again")

// changeDurably applies change to the state machine, and waits until the result is stored.
func (p *Partition) changeDurably(ctx context.Context, change func(s *share.Partition, token any) (done bool)) error {
	if err := p.await(ctx); err != nil {
		return err
	}
	stored := make(chan error, 1)
	p.mu.Lock()
	err := p.usable()
	if err == nil && change(p.mu.share, func(err error) { stored <- err }) {
		stored <- nil
	}
	p.unlock()
	if err != nil {
		return err
	}
	select {
	case err := <-stored:
		return err
	case <-ctx.Done():
		return errors.New("the change is not stored yet")
	}
}

// EachOwner calls visit for each member that has records of a queue, in each partition that this node leads.
// visit must not block.
func (h *Hub) EachOwner(q Queue, visit func(member string, records int64, since time.Time)) {
	for _, p := range h.ofGroup(q.Group) {
		if p.key.Topic != q.Topic || !p.Current() {
			continue
		}
		p.mu.Lock()
		for member := range p.mu.share.Owners {
			records, _ := p.mu.share.Has(member)
			visit(member, records, p.mu.share.HasSince(member))
		}
		p.mu.Unlock()
	}
}
