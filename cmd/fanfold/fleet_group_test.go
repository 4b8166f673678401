//go:build processes && unix

package main

import (
	"fmt"
	"maps"
	"testing"
)

// groupArgs are settings of nodes for groups whose members are soon missed.
var groupArgs = []string{
	"--set", "group.consumer.heartbeat.interval.ms=200",
	"--set", fmt.Sprintf("group.consumer.session.timeout.ms=%d", groupSession.Milliseconds()),
}

// TestKilledNodesKeepGroups kills and stops the nodes of a cluster again and
// again, those above all that coordinate groups, while groups of each kind read,
// commit and rebalance: no commit that was acknowledged or shown goes back, no
// group is stuck, and members go on as those that they were.
func TestKilledNodesKeepGroups(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	f := newFleet(t, 3, groupArgs...)
	f.start()
	f.keepsGroups(newChaos(f, seed), kills, seed)
}

// TestPartitionedNodesKeepGroups breaks the network between nodes meanwhile.
func TestPartitionedNodesKeepGroups(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	eachWiring(t, groupArgs, func(t *testing.T, f *fleet, w wiring) {
		c := newChaos(f, seed)
		c.wiring, c.kinds = w, partitionKinds
		f.keepsGroups(c, kills, seed)
	})
}

func (f *fleet) keepsGroups(c *chaos, kills int, seed uint64) {
	t := f.t
	t.Helper()
	l := newGroupLoad(t, f.target(), seed, f.wait)
	l.begin()
	l.awaitProgress("at first")
	ids := l.memberIDs()
	l.awaitStored(ids)
	c.topics = []chaosTopic{{"__consumer_offsets", 5}, {groupTopic, groupPartitions}}
	for range kills {
		c.fault()
		if c.random.IntN(2) == 0 {
			f.awaitInSync()
			l.awaitProgress("after faults: " + c.String())
		}
	}
	f.awaitInSync()
	l.awaitProgress("after the last fault")
	if now := l.memberIDs(); !maps.Equal(now, ids) {
		t.Errorf("members had to join anew: they were %v and are %v", ids, now)
	}
	l.end()
	t.Logf("figures: %s; %s", c, l)
	f.checkComplaints()
}
