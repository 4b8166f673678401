package election

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/internal/detector"
)

// TestElectorFresh: the first founder of a new group leads it, as soon as it is there.
func TestElectorFresh(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	voters := []int32{2, 3, 1}
	w.groups = []codec.GroupID{testGroup(1)}
	for i, node := range []int32{1, 3, 2} { // the best is the last to open
		w.after(time.Duration(i)*freshPause/4, func() { w.nodes[node].open(testGroup(1), voters, 1) })
	}
	took := w.awaitLeaders(2 * freshPause)
	if l := w.leader(testGroup(1)); l != 2 || len(w.stands) != 1 || took > freshPause/2+100*time.Millisecond {
		t.Errorf("after %s node %d leads; stood: %+v", took, l, w.stands)
	}
}

// Where the first founder does not come, the next one leads.
func TestElectorFreshWithoutFirst(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.groups = []codec.GroupID{testGroup(1)}
	for _, node := range []int32{1, 3} {
		w.nodes[node].open(testGroup(1), []int32{2, 3, 1}, 1)
	}
	took := w.awaitLeaders(2 * freshPause)
	if l := w.leader(testGroup(1)); l != 3 || len(w.stands) != 1 || took > freshPause+100*time.Millisecond {
		t.Errorf("after %s node %d leads; stood: %+v", took, l, w.stands)
	}
}

// Survivors notice at different times, and agree on who stands.
func TestElectorKill(t *testing.T) {
	for _, c := range []struct {
		name                 string
		nodes, replicas, die int
		spread               time.Duration
	}{
		{"of three", 3, 3, 1, 60 * time.Millisecond},
		{"of five", 5, 5, 1, 60 * time.Millisecond},
		{"two of five", 5, 5, 2, 20 * time.Millisecond},
		{"some of seven", 7, 3, 1, 60 * time.Millisecond},
		{"noticed at once", 3, 3, 1, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			for seed := range uint64(20) {
				w := newElectionWorld(t, seed, c.nodes)
				w.form(20, c.replicas)
				// Followers have more or less of what the leader had.
				for _, id := range w.groups {
					for _, n := range w.nodes {
						if r := n.replicas[id]; r != nil && r.leads == 0 && w.rng.IntN(2) == 0 {
							r.last += uint64(w.rng.IntN(3))
						}
					}
				}
				for id := range c.die {
					w.kill(int32(id+1), 400*time.Millisecond, c.spread)
				}
				if took := w.awaitLeaders(2 * time.Second); took > 600*time.Millisecond {
					t.Errorf("seed %d: it took %s; stood: %+v", seed, took, w.stands)
				}
				stood := map[codec.GroupID]int{}
				for _, s := range w.stands {
					if stood[s.group]++; stood[s.group] > 1 {
						t.Errorf("seed %d: %+v", seed, w.stands)
					}
					if s.cause != string(causeSuspected) {
						t.Errorf("seed %d: %+v", seed, s)
					}
				}
			}
		})
	}
}

// Where the best replica cannot be elected, the next one is.
func TestElectorNextStands(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(1, 3)
	id := w.groups[0]
	best := w.nodes[2].replicas[id]
	best.deaf = true
	w.kill(1, 400*time.Millisecond, 20*time.Millisecond)
	took := w.awaitLeaders(2 * time.Second)
	if l := w.leader(id); l != 3 || took > 700*time.Millisecond {
		t.Errorf("after %s node %d leads; stood: %+v", took, l, w.stands)
	}
}

// A lagging replica whose stand is in vain does not keep the better one away.
func TestElectorAfterSplit(t *testing.T) {
	for seed := range uint64(20) {
		w := newElectionWorld(t, seed, 3)
		w.form(1, 3)
		id := w.groups[0]
		w.nodes[2].replicas[id].last += 5
		w.kill(1, 400*time.Millisecond, 20*time.Millisecond)
		w.after(405*time.Millisecond, func() { w.nodes[3].replicas[id].Stand(0, "too early") })
		if took := w.awaitLeaders(2 * time.Second); took > 900*time.Millisecond || w.leader(id) != 2 {
			t.Errorf("seed %d: after %s node %d leads; stood: %+v", seed, took, w.leader(id), w.stands)
		}
	}
}

// Where votes take longer than a turn, replicas leave each other more and more time, instead
// of taking the votes from each other.
func TestElectorSlowDisks(t *testing.T) {
	const runs = 50
	var took time.Duration
	stood := 0
	for seed := range uint64(runs) {
		w := newElectionWorld(t, seed, 5)
		w.form(1, 5)
		w.disk = time.Second
		w.kill(1, 400*time.Millisecond, 60*time.Millisecond)
		took += w.awaitLeaders(time.Minute)
		stood += len(w.stands)
	}
	if took > runs*3300*time.Millisecond || stood > runs*7 {
		t.Errorf("elections took %s and %.1f attempts on average", took/runs, float64(stood)/runs)
	}
}

func TestElectorResign(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(30, 3)
	began := w.now
	n := w.nodes[1]
	n.do(func() {
		n.e.Retiring = true
		for _, s := range n.e.Seats {
			n.e.Resign(s, w.time())
		}
	})
	led := 0
	for _, id := range w.groups {
		if n.replicas[id].gaveUp != 0 {
			led++
		}
	}
	if led != 10 {
		t.Errorf("%d groups were given up, want 10", led)
	}
	for slices.ContainsFunc(w.groups, func(id codec.GroupID) bool { return w.leader(id) < 0 || w.leader(id) == 1 }) {
		if w.run(time.Millisecond); w.now-began > time.Second {
			t.Fatalf("stood: %+v", w.stands)
		}
	}
	if took := w.now - began; took > 100*time.Millisecond || len(w.stands) != led {
		t.Errorf("it took %s; stood: %+v", took, w.stands)
	}
}

// A leader that stops leading without a successor says so: its node lives.
func TestElectorReplicaFails(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(1, 3)
	r := w.nodes[1].replicas[w.groups[0]]
	r.gone, r.leads = true, 0
	r.changed()
	if took := w.awaitLeaders(time.Second); took > 100*time.Millisecond || w.leader(w.groups[0]) != 2 || len(w.stands) != 1 {
		t.Errorf("it took %s; stood: %+v", took, w.stands)
	}
}

// A voter has missed that its leader left the group, and that leader's node is running. A newer log tells it.
func TestElectorForgetsALeaderThatLeft(t *testing.T) {
	w := newElectionWorld(t, 1, 4)
	id, voters := testGroup(50), []int32{1, 2, 3}
	w.groups = append(w.groups, id)
	stale := w.nodes[1].open(id, voters, 5)
	stale.leader = 4
	stale.changed()
	w.nodes[2].reopen(&worldReplica{id: id, voters: voters, term: 2, lastTerm: 2, last: 9})
	w.awaitLeaders(10 * time.Second)
	if leader := w.leader(id); leader != 2 {
		t.Errorf("node %d leads; stood: %+v", leader, w.stands)
	}
}

// While a leader's disk hangs others take over, and it does not stand again.
func TestElectorDiskHangs(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(1, 3)
	n := w.nodes[1]
	n.replicas[w.groups[0]].stuck = true
	n.do(func() { n.e.Watch(w.time()) })
	w.run(10 * time.Millisecond)
	if took := w.awaitLeaders(time.Second); took > 100*time.Millisecond || w.leader(w.groups[0]) != 2 || len(w.stands) != 1 {
		t.Errorf("it took %s; stood: %+v", took, w.stands)
	}
}

// Where nobody can take over, a leader that has given up leads again in another
// term once it can.
func TestElectorTakesBack(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(1, 3)
	id := w.groups[0]
	n := w.nodes[1]
	r := n.replicas[id]
	r.last += 3
	w.kill(3, 400*time.Millisecond, 0)
	w.run(time.Second)
	r.stuck = true
	n.do(func() { n.e.Watch(w.time()) })
	w.run(2 * time.Second)
	if l := w.leader(id); l == 2 {
		t.Fatalf("node %d leads without a majority", l)
	}
	term := r.term
	r.stuck = false
	w.run(2 * time.Second)
	if l := w.leader(id); l != 1 || r.leads <= term {
		t.Errorf("node %d leads in term %d, before it was %d", l, r.leads, term)
	}
}

// A process that is started again within the time of suspicion leads no more.
func TestElectorRestart(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(9, 3)
	old := w.nodes[1]
	old.dead = true
	began := w.now
	w.after(200*time.Millisecond, func() {
		n := w.boot(1)
		n.bound = w.now + 300*time.Millisecond
		for _, id := range w.groups {
			n.reopen(old.replicas[id])
			for _, other := range w.nodes {
				if r := other.replicas[id]; other != n && r.leads != 0 {
					r.announce()
				}
			}
		}
		for _, id := range []int32{2, 3} {
			w.after(time.Millisecond, func() { w.nodes[id].suspect(1, detector.Restarted) })
		}
	})
	w.run(250 * time.Millisecond)
	w.awaitLeaders(time.Second)
	if took := w.now - began; took > 350*time.Millisecond || len(w.stands) != 3 {
		t.Errorf("it took %s; stood: %+v", took, w.stands)
	}
}

// A leader is back before anybody has missed it. It is the preferred voter, but must not stand yet.
func TestElectorDoesNotWaitForRestartedLeader(t *testing.T) {
	for name, c := range map[string]struct {
		third  bool // the third node runs
		within time.Duration
		leader int32
	}{
		"the others are a majority": {true, answerWait, 2},
		"they need its vote":        {false, 400 * time.Millisecond, 1},
	} {
		t.Run(name, func(t *testing.T) {
			w := newElectionWorld(t, 1, 3)
			w.form(1, 3)
			id, old := w.groups[0], w.nodes[1]
			old.dead = true
			n := w.boot(1)
			n.bound = w.now + 300*time.Millisecond
			if !c.third {
				w.kill(3, 0, 0)
			}
			n.reopen(old.replicas[id])
			w.nodes[2].suspect(1, detector.Restarted)
			w.nodes[3].suspect(1, detector.Restarted)
			w.awaitLeaders(c.within)
			w.run(time.Second)
			if w.leader(id) != c.leader || len(w.stands) != 1 {
				t.Errorf("node %d leads; stood: %+v", w.leader(id), w.stands)
			}
		})
	}
}

// All nodes start again, one after the other: as soon as a majority is there,
// groups have leaders; who comes later disturbs nobody.
func TestElectorAllRestart(t *testing.T) {
	for seed := range uint64(10) {
		w := newElectionWorld(t, seed, 3)
		for id := range 30 {
			w.groups = append(w.groups, testGroup(id+1))
		}
		for i, node := range []int32{1, 2, 3} {
			n := w.nodes[node]
			for other := range w.nodes {
				n.suspects[other] = other > node
			}
			w.after(time.Duration(i)*500*time.Millisecond, func() {
				for _, id := range w.groups {
					n.open(id, []int32{1, 2, 3}, 5+uint64(w.rng.IntN(2)))
				}
				for _, other := range w.nodes {
					if other.id < node {
						other.suspect(node, detector.Trusted)
					}
				}
			})
		}
		w.run(501 * time.Millisecond)
		for w.now < 700*time.Millisecond {
			w.run(time.Millisecond)
			if !slices.ContainsFunc(w.groups, func(id codec.GroupID) bool { return w.leader(id) < 0 }) {
				break
			}
		}
		if w.now > 600*time.Millisecond {
			t.Errorf("seed %d: leaders at %s", seed, w.now)
		}
		w.run(time.Second)
		if len(w.stands) != len(w.groups) {
			t.Errorf("seed %d: %d stood for %d groups", seed, len(w.stands), len(w.groups))
		}
	}
}

// One follower that hears nothing of the leader makes no election.
func TestElectorBridge(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(1, 3)
	w.cut[[2]int32{1, 2}], w.cut[[2]int32{2, 1}] = true, true
	w.nodes[1].suspect(2, detector.Suspected)
	w.nodes[2].suspect(1, detector.Suspected)
	w.run(time.Minute)
	if len(w.stands) > 0 {
		t.Errorf("stood: %+v", w.stands)
	}
	// When the third suspects the leader too, one stands.
	w.nodes[3].suspect(1, detector.Suspected)
	w.run(time.Second)
	if r := w.nodes[2].replicas[w.groups[0]]; len(w.stands) != 1 || r.leads == 0 {
		t.Errorf("stood: %+v", w.stands)
	}
}

// Who once said that it stands is waited for from then on, however often others are
// heard meanwhile.
func TestElectorWaitsForAnother(t *testing.T) {
	w := newElectionWorld(t, 1, 1)
	id := testGroup(1)
	w.nodes[1].open(id, []int32{1, 2, 3}, 10)
	says := func(node int32, flags reportFlags) {
		r := Report{Group: id, Flags: flags | ReportHere | ReportLeaderless, Term: 1, lastTerm: 1, last: 5}
		w.nodes[1].do(func() { w.nodes[1].e.Survey(node, Survey{Reports: []Report{r}}, w.time()) })
	}
	says(3, reportStands)
	for len(w.stands) == 0 && w.now < time.Second {
		says(2, 0)
		w.run(10 * time.Millisecond)
	}
	if w.now < turnPause*7/8 || w.now > turnPause+2*answerWait {
		t.Errorf("it stands after %s", w.now)
	}
}

// A node that is alone stands for nothing, but for groups that it alone is of.
func TestElectorAlone(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(3, 3)
	lone := testGroup(50)
	w.nodes[1].open(lone, []int32{1}, 4)
	w.nodes[1].suspect(2, detector.Suspected)
	w.nodes[1].suspect(3, detector.Suspected)
	w.run(time.Minute)
	if len(w.stands) != 1 || w.stands[0].group != lone {
		t.Errorf("stood: %+v", w.stands)
	}
}

// That groups have had no leader for long is told once a minute, with what is known.
func TestElectorTellsOfMissingLeaders(t *testing.T) {
	w := newElectionWorld(t, 1, 3)
	w.form(2, 3)
	w.kill(1, 400*time.Millisecond, 0)
	w.kill(2, 400*time.Millisecond, 0)
	e := w.nodes[3].e
	for _, step := range []struct {
		after time.Duration
		count int
	}{{leaderlessWarning / 2, 0}, {leaderlessWarning, 2}, {warningPause / 2, 0}, {warningPause, 2}} {
		w.run(step.after)
		count, such := e.Leaderless(w.time())
		if count != step.count || count > 0 && !strings.Contains(such, "; the state of the replica on node 2 is unknown") {
			t.Errorf("after another %v %d groups are told of, not %d: %s", step.after, count, step.count, such)
		}
	}
}

// Replicas without a vote, empty ones and those of a node that stops do not
// stand, and nobody waits for them.
func TestElectorMayNotStand(t *testing.T) {
	w := newElectionWorld(t, 1, 4)
	w.form(1, 3) // on 1, 2 and 3
	id := w.groups[0]
	w.nodes[4].open(id, []int32{1, 2, 3}, 100)
	w.nodes[2].replicas[id].last += 10
	w.nodes[2].e.Retiring = true
	w.nodes[3].replicas[id].last += 10
	w.kill(1, 400*time.Millisecond, 0)
	if took := w.awaitLeaders(time.Second); w.leader(id) != 3 || took > 500*time.Millisecond {
		t.Errorf("after %s node %d leads; stood: %+v", took, w.leader(id), w.stands)
	}
}

// A replica whose node still opens others stands behind those that have as much,
// unless all nodes do.
func TestElectorOpening(t *testing.T) {
	for name, c := range map[string]struct {
		opening []int32
		ahead   uint64
		leads   int32
	}{
		"one":            {[]int32{2}, 0, 3},
		"one, with more": {[]int32{2}, 1, 2},
		"all":            {[]int32{2, 3}, 0, 2},
	} {
		t.Run(name, func(t *testing.T) {
			w := newElectionWorld(t, 1, 3)
			w.form(1, 3)
			id := w.groups[0]
			for _, node := range c.opening {
				w.nodes[node].e.Opening = true
			}
			w.nodes[2].replicas[id].last += c.ahead
			w.kill(1, 400*time.Millisecond, 0)
			if took := w.awaitLeaders(time.Second); w.leader(id) != c.leads || len(w.stands) != 1 || took > 500*time.Millisecond {
				t.Errorf("after %s node %d leads; stood: %+v", took, w.leader(id), w.stands)
			}
		})
	}
}

// Many groups lose their leader at once: each node sends few frames, and no
// group is disturbed by the wait of others.
func TestElectorMany(t *testing.T) {
	w := newElectionWorld(t, 3, 3)
	w.form(600, 3)
	w.kill(1, 400*time.Millisecond, 50*time.Millisecond)
	took := w.awaitLeaders(5 * time.Second)
	if len(w.stands) != 200 {
		t.Errorf("%d stood for 200 groups", len(w.stands))
	}
	if took > 800*time.Millisecond {
		t.Errorf("it took %s", took)
	}
}

func TestElectionFrames(t *testing.T) {
	r := Report{Group: testGroup(3), Flags: ReportHere | reportLeads, Term: 7, lastTerm: 6, last: 5}
	s, err := DecodeSurvey(Survey{true, []Report{r, {}}}.Encode())
	if err != nil || !s.Asks || len(s.Reports) != 2 || s.Reports[0] != r {
		t.Errorf("%+v, %v", s, err)
	}
	list := []Resigned{{testGroup(1), 4}, {testGroup(2), 9}}
	if got, err := DecodeResigned(EncodeResigned(list)); err != nil || !slices.Equal(got, list) {
		t.Errorf("%+v, %v", got, err)
	}
}

// FuzzElectionFrames: whatever peers send, it is understood or refused.
func FuzzElectionFrames(f *testing.F) {
	f.Add(Survey{true, []Report{{Group: testGroup(1), last: 3}}}.Encode())
	f.Add(EncodeResigned([]Resigned{{testGroup(1), 4}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s, err := DecodeSurvey(b); err == nil && len(s.Encode()) != len(b) {
			t.Errorf("survey of %d bytes from %d", len(s.Encode()), len(b))
		}
		if list, err := DecodeResigned(b); err == nil && string(EncodeResigned(list)) != string(b) {
			t.Errorf("resigned %v from %x", list, b)
		}
	})
}
