//go:build ci

package node

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/replication"
)

// toldLeases notes in which leader epochs of a topic it was told of a handover.
type toldLeases struct {
	node   *Node
	epochs *sync.Map
}

func (l toldLeases) HandOver(_ context.Context, topic [16]byte, partition int32) func() {
	if r, err := l.node.Replica(topic, partition); err == nil && r.Serving() {
		l.epochs.Store(r.LeaderEpoch(), true)
	}
	return func() {}
}

func (toldLeases) Stop(context.Context) {}

// A move keeps the term when the second voter comes, and ends it when the leader goes.
func TestLeasesAreToldOfMoves(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		c.placed("jobs", 1)
		n := c.node(1)
		id := replication.GroupID{Topic: n.Image().Topic("jobs").ID}
		var epochs sync.Map
		n.SetLeases(toldLeases{n, &epochs})
		before := n.Leader(id.Topic, 0)
		move := func(to ...int32) {
			_, err := n.Propose(t.Context(), &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: id.Topic, Nodes: to}}})
			must(t, err)
			c.eventually("the end of the move", func() error {
				p := n.Image().Topic("jobs").Partitions[0]
				if l := n.Leader(id.Topic, 0); l.Node != to[0] || p.Target != nil || len(p.Replicas) != len(to) {
					return fmt.Errorf("the leader is %+v, and the partition %+v", l, p)
				}
				return c.inSync()
			})
		}
		move(1, 2)
		if now := n.Leader(id.Topic, 0); now.Epoch != before.Epoch {
			t.Errorf("a second replica has caused an election: the leader was %+v, and is %+v", before, now)
		}
		move(2)
		if _, told := epochs.Load(before.Epoch); !told {
			t.Errorf("the move has ended epoch %d, and its locks were not stored", before.Epoch)
		}
	})
}
