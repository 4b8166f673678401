package coordinators

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// mostMarkers is how many markers one request may have.
const mostMarkers = 5000

// WriteMarkers writes the markers for partitions that this node leads. The answer has them in
// the request's order.
func (t *Transactions) WriteMarkers(ctx context.Context, req *kmsg.WriteTxnMarkersRequest, write func(context.Context, Marker) error) *kmsg.WriteTxnMarkersResponse {
	resp := req.ResponseKind().(*kmsg.WriteTxnMarkersResponse)
	resp.Markers = make([]kmsg.WriteTxnMarkersResponseMarker, len(req.Markers))
	var calls sync.WaitGroup
	defer calls.Wait()
	count := 0
	for i := range req.Markers {
		asked, out := &req.Markers[i], &resp.Markers[i]
		out.ProducerID = asked.ProducerID
		out.Topics = make([]kmsg.WriteTxnMarkersResponseMarkerTopic, len(asked.Topics))
		for j, topic := range asked.Topics {
			out.Topics[j].Topic = topic.Topic
			out.Topics[j].Partitions = make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(topic.Partitions))
			for k, number := range topic.Partitions {
				p := &out.Topics[j].Partitions[k]
				p.Partition = number
				if count++; count > mostMarkers {
					p.ErrorCode = kerr.InvalidRequest.Code
					continue
				}
				calls.Go(func() {
					p.ErrorCode, _ = protocol.ErrorOf(write(ctx, Marker{
						Topic: topic.Topic, Partition: number, ProducerID: asked.ProducerID, ProducerEpoch: asked.ProducerEpoch,
						Commit: asked.Committed, CoordinatorEpoch: asked.CoordinatorEpoch, Version: asked.TransactionVersion,
					}))
				})
			}
		}
	}
	return resp
}

// Marker says how a transaction ended in one partition.
type Marker struct {
	Topic            string
	TopicID          [16]byte // zero: the sender knows the name only. If set, a new topic of the same name gets no marker
	Partition        int32
	ProducerID       int64
	ProducerEpoch    int16 // of the marker. In version 2 of the protocol it is one above that of the data
	Commit           bool  // false: abort
	CoordinatorEpoch int32 // leader epoch of the transaction's partition of __transaction_state
	Version          int8  // transaction.version of the transaction: 0, 1 or 2
}

// WriteMarker appends a marker to a partition that this node leads. It returns when a
// majority has the marker and readers see the outcome. Only ctx limits how long that takes.
//
// A marker may be sent again: if its transaction has ended already, the result is nil. Errors
// that the caller must tell apart:
//
//   - NOT_LEADER_OR_FOLLOWER, KAFKA_STORAGE_ERROR, NOT_ENOUGH_REPLICAS and an ended ctx: send
//     it again, to the leader of that time. The marker may be in the log all the same.
//   - UNKNOWN_TOPIC_OR_PARTITION, UNKNOWN_TOPIC_ID: the partition is gone, and needs none.
//   - TRANSACTION_COORDINATOR_FENCED: a newer coordinator has written here. Stop.
//   - INVALID_PRODUCER_EPOCH: the producer has a newer epoch here. The transaction of this
//     marker is not open any more.
func (t *Transactions) WriteMarker(ctx context.Context, m Marker) error {
	if write := t.markerWriters[m.Topic]; write != nil {
		return write(ctx, m)
	}
	var result error
	t.writeRecordMarkers(ctx, []Marker{m}, func(_ int, err error) { result = err })
	return result
}

// writeRecordMarkers is WriteMarker for partitions that have no coordinator over them. It writes all
// markers at once, so that they can share a sync, and calls done for each as its result comes.
func (t *Transactions) writeRecordMarkers(ctx context.Context, markers []Marker, done func(i int, err error)) {
	written := make(markersWritten, len(markers))
	awaited := make([]*cluster.Topic, len(markers)) // nil: it has its result
	left := 0
	for i := range markers {
		m := &markers[i]
		topic, r, err := t.markedReplica(m)
		if err != nil {
			done(i, err)
			continue
		}
		awaited[i], left = topic, left+1
		r.EndTransaction(partition.AnyEpoch, record.Marker{
			ProducerID: m.ProducerID, ProducerEpoch: m.ProducerEpoch, Commit: m.Commit, CoordinatorEpoch: m.CoordinatorEpoch,
		}, m.Version, i, written)
	}
	for ; left > 0; left-- {
		select {
		case w := <-written:
			id := replication.GroupID{Topic: awaited[w.tag].ID, Partition: markers[w.tag].Partition}
			awaited[w.tag] = nil
			done(w.tag, t.markerOutcome(id, w.err))
		case <-ctx.Done():
			for i, topic := range awaited {
				if topic != nil {
					done(i, ctx.Err())
				}
			}
			return
		}
	}
}

// markerOutcome returns the result of a marker, from what the replica has said.
func (t *Transactions) markerOutcome(id replication.GroupID, err error) error {
	// The coordinator gives up after these errors. A node that no longer leads may be wrong.
	final := errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.TransactionCoordinatorFenced)
	if final && !t.host.ConfirmLeading([]replication.GroupID{id})[0] {
		return host.ErrOutdated
	}
	return err
}

// markedReplica finds this node's replica of the partition that a marker is for.
func (t *Transactions) markedReplica(m *Marker) (*cluster.Topic, node.TransactionalReplica, error) {
	image := t.node.Image()
	topic, err := host.TopicByName(image, m.Topic)
	if m.TopicID != [16]byte{} {
		topic, err = host.TopicByID(image, m.TopicID)
	}
	if err != nil {
		return nil, nil, err
	}
	r, err := t.host.ReplicaOf(topic, m.Partition)
	if err != nil {
		return nil, nil, err
	}
	transactional, ok := r.(node.TransactionalReplica)
	if !ok {
		return nil, nil, protocol.Errorf(kerr.UnsupportedVersion, "the replica does not know transactions")
	}
	return topic, transactional, t.host.FollowerError(topic, m.Partition, r)
}

// markersWritten gets the outcomes of markers (partition.ProduceSink). It has room for all.
type markersWritten chan writtenMarker

type writtenMarker struct {
	tag int
	err error
}

func (w markersWritten) Produced(tag int, r partition.ProduceResult) { w <- writtenMarker{tag, r.Err} }
func (markersWritten) Released(int)                                  {}

// writeOffsetsMarker is WriteMarker for a partition of __consumer_offsets. Only the group
// coordinator writes there. It commits or drops the pending offsets of the producer.
func (g *Groups) writeOffsetsMarker(ctx context.Context, m Marker) error {
	one := g.Shards.At(int(m.Partition))
	if one == nil {
		return protocol.Errorf(kerr.NotLeaderForPartition, "this node has no replica of partition %d of %s", m.Partition, OffsetsTopic)
	}
	done := make(chan *kerr.Error, 1)
	token := &Callback{Done: func(answer any, err *kerr.Error) {
		if refused, ok := answer.(*kerr.Error); ok {
			err = refused
		}
		done <- err
	}}
	e := group.Marker{
		Marker: record.Marker{
			ProducerID: m.ProducerID, ProducerEpoch: m.ProducerEpoch, Commit: m.Commit, CoordinatorEpoch: m.CoordinatorEpoch,
		},
		Version: m.Version, Token: token,
	}
	one.Submit(shard.Request[*GroupMachine]{Token: token, Urgent: true, Step: func(gm *GroupMachine, now time.Time, out *machine.Effects) {
		gm.Apply(now, e, out)
	}})
	select {
	case err := <-done:
		if err == kerr.NotCoordinator || err == kerr.CoordinatorLoadInProgress || err == kerr.CoordinatorNotAvailable {
			return protocol.Errorf(kerr.NotLeaderForPartition, "the group coordinator does not take the marker now: %v", err)
		}
		return AsError(err)
	case <-ctx.Done():
		return protocol.Errorf(kerr.RequestTimedOut, "the marker is not committed yet")
	}
}
