package admin

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/fanfold/fanfold/cluster/plan"
)

// PlanReassign plans to put partitions on the named nodes, or to give topics that many
// replicas. The named nodes take turns in being the first replica.
func PlanReassign(ctx context.Context, c *Client, specs []TopicSpec, to []int32, factor int) (*Plan, error) {
	v, err := gatherForPlan(ctx, c)
	if err != nil {
		return nil, err
	}
	partitions, err := selectAmong(v.topics, specs)
	if err != nil {
		return nil, err
	}
	p := &Plan{view: v, named: true, resumes: movesOfPartitions(partitions)}
	if factor > 0 {
		topics := make([]string, len(specs))
		for i, s := range specs {
			topics[i] = s.Topic
		}
		return p, p.take(plan.Factor(v.layout(), topics, factor))
	}
	for _, id := range to {
		if err := v.canHold(id); err != nil {
			return nil, err
		}
	}
	for i, part := range partitions {
		replicas := make([]int32, len(to))
		for k := range to {
			replicas[k] = to[(i+k)%len(to)]
		}
		p.add(part, replicas)
	}
	return p, nil
}

// canHold returns an error if a node cannot get replicas.
func (v *Cluster) canHold(id int32) error {
	switch n := v.node(id); {
	case n == nil:
		return fmt.Errorf("the cluster has no node %d: its nodes are %s", id, JoinIDs(v.nodeIDs()))
	case !n.Up:
		return fmt.Errorf("node %d is %s, and cannot be given replicas; %s", id, n.State(), v.reviveAdvice("start it first"))
	case n.draining():
		return fmt.Errorf("node %d is draining, and gets no new replicas; cancel its decommissioning with: fanfold cluster add %d --execute", id, id)
	}
	return nil
}

// CancelledMove is what `cluster reassign --cancel` tells of a partition.
type CancelledMove struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Adding    []int32 `json:"adding"`
	Removing  []int32 `json:"removing"`
	Result    string  `json:"result"` // cancelled or moving
}

// CancelMoves finds the named partitions that are moving, or all that are. With execute it
// cancels their moves.
func CancelMoves(ctx context.Context, c *Client, specs []TopicSpec, execute bool) ([]CancelledMove, Failures, error) {
	v, err := gatherForPlan(ctx, c)
	if err != nil {
		return nil, nil, err
	}
	var moves []move
	for _, p := range slices.SortedFunc(maps.Keys(v.moves), comparePartitions) {
		if len(specs) == 0 || slices.ContainsFunc(specs, func(s TopicSpec) bool { return s.names(p) }) {
			moves = append(moves, move{TopicPartition: p})
		}
	}
	var cancelled []TopicPartition
	var failures Failures
	if execute {
		if cancelled, failures, err = c.alterReplicas(ctx, "cancel the move of", moves); err != nil {
			return nil, nil, err
		}
	}
	results := []CancelledMove{}
	for _, m := range moves {
		r := CancelledMove{m.Topic, m.Partition, listOf(v.moves[m.TopicPartition].adding), listOf(v.moves[m.TopicPartition].removing), "moving"}
		if slices.Contains(cancelled, m.TopicPartition) {
			r.Result = "cancelled"
		}
		results = append(results, r)
	}
	return results, failures, nil
}
