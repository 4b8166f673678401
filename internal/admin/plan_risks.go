package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/cluster/plan"
	"github.com/fanfold/fanfold/internal/risk"
)

// PlanProtect plans the replicas that topics need to survive the loss of any node or rack. Without
// names it plans them for all topics.
func PlanProtect(ctx context.Context, c *Client, topics ...string) (*Plan, error) {
	v, err := gatherForPlan(ctx, c)
	if err != nil {
		return nil, err
	}
	for _, name := range topics {
		if !v.topics.Has(name) {
			return nil, fmt.Errorf("there is no topic %q; name whole topics, or none for all: fanfold topic list", name)
		}
	}
	p := &Plan{view: v, named: len(topics) > 0, resumes: movesOfNewCopies}
	return p, p.take(plan.Protect(v.layout(), topics))
}

// Risks returns the risks that the cluster has after the plan, once all nodes are up and all moves
// are done.
func (p *Plan) Risks() []Risk {
	to := map[TopicPartition][]int32{}
	for _, m := range p.Moves {
		to[TopicPartition{m.Topic, m.Partition}] = m.To
	}
	now := p.view.safety()
	after := &risk.Cluster{NoMajority: now.NoMajority}
	for _, n := range now.Nodes {
		if !slices.Contains(p.leaving, n.ID) {
			after.Nodes = append(after.Nodes, risk.Node{ID: n.ID, Rack: n.Rack})
		}
	}
	if len(p.leaving) > 0 && len(after.Nodes) < risk.Copies {
		voters := without(p.view.nodeIDs(), p.leaving)
		after.Groups = append(after.Groups, risk.Group{Topic: risk.MetadataTopic, Voters: voters[:min(1, len(voters))]})
	}
	for _, g := range now.Groups {
		at := TopicPartition{g.Topic, g.Partition}
		replicas, moves := to[at]
		if !moves {
			replicas = p.view.target(at)
		}
		after.Groups = append(after.Groups, risk.Group{Topic: g.Topic, Partition: g.Partition, Voters: replicas, Ready: replicas, MinInSync: g.MinInSync})
	}
	return risksOf(after)
}
