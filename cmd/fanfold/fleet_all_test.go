//go:build processes && unix

package main

import (
	"syscall"
	"testing"
)

// faultsBetweenChanges are after how many faults a node is taken out of the
// cluster, and comes back.
const faultsBetweenChanges = 40

// TestAllFaultsTogetherLoseNothing kills, stops and cuts apart the nodes of a
// larger cluster, and lets their disks be full, hang and fail where disks of
// their own can be made, while replicas move and nodes are taken out and come
// back; it checks the history of many clients, and that groups go on and none of
// their commits goes back. bench/README.md has a long run of it.
func TestAllFaultsTogetherLoseNothing(t *testing.T) {
	t.Parallel()
	kills, seed := clusterKills(t, 0)
	f := newFleet(t, 5, append(groupArgs, "--set", "log.retention.check.interval.ms=100")...)
	w := f.wireByProxies()
	disks := f.diskKinds()
	f.start()
	// A relaxed topic may lose what a failing disk had not synced.
	l := newLoad(t, f.target(), seed, plainTopic, rollsTopic, trimmedTopic, pulseTopic)
	l.pace = 20
	l.begin()
	l.newPulse()
	g := newGroupLoad(t, f.target(), seed, f.wait)
	g.begin()
	g.awaitProgress("at first")
	c := newChaos(f, seed)
	c.wiring, c.impatient = w, true
	c.topics = append(c.topics, chaosTopic{"__consumer_offsets", 5}, chaosTopic{groupTopic, groupPartitions})
	c.kinds = append(append(c.kinds, partitionKinds...), disks...)
	moved := int64(0)
	for done := 0; done < kills; {
		m := l.newMover(f)
		for range min(faultsBetweenChanges, kills-done) {
			c.fault()
			done++
		}
		m.stop()
		moved += m.moved.Load()
		id := c.any()
		f.decommission(c, id)
		f.comeBack(c, id)
		g.awaitProgress("after " + c.String())
	}
	f.awaitInSync()
	g.end()
	l.end()
	l.readReplicas(f)
	t.Logf("figures: %s; replicas moved %d times", c, moved)
	t.Logf("figures: %s", g)
	l.check()
	f.checkComplaints(syscall.ENOSPC.Error(), syscall.EIO.Error(), cutOffNotice) // what disks and partitions do to nodes
}
