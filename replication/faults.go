package replication

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/raftextra"
	"github.com/fanfold/fanfold/replication/internal/election"
)

// runningWithin is how old a peer's last heartbeat may be for that peer to count as running.
const runningWithin = time.Second

// nodeFaults implements raftextra.Node. The node decides when it withdraws (internal/node/health.go).
type nodeFaults struct{ n *Node }

// Internal returns the calls with which a node withdraws from its cluster.
// It is not for use outside this module, and may change in any release.
func (n *Node) Internal() raftextra.Node { return nodeFaults{n} }

func (f nodeFaults) SetFault(fault raftextra.Fault) {
	l := f.n.liveness
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.fault = fault
}

func (f nodeFaults) PeerFault(node int32) (fault raftextra.Fault, running bool) {
	l := f.n.liveness
	l.mu.Lock()
	defer l.mu.Unlock()
	p := l.mu.peers[node]
	if p == nil || l.now().Sub(p.beat) > runningWithin+l.slack(node) {
		return raftextra.NoFault, false
	}
	return p.fault, true
}

func (f nodeFaults) IsSound(node int32) bool {
	fault, running := f.PeerFault(node)
	return running && fault == raftextra.NoFault
}

func (f nodeFaults) SetParticipation(p raftextra.Participation) {
	n := f.n
	n.liveness.mu.Lock()
	n.liveness.mu.withdrawn = p == raftextra.Withdrawn
	n.liveness.mu.Unlock()
	abstains := p != raftextra.Participates
	n.cfg.Router.abstains.Store(abstains)
	n.elections.post(func(e *election.Elector, now time.Time) {
		e.Abstains = abstains
		e.Sound = f.IsSound
		e.Watch(now)
	})
	if p == raftextra.Withdrawn {
		// Calls between nodes have no timeout, because they fail with their connection when a node dies.
		n.cfg.Router.mesh.Reconnect()
	}
}

func (f nodeFaults) SetDemoted(nodes []int32) {
	before := f.n.demoted.Swap(&nodes)
	if f.n.elections != nil && (before == nil || !slices.Equal(*before, nodes)) {
		f.n.elections.post(func(e *election.Elector, _ time.Time) { e.Demoted = nodes })
	}
}

func (f nodeFaults) GiveUpLeaderships() { f.n.elections.offer((*election.Elector).Yield) }

// isDemoted reports whether a node should get a leadership only if no other node can take it. It takes no lock.
func (n *Node) isDemoted(node int32) bool {
	demoted := n.demoted.Load()
	return demoted != nil && slices.Contains(*demoted, node)
}

// isBetterSuccessor compares two replicas that could take over a leadership, by their nodes and the ends of their logs.
func (n *Node) isBetterSuccessor(node int32, match uint64, than int32, thanMatch uint64) bool {
	if n.isDemoted(node) != n.isDemoted(than) {
		return n.isDemoted(than)
	}
	return match > thanMatch
}

func (f nodeFaults) HangingWrites() (replicas int, longest time.Duration) {
	if f.n.writing.Load() == 0 {
		return 0, 0
	}
	now := time.Now()
	for _, g := range f.n.allGroups() {
		if g.candidate.Hangs(now) {
			replicas++
			longest = max(longest, g.candidate.waited(now))
		}
	}
	return replicas, longest
}

// recoveredAfter is how long a new instance of the metadata group must run without entries to store, before the failure
// of the last one counts as over. If entries are missing, the leader resends them within that time.
const recoveredAfter = 3 * time.Second

// metadataFaults implements raftextra.Metadata.
type metadataFaults struct{ g *MetadataGroup }

// Internal returns the calls that report storage faults.
// It is not for use outside this module, and may change in any release.
func (g *MetadataGroup) Internal() raftextra.Metadata { return metadataFaults{g} }

func (f metadataFaults) Failure() error {
	g := f.g
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.raft != nil && time.Since(g.mu.since) >= recoveredAfter {
		g.mu.failure = nil
	}
	return g.mu.failure
}

func (f metadataFaults) Hangs() bool { return f.g.candidate.Hangs(time.Now()) }

// recovered notes that the store has taken entries, so an earlier failure is over.
func (g *MetadataGroup) recovered() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.failure = nil
}
