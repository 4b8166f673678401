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

// A move ends a term when the second voter comes, and when the leader goes.
func TestLeasesAreToldOfMoves(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		c.placed("jobs", 1)
		n := c.node(1)
		id := replication.GroupID{Topic: n.Image().Topic("jobs").ID}
		var epochs sync.Map
		n.SetLeases(toldLeases{n, &epochs})
		for _, to := range [][]int32{{1, 2}, {2}} {
			before := n.Leader(id.Topic, 0)
			_, err := n.Propose(t.Context(), &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: id.Topic, Nodes: to}}})
			must(t, err)
			c.eventually("the next term", func() error {
				if l := n.Leader(id.Topic, 0); l.Node < 0 || l.Epoch <= before.Epoch {
					return fmt.Errorf("the leader is %+v", l)
				}
				return c.inSync()
			})
			if _, told := epochs.Load(before.Epoch); !told && before.Node == 1 {
				t.Errorf("the move to %v has ended epoch %d, and its locks were not stored", to, before.Epoch)
			}
		}
	})
}
