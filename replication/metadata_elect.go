package replication

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/internal/election"
)

// The metadata's group takes part in the elections of the node's groups. Raft's own timers
// are only the fallback.

// logPosition says which entry is meant.
type logPosition struct{ index, term uint64 }

// electedChanged notes that the leader, the term or the voters have changed.
func (g *MetadataGroup) electedChanged() {
	if g.cfg.Node != nil {
		g.cfg.Node.candidateChanged(GroupID{})
	}
	if g.cfg.Changed != nil {
		g.cfg.Changed()
	}
}

func (g *MetadataGroup) suspected(node int32) bool {
	return g.cfg.Node != nil && g.cfg.Node.suspected(node)
}

// view returns the group as this node sees it, and false if the group does not run.
func (g *MetadataGroup) view() (election.View, bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.raft == nil || g.mu.taken {
		return election.View{}, false
	}
	v := election.View{Term: g.mu.raft.CurrentTerm()}
	v.Last, v.LastTerm = g.mu.last.index, g.mu.last.term
	complete(&v, g.mu.leader, g.mu.term, g.mu.servers, g.serverID())
	return v, true
}

// running returns the group's Raft instance, its transport and the term that it leads. The
// instance is nil if this node cannot stand for election.
func (g *MetadataGroup) running() (r *raft.Raft, t *transport, led uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mu.taken {
		r = g.mu.raft
	}
	return r, g.mu.transport, g.mu.term
}

// TransferTo hands the leadership to the voter on a node. If node is −1, it chooses the
// voter that has most. Proposals wait meanwhile.
func (g *MetadataGroup) TransferTo(ctx context.Context, node int32) error {
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	g.mu.Lock()
	r, term, trans := g.mu.raft, g.mu.term, g.mu.transport
	if r == nil || term == 0 {
		g.mu.Unlock()
		return fmt.Errorf("%w: %w", ErrNoTransfer, ErrNotLeader)
	}
	target := g.successor(node)
	if target == "" || g.mu.holding {
		g.mu.Unlock()
		return fmt.Errorf("%w: no other voter is heard from, or a transfer is under way", ErrNoTransfer)
	}
	g.mu.holding = true
	g.mu.Unlock()
	err := g.handOverTo(ctx, r, trans, target, term)
	g.mu.Lock()
	g.mu.holding = false
	g.broadcast()
	g.mu.Unlock()
	if err != nil {
		return fmt.Errorf("%w to node %d: %w", ErrNoTransfer, nodeOf(target), err)
	}
	return nil
}

// successor returns the voter on a node, or the voter that has most. It is empty if there
// is none. The caller holds mu.
func (g *MetadataGroup) successor(node int32) (best raft.ServerID) {
	match := uint64(0)
	for _, s := range g.mu.servers {
		p := g.mu.progress[s.ID]
		if s.Suffrage != raft.Voter || s.ID == g.serverID() || p == nil || g.suspected(nodeOf(s.ID)) {
			continue
		}
		if (node < 0 || nodeOf(s.ID) == node) && (best == "" || g.isBetterSuccessor(s.ID, p.match, best, match)) {
			best, match = s.ID, p.match
		}
	}
	return best
}

func (g *MetadataGroup) isBetterSuccessor(id raft.ServerID, match uint64, than raft.ServerID, thanMatch uint64) bool {
	if g.cfg.Node == nil {
		return match > thanMatch
	}
	return g.cfg.Node.isBetterSuccessor(nodeOf(id), match, nodeOf(than), thanMatch)
}

// handOverTo waits until target has everything, makes it stand for election, and waits
// until this node no longer leads.
func (g *MetadataGroup) handOverTo(ctx context.Context, r *raft.Raft, trans *transport, target raft.ServerID, term uint64) error {
	t := time.NewTicker(pollPause)
	defer t.Stop()
	asked := false
	for {
		last := r.LastIndex()
		g.mu.Lock()
		leads, p := g.mu.term == term, g.mu.progress[target]
		ready := g.mu.carried.Load() == 0 && p != nil && p.match >= last
		g.mu.Unlock()
		switch {
		case !leads && !asked:
			return ErrNotLeader
		case !leads:
			return nil
		case ready && !asked:
			asked = true
			if err := trans.sendTimeoutNow(ctx, target); err != nil {
				return err
			}
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// begin counts a request that an instance starts to handle, and end counts it out. ok is
// false while leadership is being handed over.
func (g *MetadataGroup) begin() (end func(), ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.holding {
		return nil, false
	}
	carried := g.mu.carried
	carried.Add(1)
	return func() { carried.Add(-1) }, true
}

// counted asks raft for something and waits for the answer. It counts as a request that is
// being handled.
func (g *MetadataGroup) counted(stopped chan struct{}, ask func(timeout time.Duration) raft.Future) error {
	end, ok := g.begin()
	if !ok {
		return raft.ErrLeadershipTransferInProgress
	}
	defer end()
	return answerOf(ask(memberTimeout), stopped)
}

// drainMost is how long an instance may finish its requests before it is shut down.
const drainMost = 100 * time.Millisecond

// drain waits a short time for the requests of an instance. If raft is shut down while
// something is committed and not applied, it never says how that ended.
func drain(carried *atomic.Int64) {
	for end := time.Now().Add(drainMost); carried.Load() > 0 && time.Now().Before(end); {
		wait.For(context.Background(), pollPause)
	}
}
