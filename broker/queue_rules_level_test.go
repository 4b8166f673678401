package broker

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
)

// A node of an earlier release would ignore these configs.
func TestQueueRulesWaitForAllNodes(t *testing.T) {
	n := newTestNode(t)
	n.mu.machine = cluster.NewMachine()
	n.mustPropose(&cluster.BootstrapCluster{ClusterID: testClusterID, FeatureLevel: node.QueueRulesLevel - 1, TimeMs: 1})
	n.mustPropose(&cluster.RegisterNode{Node: cluster.Node{
		ID: 1, Directory: [16]byte{1}, MinFeatureLevel: lowestFeatureLevel, MaxFeatureLevel: featureLevel,
	}})
	c := dial(t, testServer(t, n, Config{}))
	rules := map[string]string{
		"fanfold.delivery.priorities": "true", "fanfold.delivery.fair": "true",
		"fanfold.limit.rate": "1/1s", "fanfold.limit.key.rate": "1/1s", "fanfold.limit.concurrency": "1", "fanfold.limit.key.concurrency": "1",
		"fanfold.expiry.ttl.ms": "1000", "fanfold.expiry.headers": "true", "fanfold.expiry.action": "drop",
		"fanfold.length.max.jobs": "1", "fanfold.length.max.bytes": "1", "fanfold.length.overflow": "drop-oldest",
		"fanfold.dedup.window.ms": "1000", "fanfold.dedup.scope": "key",
		"fanfold.dead.letters.to": "queue", "fanfold.queue.name": "q", "share.delivery.count.limit": " -1",
	}
	for name, value := range rules {
		wantCode(t, name+" before the level", setGroupConfig(c, name, value), kerr.InvalidConfig)
	}
	wantCode(t, "a limit of deliveries", setGroupConfig(c, "share.delivery.count.limit", "3"), nil)
	n.mustPropose(&cluster.RaiseFeatureLevel{Level: node.QueueRulesLevel})
	for name, value := range rules {
		wantCode(t, name, setGroupConfig(c, name, value), nil)
	}
	wantCode(t, "a later config", setGroupConfig(c, "fanfold.expiry.from", "published"), kerr.InvalidConfig)
	wantCode(t, "a later config", setGroupConfig(c, "fanfold.delivery.limit.at", "take"), kerr.InvalidConfig)
}
