package broker

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
)

// mark begins to write the markers of a transaction whose outcome is decided. When all are
// written, the coordinator is told. It goes on until then, or until this node no longer leads
// the coordinator's partition. The next coordinator writes all of them again.
func (t *transactions) mark(number int32, replica shard.Replica, call any) {
	m := call.(transaction.Markers)
	epoch := replica.LeaderEpoch()
	e := &ending{
		leads: func() bool { return replica.Serving() && replica.LeaderEpoch() == epoch },
		done:  func() { t.marked(number, m) },
	}
	var all []*markerWrite
	for _, p := range m.Partitions {
		for _, number := range p.Partitions {
			all = append(all, &markerWrite{of: e, marker: marker{
				topic: p.Topic, partition: number, producerID: m.Producer.ID, producerEpoch: m.Producer.Epoch,
				commit: m.Commit, coordinatorEpoch: epoch, version: m.Version,
			}})
		}
	}
	e.left.Store(int32(len(all)))
	t.srv.wg.Go(func() { t.markers.send(all) })
}

// marked tells the coordinator that all markers of a transaction are written.
func (t *transactions) marked(number int32, m transaction.Markers) {
	one := t.shards.At(int(number))
	if one == nil {
		return
	}
	token := &shareToken{func(_ any, err *kerr.Error) {
		if err != nil && err != kerr.NotCoordinator && t.markers.ctx.Err() == nil {
			time.AfterFunc(longestMarkerPause, func() { t.marked(number, m) })
		}
	}}
	one.Submit(shard.Request[*transaction.Machine]{Token: token, Urgent: true, Step: func(of *transaction.Machine, now time.Time, out *machine.Effects) {
		of.Marked(now, m.ID, m.Producer, out)
		out.Answer(token, nil)
	}})
}

// ending is a transaction whose markers are being written.
type ending struct {
	left  atomic.Int32 // missing markers
	leads func() bool  // whether this node is still the coordinator
	done  func()
}

// markerWrite is the marker for one partition.
type markerWrite struct {
	marker
	of       *ending
	attempts int
}

// markerSender writes markers to the leaders of partitions.
type markerSender struct {
	srv    *Server
	ctx    context.Context // ends when the server closes
	cancel context.CancelFunc
	remote outbox[*markerWrite]
}

const (
	// markerTime is how long one attempt may take.
	markerTime = 5 * time.Second
	// The pause between attempts doubles each time, from the first to the longest.
	firstMarkerPause   = 10 * time.Millisecond
	longestMarkerPause = time.Second
)

func newMarkerSender(s *Server) *markerSender {
	m := &markerSender{srv: s}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.remote.most, m.remote.send = mostMarkers, m.request
	return m
}

// send passes markers on to the partitions' leaders. It may wait for those of this node.
func (s *markerSender) send(all []*markerWrite) {
	image := s.srv.node.Image()
	remote := map[int32][]*markerWrite{}
	var own, unknown []*markerWrite
	for _, w := range all {
		t := w.topicIn(image)
		if t == nil {
			unknown = append(unknown, w)
			continue
		}
		switch leader := s.srv.node.Leader(t.ID, w.partition).Node; leader {
		case s.srv.node.NodeID():
			if w.topic != offsetsTopic && w.topic != shareStateTopic {
				own = append(own, w)
				continue
			}
			s.srv.wg.Go(func() {
				ctx, cancel := context.WithTimeout(s.ctx, markerTime)
				defer cancel()
				s.settle(w, s.srv.writeMarker(ctx, w.marker))
			})
		case -1:
			s.again(w)
		default:
			remote[leader] = append(remote[leader], w)
		}
	}
	for node, list := range remote {
		s.remote.add(node, list...)
	}
	if len(own) > 0 {
		s.writeOwn(own)
	}
	if len(unknown) > 0 {
		s.skipDeleted(unknown)
	}
}

// topicIn returns the marker's topic, or nil if the image does not have its partition.
func (w *markerWrite) topicIn(image *cluster.Image) *cluster.Topic {
	if t := image.Topic(w.topic); t != nil && int(w.partition) < len(t.Partitions) {
		return t
	}
	return nil
}

// skipDeleted handles markers for partitions that this node does not know. Deleted partitions
// need none. But this node may hear of a new partition later than others.
func (s *markerSender) skipDeleted(list []*markerWrite) {
	ctx, cancel := context.WithTimeout(s.ctx, markerTime)
	defer cancel()
	image, err := s.srv.currentImage(ctx)
	for _, w := range list {
		if err == nil && w.topicIn(image) != nil {
			s.again(w)
		} else {
			s.settle(w, err)
		}
	}
}

// writeOwn writes markers to partitions that this node leads, and waits for their results.
func (s *markerSender) writeOwn(list []*markerWrite) {
	ctx, cancel := context.WithTimeout(s.ctx, markerTime)
	defer cancel()
	markers := make([]marker, len(list))
	for i, w := range list {
		markers[i] = w.marker
	}
	s.srv.writeRecordMarkers(ctx, markers, func(i int, err error) { s.settle(list[i], err) })
}

// request sends markers to another node, in one request.
func (s *markerSender) request(node int32, list []*markerWrite, done func()) {
	answered := func(resp *kmsg.WriteTxnMarkersResponse, err error) {
		if err == nil && len(resp.Markers) != len(list) {
			err = errPeerMessage
		}
		for i, w := range list {
			failure := err
			if err == nil {
				failure = markerError(&resp.Markers[i])
			}
			s.settle(w, failure)
		}
		done()
	}
	peers, ok := s.srv.node.(nodePeers)
	if !ok {
		answered(nil, errNoPeers)
		return
	}
	peers.Ask(node, encodePeerRequest(leaderMarkers, markersRequest(list)), func(b []byte, err error) {
		resp := kmsg.NewPtrWriteTxnMarkersResponse()
		resp.Version = markersVersion
		if err == nil {
			err = resp.ReadFrom(b)
		}
		answered(resp, err)
	})
}

// errNoPeers says that a node, such as a test's, knows no others.
var errNoPeers = errors.New("this node cannot ask others")

// settle handles the result of one marker.
func (s *markerSender) settle(w *markerWrite, err error) {
	switch {
	case err == nil, errors.Is(err, kerr.InvalidProducerEpoch):
		s.written(w)
	default:
		if w.attempts > 0 && w.attempts%100 == 0 {
			s.srv.log.Warn("a transaction has ended, and a partition does not take its marker yet; readers of committed records wait there",
				"topic", w.topic, "partition", w.partition, "producer", w.producerID, "error", err)
		}
		s.again(w)
	}
}

func (s *markerSender) written(w *markerWrite) {
	if w.of.left.Add(-1) == 0 {
		w.of.done()
	}
}

// again sends a marker once more after a pause, if this node is still the coordinator.
func (s *markerSender) again(w *markerWrite) {
	pause := min(firstMarkerPause<<min(w.attempts, 16), longestMarkerPause)
	w.attempts++
	time.AfterFunc(pause, func() {
		if w.of.leads() && s.ctx.Err() == nil {
			s.send([]*markerWrite{w})
		}
	})
}

// markersVersion is the version of WriteTxnMarkers between nodes.
const markersVersion = 2

// markersRequest has one marker for each partition, so that the answers can be told apart.
func markersRequest(list []*markerWrite) kmsg.Request {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Version = markersVersion
	req.Markers = make([]kmsg.WriteTxnMarkersRequestMarker, len(list))
	for i, w := range list {
		req.Markers[i] = kmsg.WriteTxnMarkersRequestMarker{
			ProducerID: w.producerID, ProducerEpoch: w.producerEpoch, Committed: w.commit,
			CoordinatorEpoch: w.coordinatorEpoch, TransactionVersion: w.version,
			Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: w.topic, Partitions: []int32{w.partition}}},
		}
	}
	return req
}

// markerError returns the result of a marker for one partition.
func markerError(m *kmsg.WriteTxnMarkersResponseMarker) error {
	if len(m.Topics) != 1 || len(m.Topics[0].Partitions) != 1 {
		return errPeerMessage
	}
	return kerr.ErrorForCode(m.Topics[0].Partitions[0].ErrorCode)
}
