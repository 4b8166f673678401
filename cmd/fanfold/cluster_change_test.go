//go:build ci || processes

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
)

// changes are what was asked that changes something, and forgotten.
func (s *scriptedCluster) changes() []kmsg.Key {
	s.Lock()
	defer s.Unlock()
	asked := s.asked
	s.asked = nil
	return asked
}

func TestAddANode(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 4<<20, []int32{1, 2, 3}, []int32{2, 3, 1}, []int32{3, 1, 2}, []int32{1, 3, 2})
	out := succeed(t, "", "cluster", "add", "4")
	want(t, out, "3 partitions to change, 3 replicas to fill with 12.0 MiB.\n", "4  0 → 3", "0 B → 12.0 MiB\n", "Nothing was changed: --execute does it.\n")
	if asked := s.changes(); asked != nil {
		t.Errorf("without --execute: %v", asked)
	}
	s.Lock()
	s.nodes[4].draining = true
	s.step = func() { s.fill(3 << 20) }
	s.Unlock()
	r := fanfold(t, "", "cluster", "add", "4", "--execute", "--wait")
	want(t, r.stdout, "Node 4 was being emptied, and is kept after all.\n")
	want(t, r.stderr, "3 of 3 partitions moved, 12.0 MiB of 12.0 MiB (100%)\n")
	if asked := s.changes(); r.status != exitOK || !slices.Equal(asked, []kmsg.Key{kmsg.IncrementalAlterConfigs, kmsg.AlterPartitionAssignments}) || s.nodes[4].draining {
		t.Errorf("%+v, asked %v", r, asked)
	}
	want(t, succeed(t, "", "cluster", "add", "4"), "No replica has to move.\n")
	fail(t, exitFailed, "the cluster has no node 5 (its nodes are 1,2,3,4); start it first", "", "cluster", "add", "5")
	s.kill(4)
	fail(t, exitFailed, "node 4 is not responding", "", "cluster", "add", "4")
}

// A topic that is deleted while others move is no failure, unless it was named.
func TestMovesOfADeletedTopic(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("gone", 0, []int32{1, 2, 3})
	s.topic("orders", 0, []int32{1, 2, 3})
	s.refuse[admin.TopicPartition{Topic: "gone", Partition: 0}] = kerr.UnknownTopicOrPartition
	fail(t, exitFailed, "move gone-0: ", "", "cluster", "reassign", "gone", "--to", "1,4", "--execute")
	want(t, succeed(t, "", "cluster", "decommission", "2", "--execute"), "1 partition on the move")
}

func TestMovesSurviveElectionsOfTheMetadata(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 0, []int32{1, 2, 3})
	s.elections = 2
	s.step = func() {
		if s.partitions[admin.TopicPartition{Topic: "orders"}].adding != nil {
			s.elections = 1 // for the removal
		}
		s.fill(1)
	}
	want(t, succeed(t, "", "cluster", "decommission", "2", "--execute", "--wait"), "Node 2 has left the cluster")
}

func TestDecommissionEndsWhenTheNodeIsKept(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 0, []int32{1, 2, 3})
	s.step = func() {
		s.nodes[2].draining = false // as `cluster add 2` does
		s.fill(1)
	}
	r := fanfold(t, "", "cluster", "decommission", "2", "--execute", "--wait")
	want(t, r.stderr, "node 2 stays, because its decommissioning was cancelled")
	if asked := s.changes(); r.status != exitFailed || slices.Contains(asked, kmsg.UnregisterBroker) {
		t.Errorf("%+v, asked %v", r, asked)
	}
}

func TestDecommissionWaitsForAHandover(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 0, []int32{1, 2, 3})
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "orders"}]
	p.leader = -1
	looks := 0
	s.step = func() {
		if looks++; looks > 2 { // each look lists the moves twice
			p.leader = 1
		}
	}
	s.Unlock()
	want(t, succeed(t, "", "cluster", "decommission", "2"), "1 partition to change")
}

func TestDecommissionDoesNotWaitForAnUnrelatedMove(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 5)
	s.topic("orders", 1<<20, []int32{1, 2, 3})
	succeed(t, "", "cluster", "reassign", "orders", "--to", "1,2,4", "--execute") // it never ends
	want(t, succeed(t, "", "cluster", "decommission", "5", "--execute", "--wait"), "Node 5 has left the cluster")
}

func TestAddSaysThatTheStateOfQueuesDoesNotSpread(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	const note = "The state of all queues stays in 1 partition, so at most 1 of the 4 nodes"
	if out := succeed(t, "", "cluster", "add", "4"); strings.Contains(out, "state of all queues") {
		t.Errorf("without queues: %s", out)
	}
	s.topic("__share_group_state", 0, []int32{1, 2, 3})
	want(t, succeed(t, "", "cluster", "add", "4"), note)
}

func TestDecommissionThatNobodyReads(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 0, []int32{1, 2, 3})
	if status, stderr := unheard(t, "cluster", "decommission", "2", "--execute"); status != exitOK || stderr != "" {
		t.Errorf("status %d, stderr %q", status, stderr)
	}
	if asked := s.changes(); len(asked) != 2 {
		t.Errorf("asked %v", asked)
	}
}

func TestDecommission(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 4<<20, []int32{1, 2, 3}, []int32{2, 3, 4}, []int32{3, 4, 1}, []int32{4, 1, 2})
	out := succeed(t, "", "cluster", "decommission", "2")
	want(t, out, "3 partitions to change, 3 replicas to fill with 12.0 MiB.\n", "2  3 → 0", "Nothing was changed: --execute does it.\n")

	out = succeed(t, "", "cluster", "decommission", "2", "--execute")
	want(t, out, "3 partitions on the move; see how far: fanfold cluster reassign --watch\nWhen everything has moved, this lets the node leave: fanfold cluster decommission 2 --execute\n")
	if asked := s.changes(); !slices.Equal(asked, []kmsg.Key{kmsg.IncrementalAlterConfigs, kmsg.AlterPartitionAssignments}) || !s.nodes[2].draining {
		t.Errorf("asked %v", asked)
	}
	want(t, succeed(t, "", "cluster", "nodes"), "draining")
	want(t, succeed(t, "", "cluster", "decommission", "2", "--execute"), "3 partitions are on the way off node 2 already.\nNo replica has to move.\n")
	want(t, succeed(t, "", "cluster", "status"), "node 2 is draining: it gets no new replicas and holds 3 replicas\n", "moving      3 partitions, 0 B of 12.0 MiB (0%)\n")

	s.Lock()
	s.step = func() { s.fill(1 << 20) }
	s.Unlock()
	s.changes()
	r := fanfold(t, "", "cluster", "decommission", "2", "--execute", "--wait")
	want(t, r.stdout, "Node 2 has left the cluster; if its process runs, it ends by itself.\n")
	if asked := s.changes(); r.status != exitOK || !slices.Equal(asked, []kmsg.Key{kmsg.IncrementalAlterConfigs, kmsg.UnregisterBroker}) {
		t.Errorf("%+v, asked %v", r, asked)
	}
	fail(t, exitFailed, "the cluster has no node 2: its nodes are 1,3,4", "", "cluster", "decommission", "2")
	fail(t, exitFailed, "has 3 replicas, and without node 3 there are 2 nodes", "", "cluster", "decommission", "3")
}

// Most brokers have not heard yet that the last replica has left the node.
func TestDecommissionWhileBrokersAreBehind(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 0, []int32{1, 3, 4})
	s.partitions[admin.TopicPartition{Topic: "orders"}].late = []int32{1, 2, 3, 4}
	for range 5 {
		want(t, succeed(t, "", "cluster", "decommission", "2"), "Node 2 holds nothing, and leaves the cluster.\n")
	}
}

func TestDecommissionOfADeadNode(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 1<<20, []int32{1, 2, 3}, []int32{2, 3, 4})
	s.kill(2)
	s.step = func() { s.fill(1 << 20) }
	result := decode[admin.PlanResult](t, succeed(t, "", "cluster", "decommission", "2", "--execute", "--wait", "-o", "json"))
	if !result.Done || !result.Executed || len(result.Moves) != 2 || result.Progress.Done != 2 || !s.nodes[2].removed {
		t.Errorf("%+v", result)
	}
	if asked := s.changes(); slices.Contains(asked, kmsg.IncrementalAlterConfigs) {
		t.Errorf("a dead node was configured: %v", asked)
	}
	if result := decode[admin.PlanResult](t, succeed(t, "", "cluster", "rebalance", "-o", "json")); result.Executed || result.Moves == nil || result.Nodes == nil {
		t.Errorf("%+v", result)
	}
}

func TestANodeThatHoldsNothingLeavesAtOnce(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("orders", 1<<20, []int32{1, 2, 3})
	want(t, succeed(t, "", "cluster", "decommission", "4"), "Node 4 holds nothing, and leaves the cluster.\n", "Nothing was changed")
	want(t, succeed(t, "", "cluster", "decommission", "4", "--execute"), "Node 4 has left the cluster; if its process runs, it ends by itself.\n")
	s.without = []kmsg.Key{kmsg.UnregisterBroker}
	fail(t, exitFailed, "the brokers do not serve UnregisterBroker, which this command needs", "", "cluster", "decommission", "1")
}

// The node that leaves may end before it answers, and so may any other.
func TestANodeLeavesWithoutAnAnswer(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	want(t, succeed(t, "", "cluster", "decommission", "1", "--execute"), "Node 1 has left the cluster")
	if asked := s.changes(); len(asked) != 1 {
		t.Errorf("asked %v", asked)
	}
	s.Lock()
	s.mute = 2
	s.Unlock()
	want(t, succeed(t, "", "cluster", "decommission", "4", "--execute"), "Node 4 has left the cluster")
}

func TestRebalance(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.topic("orders", 1<<20, []int32{1, 2}, []int32{1, 2}, []int32{1, 3}, []int32{1, 2})
	out := succeed(t, "", "cluster", "rebalance")
	want(t, out, "NODE  REPLICAS  PREFERRED LEADER OF  SIZE\n", "Nothing was changed: --execute does it.\n")
	s.step = func() { s.fill(1 << 20) }
	succeed(t, "", "cluster", "rebalance", "--execute", "--wait")
	want(t, succeed(t, "", "cluster", "rebalance", "--execute"), "No replica has to move.\n")

	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "orders", Partition: 0}]
	p.leader = p.replicas[1]
	s.Unlock()
	s.changes()
	want(t, succeed(t, "", "cluster", "rebalance", "--leaders"), "waiting\n", "Nothing was changed: --execute does it.\n")
	want(t, succeed(t, "", "cluster", "rebalance", "--leaders", "--execute"), "elected\n")
	want(t, succeed(t, "", "cluster", "rebalance", "--leaders", "--execute"), "No partition has to change its leader.\n")
	if asked := s.changes(); !slices.Equal(asked, []kmsg.Key{kmsg.ElectLeaders}) {
		t.Errorf("asked %v", asked)
	}
}

func TestRebalanceMovesBytesOffAFullDisk(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 2)
	s.topic("orders", 10<<30, []int32{1}, []int32{1}, []int32{2}, []int32{2})
	s.nodes[1].free = 1 << 30
	want(t, succeed(t, "", "cluster", "rebalance"), "20.0 GiB → 10.0 GiB\n", "20.0 GiB → 30.0 GiB\n")
	s.Lock()
	s.nodes[2].free = 12 << 30
	s.Unlock()
	want(t, succeed(t, "", "cluster", "rebalance"), "The disk of node 1 stays full", "No replica has to move.\n")
	s.Lock()
	s.nodes[1].rack, s.nodes[2].rack = "a", "b"
	s.Unlock()
	want(t, succeed(t, "", "cluster", "rebalance"), "add a node in rack a,")
}

func TestDecommissionDoesNotFillADisk(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 2)
	s.topic("orders", 10<<30, []int32{2})
	s.nodes[1].free = 12 << 30 // of 100 GiB
	fail(t, exitFailed, "the disk of node 1 would be full", "", "cluster", "decommission", "2", "--execute")
}

func TestLongPlanShowsItsLargestMoves(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 2)
	s.topic("clicks", 100, slices.Repeat([][]int32{{2}}, shownMoves)...)
	s.topic("orders", 1<<30, []int32{2})
	want(t, succeed(t, "", "cluster", "decommission", "2"), "\norders ", "and 1 more")
}

func TestRebalanceDoesNotTakeASilentNodeForEmpty(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 2)
	s.topic("orders", 1<<30, []int32{1}, []int32{1})
	s.topic("clicks", 1<<30, []int32{2}, []int32{2})
	s.nodes[2].silent = true
	want(t, succeed(t, "", "cluster", "rebalance"), "Node 2 did not report its sizes", "No replica has to move.\n")
	want(t, succeed(t, "", "cluster", "decommission", "2"), "2.0 GiB\n", "at least 0 B\n")
}

func TestMovesUnderWayNeedRoomToo(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.topic("orders", 30<<30, []int32{1})
	s.topic("clicks", 30<<30, []int32{2})
	succeed(t, "", "cluster", "reassign", "orders", "--to", "3", "--execute")
	fail(t, exitFailed, "node 3 would get 60.0 GiB, and has 50.0 GiB free", "", "cluster", "reassign", "clicks", "--to", "3")
}

func TestReplicationFactor(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	want(t, succeed(t, "", "cluster", "reassign", "clicks", "--replicas", "3"), "clicks          0  1,2   1,2,3  1.0 MiB\n")
	want(t, succeed(t, "", "cluster", "reassign", "orders", "clicks", "--replicas", "1", "--execute"), "4 partitions on the move")
	s.Lock()
	s.fill(0)
	s.refuse[admin.TopicPartition{Topic: "clicks", Partition: 0}] = kerr.InvalidReplicationFactor
	s.Unlock()
	fail(t, exitFailed, "4 replicas need as many nodes", "", "cluster", "reassign", "orders", "--replicas", "4")
	r := fanfold(t, "", "cluster", "reassign", "clicks", "--replicas", "2", "--execute")
	want(t, r.stderr, "fanfold: move clicks-0: ", "(INVALID_REPLICATION_FACTOR)\n")
}

func TestRecover(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	want(t, succeed(t, "", "cluster", "recover", "clicks"), "All of these partitions have leaders: there is nothing to recover.\n")
	if list := decode[[]admin.RecoveredPartition](t, succeed(t, "", "cluster", "recover", "clicks", "-o", "json")); list == nil {
		t.Error("a program gets no list")
	}
	fail(t, exitFailed, `topic "none" does not exist`, "", "cluster", "recover", "none")
	s.kill(2)
	want(t, succeed(t, "", "cluster", "recover", "clicks", "orders"),
		"clicks:0 would continue with the replica on node 1, without node 2\n", "Nothing was changed. Add --execute to recover.\nAcknowledged records that are missing from the remaining replicas will be lost.\n")
	if asked := s.changes(); asked != nil {
		t.Errorf("without --execute: %v", asked)
	}
	want(t, succeed(t, "", "cluster", "recover", "clicks", "--execute"), "clicks:0 continues with the replica on node 1, without node 2\n",
		"  fanfold cluster decommission 2 --execute --wait\n", "  fanfold cluster reassign clicks --replicas 2 --execute --wait\n")
	if asked := s.changes(); !slices.Equal(asked, []kmsg.Key{kmsg.ElectLeaders}) {
		t.Errorf("asked for %v", asked)
	}
}

// A broker may not have heard yet that a leader lost its majority.
func TestRecoverRightAfterTheLoss(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.kill(2)
	s.Lock()
	s.partitions[admin.TopicPartition{Topic: "clicks", Partition: 0}].stillLed = true
	s.Unlock()
	want(t, succeed(t, "", "cluster", "recover", "clicks", "--execute"), "clicks:0 continues with the replica on node 1, without node 2\n")
}

// One command recovers all topics, those first that clients need for others.
func TestRecoverEverything(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.topic("alone", 0, []int32{3}, []int32{1}, []int32{3})
	s.topic("__consumer_offsets", 0, []int32{2, 1}, []int32{3, 2})
	s.Lock()
	s.voters = []int32{1}
	s.Unlock()
	s.kill(2)
	s.kill(3)
	r := fanfold(t, "", "cluster", "recover")
	want(t, r.stdout, `__consumer_offsets:0 would continue with the replica on node 1, without node 2
__consumer_offsets:1: no replica is left: nodes 2 and 3 are down
alone:0,2: no replica is left: node 3 is down
clicks:0 would continue with the replica on node 1, without node 2
orders:0-2 would continue with the replica on node 1, without nodes 2 and 3
`)
	want(t, r.stderr, "3 of 8 partitions have no replica left", "recreate the partitions empty: fanfold cluster recover --lose-all-records\n")
	want(t, succeed(t, "", "cluster", "recover", "--lose-all-records"), "alone:0,2 would be recreated empty: node 3 is down\n",
		"orders:0-2 would continue with the replica on node 1, without nodes 2 and 3, or be recreated empty if no replica has data\n")
	if asked := s.changes(); asked != nil {
		t.Errorf("asked for %v", asked)
	}
	want(t, succeed(t, "", "cluster", "recover", "--lose-all-records", "--execute"), "__consumer_offsets:0 continues with the replica on node 1, without node 2\n",
		"__consumer_offsets:1 was recreated empty\n", "alone:0,2 was recreated empty\n", "  fanfold cluster decommission 2 --execute --wait\n  fanfold cluster decommission 3 --execute --wait\n",
		"  fanfold cluster reassign orders --replicas 3 --execute --wait\n  fanfold cluster reassign __consumer_offsets clicks --replicas 2 --execute --wait\n")
	s.Lock()
	defer s.Unlock()
	if !slices.Equal(s.elected, []string{"__consumer_offsets", "clicks", "orders", "__consumer_offsets", "alone"}) {
		t.Errorf("in the order %v", s.elected)
	}
}

// Without a majority of the metadata nothing can be recovered, and what to do first is
// said before anything is tried.
func TestRecoverBeginsWithTheMetadata(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.kill(2)
	s.kill(3)
	for _, args := range [][]string{{"orders"}, {"orders", "--execute"}, {}, {"--lose-all-records", "--execute"}} {
		r := fanfold(t, "", append([]string{"cluster", "recover"}, args...)...)
		want(t, r.stdout, "The cluster's metadata is unavailable: only 1 of 3 metadata voters responded, so there is no majority", "1. Stop the surviving nodes (1).",
			"fanfold cluster recover --metadata --data-dir DIR --execute\n", "The command will then do this:\n", "orders:0-2 would continue with the replica on node 1")
		if r.status != exitFailed || !strings.Contains(r.stderr, "recover the cluster's metadata first") || strings.Contains(r.stdout, "Nothing was changed") {
			t.Errorf("%q: %+v", args, r)
		}
	}
	if asked := s.changes(); asked != nil {
		t.Errorf("asked for %v", asked)
	}
	want(t, fanfold(t, "", "cluster", "status").stdout, "if it never comes back: fanfold cluster recover\n")
}

// Where no replica is left it is said what can be done, and it is no success.
func TestRecoverWhereNothingIsLeft(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.topic("alone", 0, []int32{3}, []int32{1})
	s.kill(3)
	r := fanfold(t, "", "cluster", "recover", "alone")
	want(t, r.stdout, "alone:0: no replica is left: node 3 is down\n")
	want(t, r.stderr, "1 of 1 partitions have no replica left: bring their nodes back; if these are gone for good, recreate the partitions empty: "+
		"fanfold cluster recover alone --lose-all-records; or delete the topic: fanfold topic delete alone\n")
	if r.status != exitFailed || strings.Contains(r.stdout, "--execute") {
		t.Errorf("%+v", r)
	}
	fail(t, exitFailed, "1 of 1 partitions have no replica left", "", "cluster", "recover", "alone", "--execute")
	want(t, succeed(t, "", "cluster", "recover", "alone", "--lose-all-records"), "alone:0 would be recreated empty: node 3 is down\n",
		"Nothing was changed. Add --execute to recover.\nAll records of the recreated partitions will be lost.")
	if asked := s.changes(); asked != nil {
		t.Errorf("asked for %v", asked)
	}
	want(t, succeed(t, "", "cluster", "recover", "alone", "--lose-all-records", "--execute"), "alone:0 was recreated empty\n")
}

// A partition whose replicas are up, as far as metadata know, and elect nobody is shown.
func TestRecoverWhereALeaderStandsIn(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.kill(3)
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "orders", Partition: 0}]
	p.standsIn = true
	s.Unlock()
	want(t, fanfold(t, "", "cluster", "status").stdout, "1 offline")
	want(t, succeed(t, "", "cluster", "recover", "orders", "--execute"), "orders:0 continues with the best of the replicas on nodes 1,2, without node 3\n")
}

// A partition that has a leader again a moment later does not lose its records.
func TestRecoverLooksTwiceBeforeAllIsLost(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.topic("alone", 0, []int32{3})
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "alone", Partition: 0}]
	p.leader, p.returns = -1, true
	s.Unlock()
	want(t, succeed(t, "", "cluster", "recover", "alone", "--lose-all-records", "--execute"), "All of these partitions have leaders")
	if asked := s.changes(); asked != nil {
		t.Errorf("asked for %v", asked)
	}
}
