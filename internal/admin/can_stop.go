package admin

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/risk"
	"github.com/fanfold/fanfold/internal/text/units"
)

// StopCheck says what stops with a node.
type StopCheck struct {
	Node    int32    `json:"node"`
	CanStop bool     `json:"can_stop"` // waiting would not make the stop safer
	Reasons []string `json:"reasons"`  // why it cannot

	Safe    bool               `json:"safe"`               // nothing at all stops
	Risks   []Finding          `json:"risks"`              // what stops with the node at any time
	Offline []MemberPartitions `json:"offline_partitions"` // for either cause
}

// CheckStop finds out what would stop working with a node.
func CheckStop(ctx context.Context, c *Client, id int32) (*StopCheck, error) {
	v, err := gatherSafety(ctx, c)
	if err != nil {
		return nil, err
	}
	n := v.node(id)
	if n == nil {
		return nil, fmt.Errorf("the cluster has no node %d: its nodes are %s", id, JoinIDs(v.nodeIDs()))
	}
	if n.silent {
		return nil, fmt.Errorf("node %d: %s", id, n.Problem)
	}
	safety := v.safety()
	o := safety.Without(id)
	check := &StopCheck{Node: id, Reasons: v.reasonsToWait(id, o), Risks: v.lastingHarm(o)}
	if n.Up || n.Outage != "" && !v.stale {
		check.Risks = append(check.Risks, v.stoppedAlready(o)...)
	} else if v.stale {
		check.Risks = append(check.Risks, Finding{
			What: fmt.Sprintf("no node that responds can reach a majority, so it is not known whether node %d is working with the others", id),
			Fix:  "run this command where the other nodes can be reached",
		})
	}
	check.Risks = append(check.Risks, v.leftToDemoted(safety, id)...)
	check.CanStop = len(check.Reasons) == 0
	check.Safe = check.CanStop && len(check.Risks) == 0
	check.Offline = byTopic(partitionsOf(stopped(o, func(s risk.Stop) bool { return s.Effect == risk.Offline })))
	return check, nil
}

// stopped returns the groups of the stops that meant selects.
func stopped(o risk.Outcome, meant func(risk.Stop) bool) (groups []*risk.Group) {
	for _, s := range o.Stops {
		if meant(s) {
			groups = append(groups, s.Group)
		}
	}
	return groups
}

// reasonsToWait lists what needs the node because other nodes are down, behind or unfit, or reach each
// other only through it.
func (v *Cluster) reasonsToWait(id int32, o risk.Outcome) []string {
	reasons := []string{}
	groups := stopped(o, func(s risk.Stop) bool { return s.Early })
	if list := partitionsOf(groups); len(list) > 0 {
		reasons = append(reasons, fmt.Sprintf("%s would have too few replicas in sync: %s", units.Plural(int64(len(list)), "partition"), namePartitions(list)))
	}
	if slices.ContainsFunc(groups, (*risk.Group).IsMetadata) {
		reasons = append(reasons, "the metadata would have no majority")
	}
	if len(groups) > 0 {
		reasons = append(reasons, v.causes(id, groups)...)
	}
	for _, link := range o.Links {
		reasons = append(reasons, fmt.Sprintf("it relays the broken link between nodes %d and %d", link.Nodes[0], link.Nodes[1]))
	}
	return reasons
}

// causes says why groups need a node: what is wrong with the other nodes, and whether replicas move.
func (v *Cluster) causes(id int32, groups []*risk.Group) (causes []string) {
	for _, other := range v.nodes {
		switch {
		case other.ID == id:
		case !other.Up:
			causes = append(causes, fmt.Sprintf("node %d is %s", other.ID, other.State()))
		case other.slow:
			causes = append(causes, fmt.Sprintf("node %d responds slowly", other.ID))
		case other.Demoted == demotion.Unstable:
			causes = append(causes, fmt.Sprintf("node %d is demoted, because it has repeatedly been unreachable or slow", other.ID))
		case len(other.noRoom) > 0:
			causes = append(causes, fmt.Sprintf("node %d has a full disk", other.ID))
		default:
			for _, f := range other.findings() {
				if f.ImpairsReplicas() {
					causes = append(causes, fmt.Sprintf("node %d has a problem (%s)", other.ID, f.What))
				}
			}
		}
	}
	_, under, _ := v.unhealthy()
	for _, other := range catchingUp(v, under) {
		if other.Node != id {
			causes = append(causes, other.Text())
		}
	}
	if slices.ContainsFunc(groups, func(g *risk.Group) bool { return g.Target != nil }) {
		causes = append(causes, "replicas are being moved, and new ones may become voters at any time (fanfold cluster reassign --watch, or --cancel)")
	}
	return causes
}

// stoppedAlready lists the groups of a running node that have no working majority even with it.
func (v *Cluster) stoppedAlready(o risk.Outcome) (found []Finding) {
	lost := slices.ContainsFunc(o.Stopped, func(g *risk.Group) bool { return v.lacksMajority(g.Voters) || g.IsMetadata() && v.mayLackVoters() })
	fix := v.lossAdvice(lost, "start the nodes that are down; if they never come back: fanfold cluster recover")
	if list := partitionsOf(o.Stopped); len(list) > 0 {
		found = append(found, Finding{Fix: fix, What: fmt.Sprintf("%s offline already: %s", areText(len(list)), namePartitions(list))})
	}
	if slices.ContainsFunc(o.Stopped, (*risk.Group).IsMetadata) {
		found = append(found, Finding{Fix: fix, What: "the metadata has no majority, so the node could not start again"})
	}
	if list := partitionsOf(o.Strained); len(list) > 0 {
		found = append(found, Finding{
			What: fmt.Sprintf("%s would depend on slow nodes, or on full or failed disks: %s", units.Plural(int64(len(list)), "partition"), namePartitions(list)),
			Fix:  "solve the problems of the other nodes first: fanfold cluster status",
		})
	}
	return found
}

// lastingHarm lists what needs the node although all other replicas are well.
func (v *Cluster) lastingHarm(o risk.Outcome) []Finding {
	found := []Finding{}
	with := func(effect risk.Effect) []*risk.Group {
		return stopped(o, func(s risk.Stop) bool { return !s.Early && s.Effect == effect })
	}
	offline := with(risk.Offline)
	fix, votersFix := "give them three replicas: "+protectCommand, "wait until the metadata has three voters: fanfold cluster status"
	if len(v.nodes) < risk.Copies {
		fix = "a cluster needs three nodes to stay available while one is stopped"
		votersFix = fix
	}
	if list := partitionsOf(offline); len(list) > 0 {
		found = append(found, Finding{Fix: fix, What: fmt.Sprintf("%s would be offline: %s", units.Plural(int64(len(list)), "partition"), namePartitions(list))})
	}
	if slices.ContainsFunc(offline, (*risk.Group).IsMetadata) {
		found = append(found, Finding{Fix: votersFix, What: "the metadata would be offline: topics and settings could not change"})
	}
	if list := partitionsOf(with(risk.Refuses)); len(list) > 0 {
		found = append(found, Finding{
			What: fmt.Sprintf("%s would refuse writes with acks=all: %s", units.Plural(int64(len(list)), "partition"), namePartitions(list)),
			Fix:  "lower " + minInSyncConfig + ", or add replicas",
		})
	}
	return found
}
