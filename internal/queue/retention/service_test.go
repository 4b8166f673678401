//go:build ci

package retention_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/retention"
	"github.com/fanfold/fanfold/internal/testing/queuerig"
)

// TestMain gives the tests the real service of the queue. They cannot import it, because it imports their package.
func TestMain(m *testing.M) {
	retention.Assemble = func(n *node.Node, rig *queuerig.Rig) (retention.Service, *retention.Retention, func()) {
		s := queue.New(queue.Config{Host: rig.Host, Node: n, Peers: rig.Peers, Groups: rig.Groups, Transactions: rig.Transactions})
		return s, s.Retention, s.Store.Run
	}
	goleak.VerifyTestMain(m)
}
