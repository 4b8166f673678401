package broker

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// ListOffsets (2), versions 0–11.
//
//	0    a list of offsets before a time; librdkafka's consumers up to 1.7 ask with it
//	1    the one offset of a time
//	2    isolation level, throttle time
//	3    the client waits out a throttle
//	4    leader epochs
//	5    OFFSET_NOT_AVAILABLE (KIP-207); LEADER_NOT_AVAILABLE below
//	6    flexible
//	7    the record of the largest timestamp (KIP-734)
//	8    the earliest local offset (KIP-405)
//	9    the latest tiered offset (KIP-1005)
//	10   a time-out for look-ups in remote storage (KIP-1075)
//	11   the earliest offset that waits for upload (KIP-1023)

// Negative timestamps with a special meaning.
const (
	latestTimestamp        = -1
	earliestTimestamp      = -2
	maxTimestamp           = -3
	earliestLocalTimestamp = -4
	latestTieredTimestamp  = -5
	earliestPendingUpload  = -6
)

func (c *conn) listOffsets(ctx context.Context, req *kmsg.ListOffsetsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
	if req.TimeoutMillis > 0 {
		var cancel context.CancelFunc
		ctx, cancel = withTimeout(ctx, req.TimeoutMillis)
		defer cancel()
	}
	resp.Topics = make([]kmsg.ListOffsetsResponseTopic, len(req.Topics))
	list := c.listed(req, resp)
	c.srv.confirmListed(list)
	answer := func(l listedPartition) {
		if l.err == nil && l.asked.Timestamp == earliestLocalTimestamp {
			c.srv.node.TierStatusOf(l.id).Set(&l.out.UnknownTags)
		}
		found := partition.TimestampOffset{Offset: -1, Timestamp: -1, LeaderEpoch: -1}
		if l.err == nil {
			found, l.err = listedOffset(ctx, l.replica, l.asked, req)
		}
		if req.Version < 5 && errors.Is(l.err, kerr.OffsetNotAvailable) {
			l.err = protocol.Errorf(kerr.LeaderNotAvailable, "%v", l.err)
		}
		l.out.ErrorCode, _ = protocol.ErrorOf(l.err)
		l.out.Offset, l.out.Timestamp, l.out.LeaderEpoch = found.Offset, found.Timestamp, found.LeaderEpoch
		if req.Version == 0 && found.Offset >= 0 && l.asked.MaxNumOffsets > 0 {
			l.out.OldStyleOffsets = []int64{found.Offset}
		}
	}
	var remote []func() // they wait for downloads side by side
	for _, l := range list {
		if p, ok := l.replica.(*partition.Partition); ok && p.Manifest().HasObjects() {
			remote = append(remote, func() { answer(l) })
		} else {
			answer(l)
		}
	}
	wait.Parallel(remote, lookUpsAtOnce)
	return resp
}

const lookUpsAtOnce = 8

// listedPartition is a partition that a request asks about.
type listedPartition struct {
	id      replication.GroupID
	asked   *kmsg.ListOffsetsRequestTopicPartition
	out     *kmsg.ListOffsetsResponseTopicPartition
	replica Replica
	err     error
}

// listed builds the answer and finds the replicas.
func (c *conn) listed(req *kmsg.ListOffsetsRequest, resp *kmsg.ListOffsetsResponse) (list []listedPartition) {
	image, patient := c.srv.node.Image(), true
	for i := range req.Topics {
		asked, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = asked.Topic
		times := make(map[int32]int, len(asked.Partitions))
		for j := range asked.Partitions {
			times[asked.Partitions[j].Partition]++
		}
		asked.Partitions = firstOf(asked.Partitions, func(p *kmsg.ListOffsetsRequestTopicPartition) int32 { return p.Partition })
		out.Partitions = make([]kmsg.ListOffsetsResponseTopicPartition, len(asked.Partitions))
		for j := range asked.Partitions {
			a, p := &asked.Partitions[j], &out.Partitions[j]
			p.Partition = a.Partition
			l := listedPartition{asked: a, out: p}
			l.replica, l.err = c.srv.servingReplica(image, asked.Topic, a.Partition, &patient)
			if l.err == nil {
				l.id = replication.GroupID{Topic: image.Topic(asked.Topic).ID, Partition: a.Partition}
			}
			if times[a.Partition] > 1 {
				l.err = protocol.Errorf(kerr.InvalidRequest, "partition %d is named twice in the request", a.Partition)
			}
			list = append(list, l)
		}
	}
	return list
}

// confirmListed refuses partitions that another node may lead, because that node may have
// committed more.
func (s *Server) confirmListed(list []listedPartition) {
	of := make([]replication.GroupID, 0, len(list))
	for i := range list {
		if list[i].err == nil {
			of = append(of, list[i].id)
		}
	}
	leads := s.host.ConfirmLeading(of)
	for i := range list {
		if list[i].err != nil {
			continue
		}
		if !leads[0] {
			list[i].err = errUnconfirmed
		}
		leads = leads[1:]
	}
}

var errUnconfirmed = protocol.Errorf(kerr.OffsetNotAvailable, "this node does not lead the partition, or a majority of its replicas has not confirmed that it does")

// listedOffset returns the offset for a timestamp, or for a special value. It is −1 if
// there is none.
func listedOffset(ctx context.Context, r Replica, a *kmsg.ListOffsetsRequestTopicPartition, req *kmsg.ListOffsetsRequest) (partition.TimestampOffset, error) {
	found := partition.TimestampOffset{Offset: -1, Timestamp: -1, LeaderEpoch: -1}
	since := map[int64]int16{maxTimestamp: 7, earliestLocalTimestamp: 8, latestTieredTimestamp: 9, earliestPendingUpload: 11}
	if a.Timestamp < earliestPendingUpload || req.Version < since[a.Timestamp] {
		return found, protocol.Errorf(kerr.UnsupportedVersion, "timestamp %d has no meaning in version %d", a.Timestamp, req.Version)
	}
	var err error
	switch a.Timestamp {
	case latestTimestamp:
		found.Offset, found.LeaderEpoch, err = r.LatestOffset(a.CurrentLeaderEpoch, req.IsolationLevel)
	case earliestTimestamp:
		found.Offset, found.LeaderEpoch, err = r.EarliestOffset(a.CurrentLeaderEpoch)
	case maxTimestamp:
		found, err = r.MaxTimestamp(ctx, a.CurrentLeaderEpoch)
	case earliestLocalTimestamp, latestTieredTimestamp, earliestPendingUpload:
		found.Offset, found.LeaderEpoch, err = tieredOffset(r, a)
	default:
		found, err = r.OffsetForTimestamp(ctx, a.CurrentLeaderEpoch, a.Timestamp)
		if err == nil && found.Offset < 0 && req.Version == 0 {
			// All records are older, and the client wants offsets before a time.
			found.Offset, _, err = r.LatestOffset(a.CurrentLeaderEpoch, req.IsolationLevel)
		}
	}
	if err == nil && a.Timestamp != latestTimestamp && req.IsolationLevel == partition.ReadCommitted && found.Timestamp >= 0 {
		var stable int64
		if stable, _, err = r.LatestOffset(a.CurrentLeaderEpoch, req.IsolationLevel); found.Offset >= stable {
			return partition.TimestampOffset{Offset: -1, Timestamp: -1, LeaderEpoch: -1}, err // the client could not read it yet
		}
	}
	return found, err
}
