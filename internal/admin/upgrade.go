package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/featurelevel"
)

// FeatureLevel is the part of a Status that says how far an upgrade has come.
type FeatureLevel struct {
	Current   uint16 `json:"current"`
	Available uint16 `json:"available"` // the highest level that all nodes support
	Held      bool   `json:"held"`
	// FinalizationPending means that all nodes are upgraded, and the level waits for `cluster finalize`.
	FinalizationPending bool `json:"finalization_pending"`
}

// takeLevels keeps the newest description of the feature level. Nodes of Fanfold 0.5 send none.
func (v *Cluster) takeLevels(s *featurelevel.State) {
	if s == nil || v.levels != nil && v.levels.Index >= s.Index {
		return
	}
	v.levels = s
	for _, registered := range s.Nodes {
		if n := v.node(registered.ID); n != nil {
			n.Version = registered.Version
		}
	}
}

// judgeUpgrade reports an upgrade that is not finished. That is a note and not a problem, because the script of a
// rolling upgrade waits for a status without problems before it restarts the next node.
func (s *Status) judgeUpgrade(v *Cluster) {
	levels := v.levels
	if levels == nil {
		return
	}
	s.FeatureLevel = &FeatureLevel{
		Current: levels.Level, Available: levels.Available, Held: levels.Held, FinalizationPending: levels.FinalizationPending(),
	}
	older := levels.NodesBelow(levels.Highest())
	switch {
	case len(levels.Gone()) > 0:
		s.note("replace or decommission each of them, or start it with the new release",
			"the feature level stays at %d while nodes that were declared gone are registered: %s", levels.Level, JoinIDs(levels.Gone()))
	case len(older) > 0 && levels.Held:
		s.note("upgrade the remaining nodes one at a time, and then run: fanfold cluster finalize",
			"%s an older release, and the feature level is held at %d", nodesRun(older), levels.Level)
	case len(older) > 0:
		s.note("upgrade the remaining nodes one at a time; to be able to roll back afterwards, start one of them with upgrade.hold=true",
			"%s an older release, so the feature level is still %d", nodesRun(older), levels.Level)
	case levels.FinalizationPending():
		s.note("once you no longer need to roll back, run: fanfold cluster finalize",
			"the upgrade is not finalized: the feature level is held at %d, so the nodes can still be rolled back to %s", levels.Level, featurelevel.ReleaseOf(levels.Level))
	case levels.Available > levels.Level:
		s.note("", "the feature level rises from %d to %d as soon as all nodes are up", levels.Level, levels.Available)
	}
}

// nodesRun begins a sentence about the release of some nodes.
func nodesRun(ids []int32) string {
	if len(ids) == 1 {
		return fmt.Sprintf("node %d runs", ids[0])
	}
	return "nodes " + JoinIDs(ids) + " run"
}

// VersionsText lists the versions of the nodes, such as "0.6.0 on 1,2; devel on 3".
func (s *Status) VersionsText() string {
	var versions []string
	nodes := map[string][]int32{}
	for _, n := range s.Nodes {
		version := cmp.Or(n.Version, "unknown")
		if nodes[version] == nil {
			versions = append(versions, version)
		}
		nodes[version] = append(nodes[version], n.ID)
	}
	if len(versions) == 1 {
		return versions[0]
	}
	for i, version := range versions {
		versions[i] = version + " on " + JoinIDs(nodes[version])
	}
	return strings.Join(versions, "; ")
}

// Finalization is the result of Finalize.
type Finalization struct {
	From uint16 `json:"from_level"`
	To   uint16 `json:"to_level"` // equal to From if there is nothing to finalize
	// Finalized is false if there is nothing to finalize, and in a dry run.
	Finalized bool `json:"finalized"`
	DryRun    bool `json:"dry_run,omitempty"`
}

// Finalize raises the feature level to the one that the upgraded nodes support. It cannot be undone.
func Finalize(ctx context.Context, c *Client, dryRun bool) (*Finalization, error) {
	const doing = "finalize the upgrade"
	v, err := gatherCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	v.gatherLinks(ctx, c) // it asks every node, because those of Fanfold 0.5 do not report the level
	levels := v.levels
	if levels == nil {
		return nil, errors.New(doing + ": no node reports its feature level; upgrade all nodes to Fanfold 0.6 or later first")
	}
	if older := levels.NodesBelow(levels.Highest()); len(older) > 0 {
		return nil, fmt.Errorf("%s: %s an older release; upgrade all nodes first, and decommission those that are gone", doing, nodesRun(older))
	}
	result := &Finalization{From: levels.Level, To: levels.Available, DryRun: dryRun}
	if result.To == result.From {
		return result, nil
	}
	update := kmsg.NewUpdateFeaturesRequestFeatureUpdate()
	update.Feature = featurelevel.Feature
	update.MaxVersionLevel = int16(result.To)
	update.UpgradeType = 1 // an upgrade (KIP-778)
	req := kmsg.NewPtrUpdateFeaturesRequest()
	req.FeatureUpdates = append(req.FeatureUpdates, update)
	req.ValidateOnly = dryRun
	kresp, err := c.change(ctx, req)
	if err != nil {
		return nil, c.Explain(ctx, doing, err)
	}
	resp := kresp.(*kmsg.UpdateFeaturesResponse)
	if err := answerError(doing, resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	result.Finalized = !dryRun
	return result, nil
}
