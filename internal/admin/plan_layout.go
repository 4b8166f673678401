package admin

import (
	"context"
	"fmt"
	"math"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/plan"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/keyhash"
)

// layout returns the cluster in the form that planners need.
func (v *Cluster) layout() plan.Layout {
	var l plan.Layout
	for _, n := range v.nodes {
		l.Nodes = append(l.Nodes, plan.Node{ID: n.ID, Rack: n.Rack, Draining: n.draining(), Dead: !n.Up, Demoted: n.Demoted != "", Capacity: n.capacity()})
	}
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		size, _ := v.size(p)
		l.Partitions = append(l.Partitions, plan.Partition{
			Topic: p.Topic, Partition: p.Partition, Replicas: v.target(p), Leaderless: d.Leader < 0,
			Internal: v.topics[p.Topic].IsInternal, Bytes: size, State: v.stateOf(p),
		})
	})
	return l
}

// capacity returns the node's plan.Node.Capacity.
func (n *Node) capacity() int64 {
	switch {
	case n.Bytes == nil || n.diskFailed:
		return 0
	case n.Free == nil: // it reports the sizes of its replicas, but not of its disks
		return math.MaxInt64
	}
	return max(1, *n.Bytes+finding.BytesUntilFull(*n.Disk, *n.Free))
}

// stateOf returns the partition that stores the state of a queue's partition, or nil if p belongs to no queue.
func (v *Cluster) stateOf(p TopicPartition) *plan.Partition {
	group, isQueue := v.queueGroups[p.Topic]
	states := len(v.topics[shareStateTopic].Partitions)
	if !isQueue || states == 0 {
		return nil
	}
	id := cluster.TopicID(v.topics[p.Topic].ID).String()
	return &plan.Partition{Topic: shareStateTopic, Partition: int32(keyhash.StatePartition(group, id, p.Partition, states))}
}

// gatherQueues asks which topics hold the jobs of queues. Dead-letter topics are left out, because they are mostly idle.
// It returns a note if it cannot find out, because the plan is then valid but spreads the queues less well.
func (v *Cluster) gatherQueues(ctx context.Context, c *Client) (notes []string) {
	if v.levels == nil || !v.topics.Has(shareStateTopic) { // Apache Kafka would have to describe every group
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	groups, hidden, err := groupsOfJobs(ctx, c)
	if err != nil {
		return []string{"The plan treats queues like other topics, because they could not be listed: " + RootCause(err)}
	}
	if v.queueGroups = groups; hidden {
		return []string{"The plan may spread queues unevenly, because you may not describe all of them. An administrator can allow that with: " +
			"fanfold acl add USER describe topic '*' && fanfold acl add USER describe group '*'"}
	}
	return nil
}

// groupsOfJobs returns the group of the first queue on each topic, and whether ACLs hide some queues.
func groupsOfJobs(ctx context.Context, c *Client) (groups map[string]string, hidden bool, _ error) {
	groups = map[string]string{}
	for l := (queuewire.List{}); ; {
		a, err := c.call(ctx, Queue{}, queuewire.Call{List: &l})
		if a == nil || err != nil {
			return nil, false, err
		}
		hidden = hidden || a.Page.Hidden
		for i := range a.Page.Queues {
			q := &a.Page.Queues[i]
			if _, has := groups[q.Topic]; !has && !q.DeadLetters {
				groups[q.Topic] = q.Group
			}
			l.After = q.Queue
		}
		if !a.Page.More || len(a.Page.Queues) == 0 {
			return groups, hidden, nil
		}
	}
}

// noteDisks explains why a plan that balances leaves some nodes uneven.
func (p *Plan) noteDisks() {
	for _, planned := range p.Nodes() {
		n := p.view.node(planned.ID)
		switch capacity := n.capacity(); {
		case !n.Up || n.draining():
		case capacity == 0:
			p.About = append(p.About, fmt.Sprintf("Node %d did not report its sizes, so its bytes are not balanced.", n.ID))
		case planned.BytesAfter >= capacity:
			p.About = append(p.About, fmt.Sprintf("The disk of node %d stays full, because its replicas fit nowhere else, or other files fill it: %s, enlarge the disk, or delete data.", n.ID, n.addHint()))
		}
	}
}

// addHint returns the advice to add a node that can take replicas from n. Only one in the same rack can take all of them.
func (n *Node) addHint() string {
	if n.Rack == "" {
		return "add a node"
	}
	return "add a node in rack " + n.Rack
}
