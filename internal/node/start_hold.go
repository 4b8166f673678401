package node

import (
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/fanfold/fanfold/cluster"
)

// StartHoldSetting is the setting behind `serve --hold`.
const StartHoldSetting = "start.hold"

// holdAtStart puts the cluster on hold if this node's setting asks for that. It runs before the node opens its
// partitions, so the node cannot push, schedule or delete anything first.
//
// Every start with the setting stores the hold, even after a resume. A node cannot tell a forgotten setting from its
// return after another failover, and a needless hold can be undone, whereas a repeated push cannot.
func (n *Node) holdAtStart(ctx context.Context) error {
	if !staticSetting[bool](n, StartHoldSetting) {
		return nil
	}
	if _, err := n.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: n.Image().FailoverHold()}); err != nil {
		return fmt.Errorf("put the cluster on hold: %w", err)
	}
	n.opts.Logger.Warn("this node has put the cluster on hold, which suspends pushes, schedules, expiry and retention; " +
		"to end the hold, remove --hold (start.hold) from the node's configuration and run: fanfold cluster resume")
	return nil
}
