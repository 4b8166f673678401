package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// commitEvery is how often records that were written are committed. After a crash, so much
	// may be read again.
	commitEvery = time.Second
	// heartbeatEvery limits how late a change of a classic group is noticed.
	heartbeatEvery = time.Second
	// leaveWithin is how long the last commit and the leaving may take.
	leaveWithin = 5 * time.Second
	// pollRecords is the most that is written before a rebalance may go on.
	pollRecords = 10_000
)

// A groupReader reads as a member of a group into a sink. The client calls
// assigned and revoked on goroutines of its own, which end with it.
type groupReader struct {
	client *admin.Client
	plan   *Reading
	sink   *countedSink
	bounds *bounds
	warned bool // that no broker can be reached
	stall  stall
	told   bool      // that commits fail
	heard  time.Time // when the last record came

	mu struct {
		sync.Mutex
		// pending is what this member has to read, of the partitions it has.
		pending map[admin.TopicPartition]*admin.OffsetRange
		// left has the end of each partition that the group has not reached yet, as far as is
		// known. It is nil if the reading has no end.
		left map[admin.TopicPartition]int64
		// deleted has the offset up to which the user was told of deleted records.
		deleted map[admin.TopicPartition]int64
		// commitErr is the error of the last commit, or nil.
		commitErr error
	}
}

// readGroup reads as a member of plan.Group.
func (plan *Reading) readGroup(ctx context.Context, connect Connect, bounds *bounds, sink Sink) error {
	r := &groupReader{plan: plan, bounds: bounds, heard: time.Now()}
	r.mu.pending = make(map[admin.TopicPartition]*admin.OffsetRange)
	r.mu.deleted = make(map[admin.TopicPartition]int64)
	if plan.To != nil {
		r.mu.left = make(map[admin.TopicPartition]int64)
		for _, p := range bounds.partitions {
			to, err := bounds.to(p)
			if err != nil {
				return err
			}
			r.mu.left[p] = to
		}
	}
	start := kgo.NewOffset().AtStart()
	if plan.From.Kind == admin.AtEnd {
		start = kgo.NewOffset().AtEnd()
	}
	opts := append(plan.fetchOptions(),
		kgo.ConsumeTopics(plan.Topics...),
		kgo.ConsumerGroup(plan.Group.Name),
		kgo.Balancers(plan.Group.Balancers...),
		kgo.ConsumeStartOffset(start),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), // where what was committed is deleted
		kgo.HeartbeatInterval(heartbeatEvery),
		kgo.BlockRebalanceOnPoll(),
		kgo.AutoCommitMarks(),
		kgo.AutoCommitInterval(commitEvery),
		kgo.AutoCommitCallback(func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			r.committed(resp, err)
		}),
		kgo.AdjustFetchOffsetsFn(r.assigned),
		kgo.OnPartitionsRevoked(r.revoked),
		kgo.OnPartitionsLost(r.drop),
	)
	if plan.Group.ServerSide {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	c, err := connect(ctx, opts...)
	if err != nil {
		return err
	}
	counted, done := plan.counted(sink)
	r.client, r.sink = c, counted
	err = r.run(ctx)
	done()
	if leaveErr := r.leave(ctx); err == nil {
		err = leaveErr
	}
	return err
}

// assigned is called with the partitions that the member got, and the offsets that the group has
// committed for them. It returns where to begin.
func (r *groupReader) assigned(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for topic, partitions := range offsets {
		for number, offset := range partitions {
			p := admin.TopicPartition{Topic: topic, Partition: number}
			at := offset.EpochOffset().Offset
			if at < 0 {
				// A partition that was created after the start has no bounds.
				if from, err := r.bounds.from(p); err == nil {
					at = from
					partitions[number] = kgo.NewOffset().At(from)
				}
			}
			to, err := r.bounds.to(p)
			if err != nil {
				to = 0
			}
			r.mu.pending[p] = &admin.OffsetRange{From: max(at, 0), To: to}
			if start, ok := r.bounds.starts.Lookup(topic, number); ok && start.Err == nil && at >= 0 {
				r.skipDeletedLocked(p, start.Offset)
			}
		}
	}
	return offsets, nil
}

// skipDeletedLocked warns if the log starts after the offset at which a partition should continue. franz-go resumes at
// the start of the log without an error.
func (r *groupReader) skipDeletedLocked(p admin.TopicPartition, start int64) {
	pending := r.mu.pending[p]
	if pending == nil || pending.From >= start {
		return
	}
	r.warnOfDeleted(p, pending.From, start)
	pending.From = start
}

// warnOfDeleted warns once of each gap. The caller holds mu.
func (r *groupReader) warnOfDeleted(p admin.TopicPartition, from, start int64) {
	if r.mu.deleted[p] >= start {
		return
	}
	r.mu.deleted[p] = start
	r.plan.Warn(fmt.Errorf("topic %q, partition %d: group %q skips %s from offset %d on, deleted before the group read them",
		p.Topic, p.Partition, r.plan.Group.Name, units.Plural(start-from, "record"), from))
}

// revoked is called before partitions go to another member, and at the end.
func (r *groupReader) revoked(ctx context.Context, cl *kgo.Client, lost map[string][]int32) {
	ctx, cancel := context.WithTimeout(ctx, leaveWithin)
	defer cancel()
	if err := commitMarked(ctx, cl); err != nil {
		r.committed(nil, err)
	}
	r.drop(ctx, cl, lost)
}

// drop forgets partitions that the member no longer has.
func (r *groupReader) drop(_ context.Context, cl *kgo.Client, lost map[string][]int32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for topic, partitions := range lost {
		for _, p := range partitions {
			delete(r.mu.pending, admin.TopicPartition{Topic: topic, Partition: p})
		}
	}
	cl.ResumeFetchPartitions(lost)
}

// run reads until there is enough, the group has read all, or ctx ends.
func (r *groupReader) run(ctx context.Context) error {
	for {
		if done, err := r.done(ctx); done || err != nil {
			return err
		}
		polling, cancel := context.WithTimeout(ctx, admin.IdleAfter)
		fetches := r.client.PollRecords(polling, pollRecords)
		cancel()
		err := r.take(ctx, fetches)
		r.client.AllowRebalance()
		r.warnOfCommits()
		switch {
		case errors.Is(err, errEnough):
			return nil
		case err != nil:
			return err
		case ctx.Err() != nil:
			return r.plan.interrupted()
		case fetches.NumRecords() > 0:
			r.heard, r.warned, r.stall = time.Now(), false, stall{}
			continue
		}
		if err := r.idle(ctx); err != nil {
			return err
		}
	}
}

// take writes the records of a poll. Then it marks them, so that they are committed. Their
// partitions stay with this member until it returns.
func (r *groupReader) take(ctx context.Context, fetches kgo.Fetches) error {
	lost := make(map[admin.TopicPartition]*kgo.ErrDataLoss)
	var failed error // told once what came before is written
	for _, e := range fetches.Errors() {
		var loss *kgo.ErrDataLoss
		if errors.As(e.Err, &loss) {
			lost[admin.TopicPartition{Topic: e.Topic, Partition: e.Partition}] = loss
		} else if failed == nil {
			failed = r.fetchError(e)
		}
	}
	fetches.EachPartition(func(f kgo.FetchTopicPartition) {
		if len(f.Records) > 0 {
			r.mu.Lock()
			defer r.mu.Unlock()
			r.skipDeletedLocked(admin.TopicPartition{Topic: f.Topic, Partition: f.Partition}, min(f.LogStartOffset, f.Records[0].Offset))
		}
	})
	written := make(map[admin.TopicPartition]*kgo.Record)
	var err error
	for iter := fetches.RecordIter(); !iter.Done() && err == nil; {
		record := iter.Next()
		p := admin.TopicPartition{Topic: record.Topic, Partition: record.Partition}
		if loss := lost[p]; loss != nil && record.Offset >= loss.ResetTo {
			continue // lost, or fetched again
		}
		if !r.wants(record) {
			continue
		}
		if !record.Attrs.IsControl() {
			if err = r.sink.Write(record); err != nil && !errors.Is(err, errEnough) {
				break
			}
		}
		written[p] = record
	}
	if flushErr := r.sink.Flush(); flushErr != nil {
		return flushErr
	}
	for _, record := range written {
		r.client.MarkCommitRecords(record)
	}
	for p, loss := range lost {
		r.goBack(ctx, p, loss)
	}
	if err == nil {
		err = failed
	}
	return err
}

// goBack handles the loss of records on a broker. It goes on where the log does now, and commits
// that offset by itself, because marks only go forward.
func (r *groupReader) goBack(ctx context.Context, p admin.TopicPartition, loss *kgo.ErrDataLoss) {
	r.warnOfLoss(p, loss.ConsumedTo, loss.ResetTo)
	r.mu.Lock()
	if pending := r.mu.pending[p]; pending != nil && (pending.To < 0 || pending.From < pending.To) {
		pending.From = loss.ResetTo
	}
	r.mu.Unlock()
	at := map[string]map[int32]kgo.EpochOffset{p.Topic: {p.Partition: {Epoch: loss.ResetToEpoch, Offset: loss.ResetTo}}}
	r.client.SetOffsets(at)
	ctx, cancel := context.WithTimeout(ctx, leaveWithin)
	defer cancel()
	r.client.CommitOffsetsSync(ctx, at, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		r.committed(resp, err)
	})
}

func (r *groupReader) warnOfLoss(p admin.TopicPartition, was, is int64) {
	r.plan.Warn(fmt.Errorf("topic %q, partition %d: the broker has lost records: group %q had read up to offset %d, and resumes at %d",
		p.Topic, p.Partition, r.plan.Group.Name, was, is))
}

// wants reports whether a record is in its partition's range, and moves the range on. If a record
// comes from before the range, the broker has lost records. The client library did not notice
// that, because the committed offset had no leader epoch.
func (r *groupReader) wants(record *kgo.Record) bool {
	p := admin.TopicPartition{Topic: record.Topic, Partition: record.Partition}
	r.mu.Lock()
	defer r.mu.Unlock()
	pending := r.mu.pending[p]
	if pending == nil {
		return false
	}
	if pending.To >= 0 && pending.From >= pending.To {
		r.finishLocked(p)
		return false
	}
	if record.Offset < pending.From {
		r.warnOfLoss(p, pending.From, record.Offset)
	}
	if pending.From = record.Offset + 1; pending.To >= 0 && pending.From >= pending.To {
		r.finishLocked(p)
	}
	return pending.To < 0 || record.Offset < pending.To
}

// finishLocked stops fetching a partition whose range is read.
func (r *groupReader) finishLocked(p admin.TopicPartition) {
	delete(r.mu.left, p)
	r.client.PauseFetchPartitions(map[string][]int32{p.Topic: {p.Partition}})
}

// done reports whether the group has read everything up to the ends. What other members have read
// shows in their commits.
func (r *groupReader) done(ctx context.Context) (bool, error) {
	if r.plan.To == nil || !r.mineDone() {
		return false, nil
	}
	asking, cancel := context.WithTimeout(ctx, r.client.Timeout())
	defer cancel()
	committed, err := admin.CommittedOffsets(asking, r.client, r.plan.Group.Name)
	if ctx.Err() != nil {
		return false, r.plan.interrupted()
	}
	var none *admin.NoSuchGroupError // nobody has joined yet
	if err != nil && !errors.As(err, &none) {
		return false, err
	}
	unread, err := r.unread(committed)
	if err != nil || unread.Done() || time.Since(r.heard) < admin.IdleAfter {
		return err == nil && unread.Done(), err
	}
	// Members commit no further than their last record, so nothing may be left although the
	// offset is below the end. After a failure this is tried again later.
	empty, _ := r.client.EmptyRanges(asking, unread)
	r.mu.Lock()
	defer r.mu.Unlock()
	for p := range empty {
		delete(r.mu.left, p)
	}
	return len(r.mu.left) == 0, nil
}

// unread returns the ranges that the group has not committed yet.
func (r *groupReader) unread(committed map[admin.TopicPartition]kadm.Offset) (*admin.Ranges, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	unread := &admin.Ranges{Pending: make(map[admin.TopicPartition]*admin.OffsetRange)}
	for p, to := range r.mu.left {
		at, ok := committed[p]
		if !ok {
			from, err := r.bounds.from(p)
			if err != nil {
				return nil, err
			}
			at.At = from
		}
		if start, listed := r.bounds.starts.Lookup(p.Topic, p.Partition); ok && listed && at.At < to && start.Offset >= to {
			// Nothing is left to read, so this member may end without ever getting the partition.
			r.warnOfDeleted(p, at.At, start.Offset)
			at.At = to
		}
		if at.At >= to {
			delete(r.mu.left, p)
		} else {
			unread.Pending[p] = &admin.OffsetRange{From: at.At, To: to}
		}
	}
	return unread, nil
}

// mineDone reports whether this member has read everything that it has to read now.
func (r *groupReader) mineDone() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, pending := range r.mu.pending {
		if pending.From < pending.To {
			return false
		}
	}
	return true
}

// fetchError returns nil for errors after which the client goes on by itself.
func (r *groupReader) fetchError(e kgo.FetchError) error {
	if errors.Is(e.Err, context.DeadlineExceeded) || errors.Is(e.Err, context.Canceled) {
		return nil // nothing came
	}
	var session *kgo.ErrGroupSession
	if errors.As(e.Err, &session) {
		return r.sessionError(session.Err)
	}
	if e.Topic == "" {
		return fmt.Errorf("group %q: %s", r.plan.Group.Name, admin.ProtocolText(e.Err, ""))
	}
	return partitionError(e)
}

// sessionError returns why the member is not in its group, or nil if it will join again by
// itself.
func (r *groupReader) sessionError(err error) error {
	name := r.plan.Group.Name
	var answered *kerr.Error
	switch {
	case !errors.As(err, &answered), answered.Retriable:
		return nil // idle tells of a broker that is away
	case slices.Contains([]*kerr.Error{kerr.UnknownMemberID, kerr.IllegalGeneration, kerr.FencedMemberEpoch, kerr.StaleMemberEpoch, kerr.RebalanceInProgress}, answered):
		return nil // the group went on without it
	case answered == kerr.InconsistentGroupProtocol:
		return fmt.Errorf("group %q has members with another protocol or other assignors (INCONSISTENT_GROUP_PROTOCOL): see fanfold group describe %s, then choose --group-protocol and --assignor", name, name)
	case answered == kerr.GroupMaxSizeReached:
		return fmt.Errorf("group %q is full: the broker takes no more members (GROUP_MAX_SIZE_REACHED)", name)
	}
	return admin.GroupError(name, err, "")
}

// idle is called when nothing came for a while. If no broker can be reached, a reading with an
// end fails after --timeout, and one without an end says so once and goes on waiting. Otherwise
// it checks whether the records that it waits for are gone.
func (r *groupReader) idle(ctx context.Context) error {
	_, dialErr := r.client.DialFailure()
	if dialErr == nil {
		r.warned = false
		r.finishEmpty(ctx)
		asking, cancel := context.WithTimeout(ctx, r.client.Timeout())
		defer cancel()
		return r.stall.look(asking, r.client, r.plan, r.waiting(), r.heard)
	}
	err := r.client.Explain(ctx, "wait for records", dialErr)
	if r.plan.bounded() && time.Since(r.heard) > r.client.Timeout() {
		return err
	}
	if !r.warned {
		r.warned = true
		r.plan.Warn(fmt.Errorf("%w; trying on", err))
	}
	return nil
}

// waiting returns the ranges that this member still reads.
func (r *groupReader) waiting() *admin.Ranges {
	waiting := &admin.Ranges{Pending: make(map[admin.TopicPartition]*admin.OffsetRange)}
	r.mu.Lock()
	defer r.mu.Unlock()
	for p, pending := range r.mu.pending {
		if pending.To < 0 || pending.From < pending.To {
			waiting.Pending[p] = &admin.OffsetRange{From: pending.From, To: pending.To}
		}
	}
	return waiting
}

// finishEmpty ends the ranges from which no more records will come. After a failure this is tried
// again later.
func (r *groupReader) finishEmpty(ctx context.Context) {
	waiting := r.waiting()
	maps.DeleteFunc(waiting.Pending, func(_ admin.TopicPartition, o *admin.OffsetRange) bool { return o.To < 0 })
	if waiting.Done() {
		return
	}
	asking, cancel := context.WithTimeout(ctx, r.client.Timeout())
	defer cancel()
	empty, err := r.client.EmptyRanges(asking, waiting)
	if err != nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for p, epoch := range empty {
		// It may have gone to another member meanwhile.
		if pending := r.mu.pending[p]; pending != nil && *pending == *waiting.Pending[p] {
			pending.From = pending.To
			r.finishLocked(p)
			r.client.MarkCommitOffsets(map[string]map[int32]kgo.EpochOffset{p.Topic: {p.Partition: {Epoch: epoch, Offset: pending.To}}})
		}
	}
}

// warnOfCommits warns once that commits fail, until one succeeds.
func (r *groupReader) warnOfCommits() {
	r.mu.Lock()
	err := r.mu.commitErr
	r.mu.Unlock()
	if err != nil && !r.told {
		r.plan.Warn(fmt.Errorf("commit what was read: %s; trying on", admin.ProtocolText(err, "")))
	}
	r.told = err != nil
}

// committed notes the result of a commit.
func (r *groupReader) committed(resp *kmsg.OffsetCommitResponse, err error) {
	err = cmp.Or(err, commitError(resp))
	if errors.Is(err, context.Canceled) || errors.Is(err, kerr.StaleMemberEpoch) {
		return // the end, or the group is changing
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.commitErr = err
}

// commitError returns the first error of an answer. If the group is changing, that is no error,
// because the rest will be committed later.
func commitError(resp *kmsg.OffsetCommitResponse) error {
	if resp == nil {
		return nil
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			err := kerr.ErrorForCode(p.ErrorCode)
			if err != nil && !errors.Is(err, kerr.RebalanceInProgress) {
				return fmt.Errorf("topic %q, partition %d: %w", t.Topic, p.Partition, err)
			}
		}
	}
	return nil
}

// commitMarked commits what is marked.
func commitMarked(ctx context.Context, cl *kgo.Client) (err error) {
	marked := cl.MarkedOffsets()
	if len(marked) == 0 {
		return nil
	}
	cl.CommitOffsetsSync(ctx, marked, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, answerErr error) {
		err = cmp.Or(answerErr, commitError(resp))
	})
	return err
}

// leave commits what was written, leaves the group and closes the client, also after ctx has
// ended.
func (r *groupReader) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveWithin)
	defer cancel()
	err := commitMarked(ctx, r.client.Client)
	if err != nil {
		err = fmt.Errorf("commit what was read: %s; it will be read again", admin.ProtocolText(err, ""))
	}
	// If the broker does not get this request, it removes the member after its time-out.
	_ = r.client.LeaveGroupContext(ctx)
	r.client.CloseAllowingRebalance()
	return err
}
