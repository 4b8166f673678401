package node

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication/peer"
)

// The feature levels of this release. docs/operation/upgrades.md lists what each level introduced.
const (
	// LowestFeatureLevel is the level of the oldest data that a node can open and migrate.
	LowestFeatureLevel = 1
	// ServingFeatureLevel is the lowest level at which a cluster of the previous release can run. That is the level
	// of 0.5, because a 0.8 cluster may still be held there, and an upgrade must not end its hold. Open does not
	// return below this level, so the code above this package never has to check for a lower one.
	ServingFeatureLevel = 12
	// FeatureLevel is the highest level, at which a new cluster starts.
	FeatureLevel = 16
)

// holdSetting makes a node hold the feature level when it starts with a newer release.
const holdSetting = "upgrade.hold"

// maxLevel returns the highest feature level that this node supports.
func (n *Node) maxLevel() uint16 { return cmp.Or(n.opts.MaxFeatureLevel, FeatureLevel) }

// staticSetting returns the value with which the process was started, or the setting's default.
func staticSetting[T any](n *Node, name string) T {
	def := configs.Lookup(configs.Broker, name)
	parsed, _ := configs.Parse(def, n.Configs().Governing(def).Value) // open has validated all settings
	value, _ := parsed.(T)
	return value
}

// recordHold stores the hold that this node's setting asks for. The hold is in the metadata, so it outlasts the
// setting and the node: an operator who removes the setting in order to go back must not finalize by accident.
func (n *Node) recordHold(ctx context.Context) error {
	image := n.Image()
	if staticSetting[bool](n, holdSetting) && image.FeatureLevel() < n.maxLevel() && !featurelevel.IsHeld(image) {
		hold := &cluster.Define{ID: rand.Uint64() | 1, Changes: []cluster.DefinitionChange{featurelevel.Hold(image.FeatureLevel())}}
		if _, err := n.Propose(ctx, hold); err != nil {
			return fmt.Errorf("hold the feature level: %w", err)
		}
	}
	n.confirmsLevel.Store(uint32(n.maxLevel()))
	return nil
}

// raiseLevel raises the feature level to the highest that all nodes support, unless it is held. Only the leader of
// the metadata does this.
func (n *Node) raiseLevel(ctx context.Context) {
	image := n.Image()
	level := image.RaisableFeatureLevel()
	if level <= image.FeatureLevel() || featurelevel.IsHeld(image) || n.Controller() != n.opts.NodeID {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	// A node registers before it records its hold. Once all nodes have confirmed, current metadata has every hold.
	if n.confirmLevel(ctx, level) != nil || n.CatchUp(ctx) != nil || featurelevel.IsHeld(n.Image()) {
		return
	}
	if err := n.proposeLevel(ctx, level); err != nil && ctx.Err() == nil {
		n.opts.Logger.Warn("the cluster's feature level could not be raised; it will be tried again", "error", err)
	}
}

// Finalize raises the feature level, even if it is held. All nodes must be running with support for that level.
// With validateOnly it changes nothing. Asking for the current level succeeds, so the call can be repeated.
func (n *Node) Finalize(ctx context.Context, level uint16, validateOnly bool) error {
	if err := n.CatchUp(ctx); err != nil {
		return err
	}
	image := n.Image()
	if level == image.FeatureLevel() {
		return nil
	}
	if err := image.Validate(&cluster.RaiseFeatureLevel{Level: level}); err != nil {
		return err
	}
	if err := n.confirmLevel(ctx, level); err != nil || validateOnly {
		return err
	}
	return n.proposeLevel(ctx, level)
}

// proposeLevel raises the feature level. It also succeeds if another proposal was first.
func (n *Node) proposeLevel(ctx context.Context, level uint16) error {
	from := n.Image().FeatureLevel()
	if _, err := n.Propose(ctx, &cluster.RaiseFeatureLevel{Level: level}); err != nil {
		if n.Image().FeatureLevel() >= level {
			return nil
		}
		return err
	}
	n.opts.Logger.Warn("the cluster's feature level is raised, so older releases can no longer open its data", "from", from, "to", level)
	return nil
}

// confirmLevel returns an error unless the running process of every registered node confirms a level. The
// registration alone is not enough: a node that is down may be on its way back to the previous release.
func (n *Node) confirmLevel(ctx context.Context, level uint16) error {
	for _, other := range n.Image().Nodes() {
		if n.confirmedLevelOf(ctx, other.ID) < level {
			return protocol.Errorf(kerr.FeatureUpdateFailed,
				"node %d is down or still starting, so it may not support feature level %d: start it, or remove it with: fanfold cluster decommission %[1]d",
				other.ID, level)
		}
	}
	return nil
}

// confirmedLevelOf returns the level that a node confirms, or 0 if the node does not respond.
func (n *Node) confirmedLevelOf(ctx context.Context, id int32) uint16 {
	if id == n.opts.NodeID {
		return n.discovery().ConfirmsLevel
	}
	if n.mesh == nil || !n.Alive(id) {
		return 0
	}
	response, err := n.mesh.Call(ctx, id, peer.Urgent, peer.Frame{Kind: peer.Discover})
	if err != nil {
		return 0
	}
	d, _ := decodeForm[discovery](response) // a damaged response confirms nothing
	return d.ConfirmsLevel
}
