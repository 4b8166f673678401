package replication

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/replication/internal/election"
)

// progress is what a leader knows about one follower in one term.
type progress struct {
	match    uint64    // up to this index its log is known to be the same as ours
	commit   uint64    // the highest commit index that it was told
	told     uint64    // the connection on which it was told that without new entries
	answered time.Time // when the last question was sent that it has answered
	caughtUp time.Time // the latest time at which it is known to have had everything
	inSync   bool      // as InSync was last told
	offline  bool      // its node said that the replica does not run, and it has not answered since
	process  uint64    // incarnation of the process in which it last answered

	// The end of the log at some moment, until the follower has reached it. Under load the
	// log grows all the time, so a follower never reaches its current end.
	goal struct {
		end uint64
		at  time.Time
	}
}

// reached notes that the follower has everything up to match, and that the log ended at end
// when the follower was asked. news says that the follower is now known to have caught up
// later than before.
func (p *progress) reached(end uint64, asked time.Time) (news bool) {
	before := p.caughtUp
	switch {
	case end == 0:
		return false
	case p.match >= end:
		p.caughtUp = asked
	case p.match < p.goal.end:
		return false
	case p.goal.at.After(before):
		p.caughtUp = p.goal.at
	}
	p.goal.end, p.goal.at = end, asked
	return p.caughtUp != before
}

// leadership says who leads a group, as far as a replica knows.
type leadership struct {
	node int32 // −1: nobody known
	term uint64
}

// setLeader notes who leads in a term, −1 if nobody does any more. Older terms change
// nothing.
func (g *Group) setLeader(node int32, term uint64) {
	g.mu.Lock()
	old := g.mu.leader
	changed := term > old.term || term == old.term && node != old.node
	if changed {
		g.mu.leader = leadership{node, term}
	}
	g.mu.Unlock()
	if changed {
		g.node.leaderChanged(g)
	}
}

// leaderLost notes that the node no longer leads.
func (g *Group) leaderLost(node int32) {
	g.mu.Lock()
	changed := g.mu.leader.node == node
	if changed {
		g.mu.leader.node = -1
	}
	g.mu.Unlock()
	if changed {
		g.node.leaderChanged(g)
	}
}

// Leader returns the node that leads, as far as this replica knows, and its term. The node
// is −1 if none is known.
func (g *Group) Leader() (node int32, term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.leader.node, g.mu.leader.term
}

// The transport calls the methods that follow (observer).

func (g *Group) contacted(from raft.ServerID, term uint64) { g.setLeader(nodeOf(from), term) }

func (g *Group) acknowledged(id raft.ServerID, index, commit, end uint64, asked time.Time) {
	process, _ := g.node.cfg.Router.mesh.Process(nodeOf(id))
	g.mu.Lock()
	p := g.mu.progress[id]
	if p == nil {
		p = &progress{}
		g.mu.progress[id] = p
	}
	p.match = max(p.match, index)
	p.commit = max(p.commit, commit)
	p.answered, p.process, p.offline = asked, cmp.Or(process, p.process), false
	if end > 0 && p.match >= end {
		delete(g.mu.laggards, nodeOf(id))
	}
	moving, joins := g.mu.moving, p.reached(end, asked) && !p.inSync
	// It was not told what others had committed before it answered.
	untold := p.commit < min(p.match, g.shownIndex.Load())
	g.mu.Unlock()
	if untold {
		g.tellFollowers()
	}
	if joins {
		g.node.leaders.due(g)
	}
	if moving {
		signal(g.wake)
	}
}

func (g *Group) refused(id raft.ServerID, asked time.Time) {
	g.mu.Lock()
	p := g.mu.progress[id]
	news := p != nil && !p.offline && !asked.Before(p.answered)
	if news {
		p.offline = true
	}
	g.mu.Unlock()
	if news {
		g.node.leaders.due(g)
	}
}

// majorityHas returns the index up to which a majority of the voters has this replica's
// log. This replica must be the leader. The caller holds g.mu.
func (g *Group) majorityHas() uint64 {
	has := make([]uint64, 0, 8)
	for _, s := range g.mu.servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if p := g.mu.progress[s.ID]; p != nil {
			has = append(has, p.match)
		} else if string(s.ID) == g.cfg.ServerID {
			has = append(has, math.MaxUint64)
		} else {
			has = append(has, 0)
		}
	}
	if len(has) < 2 {
		return 0
	}
	slices.Sort(has)
	return has[len(has)-election.Majority(len(has))]
}

var errInstalling = errors.New("segments are being fetched")

// installWanted makes the group's owner fetch whole segments from a leader. It returns nil
// if this replica has the entry with which the leader's snapshot ends, and so everything
// before it.
func (g *Group) installWanted(from raft.ServerID, index, term uint64) error {
	if index > 0 && g.holds(index, term) {
		return nil
	}
	if g.installDue.Load() || g.isPutOff() || !g.node.installs.enter(g.demand(g.node.cfg.NodeID).needed) {
		return errInstalling
	}
	g.mu.Lock()
	g.mu.installFrom = nodeOf(from)
	g.mu.Unlock()
	if g.installDue.Swap(true) {
		g.node.installs.leave()
	}
	signal(g.wake)
	return errInstalling
}

// fewEntries is how many entries an empty replica takes without asking for segments first.
const fewEntries = 64

// fetchesFirst reports whether this replica, which got the request a, asks for whole
// segments before it takes entries. It does that once, if it is empty and there is more
// than a little to fetch.
func (g *Group) fetchesFirst(a *raft.AppendEntriesRequest) bool {
	if !g.cfg.Join || g.fed.Load() || a.PrevLogEntry+uint64(len(a.Entries)) <= fewEntries {
		return false
	}
	if !g.hasNothing() {
		g.fed.Store(true)
		return false
	}
	return true
}

// rebase changes an append request that begins before this replica's entries. It then
// begins where they do. Everything before that is in a snapshot, so it is committed and the
// same in every leader's log.
func (g *Group) rebase(a *raft.AppendEntriesRequest) {
	g.mu.Lock()
	l := g.mu.log
	g.mu.Unlock()
	if l == nil || a.PrevLogEntry+1 >= l.First() {
		return
	}
	before, _ := l.TermStarts()
	first := l.First()
	skip := min(uint64(len(a.Entries)), first-1-a.PrevLogEntry)
	a.Entries = a.Entries[skip:]
	a.PrevLogEntry, a.PrevLogTerm = first-1, before
}

// staleTerm returns this replica's term if it is above the given one, else 0.
func (g *Group) staleTerm(term uint64) uint64 {
	if own := g.term.Load(); own > term {
		return own
	}
	return 0
}

func (g *Group) shown() uint64 { return g.shownIndex.Load() }

// Replica is what a leader knows about one replica of its group.
type Replica struct {
	ServerID    string
	Node        int32
	Incarnation uint64
	Voter       bool
	Self        bool
	Index       uint64    // up to which its log is known
	Offset      int64     // the end offset for Index; −1: unknown
	Answered    time.Time // zero: not in this term
	CaughtUp    time.Time // when it last had everything; zero: not in this term
	CatchUp     CatchUp
}

// Replicas returns the group's replicas as this one sees them, and whether it leads. Only a
// leader knows the progress of the others.
func (g *Group) Replicas() (list []Replica, leads bool) {
	l, list, leads := g.matches()
	for i := range list {
		if r := &list[i]; !r.Self && !r.Answered.IsZero() {
			r.Offset = offsetBehind(l, r.Index)
		}
	}
	return list, leads
}

// matches returns the group's replicas, and this replica's log. Read the offsets of the
// others from that log without holding mu: the disk may hang, and elections need mu.
func (g *Group) matches() (l *log.Log, list []Replica, leads bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	l = g.mu.log
	if l == nil {
		return nil, nil, false
	}
	last, _ := l.Last()
	leads = g.mu.term != 0
	for _, s := range g.mu.servers {
		r := Replica{
			ServerID: string(s.ID), Node: nodeOf(s.ID), Voter: s.Suffrage == raft.Voter,
			Self: string(s.ID) == g.cfg.ServerID, Offset: -1,
		}
		r.Incarnation, _ = incarnationOf(r.ServerID) // its replica was opened with a valid id
		switch p := g.mu.progress[s.ID]; {
		case r.Self:
			r.Index, r.Offset = last, l.EndOffset()
			r.Answered, r.CaughtUp = time.Now(), time.Now()
		case leads && p != nil:
			r.Index, r.Answered, r.CaughtUp = p.match, p.answered, p.caughtUp
			if p.match >= last && !p.offline && !g.node.suspected(r.Node) {
				r.CaughtUp = time.Now()
			}
		}
		if behind := g.mu.laggards[r.Node]; behind != nil && leads {
			r.CatchUp = behind.catchUp(g.written.Load())
		}
		list = append(list, r)
	}
	return l, list, leads
}

// Reaches reports whether this replica leads and knows that a node's replica has everything
// below offset.
func (g *Group) Reaches(node int32, offset int64) bool {
	l, match := g.matched(node)
	return match > 0 && offsetBehind(l, match) >= offset
}

// matched returns this replica's log and the index up to which the log of a node's voter is
// known to be the same. The index is 0 if that is not known.
func (g *Group) matched(node int32) (*log.Log, uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.mu.servers {
		if p := g.mu.progress[s.ID]; p != nil && s.Suffrage == raft.Voter && nodeOf(s.ID) == node && g.mu.log != nil {
			return g.mu.log, p.match
		}
	}
	return nil, 0
}

// Last returns the index and term of the last entry of this replica's log, and false if the
// replica is offline.
func (g *Group) Last() (index, term uint64, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.log == nil || g.mu.failure != nil {
		return 0, 0, false
	}
	index, term = g.last()
	return index, term, true
}

// last returns the last entry of the open log, or of the snapshot if the log has none. The
// caller holds mu.
func (g *Group) last() (index, term uint64) {
	index, term = g.mu.log.Last()
	if m := g.snapshotIndex.Load(); index == 0 && m > 0 {
		return m, g.snapshotTerm.Load()
	}
	return index, term
}

// offsetBehind returns the offset after the entry at index.
func offsetBehind(l *log.Log, index uint64) int64 {
	if last, _ := l.Last(); index >= last {
		return l.EndOffset()
	}
	if index == 0 {
		return 0
	}
	info, err := l.Entry(index)
	if err != nil {
		return -1
	}
	return info.NextOffset()
}

// complete fills in what follows from its arguments: the term and the last entry in v, the
// known leader, the term that this replica (self) leads (0: none), and the group's servers.
func complete(v *election.View, leader leadership, led uint64, servers []raft.Server, self raft.ServerID) {
	v.Leader = leader.node
	if leader.term < v.Term {
		v.Leader = -1 // that leader's term is over
	}
	v.Leads = led != 0 && led == v.Term
	v.Fresh = v.Last <= 1
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			v.Voters = append(v.Voters, nodeOf(s.ID))
			v.Voter = v.Voter || s.ID == self
		}
	}
}

// view returns the group as this replica sees it, and false if the replica does not run.
func (g *Group) view() (election.View, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.transport == nil || g.mu.log == nil || g.mu.failure != nil {
		return election.View{}, false
	}
	v := election.View{Term: g.term.Load()}
	v.Last, v.LastTerm = g.last()
	complete(&v, g.mu.leader, g.mu.term, g.mu.servers, raft.ServerID(g.cfg.ServerID))
	if g.mu.preferred != nil {
		slices.SortStableFunc(v.Voters, func(a, b int32) int { return g.preference(a) - g.preference(b) })
	}
	return v, true
}

// running returns the replica's Raft instance, its transport and the term that it leads.
// The instance is nil if the replica cannot stand for election.
func (g *Group) running() (r *raft.Raft, t *transport, led uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.failure == nil {
		r = g.mu.raft
	}
	return r, g.mu.transport, g.mu.term
}

// preference returns a node's place in the wanted order of replicas. The caller holds mu.
func (g *Group) preference(node int32) int {
	if i := slices.Index(g.mu.preferred, node); i >= 0 {
		return i
	}
	return len(g.mu.preferred)
}

// syncGrace is how long after the beginning of a term a follower counts as caught up even
// if it was not heard yet. The leader before may have known that it was.
const syncGrace = time.Second

// inSync returns the nodes whose voters are alive and have caught up within lag, in the
// configuration's order. term is 0 if this replica does not lead. A replica that was away
// has to catch up first, however short its absence was. If its node has started again, it has to
// answer first even if it lacks nothing, because it may not open any more. The same holds if its
// node has said that it does not run. complete says that all voters are in sync.
func (g *Group) inSync(now time.Time, lag time.Duration) (nodes []int32, term uint64, complete bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.term == 0 || g.mu.log == nil {
		return nil, 0, false
	}
	last, _ := g.mu.log.Last()
	complete = true
	nodes = make([]int32, 0, len(g.mu.servers))
	for _, s := range g.mu.servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		node, p, ok := nodeOf(s.ID), g.mu.progress[s.ID], true
		state := g.node.liveness.state(node)
		since := state.since
		switch {
		case string(s.ID) == g.cfg.ServerID:
		case since.IsZero(), p != nil && p.offline:
			ok = false
		case p == nil:
			ok = now.Sub(g.mu.ledSince) < min(syncGrace, lag) && !since.After(g.mu.ledSince)
			complete = false // look again
		case p.match >= last && p.process == state.process:
			p.caughtUp = now
		default:
			ok = now.Sub(p.caughtUp) < lag && !p.caughtUp.Before(since)
			// While a replica copies what it has missed, as much may be written again. So
			// it joins only when it is close, and lag only says how long it stays.
			ok = ok && (p.inSync || now.Sub(p.caughtUp) < closeLag || p.match >= g.shownIndex.Load())
		}
		if p != nil {
			p.inSync = ok
		}
		if ok {
			nodes = append(nodes, node)
		}
		complete = complete && ok
	}
	return nodes, g.mu.term, complete
}

// group returns the open replica of a group, or nil.
func (n *Node) group(id GroupID) *Group {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.groups[id]
}
