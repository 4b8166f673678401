package node

import (
	"math"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/replication"
)

var (
	risksDesc = prometheus.NewDesc("fanfold_cluster_risks",
		"Partitions that the loss of one node or rack would stop, by cause; the metadata counts as one.", []string{"kind"}, nil)
	catchUpDesc = prometheus.NewDesc("fanfold_replication_catch_up_seconds",
		"Time that the slowest follower needs to catch up, of the partitions led by this node; +Inf if it does not gain.", nil, nil)
)

// riskCollector shows the findings and what one failure would stop, as far as this node knows.
type riskCollector struct{ node *Node }

func (riskCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- findingsDesc
	ch <- groupWarningDesc
	ch <- risksDesc
	ch <- catchUpDesc
}

func (c riskCollector) Collect(ch chan<- prometheus.Metric) {
	found := c.node.findings.Check()
	c.node.collectFindings(ch, found)
	behind, seconds := c.node.followersBehind()
	counts := map[risk.Kind]int{}
	for _, r := range c.node.safety(behind, found).Risks() {
		counts[r.Kind] = max(len(r.Groups), 1) // some risks have no group in particular
	}
	for _, kind := range risk.Kinds {
		ch <- prometheus.MustNewConstMetric(risksDesc, prometheus.GaugeValue, float64(counts[kind]), string(kind))
	}
	ch <- prometheus.MustNewConstMetric(catchUpDesc, prometheus.GaugeValue, seconds)
}

// followersBehind returns the nodes whose replicas are not ready, for the partitions that this node
// leads. It also returns the longest time that one on a running node needs to catch up.
func (n *Node) followersBehind() (behind map[replication.GroupID][]int32, seconds float64) {
	behind = map[replication.GroupID][]int32{}
	n.eachReplica(func(r *localReplica) {
		list, leads := r.group.Replicas()
		for _, m := range list {
			p := risk.Progress{Lag: -1, Bytes: m.CatchUp.Bytes, Rate: m.CatchUp.Rate, Gain: m.CatchUp.Gain}
			if !m.CaughtUp.IsZero() {
				p.Lag = time.Since(m.CaughtUp)
			}
			if !leads || p.Ready() {
				continue
			}
			id := replication.GroupID{Topic: r.topic, Partition: r.number}
			behind[id] = append(behind[id], m.Node)
			if left, gains := p.Left(); gains {
				seconds = max(seconds, float64(left))
			} else if m.CatchUp.Measured && n.Alive(m.Node) {
				seconds = math.Inf(1)
			}
		}
	})
	return behind, seconds
}

// safety returns the cluster in the form that package risk needs. Of partitions that other nodes
// lead, this node only knows which replicas are in sync. Of the disks and findings it only knows its own.
func (n *Node) safety(behind map[replication.GroupID][]int32, found []finding.Finding) *risk.Cluster {
	image := n.machine.Image()
	c := &risk.Cluster{}
	metadata := risk.Group{Topic: risk.MetadataTopic}
	for _, member := range image.Nodes() {
		state := risk.Node{ID: member.ID, Rack: member.Rack, Down: !n.Alive(member.ID)}
		if member.ID == n.opts.NodeID && slices.ContainsFunc(found, finding.Finding.ImpairsReplicas) {
			state.Health = risk.Impaired
		}
		c.Nodes = append(c.Nodes, state)
		if n.Slack(member.ID) >= risk.SlowFrom {
			metadata.Unfit = append(metadata.Unfit, member.ID)
		}
		if n.metadata.Votes(member.ID) {
			metadata.Voters = append(metadata.Voters, member.ID)
		}
	}
	metadata.Ready = metadata.Voters
	c.Groups = append(c.Groups, metadata)
	for other, via := range n.Relays() {
		c.Links = append(c.Links, risk.Link{Nodes: [2]int32{n.opts.NodeID, other}, Via: []int32{via}})
	}
	unfit := slices.Clip(metadata.Unfit)
	if left, _ := n.room(nil); left == 0 {
		unfit = append(unfit, n.opts.NodeID)
	}
	layers := n.Configs()
	for t := range image.Topics() {
		settings, _ := configs.EffectiveTopic(layers, TopicConfigs(t)) // an invalid value counts as the default
		for number := range t.Partitions {
			g := groupOf(&t.Partitions[number])
			g.Unfit = unfit
			g.MinInSync = int(settings.MinInsyncReplicas)
			slow := behind[replication.GroupID{Topic: t.ID, Partition: int32(number)}]
			g.Ready = slices.DeleteFunc(slices.Clone(n.Leader(t.ID, int32(number)).InSync), func(id int32) bool { return slices.Contains(slow, id) })
			c.Groups = append(c.Groups, g)
		}
	}
	return c
}

func groupOf(p *cluster.PartitionMeta) (g risk.Group) {
	for _, r := range p.Replicas {
		g.Voters = append(g.Voters, r.Node)
	}
	for _, r := range p.Target {
		g.Target = append(g.Target, r.Node)
	}
	return g
}
