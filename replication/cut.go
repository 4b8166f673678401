package replication

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/log"
)

// Cut divides the proposals of all groups that a node leads into those before one moment, and those after it.
//
// From Hold to Release the node gives Raft no proposal, so none after the cut is stored or answered. If all nodes
// hold at the same time, no entry before their cuts can depend on one after them. The hold does not wait for
// the entries that Raft has already: each group captures its state later, between the last of them and the next.
type Cut struct {
	node   *Node
	groups map[*Group]*groupCut
	timer  *time.Timer
}

// Captured is a partition at its cut.
type Captured struct {
	Term  uint64
	State []byte // of Machine.Snapshot
	Log   *log.Pin
}

// groupCut is one group's part of a Cut.
type groupCut struct {
	raft      *raft.Raft
	term, seq uint64 // seq is that of the last proposal before the cut

	// Guarded by Group.applyMu.
	next     uint64 // index of the first proposal after the cut; 0: none is stored yet
	captured *Captured
}

// Hold begins a cut. It releases itself after most. Close must be called.
func (n *Node) Hold(most time.Duration) (*Cut, error) {
	c := &Cut{node: n, groups: map[*Group]*groupCut{}}
	if !n.holding.CompareAndSwap(nil, c) {
		return nil, errors.New("another backup is taking its cut")
	}
	c.timer = time.AfterFunc(most, func() { c.Release() })
	for _, g := range n.allGroups() {
		g.mu.Lock()
		if g.mu.term != 0 && g.noticeTerm.Load() == g.mu.term { // it has applied what earlier leaders wrote
			c.groups[g] = &groupCut{raft: g.mu.raft, term: g.mu.term, seq: g.mu.queue.nextSeq}
			g.cut.Store(c.groups[g])
		}
		g.mu.Unlock()
	}
	return c, nil
}

// Confirm returns the groups of the cut that have had no later leader up to now.
func (c *Cut) Confirm() []GroupID {
	var ids []GroupID
	for g := range c.groups {
		ids = append(ids, g.cfg.ID)
	}
	answer := make(chan []bool, 1)
	c.node.Confirm(slices.Clone(ids), func(leads []bool) { answer <- leads })
	confirmed := ids[:0]
	for i, leads := range <-answer {
		g := c.node.group(ids[i])
		if cut := c.groups[g]; leads && cut != nil && g.term.Load() == cut.term {
			confirmed = append(confirmed, ids[i])
		}
	}
	return confirmed
}

// Release lets proposals go on. It reports whether they were still held.
func (c *Cut) Release() bool {
	if !c.node.holding.CompareAndSwap(c, nil) {
		return false
	}
	for _, g := range c.node.allGroups() {
		g.mu.Lock()
		if g.mu.raft != nil && g.mu.term != 0 {
			g.handOver()
		}
		g.mu.Unlock()
	}
	return true
}

// Await returns the groups whose entries before the cut are committed until ctx ends. Their logs stay pinned
// until Close.
func (c *Cut) Await(ctx context.Context) map[GroupID]*Captured {
	all := make(map[GroupID]*Captured, len(c.groups))
	for g, cut := range c.groups {
		for g.captureIfApplied() == cut && wait.For(ctx, pollPause) {
			continue
		}
		g.applyMu.Lock()
		if cut.captured != nil {
			all[g.cfg.ID] = cut.captured
		}
		g.applyMu.Unlock()
	}
	return all
}

// Close releases the hold and the logs.
func (c *Cut) Close() {
	c.timer.Stop()
	c.Release()
	for g, cut := range c.groups {
		g.applyMu.Lock()
		g.cut.CompareAndSwap(cut, nil)
		if cut.captured != nil {
			cut.captured.Log.Release()
			cut.captured = nil
		}
		g.applyMu.Unlock()
	}
}

// noteStored notes that a proposal has got its index. The caller holds applyMu.
func (g *Group) noteStored(seq, index uint64) {
	g.storedSeq, g.storedIndex = seq, index
	if cut := g.cut.Load(); cut != nil && cut.next == 0 && seq > cut.seq {
		cut.next = index
	}
}

// captureBefore is called before an entry is applied. The caller holds applyMu.
func (g *Group) captureBefore(cut *groupCut, index, term uint64) {
	switch {
	case term != cut.term:
		g.cut.CompareAndSwap(cut, nil)
	case index == cut.next:
		g.capture(cut)
	}
}

// captureIfApplied captures a group to which nothing was written after its cut. It returns the cut that still waits, if any.
func (g *Group) captureIfApplied() *groupCut {
	g.applyMu.Lock()
	defer g.applyMu.Unlock()
	if cut := g.cut.Load(); cut != nil && g.storedSeq == cut.seq && g.appliedIndex.Load() >= g.storedIndex {
		g.capture(cut)
	}
	return g.cut.Load()
}

// capture takes the state before the segments, because compaction removes the records of an aborted transaction
// before the state forgets it. The caller holds applyMu.
func (g *Group) capture(cut *groupCut) {
	g.cut.CompareAndSwap(cut, nil)
	state := g.cfg.Machine.Snapshot()
	g.mu.Lock()
	l, same := g.mu.log, g.mu.raft == cut.raft
	g.mu.Unlock()
	if !same { // a new instance takes the machine back to its snapshot
		return
	}
	if pin, err := l.Pin(); err == nil {
		cut.captured = &Captured{Term: cut.term, State: state, Log: pin}
	}
}
