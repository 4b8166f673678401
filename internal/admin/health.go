package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/text/units"
)

// MissingReplica is a replica that is not in sync, with the reason. Unknown values are
// null.
type MissingReplica struct {
	Node    int32  `json:"node"`
	Why     string `json:"why"`
	Records *int64 `json:"records_behind"`
	Bytes   *int64 `json:"bytes_behind"`
	Millis  *int64 `json:"ms_behind"`
	Speed

	offline bool // its node is up, but cannot use its files
}

// UnhealthyPartition is a partition without a leader, or with too few replicas in sync.
type UnhealthyPartition struct {
	Topic      string           `json:"topic"`
	Partition  int32            `json:"partition"`
	Leader     int32            `json:"leader"` // -1: none
	Replicas   []int32          `json:"replicas"`
	ISR        []int32          `json:"isr"`
	Missing    []MissingReplica `json:"missing"`
	MinInSync  int              `json:"min_insync_replicas,omitempty"` // 0: unknown
	TooFewSync bool             `json:"refuses_acks_all"`
}

// outOfSync returns the replicas of a partition that are not in sync, or need long to catch up. It
// leaves out replicas that a reassignment is still filling or is removing.
func (v *Cluster) outOfSync(p TopicPartition, d kadm.PartitionDetail) []int32 {
	var missing []int32
	move := v.moves[p]
	for _, node := range d.Replicas {
		inSync := slices.Contains(d.ISR, node) && !v.isBehind(p, node)
		if !inSync && !slices.Contains(move.adding, node) && !slices.Contains(move.removing, node) {
			missing = append(missing, node)
		}
	}
	return missing
}

// whyMissing says why replicas of a partition are not in sync. It uses what is known
// from the partition's leader, and of the nodes' disks.
func (v *Cluster) whyMissing(p TopicPartition, d kadm.PartitionDetail, nodes []int32) []MissingReplica {
	list := []MissingReplica{}
	for _, node := range nodes {
		m := MissingReplica{Node: node}
		n := v.node(node)
		switch {
		case n == nil:
			m.Why = "the cluster has no such node"
		case !n.Up:
			m.Why = "the node is " + n.State()
		case slices.Contains(d.OfflineReplicas, node):
			m.Why = "the replica is offline there: see the node's log"
			m.offline = true
		default:
			m.measure(v, p, d)
			m.Why = m.lagText()
		}
		list = append(list, m)
	}
	return list
}

// measure finds out how far a replica on a living node is behind.
func (m *MissingReplica) measure(v *Cluster, p TopicPartition, d kadm.PartitionDetail) {
	if q := v.quorums[p]; q != nil {
		if member, _, ok := q.member(m.Node); ok {
			if lag, known := q.lag(member); known {
				m.Records = &lag
			}
			m.Millis = q.millisBehind(member)
			if member.isMeasured {
				m.Bytes = &member.measured.Bytes
				m.Speed = speedOf(member.measured)
				return
			}
		}
	}
	leader := v.node(d.Leader)
	if leader == nil {
		return
	}
	full, known := leader.onDisk[p]
	if n := v.node(m.Node); known && n.onDisk != nil {
		behind := max(full-n.onDisk[p], 0)
		m.Bytes = &behind
	}
}

// millisBehind returns how long ago a member last had everything, by the clock of the
// group's leader.
func (q *quorumView) millisBehind(m quorumMember) *int64 {
	leader, _, ok := q.member(q.leader)
	if !ok || leader.caughtMs < 0 || m.caughtMs < 0 {
		return nil
	}
	behind := max(leader.caughtMs-m.caughtMs, 0)
	return &behind
}

func (m *MissingReplica) lagText() string {
	var parts []string
	if m.Records != nil {
		parts = append(parts, units.Plural(*m.Records, "record"))
	}
	if m.Bytes != nil {
		parts = append(parts, units.FormatBytes(*m.Bytes))
	}
	text := "it is behind"
	if len(parts) > 0 {
		text += " by " + strings.Join(parts, ", ")
	}
	if m.Millis != nil {
		text += ", last caught up " + units.FormatElapsed(time.Duration(*m.Millis)*time.Millisecond) + " ago"
	}
	return text + m.text()
}

// NeededInSync returns how many replicas of a partition must be in sync for acks=all. If
// the partition has fewer, all of them are enough. During a move the smaller number of
// before and after counts.
func NeededInSync(minInSync int, replicas, adding, removing []int32) int {
	return min(minInSync, len(replicas)-max(len(adding), len(removing)))
}

// unhealthy returns three kinds of partitions: those without a leader; those with too
// few replicas in sync, each with the reason; and those that refuse acks=all only until a
// move has filled new replicas.
func (v *Cluster) unhealthy() (offline, under, few []UnhealthyPartition) {
	v.eachPartition(func(p TopicPartition, d kadm.PartitionDetail) {
		if v.unled[p] || isLeaderOffline(d) {
			d.Leader = -1
		}
		move := v.moves[p]
		missing := v.outOfSync(p, d)
		tooFew := d.Leader >= 0 && len(d.ISR) < NeededInSync(v.minInSync[p.Topic], d.Replicas, move.adding, move.removing)
		if d.Leader >= 0 && len(missing) == 0 && !tooFew {
			return
		}
		u := UnhealthyPartition{Topic: p.Topic, Partition: p.Partition, Leader: d.Leader, Replicas: listOf(d.Replicas), ISR: listOf(d.ISR),
			Missing: v.whyMissing(p, d, missing), MinInSync: v.minInSync[p.Topic], TooFewSync: tooFew}
		switch {
		case d.Leader < 0:
			offline = append(offline, u)
		case len(missing) > 0:
			under = append(under, u)
		default:
			few = append(few, u)
		}
	})
	return offline, under, few
}

// isLeaderOffline reports whether a partition's leader is only the node to ask, whose own replica does not open.
// Brokers name such a node so that clients get its error.
func isLeaderOffline(d kadm.PartitionDetail) bool {
	return slices.Contains(d.OfflineReplicas, d.Leader)
}

const minInSyncConfig = "min.insync.replicas"

// gatherMinInSync asks each node for the topics' min.insync.replicas, and keeps the highest. Nodes may
// have different defaults, and any of them may lead next. A value that nobody tells stays unknown.
func (v *Cluster) gatherMinInSync(ctx context.Context, c *Client) {
	v.minInSync = map[string]int{}
	var resources []kmsg.DescribeConfigsRequestResource
	for name := range v.topics {
		resource := kmsg.NewDescribeConfigsRequestResource()
		resource.ResourceType, resource.ResourceName, resource.ConfigNames = kmsg.ConfigResourceTypeTopic, name, []string{minInSyncConfig}
		resources = append(resources, resource)
	}
	var mu sync.Mutex
	v.eachOf(func(n *Node) bool { return n.Up && !n.silent && len(resources) > 0 }, func(n *Node) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		req.Resources = resources
		resp, err := c.ask(ctx, n.ID, req)
		if err != nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for _, r := range resp.(*kmsg.DescribeConfigsResponse).Resources {
			for _, config := range r.Configs {
				if value, err := strconv.Atoi(orEmpty(config.Value)); config.Name == minInSyncConfig && err == nil {
					v.minInSync[r.ResourceName] = max(v.minInSync[r.ResourceName], value)
				}
			}
		}
	})
}

// reason says why a partition is not well. Partitions with the same cause get the same
// text.
func (u *UnhealthyPartition) reason(v *Cluster) string {
	var down, out, offline, behind []int32
	for _, m := range slices.SortedFunc(slices.Values(u.Missing), func(x, y MissingReplica) int { return cmp.Compare(x.Node, y.Node) }) {
		node := m.Node
		switch n := v.node(node); {
		case m.offline:
			offline = append(offline, node)
		case v.up(node):
			behind = append(behind, node)
		case n != nil && n.Outage != "":
			out = append(out, node)
		default:
			down = append(down, node)
		}
	}
	var parts []string
	if len(down) > 0 {
		parts = append(parts, AreNodes(down)+" down")
	}
	if len(out) > 0 {
		parts = append(parts, AreNodes(out)+" out of service")
	}
	if len(offline) > 0 {
		parts = append(parts, "the replica on "+NodesText(offline)+" is offline")
	}
	if len(behind) > 0 {
		what := " not caught up"
		if u.Leader < 0 {
			what = " up, and no leader is known yet"
		}
		parts = append(parts, AreNodes(behind)+what)
	}
	if len(parts) == 0 {
		return "its replicas are up, and no leader is known yet"
	}
	return strings.Join(parts, ", ")
}

// offlineAdvice returns the advice for a replica that a running node cannot use, or "" if there is none. Waiting does
// not help such a replica.
func (u *UnhealthyPartition) offlineAdvice() string {
	for _, m := range u.Missing {
		if m.offline {
			return fmt.Sprintf(`look for "replica is offline" in the log of node %d, and see docs/operation/disks.md`, m.Node)
		}
	}
	return ""
}

// byReason groups partitions that share a reason, the largest group first.
func byReason(v *Cluster, list []UnhealthyPartition) [][]UnhealthyPartition {
	var groups [][]UnhealthyPartition
	at := map[string]int{}
	for i := range list {
		reason := list[i].reason(v)
		g, ok := at[reason]
		if !ok {
			g, at[reason] = len(groups), len(groups)
			groups = append(groups, nil)
		}
		groups[g] = append(groups[g], list[i])
	}
	slices.SortStableFunc(groups, func(x, y []UnhealthyPartition) int { return cmp.Compare(len(y), len(x)) })
	return groups
}
