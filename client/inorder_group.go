package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// prepareGroup does what the options ask for before a member joins its consumer group. It returns the start of the
// topic's partitions if the member has to commit that itself.
func (c *Client) prepareGroup(ctx context.Context, topic string, o *Options) (start map[int32]int64, err error) {
	if o.Start == StartNow || !o.StartAt.IsZero() {
		err := c.retry(ctx, topic, o.Group, func(ctx context.Context) (err error) {
			start, err = c.commitStart(ctx, topic, o)
			return err
		})
		if err != nil {
			return nil, err
		}
	}
	if o.DeadLetterTopic == "" {
		return start, nil
	}
	err = c.retry(ctx, o.DeadLetterTopic, "", func(ctx context.Context) error { return c.makeTopic(ctx, o.DeadLetterTopic, &TopicOptions{}) })
	if errors.Is(err, kerr.TopicAuthorizationFailed) {
		err = fmt.Errorf("the topic must exist, and %w", withRight(err, "write", o.DeadLetterTopic, ""))
	}
	if err != nil {
		return nil, fmt.Errorf("Options.DeadLetterTopic: %w", err)
	}
	return start, nil
}

// commitStart commits the start of a new group for all partitions. A client's reset policy would not do: it applies
// again at each restart until a partition's first commit, and would skip what was published in between. Only members
// can commit in a group that has some, so it then returns the start instead.
func (c *Client) commitStart(ctx context.Context, topic string, o *Options) (uncommitted map[int32]int64, err error) {
	committed, err := c.committedOffsets(ctx, topic, o.Group)
	if err != nil || len(committed) > 0 {
		return nil, err
	}
	list := kadm.NewClient(c.producer).ListCommittedOffsets
	if !o.StartAt.IsZero() {
		list = c.offsetsAt(o.StartAt)
	}
	start, err := listOffsets(ctx, topic, list)
	if err != nil {
		return nil, err
	}
	c.log.Info("the group is new or its offsets have expired, so it skips the messages before Options.Start or StartAt", "topic", topic, "group", o.Group)
	var offsets kadm.Offsets
	for partition, offset := range start {
		offsets.AddOffset(topic, partition, offset, -1)
	}
	err = kadm.NewClient(c.producer).CommitAllOffsets(ctx, o.Group, offsets)
	if droppedFromGroup(err) {
		return start, nil
	}
	return nil, err
}

// atOldest is the offset that stands for the start of a log.
const atOldest = -2

// assigned gets the offsets at which this member's new partitions begin. If a partition has no committed offset, or
// retention has passed it, the member commits where it really begins. Otherwise the brokers would not know the lag of
// a member that is stuck at its first message.
func (r *reader) assigned(ctx context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
	if !r.outwaitPredecessor(ctx) {
		return nil, ctx.Err()
	}
	// The running poll may hold records from when this member last had these partitions. They must be dropped first.
	r.mu.Lock()
	endPoll := r.mu.endPoll
	r.mu.Unlock()
	if endPoll != nil {
		endPoll()
	}
	for topic, partitions := range offsets {
		// An outage of one partition must not hold up the others, so those without a response are left as they are.
		listing, cancel := context.WithTimeout(ctx, closeWithin)
		oldest, _ := kadm.NewClient(r.client.producer).ListStartOffsets(listing, topic)
		cancel()
		begins := map[int32]int64{}
		r.mu.Lock()
		for number, offset := range partitions {
			next := offset.EpochOffset().Offset
			logStart, listed := oldest.Lookup(topic, number)
			listed = listed && logStart.Err == nil
			switch at, chosen := r.start[number]; {
			case next == atOldest && chosen:
				next = at
				begins[number] = at
				partitions[number] = kgo.NewOffset().At(at)
			case next == atOldest && listed:
				next = logStart.Offset
				begins[number] = next
			case next >= 0 && listed && next < logStart.Offset: // the fetch is left as it is, so that the broker notices too
				r.client.log.Warn(removedUnread, "topic", topic, "group", r.o.Group, "partition", number, "offset", next, "count", logStart.Offset-next)
				next = logStart.Offset
				begins[number] = next
			}
			r.mu.next[number] = next
		}
		r.mu.Unlock()
		if err := r.commitAsMember(ctx, func() map[int32]int64 { return begins }); err != nil && ctx.Err() == nil {
			r.client.log.Warn("the start of new partitions was not committed, so their lag is not known yet", "topic", topic, "group", r.o.Group, "cause", err)
		}
	}
	return offsets, nil
}

// outwaitPredecessor delays the start of a static member (KIP-345), and returns false if ctx ends first. Such a member
// gets its partitions without a rebalance. If the previous process with its instance id is still running, that process
// learns of it with its next heartbeat, and has another interval for its handlers to return.
func (r *reader) outwaitPredecessor(ctx context.Context) bool {
	if r.membership.instanceID == nil {
		return true
	}
	if r.firstJoin.IsZero() {
		r.firstJoin = time.Now()
	}
	return wait.For(ctx, 2*r.membership.heartbeatInterval-time.Since(r.firstJoin))
}

// commitAsMember sends its own request, because franz-go commits only in partitions that it has begun to read, and not
// while it joins. It reads the generation before the offsets, so that the coordinator refuses the offsets of a
// partition that the member has given away in between.
func (r *reader) commitAsMember(ctx context.Context, currentOffsets func() map[int32]int64) error {
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = r.o.Group
	req.InstanceID = r.membership.instanceID
	req.MemberID, req.Generation = r.kafka.GroupMetadata()
	offsets := currentOffsets()
	if len(offsets) == 0 {
		return nil
	}
	t, err := describeTopic(ctx, r.kafka, r.topic)
	if err != nil {
		return err
	}
	r.mu.Lock()
	recreated := r.mu.topicID != [16]byte{} && r.mu.topicID != t.TopicID
	r.mu.Unlock()
	if recreated { // these offsets would skip the first records of the new topic
		return nil
	}
	req.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: r.topic, TopicID: t.TopicID}}
	for number, offset := range offsets {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition = number
		p.Offset = offset
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	resp, err := req.RequestWith(ctx, r.kafka)
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return err
			}
		}
	}
	return nil
}

// warnOfRemoved logs the offsets that retention has removed before a fetch reached them. franz-go resumes at the start
// of the log without returning an error. The caller holds mu.
func (r *reader) warnOfRemoved(topic string, p *kgo.FetchPartition) {
	next := r.mu.next[p.Partition]
	r.mu.next[p.Partition] = p.Records[len(p.Records)-1].Offset + 1
	// Compaction and aborted transactions leave gaps too, but not below the start of the log.
	removed := min(p.LogStartOffset, p.Records[0].Offset) - next
	if next >= 0 && removed > 0 {
		r.client.log.Warn(removedUnread, "topic", topic, "group", r.o.Group, "partition", p.Partition, "offset", next, "count", removed)
	}
}

const removedUnread = "messages were deleted before they were read; raise the topic's retention, or read faster"
