//go:build ci

package client_test

import (
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/groupcall"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/simtest"
)

// moveCoordinators gives each group to another node, while all nodes go on running.
func moveCoordinators(t *testing.T, cluster *simtest.Cluster, c *client.Client) {
	t.Helper()
	const offsets = "__consumer_offsets"
	local := cluster.Node(1).Local()
	topic := local.Image().Topic(offsets)
	var moves kadm.AlterPartitionAssignmentsReq
	for number, p := range topic.Partitions {
		nodes := p.KafkaReplicas()
		moves.Assign(offsets, int32(number), append(nodes[1:], nodes[0]))
	}
	moved, err := kadm.NewClient(c.Kafka()).AlterPartitionAssignments(t.Context(), moves)
	must(t, err)
	must(t, moved.Error())
	for number, p := range topic.Partitions {
		eventually(t, "the coordinator has moved", func() bool { return local.Leader(topic.ID, int32(number)).Node == p.KafkaReplicas()[1] })
	}
}

func TestRequestsFollowTheCoordinator(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, c := startCluster(t, "jobs", 1)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{}))
		requests := []kmsg.Request{
			&kmsg.AlterShareGroupOffsetsRequest{GroupID: "jobs"},
			&kmsg.DeleteShareGroupOffsetsRequest{GroupID: "other"},
			&kmsg.OffsetDeleteRequest{Group: "other"},
			&kmsg.ShareGroupHeartbeatRequest{GroupID: "jobs", MemberID: "gone", MemberEpoch: 7},
		}
		// Each request has a sender of its own, so that each meets the old coordinator.
		senders := map[kmsg.Request]*groupcall.Sender{}
		for _, req := range requests {
			senders[req] = groupcall.Via(c.Kafka())
		}
		code := func(req kmsg.Request) error {
			resp, err := senders[req].Request(t.Context(), req)
			must(t, err)
			return kerr.ErrorForCode(int16(reflect.ValueOf(resp).Elem().FieldByName("ErrorCode").Int()))
		}
		before := map[kmsg.Request]error{}
		for _, req := range requests {
			before[req] = code(req)
		}
		moveCoordinators(t, cluster, c)
		for _, req := range requests {
			if err := code(req); err != before[req] || kerr.IsRetriable(err) {
				t.Errorf("%T: %v before the move, and %v after it", req, before[req], err)
			}
		}
	})
}

func TestDepthAfterItsCoordinatorIsKilled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		cluster, _ := startCluster(t, "jobs", 1)
		c := usualClient(t, cluster)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{}))
		for id := range int32(3) {
			_, err := c.Depth(t.Context(), "jobs", "")
			must(t, err)
			cluster.Node(id+1).Kill(crashfs.DropAll, false)
			_, err = c.Depth(t.Context(), "jobs", "")
			must(t, err)
			must(t, cluster.Heal())
			must(t, cluster.AwaitHealthy(t.Context()))
		}
	})
}
