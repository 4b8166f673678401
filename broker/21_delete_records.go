package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/protocol"
)

// DeleteRecords (21), versions 0–2.
//
//	1    the client waits out a throttle
//	2    flexible

// deletedRecords is the result for one partition.
type deletedRecords struct {
	out          *kmsg.DeleteRecordsResponseTopicPartition
	lowWatermark int64
	err          error
}

func (c *conn) deleteRecords(ctx context.Context, req *kmsg.DeleteRecordsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DeleteRecordsResponse)
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	ctx, cancel = c.srv.begun(ctx) // Kafka deletes the records whatever the timeout
	defer cancel()
	image := c.srv.node.Image()
	count := 0
	for i := range req.Topics {
		count += len(req.Topics[i].Partitions)
	}
	outcomes := make(chan deletedRecords, count) // there is room for all, so nobody blocks
	resp.Topics = make([]kmsg.DeleteRecordsResponseTopic, len(req.Topics))
	waiting := 0
	for i := range req.Topics {
		asked, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = asked.Topic
		out.Partitions = make([]kmsg.DeleteRecordsResponseTopicPartition, len(asked.Partitions))
		for j := range asked.Partitions {
			p := &out.Partitions[j]
			p.Partition, p.LowWatermark = asked.Partitions[j].Partition, -1
			r, err := c.srv.leadingReplica(image, asked.Topic, p.Partition)
			if err == nil && image.Topic(asked.Topic).Internal {
				err = kerr.PolicyViolation // only its coordinator knows which records it still needs
			}
			var move func(offset int64, done func(int64, error))
			if err == nil {
				move, err = c.startMover(req, asked.Topic, r)
			}
			if err != nil {
				p.ErrorCode, _ = protocol.ErrorOf(err)
				continue
			}
			waiting++
			p.ErrorCode, _ = protocol.ErrorOf(context.DeadlineExceeded) // replaced when it is done
			move(asked.Partitions[j].Offset, func(low int64, err error) {
				outcomes <- deletedRecords{p, low, err}
			})
		}
	}
	for range waiting {
		select {
		case o := <-outcomes:
			o.out.ErrorCode, _ = protocol.ErrorOf(o.err)
			o.out.LowWatermark = o.lowWatermark
		case <-ctx.Done():
			return resp
		}
	}
	return resp
}

// startMover returns the method that carries out a request. That of a mirror needs the mirror's right too.
func (c *conn) startMover(req *kmsg.DeleteRecordsRequest, topic string, r Replica) (func(offset int64, done func(int64, error)), error) {
	if !mirrorwire.IsCopy(&req.UnknownTags) {
		return r.DeleteRecords, nil
	}
	may := c.access()
	if err := may.check(acl.Alter, acl.Topic, topic); err != nil {
		return nil, err
	}
	mirror, err := node.AsMirror(r)
	if err != nil {
		return nil, err
	}
	return mirror.FollowStart, nil
}
