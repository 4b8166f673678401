package replication

import (
	"sync"

	"github.com/fanfold/fanfold/internal/raftextra"
)

// A leader usually gives up because its disk hangs. Raft's goroutine is then blocked in a write, and cannot step down.
// So the elector's goroutine ends the leadership for everybody else: the machine stops serving, waiting requests fail,
// and nothing more is sent in that term. Raft follows when it sees a higher term.

// giveUp ends this replica's leadership of a term without waiting for raft.
func (g *Group) giveUp(term uint64) {
	g.mu.Lock()
	leads := g.mu.term == term
	if leads {
		g.mu.term = 0
	}
	trans, s := g.mu.transport, g.mu.store
	g.mu.Unlock()
	if !leads {
		return
	}
	trans.over(term)
	g.standDown(ErrNotLeader)
	s.unwritten.abandon(ErrNotLeader)
	g.leaderLost(g.node.cfg.NodeID)
}

// giveUp ends this node's leadership of a term without waiting for raft.
func (g *MetadataGroup) giveUp(term uint64) {
	g.mu.Lock()
	leads := g.mu.term == term
	if leads {
		g.mu.term = 0
	}
	trans := g.mu.transport
	g.mu.Unlock()
	if leads {
		trans.over(term)
		g.leaderLost(g.cfg.NodeID)
	}
}

// unwritten has the proposals that a leader's store has taken from the queue, until their write returns.
// Its mutex is taken before the machine's, and is never held during a write.
type unwritten struct {
	sync.Mutex
	proposals []*proposal // nil for an entry that is no proposal
}

// abandon answers the callers of the proposals. They cannot be dropped, because the write may still read their bytes.
func (u *unwritten) abandon(err error) {
	u.Lock()
	defer u.Unlock()
	for _, p := range u.proposals {
		if p == nil {
			continue
		}
		if request, ok := p.request.(raftextra.Abandoner); ok {
			request.Abandon(err)
		}
	}
	u.proposals = nil
}

// written hands the proposals back to the store.
func (u *unwritten) written() {
	u.Lock()
	defer u.Unlock()
	u.proposals = nil
}
