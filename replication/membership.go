package replication

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/election"
)

// memberTimeout is how long one change of the configuration may take before it is checked
// again.
const memberTimeout = 10 * time.Second

// movePause is how often a leader checks whether the next step of a change of replicas can
// be taken.
const movePause = 250 * time.Millisecond

// rollCallTime is how long the followers' answers count that a leader gets before it
// removes a replica.
const rollCallTime = 500 * time.Millisecond

// SetReplicas sets the replicas that the group should have, by Raft's server ids, with the
// preferred leader first. An empty list keeps the replicas that there are. The leader goes
// there step by step:
//
//   - Missing replicas are added without a vote. Each gets its vote when it has caught up.
//     A lone voter that gets two or more replicas waits until two have caught up.
//   - When all are there, the others are removed, one by one, if the remaining ones can go
//     on without them.
//   - A leader that has to go hands over first.
//
// A node works on only a few such changes at a time. SetReplicas may be called on every replica, at any time and repeatedly.
func (g *Group) SetReplicas(ids []string) {
	g.mu.Lock()
	g.mu.target = slices.Clone(ids)
	g.mu.preferred = nil
	for _, id := range ids {
		g.mu.preferred = append(g.mu.preferred, nodeOf(raft.ServerID(id)))
	}
	g.mu.Unlock()
	g.moveDue.Store(true)
	signal(g.wake)
}

// SettledAs reports whether this replica leads and the group's committed configuration has
// exactly these replicas, all with a vote.
func (g *Group) SettledAs(ids []string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.committed && g.mu.term != 0 && len(g.mu.servers) == len(ids) && nextMove(g.mu.servers, ids) == (move{})
}

// move is one step of a change of a group's replicas.
type move struct {
	kind moveKind
	id   raft.ServerID
}

type moveKind uint8

const (
	moveNone    moveKind = iota
	moveAdd              // without a vote
	movePromote          // give it a vote, once it has caught up
	moveRemove
)

// nextMove returns the next step from the replicas that exist to the wanted ones. No
// replica leaves before all wanted ones are there.
func nextMove(servers []raft.Server, target []string) move {
	if len(target) == 0 {
		return move{}
	}
	at := func(id string) int {
		return slices.IndexFunc(servers, func(s raft.Server) bool { return string(s.ID) == id })
	}
	for _, id := range target {
		if at(id) < 0 {
			// An earlier replica of the same node, which lost its files, is removed first.
			// A node must not be in the group twice, because it would count as two.
			if i := sameNode(servers, id); i >= 0 {
				return move{moveRemove, servers[i].ID}
			}
			return move{moveAdd, raft.ServerID(id)}
		}
	}
	for _, id := range target {
		if servers[at(id)].Suffrage != raft.Voter {
			return move{movePromote, raft.ServerID(id)}
		}
	}
	for _, s := range servers {
		if !slices.Contains(target, string(s.ID)) {
			return move{moveRemove, s.ID}
		}
	}
	return move{}
}

// sameNode finds an earlier replica of the node in id.
func sameNode(servers []raft.Server, id string) int {
	node := nodeOf(raft.ServerID(id))
	return slices.IndexFunc(servers, func(s raft.Server) bool { return nodeOf(s.ID) == node })
}

// silentFirst returns the servers with those first that do not follow. So of the replicas
// that have to go, these go first.
func silentFirst(servers []raft.Server, follows map[raft.ServerID]bool) []raft.Server {
	var silent, others []raft.Server
	for _, s := range servers {
		if follows[s.ID] {
			others = append(others, s)
		} else {
			silent = append(silent, s)
		}
	}
	return append(silent, others...)
}

// outlives reports whether a majority of the voters is there after one server is removed.
// This must be checked before, because Raft uses a configuration as soon as it is in the
// log. If it then cannot be committed, the leader steps down, and its log is too long to
// vote for others.
func outlives(servers []raft.Server, gone raft.ServerID, there func(raft.ServerID) bool) bool {
	votes, sure := 0, 0
	for _, s := range servers {
		if s.Suffrage == raft.Voter && s.ID != gone {
			votes++
			if there(s.ID) {
				sure++
			}
		}
	}
	return sure >= election.Majority(votes)
}

// following returns the replicas that could commit an entry now: this one, which leads, and
// those that have caught up and answered the last roll call. It takes a moment to notice
// that a node died, so the followers are asked again if the last roll call is too old.
func (g *Group) following() map[raft.ServerID]bool {
	g.mu.Lock()
	trans, term := g.mu.transport, g.mu.term
	g.mu.Unlock()
	follows := map[raft.ServerID]bool{raft.ServerID(g.cfg.ServerID): true}
	if trans == nil || term == 0 {
		return follows
	}
	if time.Since(g.rollCall) > rollCallTime {
		g.rollCall = time.Now()
		trans.askFollowers(func(raft.ServerID) bool { return true }, func() { signal(g.wake) })
	}
	contacts := trans.contacts(term)
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, asked := range contacts {
		if !asked.Before(g.rollCall) && g.caughtUp(id) {
			follows[id] = true
		}
	}
	return follows
}

// removes reports whether the next step is to remove a replica.
func (g *Group) removes() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.term != 0 && g.mu.committed && nextMove(g.mu.servers, g.mu.target).kind == moveRemove
}

// moveOn takes the next step, if this replica leads, it has a turn, and no step is under way.
func (g *Group) moveOn(ctx context.Context, r *raft.Raft) {
	if !g.mayMove() {
		return
	}
	var follows map[raft.ServerID]bool
	if g.removes() {
		follows = g.following()
	}
	g.mu.Lock()
	next := move{}
	if g.mu.term != 0 && g.mu.committed {
		next = nextMove(silentFirst(g.mu.servers, follows), g.mu.target)
	}
	g.mu.moving = next.kind != moveNone
	// Nobody waits for the result of a change. If raft is shut down before its FSM saw the
	// change, raft never answers. The store reports the new configuration, and after its
	// commit the next step is looked for.
	var act func()
	id, addr := next.id, raft.ServerAddress(next.id)
	switch {
	case next.kind == moveNone || g.mu.changing:
	case next.kind == moveAdd:
		act = func() { r.AddNonvoter(id, addr, 0, memberTimeout) }
	case next.kind == movePromote && g.mayPromote(id):
		act = func() { r.AddVoter(id, addr, 0, memberTimeout) }
	case next.kind == moveRemove && !outlives(g.mu.servers, id, func(id raft.ServerID) bool { return follows[id] }): // not yet: the rest could not commit
	case next.kind == moveRemove && string(id) == g.cfg.ServerID:
		to := g.preferred(follows)
		act = func() { g.makeWay(ctx, to) }
	case next.kind == moveRemove:
		act = func() { r.RemoveServer(id, 0, memberTimeout) }
	}
	if act == nil {
		g.mu.Unlock()
		return
	}
	g.mu.changing = true
	g.mu.Unlock()
	g.flushes.Go(func() {
		act()
		g.mu.Lock()
		g.mu.changing = false
		g.mu.Unlock()
	})
}

// yield is GroupConfig.Yielding, if there is one.
func (g *Group) yield(ctx context.Context) (resume func()) {
	if g.cfg.Yielding == nil {
		return func() {}
	}
	return g.cfg.Yielding(ctx)
}

// makeWay hands over leadership if this replica has to go.
func (g *Group) makeWay(ctx context.Context, to int32) {
	defer g.yield(ctx)()
	if err := g.node.handOff(ctx, &g.candidate, to); err != nil {
		g.cfg.Logger.Warn("this replica has to leave, and no other one takes over the leadership yet; it will be tried again", "group", g.cfg.ID, "error", err)
	}
}

// cedePause is the time between two attempts to find a leader that has room for records.
const cedePause = 5 * time.Second

// cede hands over leadership because this node has no room for records. If other nodes have
// none either, the leadership goes round among them. The owner does not wait here, because
// it is the one that notes that another replica leads.
func (g *Group) cede(ctx context.Context) {
	if g.lone.Load() || time.Since(g.ceded) < cedePause {
		return
	}
	g.ceded = time.Now()
	g.flushes.Go(func() {
		defer g.yield(ctx)()
		if err := g.TransferTo(ctx, -1); err != nil && !errors.Is(err, ErrNotLeader) {
			g.cfg.Logger.Warn("the disk has no space for records, and no other replica takes over the leadership; it will be tried again", "group", g.cfg.ID, "error", err)
		}
	})
}

func (k moveKind) String() string {
	return [...]string{"none", "add", "promote", "remove"}[k]
}

// caughtUp reports whether a follower has nearly everything. The caller holds mu.
func (g *Group) caughtUp(id raft.ServerID) bool {
	p := g.mu.progress[id]
	if p == nil || g.mu.log == nil || g.node.suspected(nodeOf(id)) {
		return false
	}
	last, _ := g.mu.log.Last()
	return p.match >= last || time.Since(p.caughtUp) < time.Second
}

// mayPromote reports whether a replica may get its vote now. Two voters stop if either fails, so a group should pass
// that state quickly: the second voter waits until the third has caught up too. The caller holds mu.
func (g *Group) mayPromote(id raft.ServerID) bool {
	var voters []string
	for _, s := range g.mu.servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	next := slices.IndexFunc(g.mu.target, func(other string) bool { return other != string(id) && !slices.Contains(voters, other) })
	if len(voters) == 1 && next >= 0 && !g.caughtUp(raft.ServerID(g.mu.target[next])) {
		return false
	}
	return g.caughtUp(id)
}

// preferred returns the node that should lead next if this replica goes: that of the first
// wanted replica that follows, or −1 for any. The caller holds mu.
func (g *Group) preferred(follows map[raft.ServerID]bool) int32 {
	for _, id := range g.mu.target {
		if id := raft.ServerID(id); follows[id] {
			return nodeOf(id)
		}
	}
	return -1
}
