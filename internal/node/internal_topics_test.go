//go:build ci

package node

import (
	"math"
	"testing"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
)

// Neither stored configs nor the node's defaults make the broker's own topics lose state.
func TestInternalTopicsIgnoreHarmfulConfigs(t *testing.T) {
	t.Parallel()
	b := startBroker(t, t.TempDir(), map[string]string{"log.retention.bytes": "1", "log.message.timestamp.before.max.ms": "1"})
	defer b.stop(t)
	stored := map[string]string{"cleanup.policy": "compact,delete", "retention.ms": "1", "max.message.bytes": "100"}
	for _, name := range []string{ShareStateTopic, TransactionsTopic, offsetsTopic} {
		c := b.node.settings(&cluster.Topic{Name: name, Internal: true, Configs: stored}, b.node.Configs(), &configs.Settings{}).partition
		if c.RetentionMillis != -1 || c.RetentionBytes != -1 || c.Compact != (name != ShareStateTopic) || c.MaxMessageBytes < 64<<20 || c.TimestampBeforeMaxMillis != math.MaxInt64 {
			t.Errorf("%s has %+v", name, c)
		}
	}
}
