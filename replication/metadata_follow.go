package replication

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/peer"
)

// leadership notes a change of this node's role.
func (g *MetadataGroup) leadership(r *raft.Raft, leads bool) {
	g.mu.Lock()
	old, trans := g.mu.term, g.mu.transport
	g.mu.term = 0
	g.mu.progress = map[raft.ServerID]*progress{}
	g.mu.Unlock()
	if old != 0 {
		trans.over(old)
	}
	term := uint64(0)
	if leads {
		term = g.candidate.termLed(r)
	}
	if term == 0 {
		g.leaderLost(g.cfg.NodeID)
		return
	}
	// Once the term is set, keepMembers may add members. An older list would take them away again, and
	// nothing would be sent to them.
	g.setServers(configurationOf(r))
	g.mu.Lock()
	g.mu.term, g.mu.led = term, time.Now()
	g.mu.Unlock()
	trans.leads(term)
	g.setLeader(g.cfg.NodeID, term)
	signal(g.kicked)
}

func (g *MetadataGroup) setLeader(node int32, term uint64) {
	g.mu.Lock()
	old := g.mu.leader
	changed := term > old.term || term == old.term && node != old.node
	if changed {
		g.mu.leader = leadership{node, term}
		g.broadcast()
	}
	g.mu.Unlock()
	if changed {
		g.electedChanged()
	}
}

// leaderLost notes that the node no longer leads.
func (g *MetadataGroup) leaderLost(node int32) {
	g.mu.Lock()
	changed := g.mu.leader.node == node
	if changed {
		g.mu.leader.node = -1
		g.broadcast()
	}
	g.mu.Unlock()
	if changed {
		g.electedChanged()
	}
}

// Leader returns the node that leads, as far as this one knows, and its term. The node is
// −1 if none is known, or if the leader is not heard from.
func (g *MetadataGroup) Leader() (node int32, term uint64) {
	g.mu.Lock()
	r, l := g.mu.raft, g.mu.leader
	g.mu.Unlock()
	if r == nil {
		return -1, l.term
	}
	if _, id := r.LeaderWithID(); l.node != g.cfg.NodeID && nodeOf(id) != l.node {
		return -1, l.term
	}
	return l.node, l.term
}

// setServers notes the group's members.
func (g *MetadataGroup) setServers(servers []raft.Server) {
	if len(servers) == 0 {
		return
	}
	g.mu.Lock()
	g.mu.servers = servers
	trans := g.mu.transport
	g.mu.Unlock()
	if trans != nil {
		trans.members(servers)
	}
	g.electedChanged()
}

// configurationCut notes to which configuration raft went back after entries were cut from
// the log. The newest one may have been among those entries.
func (g *MetadataGroup) configurationCut() {
	g.mu.Lock()
	r := g.mu.raft
	g.mu.Unlock()
	if r != nil { // otherwise the code that starts it looks
		g.setServers(configurationOf(r))
	}
}

// Votes reports whether a node has a vote, as far as this one knows.
func (g *MetadataGroup) Votes(node int32) bool { return slices.Contains(g.voterNodes(), node) }

// voterNodes returns the nodes with a vote.
func (g *MetadataGroup) voterNodes() []int32 {
	g.mu.Lock()
	defer g.mu.Unlock()
	var nodes []int32
	for _, s := range g.mu.servers {
		if s.Suffrage == raft.Voter {
			nodes = append(nodes, nodeOf(s.ID))
		}
	}
	return nodes
}

// missing says in words why there is no leader.
func (g *MetadataGroup) missing() string {
	if err := (metadataFaults{g}).Failure(); err != nil {
		return fmt.Sprintf("the metadata store of this node is offline: %v", err)
	}
	nodes := g.voterNodes()
	if len(nodes) == 0 {
		return "this node has not been given the cluster's metadata yet"
	}
	var all, away []string
	reached := 0
	for _, n := range nodes {
		all = append(all, fmt.Sprint(n))
		switch {
		case n == g.cfg.NodeID || g.cfg.Router != nil && g.cfg.Router.mesh.Connected(n):
			reached++
		default:
			away = append(away, fmt.Sprint(n))
		}
	}
	if reached > len(nodes)/2 {
		return fmt.Sprintf("the metadata's voters (%s) have not elected a leader yet", strings.Join(all, ", "))
	}
	return fmt.Sprintf("no majority of the metadata's voters (%s) is reachable: not connected to node %s", strings.Join(all, ", "), strings.Join(away, ", "))
}

// The transport calls the methods that follow (observer).

func (g *MetadataGroup) contacted(from raft.ServerID, term uint64) { g.setLeader(nodeOf(from), term) }

func (g *MetadataGroup) acknowledged(id raft.ServerID, index, commit, _ uint64, asked time.Time) {
	g.mu.Lock()
	r := g.mu.raft
	g.mu.Unlock()
	if r == nil {
		return
	}
	last := r.LastIndex()
	g.mu.Lock()
	p := g.mu.progress[id]
	if p == nil {
		p = &progress{}
		g.mu.progress[id] = p
	}
	p.match, p.commit, p.answered = max(p.match, index), max(p.commit, commit), asked
	if index >= last {
		p.caughtUp = asked
	}
	g.mu.Unlock()
	g.noticeFor(id)
}

// tellFollowers makes sure that the followers are told that an entry was committed. Raft
// itself would only tell them with the next entry.
func (g *MetadataGroup) tellFollowers(index, term uint64) {
	g.mu.Lock()
	ids := make([]raft.ServerID, 0, len(g.mu.progress))
	if g.mu.term != 0 {
		g.mu.newest = logPosition{index, term}
		for id := range g.mu.progress {
			ids = append(ids, id)
		}
	}
	g.mu.Unlock()
	for _, id := range ids {
		g.noticeFor(id)
	}
}

// noticeFor tells a follower that has the newest committed entry that this entry is
// committed. It sends an append request without entries after that one.
func (g *MetadataGroup) noticeFor(id raft.ServerID) {
	g.mu.Lock()
	p, at, term, trans := g.mu.progress[id], g.mu.newest, g.mu.term, g.mu.transport
	if p == nil || trans == nil || term == 0 || p.match < at.index || p.commit >= at.index {
		g.mu.Unlock()
		return
	}
	p.commit = at.index
	g.mu.Unlock()
	a := &raft.AppendEntriesRequest{Term: term, PrevLogEntry: at.index, PrevLogTerm: at.term, LeaderCommitIndex: at.index}
	head := encodeAppend(nil, trans.headTo(id, term), a, func(int) (int, bool) { return 0, false })
	g.cfg.Router.mesh.Request(nodeOf(id), peer.Urgent, peer.Frame{Kind: peer.Append, Head: head}, func([]byte, error) {
		// A follower that is missed here is told with raft's next request.
	})
}
