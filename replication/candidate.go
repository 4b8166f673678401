package replication

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/election"
)

// candidate is a replica of a group as elections see it. The group is a partition's or the
// metadata's.
type candidate struct {
	group   candidateGroup
	id      GroupID
	name    any   // for the log
	node    *Node // nil: there are no elections
	logger  *slog.Logger
	gaveUp  atomic.Uint64 // newest term that this replica has given up; raft may not know that yet
	writing atomic.Int64  // when the current write began, in the time of liveness.ran; 0: there is none
}

// candidateGroup is what a candidate needs of its group.
type candidateGroup interface {
	view() (election.View, bool)
	running() (r *raft.Raft, t *transport, led uint64)
	giveUp(term uint64)
	TransferTo(ctx context.Context, node int32) error
}

func (c *candidate) join(n *Node, group candidateGroup, id GroupID, name any, logger *slog.Logger) {
	c.node, c.group, c.id, c.name, c.logger = n, group, id, name, logger
}

// View returns the group as this replica sees it, and false if the replica does not run.
func (c *candidate) View() (election.View, bool) { return c.group.view() }

// Stand makes this replica stand for election at once, without asking others first. Its
// term is above the given one, which others have reached. It does nothing if this replica
// leads and has not given up.
func (c *candidate) Stand(above uint64, cause string) bool {
	r, t, _ := c.group.running()
	if r == nil || t == nil || c.termLed(r) != 0 {
		return false
	}
	if v, ok := c.View(); ok && len(v.Voters) == 1 && c.gaveUp.Load() < r.CurrentTerm() {
		return t.standAlone(r)
	}
	c.logger.Debug("stand for election", "group", c.name, "cause", cause)
	return t.standAbove(above)
}

// Followed returns the era in which a node's voter last confirmed that it follows this
// replica in the term that it leads. 0 means that it has not.
func (c *candidate) Followed(node int32) (era uint64) {
	_, t, led := c.group.running()
	if t == nil || led == 0 {
		return 0
	}
	return t.followed(node, led)
}

// GiveUp ends this replica's leadership of a term, even if raft is blocked in a write.
func (c *candidate) GiveUp(term uint64) {
	c.gaveUp.Store(term)
	c.group.giveUp(term)
}

// termLed returns the term that an instance leads and has not given up, or 0.
func (c *candidate) termLed(r *raft.Raft) uint64 {
	if term := termLed(r); term > c.gaveUp.Load() {
		return term
	}
	return 0
}

// beginWrite notes that the replica waits for its disk, until endWrite.
func (c *candidate) beginWrite() {
	c.node.writing.Add(1)
	c.writing.Store(int64(c.node.liveness.ran(time.Now())))
}

func (c *candidate) endWrite() {
	c.writing.Store(0)
	c.node.writing.Add(-1)
}

// Hangs reports whether a write has taken so long that the disk counts as hanging. On an
// overloaded node a write also waits for the CPU.
func (c *candidate) Hangs(now time.Time) bool {
	waited := c.waited(now)
	return waited > 0 && waited > c.node.cfg.DiskHang+c.node.liveness.ownSlack()
}

// waited returns how long the current write has taken, or 0 if there is none.
func (c *candidate) waited(now time.Time) time.Duration {
	since := time.Duration(c.writing.Load())
	if since == 0 {
		return 0
	}
	return c.node.liveness.ran(now) - since
}
