package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/wait"
)

// secondLook is the pause before partitions without a clear answer are asked about again. A leader
// may just have changed, and needs a moment to hear from its replicas.
const secondLook = 250 * time.Millisecond

// gatherProgress asks the leaders how far their replicas are. The list of replicas in sync does not
// tell that: a replica stays in it for replica.lag.time.max.ms, however much it lacks.
func (v *Cluster) gatherProgress(ctx context.Context, c *Client) {
	var ask []TopicPartition
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		// Only its own node knows that a single replica is offline, so the metadata of the others hides that.
		if d.Leader >= 0 && (len(d.Replicas) > 1 || len(v.nodes) > 1 && v.isFanfold()) {
			ask = append(ask, p)
		}
	})
	v.quorums, v.unled = v.gatherQuorums(ctx, c, ask)
	ask = slices.DeleteFunc(ask, v.isClear)
	v.passing = nil
	if len(ask) == 0 || !v.isFanfold() || !wait.For(ctx, secondLook) {
		return
	}
	for _, p := range ask {
		delete(v.unled, p)
	}
	quorums, unled := v.gatherQuorums(ctx, c, ask)
	maps.Copy(v.quorums, quorums)
	maps.Copy(v.unled, unled)
	for _, p := range v.passing {
		delete(v.topics[p.Topic].Partitions, p.Partition)
	}
}

// isClear reports whether a partition's leader has heard from all replicas that are listed as in
// sync, or is down.
func (v *Cluster) isClear(p TopicPartition) bool {
	d, _ := v.partition(p)
	q := v.quorums[p]
	if q == nil {
		return !v.up(d.Leader)
	}
	return !slices.ContainsFunc(d.ISR, func(id int32) bool { return q.progress(id).Lag < 0 })
}

// isFanfold reports whether the brokers are known to be Fanfold's. Versions before 0.4 do not report
// whether topics are hidden. They must not pass for Apache Kafka, or can-stop would ignore their majorities.
func (v *Cluster) isFanfold() bool {
	return v.tellsHidden || slices.ContainsFunc(v.nodes, func(n *Node) bool { return n.Draining != nil })
}

// progress returns what the group's leader has measured of a replica.
func (q *quorumView) progress(node int32) risk.Progress {
	m, _, ok := q.member(node)
	lag := q.millisBehind(m)
	if !ok || lag == nil {
		return risk.Progress{Lag: -1}
	}
	p := m.measured
	p.Lag = time.Duration(*lag) * time.Millisecond
	return p
}

// isBehind reports whether a partition's leader says that a replica needs long to catch up.
func (v *Cluster) isBehind(p TopicPartition, node int32) bool {
	q := v.quorums[p]
	return q != nil && node != q.leader && !q.progress(node).Ready()
}

// ready returns the replicas of a partition that are known to be able to confirm a write at once.
func (v *Cluster) ready(p TopicPartition, d kadm.PartitionDetail) []int32 {
	unknown := v.quorums[p] == nil && v.isFanfold()
	return slices.DeleteFunc(slices.Clone(d.ISR), func(id int32) bool {
		return v.isBehind(p, id) || unknown && id != d.Leader
	})
}

// gatherSafety asks for all that the question "what stops if these nodes go?" needs.
func gatherSafety(ctx context.Context, c *Client) (*Cluster, error) {
	v, err := gatherCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	v.gatherSettings(ctx, c)
	v.gatherFindings(ctx, c)
	v.gatherDisks(ctx, c)
	v.gatherLinks(ctx, c)
	v.gatherProgress(ctx, c)
	v.gatherMinInSync(ctx, c)
	v.gatherQuorum(ctx, c)
	if ctx.Err() != nil {
		return nil, c.Explain(ctx, "ask the nodes", ctx.Err())
	}
	return v, nil
}

// safety returns the cluster in the form that package risk needs.
func (v *Cluster) safety() *risk.Cluster {
	c := &risk.Cluster{NoMajority: !v.isFanfold()}
	var slow []int32
	for _, n := range v.nodes {
		if n.slow {
			slow = append(slow, n.ID)
		}
		c.Nodes = append(c.Nodes, risk.Node{ID: n.ID, Rack: n.Rack, Down: !n.Up, Health: n.health()})
	}
	for _, link := range v.brokenLinks() {
		c.Links = append(c.Links, risk.Link(link))
	}
	switch m, _ := v.judgeMetadata(); {
	case m == nil:
	case m.Leader < 0: // during an election nobody knows who votes, or who has caught up
		c.Groups = append(c.Groups, risk.Group{Topic: risk.MetadataTopic, Voters: v.nodeIDs()})
	default:
		c.Groups = append(c.Groups, risk.Group{Topic: risk.MetadataTopic, Voters: m.Voters, Ready: without(m.Voters, m.Silent), Unfit: slow})
	}
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		g := risk.Group{Topic: p.Topic, Partition: p.Partition, Voters: d.Replicas, Ready: v.ready(p, d), MinInSync: v.minInSync[p.Topic]}
		for _, id := range d.Replicas {
			if n := v.node(id); n.slow || n.noRoom[p] {
				g.Unfit = append(g.Unfit, id)
			}
		}
		if move, moving := v.moves[p]; moving {
			g.Voters = without(d.Replicas, move.adding)
			g.Target = v.target(p)
		}
		c.Groups = append(c.Groups, g)
	})
	return c
}
