package coordinators

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/node"
)

// silentNode leads nothing; node 2 leads the even partitions and node 3 the others,
// and neither answers.
type silentNode struct {
	*laggingNode
	asked atomic.Int32
}

func (n *silentNode) Leader(_ [16]byte, number int32) node.Leadership {
	return node.Leadership{Node: 2 + number%2, InSync: []int32{2, 3}}
}

func (n *silentNode) Backlogs(ctx context.Context, _ int32, _ []node.Position) []node.Backlog {
	n.asked.Add(1)
	<-ctx.Done()
	return nil
}

// Nodes that do not answer are waited for once, side by side.
func TestBacklogsOfSilentNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &silentNode{laggingNode: newLaggingNode(t)}
		n.topic("orders", 4)
		m := NewGroups(testConfig(t, n))
		var g GroupView
		for number := range int32(4) {
			g.Offsets = append(g.Offsets, group.OffsetInfo{Topic: "orders", Partition: number})
		}
		began := time.Now()
		for p, b := range m.Backlogs(n.Image(), []GroupView{g, g}, true) {
			if b.Lag(0) >= 0 {
				t.Errorf("%v has the backlog %v", p, b)
			}
		}
		if took, asked := time.Since(began), n.asked.Load(); took != node.BacklogWait || asked != 2 {
			t.Errorf("%d requests took %v", asked, took)
		}
	})
}
