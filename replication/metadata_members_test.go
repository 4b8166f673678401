//go:build ci

package replication

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func TestVotersFor(t *testing.T) {
	for nodes, want := range []int{1, 1, 1, 3, 3, 5, 5, 5, 5} {
		if got := votersFor(nodes); got != want {
			t.Errorf("%d nodes have %d voters, want %d", nodes, got, want)
		}
	}
}

// randomView is a leader's view of up to nine nodes, of which it leads a majority.
func randomView(rng *rand.Rand) memberView {
	v := memberView{
		self: "1", members: map[raft.ServerID]wantedMember{}, state: map[raft.ServerID]memberState{},
		replaceAfter: time.Minute,
	}
	add := func(id raft.ServerID, suffrage raft.ServerSuffrage) {
		v.servers = append(v.servers, raft.Server{ID: id, Address: raft.ServerAddress(id + "@a"), Suffrage: suffrage})
	}
	add("1", raft.Voter)
	racks := [][]string{{""}, {"a", "b"}, {"a", "b", "c"}, {"a", "a", "a", "b", "c", ""}}[rng.IntN(4)]
	member := func(address raft.ServerID) wantedMember {
		return wantedMember{raft.ServerAddress(address), racks[rng.IntN(len(racks))], rng.IntN(8) == 0}
	}
	v.members["1"] = member("1@a")
	if rng.IntN(5) == 0 {
		delete(v.members, "1")
	}
	for n := 2; n <= 9; n++ {
		id := raft.ServerID(fmt.Sprint(n))
		v.state[id] = memberState{
			silent:   []time.Duration{0, time.Second, 10 * time.Second, time.Hour}[rng.IntN(4)],
			caughtUp: rng.IntN(3) > 0,
		}
		if rng.IntN(3) > 0 {
			v.members[id] = member(id + "@a")
			if rng.IntN(6) == 0 {
				v.members[id] = member(id + "@b")
			}
		}
		if rng.IntN(2) == 0 {
			add(id, raft.ServerSuffrage(rng.IntN(2))) // voter or not
		}
	}
	return v
}

// take applies a step as raft would.
func (v *memberView) take(s memberStep) {
	i := slices.IndexFunc(v.servers, func(have raft.Server) bool { return have.ID == s.id })
	switch s.kind {
	case memberAdd:
		if i >= 0 {
			v.servers[i].Address = s.address
		} else {
			v.servers = append(v.servers, raft.Server{ID: s.id, Address: s.address, Suffrage: raft.Nonvoter})
		}
	case memberPromote:
		v.servers[i].Suffrage = raft.Voter
	case memberDemote:
		v.servers[i].Suffrage = raft.Nonvoter
	case memberHandOver:
		v.state[v.self] = memberState{caughtUp: true}
		v.self = s.id
	case memberRemove:
		v.servers = slices.Delete(v.servers, i, i+1)
	}
}

// From every state a leader's steps come to an end, at none of them those that
// live are less than a majority, and in the end the configuration is what it
// should be, as far as enough nodes live.
func TestNextMemberStep(t *testing.T) {
	seed := longtest.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 0))
	for range 5_000 {
		v := randomView(rng)
		if !v.outlives("") {
			continue // it would not lead
		}
		first := fmt.Sprintf("seed %d: %+v", seed, v)
		var steps []memberStep
		for {
			s := nextMemberStep(v)
			if s.kind == memberNone {
				break
			}
			steps = append(steps, s)
			if len(steps) > 60 {
				t.Fatalf("%s\ndoes not end: %v", first, steps)
			}
			if (s.kind == memberPromote || s.kind == memberHandOver) && !v.ready(s.id) {
				t.Fatalf("%s\nrelies on one that is not ready: %v", first, steps)
			}
			if (s.kind == memberDemote || s.kind == memberRemove) && s.id == v.self {
				t.Fatalf("%s\ntakes the leader's vote: %v", first, steps)
			}
			v.take(s)
			if !v.outlives("") {
				t.Fatalf("%s\nhas no majority after %v", first, steps)
			}
		}
		checkSettled(t, first, v, steps)
	}
}

func (v *memberView) voters() []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range v.servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	slices.SortFunc(ids, byNode)
	return ids
}

// votersAreWell reports whether each voter is ready, or has been silent for long enough to be replaced.
func (v *memberView) votersAreWell() bool {
	return !slices.ContainsFunc(v.voters(), func(id raft.ServerID) bool { return !v.ready(id) && v.state[id].silent < v.replaceAfter })
}

// survivesAnyRack fails each voter in turn, together with its rack.
func (v *memberView) survivesAnyRack(voters []raft.ServerID) bool {
	for _, failed := range voters {
		rack, left := v.members[failed].rack, 0
		for _, id := range voters {
			if v.lives(id) && id != failed && (rack == "" || v.members[id].rack != rack) {
				left++
			}
		}
		if 2*left <= len(voters) {
			return false
		}
	}
	return true
}

// bestSafeCount tries all sets of three and five ready members. It returns the size of the largest that survives any rack, or 0.
func (v *memberView) bestSafeCount() int {
	ready := slices.DeleteFunc(v.sortedMembers(), func(id raft.ServerID) bool { return !v.ready(id) })
	best := 0
	for set := range 1 << len(ready) {
		var voters []raft.ServerID
		for i, id := range ready {
			if set>>i&1 == 1 {
				voters = append(voters, id)
			}
		}
		if (len(voters) == 3 || len(voters) == 5) && v.survivesAnyRack(voters) {
			best = max(best, len(voters))
		}
	}
	return best
}

func checkSettled(t *testing.T, first string, v memberView, steps []memberStep) {
	t.Helper()
	if len(v.members) == 0 {
		return
	}
	voters, ready := 0, 0
	for _, s := range v.servers {
		m, member := v.members[s.ID]
		if s.ID != v.self && (!member || m.address != s.Address) {
			t.Fatalf("%s\nends with the server %v after %v", first, s, steps)
		}
		switch {
		case s.Suffrage == raft.Voter && member:
			voters++
		case member && v.ready(s.ID):
			ready++
		}
	}
	for id := range v.members {
		if id != v.self && !slices.ContainsFunc(v.servers, func(s raft.Server) bool { return s.ID == id }) {
			t.Fatalf("%s\nends without %s after %v", first, id, steps)
		}
	}
	if !v.votersAreWell() {
		return // the rest may wait for them
	}
	can := v.bestSafeCount()
	if can > 0 && !v.survivesAnyRack(v.voters()) {
		t.Fatalf("%s\nends with the voters %v, although %d others survive any rack, after %v", first, v.voters(), can, steps)
	}
	want := votersFor(len(v.members))
	if can == fewestSafeVoters && voters == can {
		return
	}
	if voters > want || voters < want && ready > 1 || voters < want && voters%2 == 0 && ready > 0 {
		t.Fatalf("%s\nends with %d voters of %d, and %d that are ready, after %v", first, voters, want, ready, steps)
	}
}
