package replication

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/peer"
)

// handoverTimeout is how long it may take to hand over leadership. Raft's own transfer is
// not used: if one fails, its state stays (issue 696 of hashicorp/raft), and the leader
// never takes writes again.
const handoverTimeout = 2 * time.Second

// ErrNoTransfer says why leadership was not handed over.
var ErrNoTransfer = errors.New("leadership was not handed over")

// TransferTo hands the leadership to the replica on a node, if that one has caught up. If
// node is −1, it chooses the replica that has most and does not refuse. Proposals wait
// meanwhile, and are dropped with ErrNotLeader when the other replica leads. If no other
// replica leads after two seconds, this one goes on.
func (g *Group) TransferTo(ctx context.Context, node int32) error {
	ctx, cancel := context.WithTimeout(ctx, handoverTimeout)
	defer cancel()
	g.mu.Lock()
	term, trans := g.mu.term, g.mu.transport
	if term == 0 || trans == nil {
		g.mu.Unlock()
		return fmt.Errorf("%w: %w", ErrNoTransfer, ErrNotLeader)
	}
	if g.mu.holding {
		g.mu.Unlock()
		return fmt.Errorf("%w: another transfer is under way", ErrNoTransfer)
	}
	target, err := g.successor(node, nil)
	if err != nil {
		g.mu.Unlock()
		return err
	}
	g.mu.holding = true
	g.mu.Unlock()
	var refused []raft.ServerID
	for {
		err = g.handOverTo(ctx, trans, target, term)
		if refusal := (*peer.RefusedError)(nil); node >= 0 || !errors.As(err, &refusal) {
			break
		}
		refused = append(refused, target)
		g.mu.Lock()
		next, none := g.successor(node, refused)
		g.mu.Unlock()
		if none != nil {
			break
		}
		target = next
	}
	g.mu.Lock()
	g.mu.holding = false
	if g.mu.term != 0 && g.mu.raft != nil { // it may lead again, but in another term
		g.handOver()
	}
	g.mu.Unlock()
	if err != nil {
		return fmt.Errorf("%w to %s: %w", ErrNoTransfer, target, err)
	}
	return nil
}

// successor chooses the next leader among the replicas that have not refused. The caller
// holds mu.
func (g *Group) successor(node int32, refused []raft.ServerID) (raft.ServerID, error) {
	var best raft.ServerID
	var match uint64
	for _, s := range g.mu.servers {
		if s.Suffrage != raft.Voter || string(s.ID) == g.cfg.ServerID || node >= 0 && nodeOf(s.ID) != node {
			continue
		}
		p := g.mu.progress[s.ID]
		if p == nil || slices.Contains(refused, s.ID) || g.node.suspected(nodeOf(s.ID)) || node >= 0 && !g.caughtUp(s.ID) {
			continue
		}
		if best == "" || g.node.isBetterSuccessor(nodeOf(s.ID), p.match, nodeOf(best), match) {
			best, match = s.ID, p.match
		}
	}
	if best == "" && node >= 0 {
		return "", fmt.Errorf("%w: no voter on node %d has caught up", ErrNoTransfer, node)
	}
	if best == "" {
		return "", fmt.Errorf("%w: no other voter is heard from", ErrNoTransfer)
	}
	return best, nil
}

// handOverTo waits until target has everything, makes it stand for election, and waits
// until this replica no longer leads.
func (g *Group) handOverTo(ctx context.Context, trans *transport, target raft.ServerID, term uint64) error {
	if err := g.poll(ctx, func() (bool, error) {
		if g.mu.term != term {
			return false, ErrNotLeader
		}
		if g.mu.log == nil || len(g.mu.queue.inRaft) > 0 {
			return false, nil
		}
		last, _ := g.mu.log.Last()
		p := g.mu.progress[target]
		return p != nil && p.match >= last, nil
	}); err != nil {
		return err
	}
	if err := trans.sendTimeoutNow(ctx, target); err != nil {
		return err
	}
	return g.poll(ctx, func() (bool, error) { return g.mu.term != term, nil })
}

// pollPause is the time between two looks at whether a transfer can go on.
const pollPause = 2 * time.Millisecond

// poll calls done, with mu held, until it returns true or an error, or until ctx ends.
func (g *Group) poll(ctx context.Context, done func() (bool, error)) error {
	t := time.NewTicker(pollPause)
	defer t.Stop()
	for {
		g.mu.Lock()
		ok, err := done()
		g.mu.Unlock()
		if ok || err != nil {
			return err
		}
		select {
		case <-t.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
