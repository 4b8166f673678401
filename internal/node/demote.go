package node

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// endsDemotionsAfter is how long a node leads the metadata before it ends a demotion; see demotion.Judge.Decide.
	endsDemotionsAfter = 30 * time.Second

	// giveUpAfter is how long a node that is demoted automatically tries to hand over its leaderships. A handover waits until
	// a follower has all entries, which may never happen on a slow link. After that time, the node gives them up as if it had crashed.
	giveUpAfter = 10 * time.Second
)

// isDemoted reports whether a node should lead nothing. A node that refuses its clients demotes itself, because it may
// be unable to learn of a demotion from the metadata.
func (n *Node) isDemoted(image *cluster.Image, id int32) bool {
	report := n.reports.of(id)
	return report != nil && report.RefusesClients || demotion.Of(image, id).Cause != ""
}

// followDemotions tells the elections which nodes are demoted, and returns these.
func (n *Node) followDemotions() (demoted []int32) {
	image := n.Image()
	for _, member := range image.Nodes() {
		if n.isDemoted(image, member.ID) {
			demoted = append(demoted, member.ID)
		}
	}
	n.raft.Internal().SetDemoted(demoted)
	return demoted
}

// runDemotions follows the demotions in the metadata. runBalance hands over the partitions of a demoted node.
func (n *Node) runDemotions(ctx context.Context) {
	var own demotion.Demotion
	var automatic time.Duration // for how long own has been automatic
	for wait.For(ctx, healthInterval) {
		n.followDemotions()
		before := own
		own = demotion.Of(n.Image(), n.opts.NodeID)
		n.logDemotion(before, own)
		automatic += healthInterval
		if !own.IsAutomatic() {
			automatic = 0
		}
		if automatic >= giveUpAfter {
			n.raft.Internal().GiveUpLeaderships()
		}
	}
}

func (n *Node) logDemotion(before, now demotion.Demotion) {
	switch {
	case now.Cause == before.Cause:
	case now.IsAutomatic():
		n.opts.Logger.Warn("this node is demoted", "cause", now.Finding(n.opts.NodeID).What)
	case now.Cause != "":
		n.opts.Logger.Info("an operator has demoted this node")
	case before.IsAutomatic():
		n.opts.Logger.Warn("this node is no longer demoted") // so that a log which shows the start also shows the end
	default:
		n.opts.Logger.Info("this node is no longer demoted")
	}
}

// handOverMetadata passes the leadership of the metadata to a voter that is not demoted, if this node has it.
func (n *Node) handOverMetadata(ctx context.Context) {
	image := n.Image()
	canLead := func(other *cluster.Node) bool {
		return n.metadata.Votes(other.ID) && n.Alive(other.ID) && !n.isDemoted(image, other.ID)
	}
	if n.Controller() != n.opts.NodeID || !slices.ContainsFunc(image.Nodes(), canLead) {
		return
	}
	if err := n.metadata.TransferTo(ctx, -1); err != nil {
		n.opts.Logger.Debug("the leadership of the metadata stays", "cause", err)
	}
}

// runJudge follows the state of all nodes. While this node leads the metadata, it also stores the decisions.
func (n *Node) runJudge(ctx context.Context, h *Health) {
	var judge demotion.Judge
	var leads time.Duration // for how long this node has led the metadata
	for wait.For(ctx, demotion.Interval) {
		image := n.Image()
		if image.FeatureLevel() < demotion.Level || !n.HearsMajority() || h.Withdrawn() {
			n.reports.slowness.Store(nil)
			continue
		}
		var nodes []demotion.Node
		current := map[int32]demotion.Demotion{}
		for _, member := range image.Nodes() {
			nodes = append(nodes, demotion.Node{ID: member.ID, Up: n.Alive(member.ID), Report: n.reports.of(member.ID)})
			current[member.ID] = demotion.Of(image, member.ID)
		}
		judge.Observe(nodes)
		if own := judge.Slowness(n.opts.NodeID); own.Cause != "" {
			n.reports.slowness.Store(&own)
		} else {
			n.reports.slowness.Store(nil)
		}
		if n.Controller() != n.opts.NodeID {
			leads = 0
			continue
		}
		leads += demotion.Interval
		var changes []cluster.DefinitionChange
		for id, d := range judge.Decide(current, leads >= endsDemotionsAfter) {
			changes = append(changes, demotion.Change(image.Node(id), d))
		}
		if len(changes) > 0 {
			n.storeDemotions(ctx, changes)
		}
	}
}

func (n *Node) storeDemotions(ctx context.Context, changes []cluster.DefinitionChange) {
	ctx, cancel := context.WithTimeout(ctx, proposeTimeout)
	defer cancel()
	if _, err := n.Propose(ctx, &cluster.Define{ID: rand.Uint64() | 1, Changes: changes}); err != nil {
		n.opts.Logger.Info("a change of demotions was not stored; it will be tried again", "error", err)
	}
}

func (n *Node) demotionFindings() []finding.Finding {
	if d := demotion.Of(n.Image(), n.opts.NodeID); d.Cause != "" {
		return []finding.Finding{d.Finding(n.opts.NodeID)}
	}
	if slow := n.reports.slowness.Load(); slow != nil {
		return []finding.Finding{slow.UndemotedFinding(n.opts.NodeID)}
	}
	return nil
}
