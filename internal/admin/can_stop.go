package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/text/units"
)

// StopCheck says whether the cluster goes on working without a node.
type StopCheck struct {
	Node    int32    `json:"node"`
	CanStop bool     `json:"can_stop"`
	Reasons []string `json:"reasons"` // why it cannot
}

// CheckStop finds out what would stop working with a node, because other nodes are down or behind, or reach each
// other only through it.
func CheckStop(ctx context.Context, c *Client, id int32) (*StopCheck, error) {
	v, err := gatherCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	n := v.node(id)
	if n == nil {
		return nil, fmt.Errorf("the cluster has no node %d: its nodes are %s", id, JoinIDs(v.nodeIDs()))
	}
	if n.Problem != "" {
		return nil, fmt.Errorf("node %d: %s", id, n.Problem)
	}
	check := &StopCheck{Node: id, Reasons: []string{}}
	if needing := v.partitionsNeeding(id, v.minInSync(ctx, c)); len(needing) > 0 {
		check.Reasons = append(check.Reasons,
			fmt.Sprintf("%s would have too few replicas in sync: %s", units.Plural(int64(len(needing)), "partition"), namePartitions(needing)))
	}
	v.gatherQuorum(ctx, c)
	if v.metadataNeeds(id) {
		check.Reasons = append(check.Reasons, "the metadata would have no majority")
	}
	v.gatherLinks(ctx, c)
	for _, link := range v.brokenLinks() {
		if slices.Contains(link.Via, id) {
			check.Reasons = append(check.Reasons, fmt.Sprintf("it relays the broken link between nodes %d and %d", link.Nodes[0], link.Nodes[1]))
		}
	}
	check.CanStop = len(check.Reasons) == 0
	return check, ctx.Err()
}

func (v *Cluster) partitionsNeeding(id int32, minInSync map[string]int) (needing []UnhealthyPartition) {
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		// During a move, the replicas of before and those of after both need their majority.
		before := without(d.Replicas, v.moves[p].adding)
		if v.groupNeeds(id, before, d.ISR, minInSync[p.Topic]) || v.groupNeeds(id, v.target(p), d.ISR, 0) {
			needing = append(needing, UnhealthyPartition{Topic: p.Topic, Partition: p.Partition})
		}
	})
	return needing
}

func (v *Cluster) metadataNeeds(id int32) bool {
	m, _ := v.judgeMetadata()
	switch {
	case m == nil:
		return false
	case m.Leader < 0: // during an election nobody knows who has caught up
		return v.groupNeeds(id, v.nodeIDs(), nil, 0)
	}
	return v.groupNeeds(id, m.Voters, without(m.Voters, m.Silent), 0)
}

// groupNeeds reports whether a member of a Raft group should wait for others before it stops. Waiting
// does not help if all others are in sync, however few they are, or if the majority is down already.
func (v *Cluster) groupNeeds(id int32, members, inSync []int32, minInSync int) bool {
	up := slices.DeleteFunc(slices.Clone(members), func(member int32) bool { return !v.up(member) })
	majority := len(members)/2 + 1
	if !slices.Contains(up, id) || len(up) < majority {
		return false
	}
	left := slices.DeleteFunc(up, func(member int32) bool { return member == id || !slices.Contains(inSync, member) })
	return len(left) < min(max(majority, minInSync), len(members)-1)
}
