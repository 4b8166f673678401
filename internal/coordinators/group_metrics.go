package coordinators

import (
	"context"
	"math"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/replication"
)

// groupMetrics has the metrics of consumer groups. They have the names of kafka_exporter,
// which dashboards know. Fanfold adds some of its own.
type groupMetrics struct {
	groups *Groups

	batches prometheus.Counter
	records prometheus.Counter

	offset, offsetSum, lag, lagSum, members *prometheus.Desc
	lagSeconds, count, rebalances           *prometheus.Desc
}

// groupDetailFactor times metrics.detail.limit is the largest number of partitions of groups that
// have metrics of their own. If there are more, only the sums for each group and topic are shown.
const groupDetailFactor = 5

func newGroupMetrics(reg prometheus.Registerer, g *Groups) *groupMetrics {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc(name, help, labels, nil)
	}
	m := &groupMetrics{
		groups: g,
		batches: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_group_batches_total", Help: "Batches that group coordinators wrote: what gathers during a sync becomes one.",
		}),
		records: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_group_records_total", Help: "Records that group coordinators wrote.",
		}),
		offset:     desc("kafka_consumergroup_current_offset", "Committed offset of a group.", "consumergroup", "topic", "partition"),
		offsetSum:  desc("kafka_consumergroup_current_offset_sum", "Sum of a group's committed offsets of a topic.", "consumergroup", "topic"),
		lag:        desc("kafka_consumergroup_lag", "Records that a group has not committed yet.", "consumergroup", "topic", "partition"),
		lagSum:     desc("kafka_consumergroup_lag_sum", "Records of a topic that a group has not committed yet.", "consumergroup", "topic"),
		members:    desc("kafka_consumergroup_members", "Members of a group.", "consumergroup"),
		lagSeconds: desc("fanfold_consumergroup_lag_seconds", "Age of the oldest record that a group has not committed yet, by its batch's first timestamp; 0 where there is none.", "consumergroup", "topic", "partition"),
		count:      desc("fanfold_groups", "Groups that this node coordinates.", "type", "state"),
		rebalances: desc("fanfold_group_rebalances_total", "Rebalances of groups that this node coordinates: generations of classic groups, new target assignments of others."),
	}
	if reg != nil {
		reg.MustRegister(m.batches, m.records, m)
	}
	return m
}

// Describe names the metrics (prometheus.Collector).
func (m *groupMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{m.offset, m.offsetSum, m.lag, m.lagSum, m.members, m.lagSeconds, m.count, m.rebalances} {
		ch <- d
	}
}

// Collect reads the metrics (prometheus.Collector).
func (m *groupMetrics) Collect(ch chan<- prometheus.Metric) {
	if m.groups.host.Started() == nil {
		return // the server does not serve yet
	}
	type kindState struct{ kind, state string }
	counts := map[kindState]int{}
	var rebalances uint64
	var seen []GroupView
	for _, s := range m.groups.Shards.All() {
		s.View(func(one *GroupMachine) {
			rebalances += one.Rebalances()
			seen = append(seen, one.view()...)
		})
	}
	partitions := 0
	image := m.groups.node.Image()
	for i := range seen {
		seen[i].AddUnread(image)
		counts[kindState{seen[i].Kind, seen[i].State}]++
		partitions += len(seen[i].Offsets)
	}
	for k, n := range counts {
		ch <- prometheus.MustNewConstMetric(m.count, prometheus.GaugeValue, float64(n), k.kind, k.state)
	}
	ch <- prometheus.MustNewConstMetric(m.rebalances, prometheus.CounterValue, float64(rebalances))
	each := partitions <= groupDetailFactor*int(m.groups.host.Settings().MetricsDetailLimit)
	backlogs := m.groups.Backlogs(image, seen, each)
	for i := range seen {
		ch <- prometheus.MustNewConstMetric(m.members, prometheus.GaugeValue, float64(seen[i].Members), host.MetricLabel(seen[i].ID))
		m.collectOffsets(ch, image, &seen[i], each, backlogs)
	}
}

// Backlogs returns how far all committed offsets are behind. For partitions without a
// replica on this node it asks the leaders, all at the same time.
func (g *Groups) Backlogs(image *cluster.Image, seen []GroupView, each bool) map[node.Position]node.Backlog {
	all := map[node.Position]node.Backlog{}
	missing := map[int32][]node.Position{} // by leader
	for i := range seen {
		for _, o := range seen[i].Offsets {
			p, ok := PositionOf(image.Topic(o.Topic), o, each)
			if _, twice := all[p]; twice || !ok {
				continue
			}
			all[p] = node.BacklogHere(g.host.Context(), g.node, p)
			if l := g.node.Leader(p.Topic, p.Partition).Node; all[p].HighWatermark < 0 && l >= 0 && l != g.node.NodeID() {
				missing[l] = append(missing[l], p)
			}
		}
	}
	ctx, cancel := context.WithTimeout(g.host.Context(), node.BacklogWait)
	defer cancel()
	var asking sync.WaitGroup
	var mu sync.Mutex // of all
	for leader, from := range missing {
		asking.Go(func() {
			got := g.node.Backlogs(ctx, leader, from)
			mu.Lock()
			defer mu.Unlock()
			for i, b := range got {
				all[from[i]] = b
			}
		})
	}
	asking.Wait()
	return all
}

// PositionOf returns the position of a committed offset, and false if there is no such
// partition. If only sums are shown, ages are not needed, and one position after all
// records serves all groups.
func PositionOf(t *cluster.Topic, o group.OffsetInfo, each bool) (p node.Position, ok bool) {
	if t == nil || int(o.Partition) >= len(t.Partitions) {
		return p, false
	}
	p = node.Position{GroupID: replication.GroupID{Topic: t.ID, Partition: o.Partition}, Offset: max(o.Offset, 0)}
	if !each {
		p.Offset = math.MaxInt64
	}
	return p, true
}

// collectOffsets shows the offsets of one group, which are sorted by topic. If a lag is not
// known, it is left out, and so is its topic's sum. A sum that is too low would keep alerts
// quiet.
func (m *groupMetrics) collectOffsets(ch chan<- prometheus.Metric, image *cluster.Image, g *GroupView, each bool, backlogs map[node.Position]node.Backlog) {
	var topic *cluster.Topic
	var offsets, lags float64
	unknown, label := false, host.MetricLabel(g.ID)
	flush := func() {
		if topic != nil {
			ch <- prometheus.MustNewConstMetric(m.offsetSum, prometheus.GaugeValue, offsets, label, topic.Name)
		}
		if topic != nil && !unknown {
			ch <- prometheus.MustNewConstMetric(m.lagSum, prometheus.GaugeValue, lags, label, topic.Name)
		}
		offsets, lags, unknown = 0, 0, false
	}
	for _, o := range g.Offsets {
		if topic == nil || topic.Name != o.Topic {
			flush()
			topic = image.Topic(o.Topic)
		}
		p, ok := PositionOf(topic, o, each)
		if !ok {
			continue
		}
		b := backlogs[p]
		lag := b.Lag(o.Offset)
		if o.Offset == NothingCommitted {
			lag = m.groups.UncommittedLag(&g.GroupInfo, p, b)
		}
		if o.Offset == NothingCommitted && g.Members > 0 {
			b.Oldest = -1 // it is that of the partition's first record, which the members may have skipped
		}
		offsets += float64(max(o.Offset, 0))
		lags += float64(lag)
		unknown = unknown || lag < 0
		if each {
			m.collectOffset(ch, label, o, lag, b.Oldest)
		}
	}
	flush()
}

// collectOffset shows one committed offset, its lag (−1: not known), and the age of the
// oldest record after it. Alerts use the age, so a topic that the group no longer reads has none.
func (m *groupMetrics) collectOffset(ch chan<- prometheus.Metric, group string, o group.OffsetInfo, lag, oldest int64) {
	show := func(d *prometheus.Desc, value float64) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, group, o.Topic, strconv.Itoa(int(o.Partition)))
	}
	if o.Offset != NothingCommitted {
		show(m.offset, float64(o.Offset))
	}
	if lag < 0 {
		return
	}
	show(m.lag, float64(lag))
	if o.Unsubscribed {
		return
	}
	if lag == 0 || oldest == node.OnlyMarkers {
		show(m.lagSeconds, 0)
	} else if oldest >= 0 {
		show(m.lagSeconds, max(m.groups.host.Now().Sub(time.UnixMilli(oldest)), 0).Seconds())
	}
}

// GroupView is what metrics show about a group.
type GroupView struct {
	group.GroupInfo
	Offsets []group.OffsetInfo // by topic
}

// NothingCommitted stands for the offset if a group has read nothing of a partition.
const NothingCommitted = -1

// AddUnread adds the other partitions of the topics for which a group has committed
// offsets. See UncommittedLag for their lag.
func (v *GroupView) AddUnread(image *cluster.Image) {
	committed := v.Offsets
	v.Offsets = nil
	for len(committed) > 0 {
		name := committed[0].Topic
		end := slices.IndexFunc(committed, func(o group.OffsetInfo) bool { return o.Topic != name })
		if end < 0 {
			end = len(committed)
		}
		v.Offsets = append(v.Offsets, committed[:end]...)
		if t := image.Topic(name); t != nil && end < len(t.Partitions) {
			known := make([]bool, len(t.Partitions))
			for _, o := range committed[:end] {
				if int(o.Partition) < len(known) {
					known[o.Partition] = true
				}
			}
			for number, is := range known {
				if !is {
					v.Offsets = append(v.Offsets, group.OffsetInfo{
						Group: v.ID, Topic: name, Partition: int32(number), Offset: NothingCommitted, Unsubscribed: committed[0].Unsubscribed,
					})
				}
			}
		}
		committed = committed[end:]
	}
}

// view returns what metrics show about a coordinator's groups.
func (m *GroupMachine) view() []GroupView {
	var views []GroupView
	at := map[string]int{}
	for g := range m.Groups {
		at[g.ID] = len(views)
		views = append(views, GroupView{GroupInfo: g})
	}
	for o := range m.Offsets {
		v := &views[at[o.Group]]
		v.Offsets = append(v.Offsets, o)
	}
	return views
}
