//go:build ci

package replication

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/wait"
)

// viewOf returns what node 1 sees as the leader. Each word is a node, from 1 on: its rack or "-", then "*" if it
// votes, "!" if it drains, "~" if it lags, "?" if it has been silent for seconds, and "x" if for an hour.
func viewOf(nodes string) memberView {
	v := memberView{
		self: "1", members: map[raft.ServerID]wantedMember{}, state: map[raft.ServerID]memberState{},
		replaceAfter: defaultReplaceAfter,
	}
	for i, word := range strings.Fields(nodes) {
		id := raft.ServerID(fmt.Sprint(i + 1))
		server := raft.Server{ID: id, Address: raft.ServerAddress(id), Suffrage: raft.Nonvoter}
		if strings.Contains(word, "*") {
			server.Suffrage = raft.Voter
		}
		state := memberState{caughtUp: !strings.Contains(word, "~")}
		switch {
		case strings.Contains(word, "?"):
			state.silent = 10 * time.Second
		case strings.Contains(word, "x"):
			state.silent = time.Hour
		}
		v.servers = append(v.servers, server)
		v.state[id] = state
		v.members[id] = wantedMember{server.Address, strings.Trim(word[:1], "-"), strings.Contains(word, "!")}
	}
	return v
}

func TestVotesMove(t *testing.T) {
	for _, c := range []struct{ name, nodes, steps string }{
		{"3+3+3", "a* a* a* b* b* b c c c", "promote 7, demote 3"},
		{"all votes in one rack", "a* a* a* a* a* b b c", "promote 6, demote 3, promote 7, demote 4, promote 8, demote 5"},
		{"3+1+1", "a* a* a* b* c*", "demote 2, demote 3"},
		{"4+1+1", "a* a* a* a* b* c", "demote 2, demote 3, promote 6, demote 4"},
		{"2+1+1", "a* a* b* c", "promote 4, demote 2"},
		{"3+1+1 becomes 3+2+1", "a* a a b* c* b", "promote 2, promote 6"},
		{"spread already", "a* a a* b b* c* c*", ""},
		{"two racks", "a* a* a* a* a* b b", ""},
		{"no racks", "-* -* -* -* -* - -", ""},
		{"a node without a rack stands alone", "a* a* a* -* -* -", "promote 6, demote 3"},
		{"the third rack lags", "a* a* a* b* b* c~", ""},
		{"the third rack is silent", "a* a* a* b* b* c?", ""},
		{"a voter that stays restarts", "a* a* a* b*? c*", ""},
		{"a voter that stays lags", "a* a* a* b*~ b* c", ""},
		{"one of three spread voters restarts", "a* a a b*? c*", ""},
		{"a rack restarts", "a* a* a b* b* b c*? c? c?", ""},
		{"a rack is gone", "a* a* a b* b* b c*x cx cx", "demote 7, promote 3"},
		{"a voter is replaced within the spread", "a* a* a b* b* b c*x c c", "demote 7, promote 8"},
		{"five cannot be spread without one that is gone", "a* a* a b* b*x c*", "demote 5, demote 2"},
		{"nobody can replace one that is gone", "-* -* -* -* -*x", ""},
		{"a voter drains", "a* a* a b*! b* b c*", "promote 6, demote 4"},
		{"the only node of a rack drains", "a* a b* c*!", ""},
		{"the leader drains", "a*! b* c* a", "hand over 2, promote 4, demote 1"},
		{"the only voter drains", "a*! b", "promote 2, hand over 2, demote 1"},
		{"one other node is ready", "a* b c~", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := viewOf(c.nodes)
			var steps []string
			for s := nextMemberStep(v); s.kind != memberNone && len(steps) < 20; s = nextMemberStep(v) {
				steps = append(steps, fmt.Sprint(s.kind, " ", s.id))
				v.take(s)
			}
			if got := strings.Join(steps, ", "); got != c.steps {
				t.Errorf("%s: the steps are %q, want %q", c.nodes, got, c.steps)
			}
		})
	}
}

// Nodes get racks, a rack is away for long and comes back, and the leader drains. No proposal waits for a move.
func TestMetadataVotersFollowRacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMetaCluster(t, 6)
		c.replaceAfter = 10 * time.Second
		c.found()
		proposals := 0
		propose := func(command string) {
			began := time.Now()
			if _, err := c.nodes[2].group.Propose(t.Context(), []byte(command)); err != nil || time.Since(began) > 300*time.Millisecond {
				t.Fatalf("%q takes %v: %v", command, time.Since(began), err)
			}
		}
		voters := func() []int32 { return slices.Sorted(slices.Values(c.nodes[2].group.voterNodes())) }
		await := func(want ...int32) {
			t.Helper()
			c.await(fmt.Sprint("the voters are ", want), func() bool {
				proposals++
				propose(fmt.Sprint("command ", proposals))
				return slices.Equal(voters(), want)
			})
			wait.For(t.Context(), 2*time.Second)
			if !slices.Equal(voters(), want) {
				t.Fatalf("the voters were %v, and are %v now", want, voters())
			}
		}
		for i, rack := range "aaaabc" {
			propose(fmt.Sprintf("+%d/0/%c", i+1, rack))
		}
		await(1, 5, 6)
		c.nodes[6].kill()
		await(1, 2, 3, 4, 5)
		c.nodes[6].start(false)
		await(1, 5, 6)
		for _, id := range []int{4, 3, 1} { // otherwise the first that is ready would get the vote
			propose(fmt.Sprintf("+%d/0/a!", id))
		}
		await(2, 5, 6)
		c.check()
	})
}
