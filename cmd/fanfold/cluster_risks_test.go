//go:build ci || processes

package main

import (
	"slices"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/risk"
)

func TestRisksSetNoExitStatus(t *testing.T) {
	t.Parallel()
	threeNodes(t)
	want(t, succeed(t, "", "cluster", "status"), "state       healthy\n", "risks       1\n",
		"Risks:\n  fewer than three replicas: without node 1 or 2, partitions of clicks would be offline\n    → give them three replicas: fanfold cluster protect\n")
	fail(t, exitFailed, "the cluster is healthy, but has 1 risk", "", "cluster", "status", "--strict")
	status := decode[admin.Status](t, succeed(t, "", "cluster", "status", "-o", "json"))
	if r := status.Risks[0]; status.Safe || r.Kind != risk.FewReplicas || !slices.Equal(r.Topics, []string{"clicks"}) || !slices.Equal(r.Nodes, []int32{1, 2}) {
		t.Errorf("%+v", status)
	}
	want(t, succeed(t, "", "chart", "pre-upgrade", "--nodes", "4"), "The cluster is healthy.", "partitions of clicks would be offline")

	want(t, succeed(t, "", "cluster", "can-stop", "2"), "Node 2 can stop.\n\nWhile node 2 is stopped:\n  1 partition would be offline: clicks:0\n")
	fail(t, exitFailed, "node 2 is needed: 1 partition would be offline: clicks:0", "", "cluster", "can-stop", "2", "--strict", "--wait")
	check := decode[admin.StopCheck](t, succeed(t, "", "cluster", "can-stop", "2", "-o", "json"))
	if !check.CanStop || check.Safe || len(check.Offline) != 1 || check.Offline[0].Topic != "clicks" {
		t.Errorf("%+v", check)
	}
	if out := succeed(t, "", "cluster", "can-stop", "3", "--strict"); out != "Node 3 can stop.\n" {
		t.Errorf("%q", out)
	}
}

func TestProtect(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 5)
	s.Lock()
	for i, rack := range []string{"a", "a", "b", "b", "c"} {
		s.nodes[int32(i+1)].rack = rack
	}
	s.step = func() { s.fill(1 << 30) }
	s.Unlock()
	s.topic("fine", 1<<20, []int32{1, 3, 5})
	s.topic("single", 1<<20, []int32{2})
	s.topic("crowded", 1<<20, []int32{3, 4, 1})
	want(t, succeed(t, "", "cluster", "status"), "risks       3\n",
		"too many voters in one rack: without rack a, the metadata would be offline\n",
		"fewer than three replicas: without node 2, partitions of single would be offline\n",
		"too many replicas in one rack: without rack b, partitions of crowded would be offline\n")
	fail(t, exitFailed, "singel", "", "cluster", "protect", "singel")
	want(t, succeed(t, "", "cluster", "protect", "single"), "1 partition to change, 2 replicas to fill", "Risks afterwards:\n  too many replicas in one rack", "Nothing was changed")
	done := decode[admin.PlanResult](t, succeed(t, "", "cluster", "protect", "--execute", "--wait", "-o", "json"))
	if len(done.Moves) != 2 || len(done.Risks) != 0 || !slices.Equal(done.Moves[0].To, []int32{3, 5, 1}) {
		t.Errorf("%+v", done)
	}
	want(t, succeed(t, "", "cluster", "status"), "risks       1\n")
	want(t, succeed(t, "", "cluster", "protect"), "No replica has to move.")

	want(t, succeed(t, "", "cluster", "reassign", "fine", "--replicas", "2"), "Risks afterwards:\n  fewer than three replicas")
	want(t, succeed(t, "", "cluster", "decommission", "5"), "Risks afterwards:\n  the nodes are in fewer than three racks: without rack")
}

func TestReplicaInSyncAndFarBehind(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.topic("live", 2<<30, []int32{1, 2, 3})
	behind := func(p risk.Progress) {
		s.Lock()
		defer s.Unlock()
		live := s.partitions[admin.TopicPartition{Topic: "live"}]
		live.caught[3] = live.caught[1] - 13_000
		live.catchUps = map[int32]risk.Progress{3: p}
	}
	behind(risk.Progress{Bytes: 1200 << 20, Rate: 150 << 20, Gain: 60 << 20})
	r := fanfold(t, "", "cluster", "status")
	want(t, r.stderr, "the cluster is not healthy: 1 problem")
	want(t, r.stdout, "behind      node 3 is 1.2 GiB behind in 1 replica; it copies 150.0 MiB/s, and needs about 20s\n",
		"→ the replicas will catch up in about 20s", "without node 1 or 2, partitions of live would wait for a replica to catch up")
	fail(t, exitFailed, "too few replicas in sync: live:0; node 3 is 1.2 GiB behind", "", "cluster", "can-stop", "2")
	succeed(t, "", "cluster", "can-stop", "3", "--strict")
	want(t, succeed(t, "", "topic", "describe", "live"), "it copies 150.0 MiB/s")

	behind(risk.Progress{Bytes: 1200 << 20, Rate: 1 << 20, Gain: 1 << 20})
	want(t, fanfold(t, "", "cluster", "status").stdout, "in about 20m", "leader.replication.throttled.rate is 1.0 MiB/s",
		"fanfold config alter 1 2 3 --delete-config leader.replication.throttled.rate")
	behind(risk.Progress{Bytes: 1200 << 20, Rate: 60 << 20, Gain: -30 << 20})
	want(t, fanfold(t, "", "cluster", "status").stdout, "it copies 60.0 MiB/s, and is not catching up\n", "→ node 3 copies no faster than clients write")
	for _, gain := range []int64{1 << 20, -1 << 20} { // it copies at the limit, and needs under a minute or never catches up
		behind(risk.Progress{Bytes: 20 << 20, Rate: 1 << 20, Gain: gain})
		want(t, fanfold(t, "", "cluster", "status").stdout, "leader.replication.throttled.rate is 1.0 MiB/s, and you can lift that limit: fanfold config alter")
	}
	behind(risk.Progress{Bytes: 2 << 20, Rate: 100 << 10, Gain: -1 << 20})
	want(t, fanfold(t, "", "cluster", "status").stdout, "no faster than clients write: look at its log, its disk and its network")
	behind(risk.Progress{Bytes: 20 << 20, Rate: 60 << 20, Gain: 50 << 20})
	succeed(t, "", "cluster", "status", "--strict")
}

// A replica on a full disk is in sync until the next write comes.
func TestFullDiskOfAnotherNode(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.topic("quiet", 1<<20, []int32{1, 2, 3})
	free := func(bytes int64) {
		s.Lock()
		defer s.Unlock()
		s.nodes[3].free = bytes
	}
	free(100 << 20)
	fail(t, exitFailed, "quiet:0; node 3 has a full disk", "", "cluster", "can-stop", "2")
	succeed(t, "", "cluster", "can-stop", "3", "--strict")
	want(t, fanfold(t, "", "cluster", "status").stdout, "not ready: without node 1 or 2, partitions of quiet")
	s.Lock()
	s.nodes[2].free = 100 << 20
	s.Unlock()
	succeed(t, "", "cluster", "can-stop", "2", "--strict") // it may need a restart with a larger disk
	fail(t, exitFailed, "1 partition would depend on slow nodes, or on full or failed disks", "", "cluster", "can-stop", "1", "--strict")
	s.Lock()
	s.nodes[2].free = 1 << 30
	s.Unlock()
	free(1 << 30) // 99 % full, and it still takes records
	succeed(t, "", "cluster", "can-stop", "2", "--strict")
}

// The scripted brokers report no findings, like those of Fanfold 0.5.
func TestFailedDiskOfAnotherNode(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.topic("quiet", 1<<20, []int32{1, 2, 3})
	s.Lock()
	s.nodes[3].silent = true
	s.Unlock()
	fail(t, exitFailed, "node 3 has a problem (its disk: ", "", "cluster", "can-stop", "2")
	succeed(t, "", "cluster", "can-stop", "3", "--strict")
}

func TestSlowNode(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.topic("orders", 1<<20, []int32{1, 2, 3})
	s.Lock()
	s.nodes[3].slow = true
	s.Unlock()
	r := fanfold(t, "", "cluster", "status")
	want(t, r.stderr, "1 problem")
	want(t, r.stdout, "takes a second or more to respond to the other nodes", "without node 1 or 2, the metadata and partitions of orders would wait")
	fail(t, exitFailed, "node 3 responds slowly", "", "cluster", "can-stop", "1")
	succeed(t, "", "cluster", "can-stop", "3", "--strict")

	s.Lock()
	s.nodes[2].slow = true
	s.Unlock()
	succeed(t, "", "cluster", "can-stop", "2") // it may need a restart with more CPU
}

func TestForgottenRack(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.Lock()
	s.nodes[1].rack = "a"
	s.nodes[2].rack = "b"
	s.Unlock()
	want(t, succeed(t, "", "cluster", "status"), "risks       1\n", "node 3 is without a rack, unlike the other nodes")
}

func TestNodeWithoutSeeds(t *testing.T) {
	t.Parallel()
	s := newScripted(t, 3)
	s.Lock()
	s.nodes[1].noSeeds = true
	s.Unlock()
	want(t, succeed(t, "", "cluster", "status"), "node 1 has no seeds")
}
