package broker

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// writeOffsetsMarker is writeMarker for a partition of __consumer_offsets. Only the group
// coordinator writes there. It commits or drops the pending offsets of the producer.
func (s *Server) writeOffsetsMarker(ctx context.Context, m marker) error {
	one := s.groups.shards.At(int(m.partition))
	if one == nil {
		return protocol.Errorf(kerr.NotLeaderForPartition, "this node has no replica of partition %d of %s", m.partition, offsetsTopic)
	}
	done := make(chan *kerr.Error, 1)
	token := &shareToken{func(answer any, err *kerr.Error) {
		if refused, ok := answer.(*kerr.Error); ok {
			err = refused
		}
		done <- err
	}}
	e := group.Marker{
		Marker: record.Marker{
			ProducerID: m.producerID, ProducerEpoch: m.producerEpoch, Commit: m.commit, CoordinatorEpoch: m.coordinatorEpoch,
		},
		Version: m.version, Token: token,
	}
	one.Submit(shard.Request[*groupMachine]{Token: token, Urgent: true, Step: func(gm *groupMachine, now time.Time, out *machine.Effects) {
		gm.step(now, e, out)
	}})
	select {
	case err := <-done:
		if err == kerr.NotCoordinator || err == kerr.CoordinatorLoadInProgress || err == kerr.CoordinatorNotAvailable {
			return protocol.Errorf(kerr.NotLeaderForPartition, "the group coordinator does not take the marker now: %v", err)
		}
		return asError(err)
	case <-ctx.Done():
		return protocol.Errorf(kerr.RequestTimedOut, "the marker is not committed yet")
	}
}
