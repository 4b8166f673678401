//go:build ci || processes

package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
)

// threeNodes is a cluster of three nodes with two topics.
func threeNodes(t *testing.T) *scriptedCluster {
	s := newScripted(t, 3)
	s.topic("orders", 10<<20, []int32{1, 2, 3}, []int32{2, 3, 1}, []int32{3, 1, 2})
	s.topic("clicks", 1<<20, []int32{1, 2})
	return s
}

func TestClusterThatIsWell(t *testing.T) {
	t.Parallel()
	threeNodes(t).topic("clicks", 1<<20, []int32{1, 2, 3})
	out := succeed(t, "", "cluster", "status", "--strict")
	want(t, out, "cluster a-cluster\n", "state       healthy\n", "risks       none\n", "nodes       3 up\n", "metadata    node 1 leads, epoch 7, voters 1,2,3\n",
		"partitions  4 of 2 topics, 12 replicas, all in sync\n", "leaders     node 1: 2, node 2: 1, node 3: 1\n", "moving      nothing\n")
	if strings.Contains(out, "→") {
		t.Errorf("advice where all is well:\n%s", out)
	}
	status := decode[admin.Status](t, succeed(t, "", "cluster", "status", "-o", "json"))
	if !status.Safe || !status.Well || status.Problems == nil || status.Metadata.Leader != 1 || status.Partitions != 4 {
		t.Errorf("%+v", status)
	}
	out = succeed(t, "", "cluster", "nodes")
	want(t, out, "NODE  ADDRESS", "STATE  METADATA  REPLICAS  LEADS      SIZE      FREE", "up     leader           4      2  31.0 MiB  50.0 GiB", "up     voter            4      1  31.0 MiB")
	nodes := decode[[]admin.Node](t, succeed(t, "", "cluster", "nodes", "-o", "json"))
	if len(nodes) != 3 || !nodes[2].Up || *nodes[2].Draining || *nodes[2].Bytes != 31<<20 {
		t.Errorf("%+v", nodes)
	}
}

func TestClusterWithANodeDown(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.kill(2)
	r := fanfold(t, "", "cluster", "status")
	if r.status != exitFailed || r.stderr != "fanfold: the cluster is not healthy: 3 problems\n" {
		t.Errorf("%+v", r)
	}
	want(t, r.stdout, "state       3 problems\n", "nodes       2 of 3 up\n", "no response from 2\n", "4 of 2 topics, 11 replicas: 1 offline, 3 under-replicated\n",
		"  node 2 (127.0.0.1:", ") is down; it holds 4 replicas\n    → start it again; if it never comes back: fanfold cluster recover\n",
		"1 partition has no leader, so reads and writes fail: clicks:0: node 2 is down\n",
		"3 partitions are under-replicated: orders:0-2: node 2 is down\n    → start or replace the node that is down\n")
	r = fanfold(t, "", "cluster", "status", "-o", "json")
	status := decode[admin.Status](t, r.stdout)
	if status.Well || len(status.Problems) != 3 || len(status.Offline) != 1 || status.UnderReplicated[0].Missing[0].Why != "the node is down" {
		t.Errorf("%+v", status)
	}
	want(t, succeed(t, "", "cluster", "nodes"), "down")

	threeNodes(t).kill(3) // whose partitions all have a majority
	want(t, fanfold(t, "", "cluster", "status").stdout, "fanfold cluster replace 3 --execute; if it never comes back: fanfold cluster decommission 3 --execute\n")
}

func TestClusterWithoutAMajorityOfTheMetadata(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.kill(2)
	s.kill(3)
	r := fanfold(t, "", "cluster", "status")
	want(t, r.stdout, "only 1 of 3 metadata voters responded, so there is no majority\n")
	s.Lock()
	s.leader = -1
	s.Unlock()
	want(t, fanfold(t, "", "cluster", "status").stdout, "no node leads the metadata\n")
}

func TestWhyAReplicaIsNotInSync(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "orders", Partition: 1}]
	p.isr = []int32{2}
	p.ends[3], p.sizes[3], p.caught[3] = 400, 4<<20, p.caught[2]-2500
	delete(p.sizes, 1)
	p.ends[1] = 0
	s.Unlock()
	r := fanfold(t, "", "cluster", "status")
	if r.status != exitFailed {
		t.Errorf("status %d", r.status)
	}
	want(t, r.stdout, "1 partition is under-replicated: orders:1: nodes 1 and 3 are not caught up; writes with acks=all are refused by 1 of them (min.insync.replicas)\n",
		"→ see whether they catch up: fanfold topic describe orders; if they do not, look at the log of node 3\n")
	status := decode[admin.Status](t, fanfold(t, "", "cluster", "status", "-o", "json").stdout)
	if got := status.UnderReplicated[0].Missing[0].Why; got != "it is behind by 600 records, 6.0 MiB, last caught up 2.5s ago" {
		t.Errorf("%q", got)
	}
	if got := status.UnderReplicated[0].Missing[1].Why; got != "it is behind by 1,000 records, 10.0 MiB, last caught up 0s ago" {
		t.Errorf("%q", got)
	}
}

// All replicas are enough where min.insync.replicas asks for more, also while others
// are being filled.
func TestClusterWithFewerReplicasThanMinInSync(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.topic("alone", 1<<10, []int32{3}, []int32{1})
	want(t, succeed(t, "", "topic", "describe", "alone"), "in sync     at least 1, for writes with acks=all")
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "alone", Partition: 1}]
	p.replicas, p.adding = []int32{1, 2, 3}, []int32{2, 3}
	s.Unlock()
	want(t, succeed(t, "", "cluster", "status"), "state       healthy\n", "moving      1 partition")
	if out := succeed(t, "", "topic", "describe", "alone"); strings.Contains(out, "refused") {
		t.Errorf("writes are refused:\n%s", out)
	}
}

// Where a replica is replaced whose node is down, the others are too few until the new
// one is filled.
func TestClusterThatWaitsForANewReplica(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 4)
	s.topic("needy", 1<<10, []int32{1, 2, 3})
	s.Lock()
	s.configs["needy"]["min.insync.replicas"] = "3"
	p := s.partitions[admin.TopicPartition{Topic: "needy", Partition: 0}]
	p.replicas, p.isr, p.adding, p.removing = []int32{4, 1, 2, 3}, []int32{1, 2}, []int32{4}, []int32{3}
	s.Unlock()
	r := fanfold(t, "", "cluster", "status")
	want(t, r.stdout, "state       1 problem\n",
		"1 partition refuses writes with acks=all: needy:0: until the new replicas have caught up, fewer are in sync than min.insync.replicas requires\n    → watch them: fanfold cluster reassign --watch\n")
	status := decode[admin.Status](t, fanfold(t, "", "cluster", "status", "-o", "json").stdout)
	if len(status.TooFewInSync) != 1 || !status.TooFewInSync[0].TooFewSync {
		t.Errorf("%+v", status)
	}
	want(t, succeed(t, "", "topic", "describe", "needy"), "partition 0: writes with acks=all are refused: 2 in sync, 3 needed\n")
}

// A replica that is taken away is missed by nobody.
func TestAMoveIsNoProblem(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "orders", Partition: 0}]
	p.replicas, p.isr, p.removing = []int32{1, 2, 3}, []int32{1, 2}, []int32{3}
	s.Unlock()
	want(t, succeed(t, "", "cluster", "status"), "state       healthy\n", "moving      1 partition")
}

func TestTopicDescribeTellsWhyAReplicaIsNotInSync(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	out := succeed(t, "", "topic", "describe", "orders")
	want(t, out, "in sync     at least 2, for writes with acks=all (min.insync.replicas)\n", "0       1      0  1,2,3     1,2,3  -            0  1000  10.0 MiB\n", "1       2      0  2,3,1")
	if strings.Contains(out, "is not in sync") {
		t.Error(out)
	}
	s.Lock()
	p := s.partitions[admin.TopicPartition{Topic: "orders", Partition: 1}]
	p.isr, p.ends[1] = []int32{2, 3}, 900
	p = s.partitions[admin.TopicPartition{Topic: "orders", Partition: 2}]
	p.adding, p.removing = []int32{3}, []int32{1}
	s.Unlock()
	want(t, succeed(t, "", "topic", "describe", "orders"),
		"  partition 1: the replica on node 1 is not in sync: it is behind by 100 records, 0 B, last caught up 0s ago\n",
		"  partition 2 moves: to nodes 3, from 1 (fanfold cluster reassign --watch)\n")
	s.kill(1)
	want(t, succeed(t, "", "topic", "describe", "clicks", "orders"), "partition 0: the replica on node 1 is not in sync: the node is down\n")
	d := decode[[]admin.DescribedTopic](t, succeed(t, "", "topic", "describe", "orders", "-o", "json"))[0]
	if m := d.Partitions[0].NotInSync; *d.MinInSync != 2 || len(m) != 1 || m[0].Node != 1 || m[0].Records != nil {
		t.Errorf("%+v", d)
	}
}

func TestClusterNotes(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.Lock()
	s.nodes[3].draining, s.nodes[1].free, s.nodes[2].silent = true, 2<<30, true
	s.partitions[admin.TopicPartition{Topic: "orders", Partition: 0}].leader = 2
	p := s.partitions[admin.TopicPartition{Topic: "clicks", Partition: 0}]
	p.replicas, p.adding, p.removing, p.sizes[3] = []int32{1, 3, 2}, []int32{3}, []int32{2}, 1<<19
	s.Unlock()
	r := fanfold(t, "", "cluster", "status")
	want(t, r.stdout, "its disk is 98% full, 2.0 GiB are free\n", "its disk: ", "node 3 is draining", "1 partition is not led by the preferred replica",
		"moving      1 partition, 512.0 KiB of 1.0 MiB (50%)\n", "2 problems\n")
	want(t, succeed(t, "", "cluster", "nodes"), "draining  voter", "its disk is 98% full")
}

func TestClusterOfAnotherKind(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.without = []kmsg.Key{kmsg.DescribeQuorum, kmsg.AlterPartitionAssignments, kmsg.ListPartitionReassignments, kmsg.DescribeCluster}
	want(t, succeed(t, "", "cluster", "status"), "metadata    -\n", "state       healthy\n")
	fail(t, exitFailed, "the brokers do not serve AlterPartitionAssignments, which this command needs", "", "cluster", "reassign", "orders", "--to", "1,2")
}

func TestClusterCompletion(t *testing.T) {
	t.Parallel()
	threeNodes(t)
	want(t, succeed(t, "", "__complete", "cluster", "reassign", "--to", ""), "1\n2\n3\n")
	want(t, succeed(t, "", "__complete", "cluster", "reassign", ""), "clicks\norders\n")
}

func TestReassign(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	out := succeed(t, "", "cluster", "reassign", "orders:0,2", "--to", "3,1")
	want(t, out, "TOPIC   PARTITION  FROM   TO   TO COPY\norders          0  1,2,3  3,1      0 B\norders          2  3,1,2  1,3      0 B\n",
		"2 partitions to change, 0 replicas to fill with 0 B.\n", "2  4 → 2     1                    31.0 MiB → 11.0 MiB\n", "Nothing was changed: --execute does it.\n")
	s.Lock()
	if len(s.asked) > 0 {
		t.Errorf("without --execute: %v", s.asked)
	}
	s.Unlock()

	s.step = func() { s.fill(300 << 10) }
	r := fanfold(t, "", "cluster", "reassign", "clicks", "--to", "3,1", "--execute", "--wait")
	if r.status != exitOK || !strings.Contains(r.stderr, "1 of 1 partition moved, 1.0 MiB of 1.0 MiB (100%)\n") {
		t.Errorf("%+v", r)
	}
	result := decode[admin.PlanResult](t, succeed(t, "", "cluster", "reassign", "clicks", "--to", "2,1", "--execute", "-o", "json"))
	if !result.Executed || result.Done || len(result.Moves) != 1 || *result.Moves[0].Bytes != 1<<20 || result.Nodes[1].ReplicasAfter != 4 {
		t.Errorf("%+v", result)
	}
	want(t, succeed(t, "", "cluster", "reassign", "orders:0", "--to", "1,2,3"), "No replica has to move.\n")

	s.refuse[admin.TopicPartition{Topic: "orders", Partition: 1}] = kerr.InvalidReplicaAssignment
	fail(t, exitFailed, "move orders-1: ", "", "cluster", "reassign", "orders", "--to", "1,2", "--execute", "-o", "json")
	for args, text := range map[string]string{
		"orders --to 1,9": "the cluster has no node 9: its nodes are 1,2,3",
		"gone --to 1,2":   `topic "gone" does not exist`,
		"orders:7 --to 1": "no partition 7",
	} {
		fail(t, exitFailed, text, "", append([]string{"cluster", "reassign"}, strings.Fields(args)...)...)
	}
	s.kill(3)
	fail(t, exitFailed, "node 3 is down", "", "cluster", "reassign", "orders", "--to", "1,3")
}

// A move that ended because somebody cancelled it has not arrived.
func TestWaitingForMovesThatAreCancelled(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.step = func() {
		p := s.partitions[admin.TopicPartition{Topic: "clicks", Partition: 0}]
		p.replicas, p.adding, p.removing = minus(p.replicas, p.adding), nil, nil
		s.fill(1 << 30)
	}
	r := fanfold(t, "", "cluster", "reassign", "orders:1", "clicks", "--to", "1,3", "--execute", "--wait", "-o", "json")
	if result := decode[admin.PlanResult](t, r.stdout); r.status != exitFailed || result.Done || !result.Executed {
		t.Errorf("%+v", r)
	}
	want(t, r.stderr, "fanfold: 1 partition is not on the nodes of the plan: clicks:0: somebody cancelled or changed what was moving; to finish anyway, run the command again\n")

}

func TestMovesNeedRoom(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	s.Lock()
	s.nodes[3].free = 1 << 20
	s.Unlock()
	fail(t, exitFailed, "node 3 would get 1.0 MiB, and has 1.0 MiB free", "", "cluster", "reassign", "clicks", "--to", "1,3", "--execute")
	s.Lock()
	defer s.Unlock()
	if len(s.asked) > 0 {
		t.Errorf("something was changed: %v", s.asked)
	}
}

func TestReassignIsWatchedAndCancelled(t *testing.T) {
	t.Parallel()
	s := threeNodes(t)
	want(t, succeed(t, "", "cluster", "reassign", "--cancel"), "nothing moves\n")
	want(t, succeed(t, "", "cluster", "reassign", "clicks", "--to", "1,3", "--execute"), "1 partition on the move; see how far: fanfold cluster reassign --watch\n")
	want(t, succeed(t, "", "cluster", "reassign", "--cancel"), "clicks          0  3       2         moving\n", "Nothing was cancelled: --execute does it.\n")
	want(t, succeed(t, "", "cluster", "reassign", "orders", "--cancel", "--execute"), "nothing moves\n")
	want(t, succeed(t, "", "cluster", "reassign", "clicks", "--cancel", "--execute"), "cancelled\n")

	succeed(t, "", "cluster", "reassign", "clicks", "--to", "1,3", "--execute")
	s.Lock()
	s.step = func() { s.fill(512 << 10) }
	s.Unlock()
	lines := strings.Split(strings.TrimSpace(succeed(t, "", "cluster", "reassign", "--watch", "-o", "json")), "\n")
	last := decode[admin.MoveStatus](t, lines[len(lines)-1])
	if len(lines) != 2 || last.Partitions != 1 || last.Done != 1 || last.Moved != 1<<20 || *last.BytesPerSecond == 0 {
		t.Errorf("%q", lines)
	}
	r := fanfold(t, "", "cluster", "reassign", "--watch")
	if r.status != exitOK || r.stdout != "nothing moves\n" || r.stderr != "" {
		t.Errorf("%+v", r)
	}
}
