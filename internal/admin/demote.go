package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// Demoted is the result of Demote.
type Demoted struct {
	Node    int32 `json:"node"`
	Demoted bool  `json:"demoted"`
	// Leads lists the partitions that a demoted node has kept, because no other replica could take them over.
	Leads []MemberPartitions `json:"leads"`

	kept []UnhealthyPartition
}

// KeptText describes Leads, or is empty.
func (d *Demoted) KeptText() string {
	if len(d.kept) == 0 {
		return ""
	}
	return units.Plural(int64(len(d.kept)), "partition") + ": " + namePartitions(d.kept)
}

// handoverPatience is how long Demote waits for the next leadership to move.
const handoverPatience = 10 * time.Second

// Demote keeps leaderships off a node, or ends that. After a demotion it waits for the handovers, and calls progress with
// the number of partitions that the node still leads. It does not contact that node, which clients may not reach.
func Demote(ctx context.Context, c *Client, id int32, demoted bool, progress func(left int)) (*Demoted, error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, err
	}
	if v.node(id) == nil {
		return nil, fmt.Errorf("the cluster has no node %d: its nodes are %s", id, JoinIDs(v.nodeIDs()))
	}
	if d := v.node(id).demotion; !demoted && d.IsAutomatic() {
		f := d.Finding(id)
		return nil, fmt.Errorf("the demotion of node %d is automatic and cannot be undone: %s; %s", id, f.What, f.Fix)
	}
	if err := c.setNodeFlag(ctx, id, demotion.Setting, demoted, c.askAny); err != nil {
		return nil, err
	}
	result := &Demoted{Node: id, Demoted: demoted}
	if demoted {
		result.kept, err = awaitHandovers(ctx, c, id, progress)
	}
	result.Leads = byTopic(result.kept)
	return result, err
}

// awaitHandovers returns the partitions that a node leads, once their number no longer falls.
func awaitHandovers(ctx context.Context, c *Client, id int32, progress func(left int)) ([]UnhealthyPartition, error) {
	fewest := -1
	var moved time.Time
	for {
		topics, _, err := c.askAllTopics(ctx)
		if err != nil {
			return nil, fmt.Errorf("node %d is demoted, but its leaderships are unknown: %w", id, err)
		}
		v := &Cluster{topics: topics}
		var led []UnhealthyPartition
		v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
			if d.Leader == id {
				led = append(led, UnhealthyPartition{Topic: p.Topic, Partition: p.Partition})
			}
		})
		if fewest < 0 || len(led) < fewest {
			fewest = len(led)
			moved = time.Now()
			progress(fewest)
		}
		if len(led) == 0 || time.Since(moved) >= handoverPatience {
			return led, nil
		}
		if !wait.For(ctx, 5*electionPause) {
			return nil, ctx.Err()
		}
	}
}

func (v *Cluster) isDemoted(id int32) bool {
	n := v.node(id)
	return n != nil && n.Demoted != ""
}

// leftToDemoted returns a finding if the stop of a node would make a demoted node lead partitions.
func (v *Cluster) leftToDemoted(c *risk.Cluster, id int32) []Finding {
	var groups []*risk.Group
	for i := range c.Groups {
		g := &c.Groups[i]
		others := slices.DeleteFunc(slices.Clone(g.Ready), func(other int32) bool { return other == id })
		mayLead := func(other int32) bool { return !v.isDemoted(other) }
		if slices.Contains(g.Ready, id) && mayLead(id) && len(others) > 0 && !slices.ContainsFunc(others, mayLead) {
			groups = append(groups, g)
		}
	}
	list := partitionsOf(groups)
	if len(list) == 0 {
		return nil
	}
	return []Finding{{
		What: fmt.Sprintf("%s would be left to demoted nodes: %s", units.Plural(int64(len(list)), "partition"), namePartitions(list)),
		Fix:  "first end the demotion of another node: fanfold cluster demote NODE --undo",
	}}
}
