package broker

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// WriteTxnMarkers (27), versions 1 to 2.
//
//	1    flexible
//	2    carries the version of the transaction protocol (KIP-1228)
//
// A marker is the record that ends a transaction in one partition. Only the transaction's
// coordinator knows the outcome, so it asks for markers. An administrator does too, to end a
// transaction that nobody else ends (kafka-transactions.sh abort). That is refused with
// INVALID_TXN_STATE while a coordinator has the transaction open.

// mostMarkers is how many markers one request may have.
const mostMarkers = 5000

func (c *conn) writeTxnMarkers(ctx context.Context, req *kmsg.WriteTxnMarkersRequest) kmsg.Response {
	var turn lock.Mutex // one marker at a time, because each has all coordinators asked
	return c.srv.writeMarkers(ctx, req, func(ctx context.Context, m marker) error {
		turn.Lock()
		err := c.srv.transactions.checkNotOpen(ctx, m)
		turn.Unlock()
		if err != nil {
			c.srv.badInput(c.nc.RemoteAddr().String(), fmt.Sprintf("a marker of producer %d for %s-%d is refused: %v", m.producerID, clip(m.topic), m.partition, err))
			return err
		}
		return c.srv.writeMarker(ctx, m)
	})
}

// writeMarkers writes the markers for partitions that this node leads. The answer has them in
// the request's order.
func (s *Server) writeMarkers(ctx context.Context, req *kmsg.WriteTxnMarkersRequest, write func(context.Context, marker) error) *kmsg.WriteTxnMarkersResponse {
	resp := req.ResponseKind().(*kmsg.WriteTxnMarkersResponse)
	resp.Markers = make([]kmsg.WriteTxnMarkersResponseMarker, len(req.Markers))
	var calls sync.WaitGroup
	defer calls.Wait()
	count := 0
	for i := range req.Markers {
		asked, out := &req.Markers[i], &resp.Markers[i]
		out.ProducerID = asked.ProducerID
		out.Topics = make([]kmsg.WriteTxnMarkersResponseMarkerTopic, len(asked.Topics))
		for j, t := range asked.Topics {
			out.Topics[j].Topic = t.Topic
			out.Topics[j].Partitions = make([]kmsg.WriteTxnMarkersResponseMarkerTopicPartition, len(t.Partitions))
			for k, number := range t.Partitions {
				p := &out.Topics[j].Partitions[k]
				p.Partition = number
				if count++; count > mostMarkers {
					p.ErrorCode = kerr.InvalidRequest.Code
					continue
				}
				calls.Go(func() {
					p.ErrorCode, _ = protocol.ErrorOf(write(ctx, marker{
						topic: t.Topic, partition: number, producerID: asked.ProducerID, producerEpoch: asked.ProducerEpoch,
						commit: asked.Committed, coordinatorEpoch: asked.CoordinatorEpoch, version: asked.TransactionVersion,
					}))
				})
			}
		}
	}
	return resp
}

// marker says how a transaction ended in one partition.
type marker struct {
	topic            string
	topicID          [16]byte // zero: the sender knows the name only. If set, a new topic of the same name gets no marker
	partition        int32
	producerID       int64
	producerEpoch    int16 // of the marker. In version 2 of the protocol it is one above that of the data
	commit           bool  // false: abort
	coordinatorEpoch int32 // leader epoch of the transaction's partition of __transaction_state
	version          int8  // transaction.version of the transaction: 0, 1 or 2
}

// writeMarker appends a marker to a partition that this node leads. It returns when a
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
func (s *Server) writeMarker(ctx context.Context, m marker) error {
	if m.topic == offsetsTopic {
		return s.writeOffsetsMarker(ctx, m)
	}
	if m.topic == shareStateTopic {
		return s.writeShareMarker(ctx, m)
	}
	var result error
	s.writeRecordMarkers(ctx, []marker{m}, func(_ int, err error) { result = err })
	return result
}

// writeRecordMarkers is writeMarker for partitions that have no coordinator over them. It writes all
// markers at once, so that they can share a sync, and calls done for each as its result comes.
func (s *Server) writeRecordMarkers(ctx context.Context, markers []marker, done func(i int, err error)) {
	written := make(markersWritten, len(markers))
	awaited := make([]*cluster.Topic, len(markers)) // nil: it has its result
	left := 0
	for i := range markers {
		m := &markers[i]
		t, r, err := s.markedReplica(m)
		if err != nil {
			done(i, err)
			continue
		}
		awaited[i], left = t, left+1
		r.EndTransaction(partition.AnyEpoch, record.Marker{
			ProducerID: m.producerID, ProducerEpoch: m.producerEpoch, Commit: m.commit, CoordinatorEpoch: m.coordinatorEpoch,
		}, m.version, i, written)
	}
	for ; left > 0; left-- {
		select {
		case w := <-written:
			id := replication.GroupID{Topic: awaited[w.tag].ID, Partition: markers[w.tag].partition}
			awaited[w.tag] = nil
			done(w.tag, s.markerOutcome(id, w.err))
		case <-ctx.Done():
			for i, t := range awaited {
				if t != nil {
					done(i, ctx.Err())
				}
			}
			return
		}
	}
}

// markerOutcome returns the result of a marker, from what the replica has said.
func (s *Server) markerOutcome(id replication.GroupID, err error) error {
	// The coordinator gives up after these errors. A node that no longer leads may be wrong.
	final := errors.Is(err, kerr.InvalidProducerEpoch) || errors.Is(err, kerr.TransactionCoordinatorFenced)
	if final && !s.confirmed([]replication.GroupID{id})[0] {
		return errOutdated
	}
	return err
}

// markedReplica finds this node's replica of the partition that a marker is for.
func (s *Server) markedReplica(m *marker) (*cluster.Topic, node.TransactionalReplica, error) {
	image := s.node.Image()
	t, err := topicByName(image, m.topic)
	if m.topicID != [16]byte{} {
		t, err = topicByID(image, m.topicID)
	}
	if err != nil {
		return nil, nil, err
	}
	r, err := s.replicaOf(t, m.partition)
	if err != nil {
		return nil, nil, err
	}
	transactional, ok := r.(node.TransactionalReplica)
	if !ok {
		return nil, nil, protocol.Errorf(kerr.UnsupportedVersion, "the replica does not know transactions")
	}
	return t, transactional, s.followerError(t, m.partition, r)
}

// markersWritten gets the outcomes of markers (partition.ProduceSink). It has room for all.
type markersWritten chan writtenMarker

type writtenMarker struct {
	tag int
	err error
}

func (w markersWritten) Produced(tag int, r partition.ProduceResult) { w <- writtenMarker{tag, r.Err} }
func (markersWritten) Released(int)                                  {}
