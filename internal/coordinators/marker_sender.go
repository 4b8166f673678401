package coordinators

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
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/wait"
)

// mark begins to write the markers of a transaction whose outcome is decided. When all are
// written, the coordinator is told. It goes on until then, or until this node no longer leads
// the coordinator's partition. The next coordinator writes all of them again.
func (t *Transactions) mark(number int32, replica shard.Replica, call any) {
	m := call.(transaction.Markers)
	epoch := replica.LeaderEpoch()
	e := &ending{
		leads: func() bool { return replica.Serving() && replica.LeaderEpoch() == epoch },
		done:  func() { t.marked(number, m) },
	}
	var all []*markerWrite
	for _, p := range m.Partitions {
		for _, number := range p.Partitions {
			all = append(all, &markerWrite{of: e, Marker: Marker{
				Topic: p.Topic, Partition: number, ProducerID: m.Producer.ID, ProducerEpoch: m.Producer.Epoch,
				Commit: m.Commit, CoordinatorEpoch: epoch, Version: m.Version,
			}})
		}
	}
	e.left.Store(int32(len(all)))
	t.host.Go(func() { t.markers.send(all) })
}

// marked tells the coordinator that all markers of a transaction are written.
func (t *Transactions) marked(number int32, m transaction.Markers) {
	one := t.Shards.At(int(number))
	if one == nil {
		return
	}
	token := &Callback{Done: func(_ any, err *kerr.Error) {
		if err != nil && err != kerr.NotCoordinator && t.host.UntilStop().Err() == nil {
			time.AfterFunc(Backoff.Max, func() { t.marked(number, m) })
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
	Marker
	of       *ending
	attempts int
}

// markerSender writes markers to the leaders of partitions.
type markerSender struct {
	*Transactions
	remote peercall.Outbox[*markerWrite]
}

// markerTime is how long one attempt may take.
const markerTime = 5 * time.Second

// Backoff has the pauses between attempts to reach a transaction's coordinator or its partitions.
var Backoff = wait.Backoff{First: 10 * time.Millisecond, Max: time.Second}

// send passes markers on to the partitions' leaders. It may wait for those of this node.
func (s *markerSender) send(all []*markerWrite) {
	image := s.node.Image()
	remote := map[int32][]*markerWrite{}
	var own, unknown []*markerWrite
	for _, w := range all {
		t := w.topicIn(image)
		if t == nil {
			unknown = append(unknown, w)
			continue
		}
		switch leader := s.node.Leader(t.ID, w.Partition).Node; leader {
		case s.node.NodeID():
			if s.markerWriters[w.Topic] == nil {
				own = append(own, w)
				continue
			}
			s.host.Go(func() {
				ctx, cancel := context.WithTimeout(s.host.UntilStop(), markerTime)
				defer cancel()
				s.handleResult(w, s.WriteMarker(ctx, w.Marker))
			})
		case -1:
			s.again(w)
		default:
			remote[leader] = append(remote[leader], w)
		}
	}
	for node, list := range remote {
		s.remote.Add(node, list...)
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
	if t := image.Topic(w.Topic); t != nil && int(w.Partition) < len(t.Partitions) {
		return t
	}
	return nil
}

// skipDeleted handles markers for partitions that this node does not know. Deleted partitions
// need none. But this node may hear of a new partition later than others.
func (s *markerSender) skipDeleted(list []*markerWrite) {
	ctx, cancel := context.WithTimeout(s.host.UntilStop(), markerTime)
	defer cancel()
	image, err := s.host.CurrentImage(ctx)
	for _, w := range list {
		if err == nil && w.topicIn(image) != nil {
			s.again(w)
		} else {
			s.handleResult(w, err)
		}
	}
}

// writeOwn writes markers to partitions that this node leads, and waits for their results.
func (s *markerSender) writeOwn(list []*markerWrite) {
	ctx, cancel := context.WithTimeout(s.host.UntilStop(), markerTime)
	defer cancel()
	markers := make([]Marker, len(list))
	for i, w := range list {
		markers[i] = w.Marker
	}
	s.writeRecordMarkers(ctx, markers, func(i int, err error) { s.handleResult(list[i], err) })
}

// request sends markers to another node, in one request.
func (s *markerSender) request(node int32, list []*markerWrite, done func()) {
	s.peers.Ask(node, encodePeerRequest(peercall.WriteMarkers, markersRequest(list)), func(b []byte, err error) {
		resp := kmsg.NewPtrWriteTxnMarkersResponse()
		resp.Version = markersVersion
		if err == nil {
			err = resp.ReadFrom(b)
		}
		if err == nil && len(resp.Markers) != len(list) {
			err = peercall.ErrMalformed
		}
		for i, w := range list {
			failure := err
			if err == nil {
				failure = markerError(&resp.Markers[i])
			}
			s.handleResult(w, failure)
		}
		done()
	})
}

// handleResult counts a marker as written, or sends it again. After INVALID_PRODUCER_EPOCH its
// transaction is not open in that partition any more, so the marker is not needed.
func (s *markerSender) handleResult(w *markerWrite, err error) {
	switch {
	case err == nil, errors.Is(err, kerr.InvalidProducerEpoch):
		s.written(w)
	default:
		if w.attempts > 0 && w.attempts%100 == 0 {
			s.host.Log.Warn("a transaction has ended, and a partition does not take its marker yet; readers of committed records wait there",
				"topic", w.Topic, "partition", w.Partition, "producer", w.ProducerID, "error", err)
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
	pause := Backoff.Pause(w.attempts)
	w.attempts++
	time.AfterFunc(pause, func() {
		if w.of.leads() && s.host.UntilStop().Err() == nil {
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
			ProducerID: w.ProducerID, ProducerEpoch: w.ProducerEpoch, Committed: w.Commit,
			CoordinatorEpoch: w.CoordinatorEpoch, TransactionVersion: w.Version,
			Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: w.Topic, Partitions: []int32{w.Partition}}},
		}
	}
	return req
}

// markerError returns the result of a marker for one partition.
func markerError(m *kmsg.WriteTxnMarkersResponseMarker) error {
	if len(m.Topics) != 1 || len(m.Topics[0].Partitions) != 1 {
		return peercall.ErrMalformed
	}
	return kerr.ErrorForCode(m.Topics[0].Partitions[0].ErrorCode)
}
