//go:build ci

package replication

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/detector"
)

// confirm asks a node whether it leads a group, and waits for the answer.
func (p *clusterNode) confirm(id GroupID) bool {
	got := make(chan bool, 1)
	p.node.Confirm([]GroupID{id}, func(leads []bool) { got <- leads[0] })
	return <-got
}

// A leader whose machine was paused, and its clock with it, does not know that another one
// has led since. It says nothing of what it knew, from its first moment on.
func TestClusterPausedLeader(t *testing.T) {
	for _, wakes := range []string{"with what was sent to it", "before anything arrives"} {
		t.Run(wakes, func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *testCluster) {
				id := c.oneGroup(3)
				trusted := false
				for range 10 {
					old := c.leader(id)
					c.put(id)
					time.Sleep(2 * time.Second)
					p := c.nodes[old]
					if !p.confirm(id) {
						t.Fatal("the leader does not know that it leads")
					}
					c.net.Pause(p.host)
					c.awaitLeaders(3*time.Second, old)
					c.put(id)
					if wakes == "with what was sent to it" {
						c.net.Thaw(p.host)
					}
					synctest.Wait()
					trusted = trusted || p.node.HasMajority(id)
					for range 100 {
						if p.confirm(id) || p.node.LeadsAlone(id) {
							t.Fatal("another leader has acknowledged a write, and the one that was paused leads")
						}
						time.Sleep(100 * time.Microsecond)
					}
					c.net.Thaw(p.host)
					c.awaitSynced(10 * time.Second)
				}
				if !trusted {
					t.Error("by its clock the leader never had its majority: this test shows nothing")
				}
			})
		})
	}
}

// One round of heartbeats is for all groups and all questions that came before it left.
func TestClusterConfirmsTogether(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		const groups, questions = 30, 1000
		c.addGroups(groups, 3)
		c.startAll()
		c.awaitLeaders(time.Second, -1)
		time.Sleep(time.Second)
		p := c.nodes[1]
		var ids []GroupID
		led := 0
		for _, g := range c.groups {
			ids = append(ids, g.id)
			if c.leader(g.id) == p.id {
				led++
			}
		}
		began := time.Now()
		answers := make(chan []bool, questions)
		for range questions {
			p.node.Confirm(ids, func(leads []bool) { answers <- leads })
		}
		for range questions {
			sure := 0
			for i, leads := range <-answers {
				if leads != (c.leader(ids[i]) == p.id) {
					t.Fatalf("%v: the answer is %v", ids[i], leads)
				} else if leads {
					sure++
				}
			}
			if sure != led || led == 0 {
				t.Fatalf("it leads %d groups, and is sure of %d", led, sure)
			}
		}
		if took := time.Since(began); took > 5*time.Millisecond {
			t.Errorf("it took %v: many rounds", took)
		}
	})
}

// A node whose followers are silent is told so, and does not wait for ever.
func TestClusterConfirmsNothingAlone(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		time.Sleep(time.Second)
		leader := c.leader(id)
		for node, p := range c.nodes {
			if node != leader {
				c.net.Freeze(p.host)
			}
		}
		for _, most := range []time.Duration{detector.SuspectAfter + 2*detector.Interval, 0} {
			began := time.Now()
			if c.nodes[leader].confirm(id) {
				t.Error("nobody has answered, and it leads")
			}
			if took := time.Since(began); took > most {
				t.Errorf("it took %v, more than %v", took, most)
			}
		}
	})
}

// What a replica answered says nothing of the one that took its place on its node.
func TestFollowedByAReplacedReplica(t *testing.T) {
	tr := newTransport(nil, GroupID{}, "1-1", nil, nil, time.Time{}, nil)
	defer tr.Close()
	tr.confirm("2-1", 7, asking{time.Now(), 3})
	if era := tr.followed(2, 7); era != 3 {
		t.Errorf("it followed in era %d, want 3", era)
	}
	tr.members([]raft.Server{{ID: "1-1"}, {ID: "2-2"}})
	if era := tr.followed(2, 7); era != 0 {
		t.Errorf("the next one, which was not asked, followed in era %d", era)
	}
}

// A node that was not watched for a while may have been voted against meanwhile: it is
// told as much as if it had been suspected.
func TestDoubtsOutliveWatching(t *testing.T) {
	l := newLiveness(time.Now)
	suspicions := func() uint32 {
		return l.beats(time.Now(), func(int32) bool { return true })[2].suspicions
	}
	l.watch([]int32{2}, time.Now())
	before := suspicions()
	l.watch(nil, time.Now())
	l.watch([]int32{2}, time.Now())
	if suspicions() == before {
		t.Error("nothing tells that it was not watched")
	}
}

// What a node's replicas answered before it was forgotten says nothing when it is watched again.
func TestErasOutliveWatching(t *testing.T) {
	l := newLiveness(time.Now)
	answer := func() uint64 {
		l.watch([]int32{2}, time.Now())
		h := l.beats(time.Now(), func(int32) bool { return true })[2]
		l.received(2, 7, heartbeat{answer: true, sent: h.sent}, time.Now())
		return l.state(2).era
	}
	before := answer()
	l.watch(nil, time.Now())
	if after := answer(); before == 0 || after <= before {
		t.Errorf("era %d comes after era %d", after, before)
	}
}
