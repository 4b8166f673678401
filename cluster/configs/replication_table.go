package configs

import (
	"fmt"
	"strings"
)

// replicationDefinitions are the configs of a node that govern how partitions
// are replicated and who leads them.
var replicationDefinitions = []Definition{
	{Name: "replica.lag.time.max.ms", Type: Long, Unit: Milliseconds, Default: "30000", Valid: atLeast(100), Group: groupDurability,
		Doc: "A replica is in sync if its node responds, and if it was fully caught up at most this long ago. A replica whose node was away has to catch up first. If fewer than min.insync.replicas are in sync, writes with acks=all are refused."},
	{Name: "auto.leader.rebalance.enable", Type: Boolean, Default: "true", Group: groupDurability,
		Doc: "Whether the leadership of a partition returns automatically to its preferred replica, the first one. This keeps the load spread after a node was away."},
	{Name: "leader.imbalance.check.interval.seconds", Type: Long, Unit: Seconds, Default: "10", Valid: atLeast(1), Group: groupDurability,
		Doc: "How often a node checks whether leadership can return to preferred replicas. Kafka's default is 300."},
	{Name: "replica.selector.class", Type: String, Default: rackAwareSelector, Group: groupDurability,
		Valid: only(rackAwareSelector, "a client that names its rack is sent to a replica there"),
		Doc:   "Which replica clients read from: one in the rack that the client names (client.rack, KIP-392), or else the leader. Kafka's default is always the leader."},
	{Name: "leader.replication.throttled.rate", Type: Long, Unit: Bytes, Default: catchUpRate, Mode: ClusterWide, Group: groupDurability,
		Valid: atLeastOrNone(65536, "no limit"),
		Doc:   "How many bytes a second the node sends to replicas that are catching up: new ones, and those that were away. A higher rate fills them sooner, and leaves less of network and disks to clients. What is written meanwhile comes on top, so they always gain. Replicas that keep up, or that writers wait for, are never throttled. Kafka's default is no limit."},
	{Name: "follower.replication.throttled.rate", Type: Long, Unit: Bytes, Default: catchUpRate, Mode: ClusterWide, Group: groupDurability,
		Valid: atLeastOrNone(65536, "no limit"),
		Doc:   "How many bytes a second the node receives for its own replicas that are catching up: new ones, and those that were away for long. It has the same exceptions. Kafka's default is no limit."},
}

const (
	rackAwareSelector = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
	catchUpRate       = "67108864"
)

// throttledReplicas allows Kafka's lists of replicas to throttle: "*" for all,
// or partition:node.
var throttledReplicas = Validator{
	Text: "partition:node, or *",
	Check: func(v any) error {
		for _, item := range v.([]string) {
			partition, node, ok := strings.Cut(item, ":")
			if item != "*" && (!ok || !isNumber(partition) || !isNumber(node)) {
				return fmt.Errorf("%q is neither partition:node nor *", clip(item))
			}
		}
		return nil
	},
}

func isNumber(text string) bool {
	return text != "" && strings.Trim(text, "0123456789") == ""
}
