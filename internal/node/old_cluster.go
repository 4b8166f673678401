package node

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/wait"
)

// A node that finds its cluster below ServingFeatureLevel takes part in the metadata group, and opens no replica.
// When all nodes have registered with a newer release, they raise the level and start.

const (
	// goneSetting lists nodes that will never start again, so that the level can rise without them.
	goneSetting = "upgrade.gone.nodes"

	// oldClusterPause is the time between two looks at the registered nodes.
	oldClusterPause = 100 * time.Millisecond
	// oldClusterReminder is how often an unchanged reason for waiting is logged again.
	oldClusterReminder = 30 * time.Second
)

// awaitServingLevel returns when the cluster has ServingFeatureLevel or a higher one.
func (n *Node) awaitServingLevel(ctx context.Context) error {
	if n.Image().FeatureLevel() >= ServingFeatureLevel {
		if len(n.goneNodes()) > 0 {
			n.opts.Logger.Warn("--gone-nodes has no effect, because the cluster's data is migrated already: remove the flag, " +
				"and remove a node that is gone with: fanfold cluster decommission")
		}
		return nil
	}
	if staticSetting[bool](n, holdSetting) {
		n.opts.Logger.Warn("upgrade.hold cannot keep this cluster's release as a way back: the data is migrated to that of " + featurelevel.ReleaseOf(ServingFeatureLevel))
	}
	if reason := n.leaveOldLevel(ctx); reason != "" {
		if err := n.awaitOtherNodes(ctx, reason); err != nil {
			return err
		}
	}
	return n.repairRegistration(ctx)
}

// awaitOtherNodes waits until the cluster has left its old level, and reports why it waits.
func (n *Node) awaitOtherNodes(ctx context.Context, reason string) error {
	resume := func(context.Context) error { return nil }
	if n.opts.PauseClients != nil {
		resume = n.opts.PauseClients()
	}
	// Nothing enters the write-ahead log during the wait. Releases before 0.3 refuse a directory that may have such a
	// log, so leaving the mark in place would end the way back to them if this process is killed.
	format := n.dir.Format
	if !n.crashed {
		if err := n.setFormat(FormatVersion); err != nil {
			return err
		}
	}
	var reported string
	var reportedAt time.Time
	for ; reason != ""; reason = n.leaveOldLevel(ctx) {
		if reason != reported || time.Since(reportedAt) >= oldClusterReminder {
			reported = reason
			reportedAt = time.Now()
			n.opts.Logger.Warn(reason)
			if n.opts.Waits != nil {
				n.opts.Waits(reason)
			}
		}
		if !wait.For(ctx, oldClusterPause) {
			return fmt.Errorf("%s: %w", reason, ctx.Err())
		}
	}
	if err := n.setFormat(format); err != nil {
		return err
	}
	return resume(ctx)
}

// setFormat durably changes the format of the data directory.
func (n *Node) setFormat(format int) error {
	if n.dir.Format == format {
		return nil
	}
	n.dir.Format = format
	if err := n.dir.write(n.opts.FS, n.opts.DataDir); err != nil {
		return DirError(n.opts.DataDir, err)
	}
	return nil
}

// leaveOldLevel raises the level to ServingFeatureLevel if it can. While the level is still lower, it returns what
// the operator has to do.
func (n *Node) leaveOldLevel(ctx context.Context) (reason string) {
	n.setPeers() // reconcile does not run yet, and the other nodes may restart at new addresses
	if n.Image().FeatureLevel() >= ServingFeatureLevel {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	var problems []string
	for _, id := range n.goneNodes() {
		if err := n.giveUp(ctx, id); err != nil {
			problems = append(problems, fmt.Sprintf(" Node %d is named in --gone-nodes, but %v.", id, err))
		}
	}
	state := featurelevel.Of(n.Image())
	if old := state.NodesBelow(ServingFeatureLevel); len(old) > 0 {
		return upgradeAdvice(state.Level, old) + strings.Join(problems, "")
	}
	if err := n.proposeLevel(ctx, ServingFeatureLevel); err != nil {
		return fmt.Sprintf("waiting to migrate the cluster's data; a majority of the nodes must run: %v", err)
	}
	return ""
}

// upgradeAdvice is the message of a node that waits for the upgrade of other nodes.
func upgradeAdvice(level uint16, old []int32) string {
	ids := make([]string, len(old))
	for i, id := range old {
		ids[i] = strconv.Itoa(int(id))
	}
	nodes := "node " + ids[0]
	if len(ids) > 1 {
		nodes = "nodes " + strings.Join(ids, ", ")
	}
	return fmt.Sprintf("waiting for the upgrade of %s. The cluster's data is older than Fanfold 0.5 (feature level %d), "+
		"so a rolling upgrade is not possible. This node serves no clients until all nodes have started with the new release. "+
		"Stop those nodes if they are running, and start them with the new release. "+
		"On Kubernetes, annotate all pods with fanfold/force-stop=true, and then delete them together. "+
		"If a node is gone for good or has lost its disk, restart this node with --gone-nodes ID. See docs/operation/upgrades.md.", nodes, level)
}

// goneNodes returns the nodes that the operator has declared gone.
func (n *Node) goneNodes() []int32 {
	var ids []int32
	for _, text := range staticSetting[[]string](n, goneSetting) {
		id, _ := strconv.ParseInt(text, 10, 32) // open has validated all settings
		ids = append(ids, int32(id))
	}
	return ids
}

// giveUp keeps a node that the operator has declared gone from blocking the upgrade. The error completes a sentence.
func (n *Node) giveUp(ctx context.Context, id int32) error {
	if id == n.opts.NodeID {
		return errors.New("that is this node")
	}
	gone := n.Image().Node(id)
	switch {
	case gone == nil:
		return errors.New("the cluster has no such node")
	case featurelevel.IsStandIn(gone.Version):
		return nil
	case gone.MaxFeatureLevel >= ServingFeatureLevel:
		return errors.New("it is upgraded already")
	case n.responds(ctx, id):
		return errors.New("it is running")
	}
	if current := n.Image().Node(id); current == nil || current.Incarnation != gone.Incarnation {
		return nil // it has just started or was removed, so the next look decides
	}
	if err := n.registerStandIn(ctx, gone); err != nil {
		return fmt.Errorf("that could not be stored: %w", err)
	}
	n.opts.Logger.Warn("the upgrade continues without a node that is gone; decommission or replace it afterwards", "node", id)
	return nil
}

// registerStandIn registers a node that is gone as if it had been upgraded.
//
// The node cannot be removed instead, because it still has replicas, and only a serving cluster can move them.
// Nothing is deleted, so the node may return with the new release. The old release cannot register any more, and
// admit refuses an old process that was only frozen or cut off.
func (n *Node) registerStandIn(ctx context.Context, gone *cluster.Node) error {
	standIn := cluster.RegisterNode{Node: *gone}
	standIn.Node.MaxFeatureLevel = ServingFeatureLevel
	standIn.Node.Version = featurelevel.StandIn(gone.Version)
	if _, replaced := n.Image().Removed(gone.Directory); replaced {
		// `cluster replace` has barred the directory, and a barred one cannot be registered.
		_, _ = rand.Read(standIn.Node.Directory[:]) // never fails
	}
	_, err := n.Propose(ctx, &standIn)
	return err
}

// responds reports whether a process of a node is running. It also dials the node, because the failure detector
// knows little so soon after the start.
func (n *Node) responds(ctx context.Context, id int32) bool {
	if n.mesh == nil {
		return false
	}
	if n.mesh.Connected(id) {
		return true
	}
	address := n.addressOf(id)
	if address == "" {
		return false
	}
	return slices.ContainsFunc(n.discover(ctx, []string{address}, ""), func(a seedAnswer) bool {
		return a.err == nil && a.NodeID == id && a.ClusterID == n.ownCluster()
	})
}

// repairRegistration registers this node again if giveUp on another node has overwritten its registration. That
// happens if a node that was declared gone starts at the same moment.
func (n *Node) repairRegistration(ctx context.Context) error {
	if own := n.Image().Node(n.opts.NodeID); own == nil || own.MaxFeatureLevel == n.maxLevel() {
		return nil
	}
	return n.register(ctx)
}
