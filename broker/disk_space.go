package broker

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// A node gets no new replicas if its disk has no space for them, however the request is
// made. Otherwise the disk would fill up and stop the replicas that the node has.

// spaceWait is how long to wait for another node's answer. A node that does not answer is
// ignored.
const spaceWait = time.Second

// refuseWithoutSpace checks which reassignments would fill a node's disk. It returns an
// error for each of these, and nil for the others.
func (s *Server) refuseWithoutSpace(ctx context.Context, image *cluster.Image, items []cluster.Reassignment) []error {
	ctx, cancel := context.WithTimeout(ctx, spaceWait)
	defer cancel()
	refused := make([]error, len(items))
	comes := map[int32]int64{} // bytes that each node will get
	to := make([][]int32, len(items))
	leads := map[int32][]int{} // items by leader
	for i, item := range items {
		t := image.TopicByID(item.Topic)
		if t == nil || item.Partition < 0 || int(item.Partition) >= len(t.Partitions) {
			continue // this is refused anyway
		}
		has := t.Partitions[item.Partition].Replicas
		to[i] = slices.DeleteFunc(slices.Clone(item.Nodes), func(node int32) bool {
			return slices.ContainsFunc(has, func(r cluster.Replica) bool { return r.Node == node })
		})
		if l := s.node.Leader(item.Topic, item.Partition); len(to[i]) > 0 && l.Node >= 0 {
			leads[l.Node] = append(leads[l.Node], i)
		}
	}
	for node, some := range leads {
		of := make([]replication.GroupID, len(some))
		for k, i := range some {
			of[k] = replication.GroupID{Topic: items[i].Topic, Partition: items[i].Partition}
		}
		_, sizes, err := s.node.Room(ctx, node, of)
		if err != nil {
			continue
		}
		for k, i := range some {
			for _, target := range to[i] {
				comes[target] += max(0, sizes[k])
			}
		}
	}
	for node, bytes := range comes {
		left, _, err := s.node.Room(ctx, node, nil)
		if err != nil || left < 0 || bytes <= left {
			continue
		}
		for i := range items {
			if slices.Contains(to[i], node) {
				refused[i] = protocol.Errorf(kerr.InvalidReplicaAssignment, "node %d would get %s, and has %s free for records", node, units.FormatBytes(bytes), units.FormatBytes(left))
			}
		}
	}
	return refused
}
