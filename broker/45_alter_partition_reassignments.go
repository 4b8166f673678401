package broker

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// AlterPartitionReassignments (45), versions 0–1 (KIP-455).
//
//	1    whether the number of replicas may change (KIP-860)
//
// The request sets in the metadata which replicas a partition should have. The partition's
// leader then works towards that. Null replicas cancel a change that is under way.

func (c *conn) alterPartitionReassignments(ctx context.Context, req *kmsg.AlterPartitionAssignmentsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.AlterPartitionAssignmentsResponse)
	resp.AllowReplicationFactorChange = req.AllowReplicationFactorChange
	ctx, cancel := withTimeout(ctx, req.TimeoutMillis)
	defer cancel()
	var wanted []cluster.Reassignment
	var items []*kmsg.AlterPartitionAssignmentsResponseTopicPartition // their answers
	image := c.srv.node.Image()
	req.Topics = firstOf(req.Topics, func(t *kmsg.AlterPartitionAssignmentsRequestTopic) string { return t.Topic })
	resp.Topics = make([]kmsg.AlterPartitionAssignmentsResponseTopic, len(req.Topics))
	for i := range req.Topics {
		asked, out := &req.Topics[i], &resp.Topics[i]
		out.Topic = asked.Topic
		t, err := host.TopicByName(image, asked.Topic)
		asked.Partitions = firstOf(asked.Partitions, func(p *kmsg.AlterPartitionAssignmentsRequestTopicPartition) int32 { return p.Partition })
		out.Partitions = make([]kmsg.AlterPartitionAssignmentsResponseTopicPartition, len(asked.Partitions))
		for j := range asked.Partitions {
			p := &out.Partitions[j]
			p.Partition = asked.Partitions[j].Partition
			if err != nil {
				fillError(&p.ErrorCode, &p.ErrorMessage, err)
				continue
			}
			wanted = append(wanted, cluster.Reassignment{Topic: t.ID, Partition: p.Partition, Nodes: asked.Partitions[j].Replicas})
			items = append(items, p)
		}
	}
	// refuse sets the errors of the items that have one.
	refuse := func(errs []error) {
		kept := 0
		for i, err := range errs {
			if err != nil {
				fillError(&items[i].ErrorCode, &items[i].ErrorMessage, err)
				continue
			}
			wanted[kept], items[kept] = wanted[i], items[i]
			kept++
		}
		wanted, items = wanted[:kept], items[:kept]
	}
	cmd, errs := cluster.NewReassignPartitions(image, wanted, req.Version >= 1 && !req.AllowReplicationFactorChange)
	refuse(errs)
	refuse(c.srv.refuseWithoutSpace(ctx, image, wanted))
	if len(items) == 0 {
		return resp
	}
	cmd.Items = wanted
	result, err := c.srv.change(ctx, cmd)
	if err == nil && len(result.Items) != len(items) {
		err = protocol.Errorf(kerr.UnknownServerError, "%d of %d reassignments were answered", len(result.Items), len(items))
	}
	if err != nil {
		fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
		for _, p := range items {
			fillError(&p.ErrorCode, &p.ErrorMessage, err)
		}
		return resp
	}
	now := c.srv.node.Image()
	for i, p := range items {
		if err := result.Items[i]; !errors.Is(err, kerr.NoReassignmentInProgress) || !stayed(image, now, wanted[i]) {
			fillError(&p.ErrorCode, &p.ErrorMessage, err)
		}
	}
	return resp
}

// stayed reports whether a move was cancelled rather than finished. It is needed if the
// answer to a cancellation was lost and the client asked again.
func stayed(before, now *cluster.Image, r cluster.Reassignment) bool {
	old, t := before.TopicByID(r.Topic), now.TopicByID(r.Topic)
	return t != nil && slices.Equal(old.Partitions[r.Partition].Replicas, t.Partitions[r.Partition].Replicas)
}
