package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Status is what `cluster status` tells.
type Status struct {
	ClusterID       string               `json:"cluster_id"`
	Well            bool                 `json:"well"`
	Safe            bool                 `json:"safe"`                    // well, and without risks
	Hold            cluster.Hold         `json:"hold,omitempty"`          // of a restored cluster
	FeatureLevel    *FeatureLevel        `json:"feature_level,omitempty"` // nil: the brokers do not report it
	Findings        []finding.Finding    `json:"findings"`                // the next three fields are views of this list
	Problems        []Finding            `json:"problems"`
	Risks           []Risk               `json:"risks"`
	Notes           []Finding            `json:"notes"`
	Nodes           []*Node              `json:"nodes"`
	BrokenLinks     []BrokenLink         `json:"broken_links"`
	Metadata        *MetadataStatus      `json:"metadata"`
	Topics          int                  `json:"topics"`
	UserTopics      int                  `json:"-"`
	Partitions      int                  `json:"partitions"`
	Replicas        int                  `json:"replicas"`
	Offline         []UnhealthyPartition `json:"offline_partitions"`
	UnderReplicated []UnhealthyPartition `json:"under_replicated_partitions"`
	TooFewInSync    []UnhealthyPartition `json:"too_few_in_sync_partitions"` // until a move has filled new replicas
	CatchingUp      []CatchingUp         `json:"catching_up"`
	Moving          MoveStatus           `json:"moving"`
	LedElsewhere    int                  `json:"not_led_by_preferred_replica"`
}

func (s *Status) add(severity finding.Severity, fix, what string) {
	s.Findings = append(s.Findings, finding.Finding{Severity: severity, Source: finding.Cluster, What: what, Fix: fix})
}

func (s *Status) problem(fix, format string, args ...any) {
	s.add(finding.Problem, fix, fmt.Sprintf(format, args...))
}

func (s *Status) note(fix, format string, args ...any) {
	s.add(finding.Note, fix, fmt.Sprintf(format, args...))
}

func (s *Status) judgeNodes(v *Cluster) {
	for _, n := range v.nodes {
		if !n.Up && n.Outage == "" { // an outage is among the node's findings
			fix := fmt.Sprintf("if its disk is lost: fanfold cluster replace %d --execute; if it never comes back: fanfold cluster decommission %[1]d --execute", n.ID)
			if n.hangs { // it is running, so its data is probably intact
				fix = "if it does not recover, stop it and run fanfold cluster status again"
			}
			if _, stuck := v.judgeMetadata(); stuck || len(s.Offline) > 0 {
				lost := stuck && v.mayLackVoters() || slices.ContainsFunc(s.Offline, func(u UnhealthyPartition) bool { return v.lacksMajority(u.Replicas) })
				fix = v.lossAdvice(lost, "if it never comes back: fanfold cluster recover")
			}
			if v.inProcess { // it cannot tell a stopped node from one that is cut off
				fix = "if it is running, find the cause with: fanfold cluster status; " + fix
			}
			start := "start it again; "
			if n.hangs {
				start = "its port accepts connections, so it is frozen, or is starting and cannot reach the other nodes: check its log, whether its certificate has expired, and the firewalls between the peer addresses; "
			}
			s.problem(start+fix,
				"node %d (%s) is down; it holds %s", n.ID, cmp.Or(n.Address, "of unknown address"), units.Plural(int64(n.Replicas), "replica"))
			continue
		}
		if n.slow && !n.demotion.IsAutomatic() {
			s.problem("give it more CPU or fewer partitions, or check its network", "node %d (%s) takes a second or more to respond to the other nodes", n.ID, n.Address)
		}
	}
}

func (s *Status) judgeMetadata(v *Cluster) {
	m, stuck := v.judgeMetadata()
	s.Metadata = m
	switch {
	case stuck:
		what := m.Problem
		if v.quorumErr != nil {
			what = "the state of the metadata is not known: " + what
		}
		fix := v.lossAdvice(v.mayLackVoters(), "start the nodes that are down: changes of topics, configs and leaders wait until a majority of the voters is up; if they never come back: fanfold cluster recover")
		if ids := v.withoutStore(); len(ids) > 0 {
			fix = "first make the metadata store of " + NodesText(ids) + " writable again"
		}
		s.problem(fix, "%s", what)
	case m != nil && len(m.Silent) > 0 && !slices.ContainsFunc(m.Silent, func(id int32) bool { return v.node(id) != nil && !v.up(id) }):
		s.problem("look at the logs of these nodes", "%s", m.Problem)
	}
}

func (s *Status) judgePartitions(v *Cluster) {
	for _, group := range byReason(v, s.Offline) {
		lost := slices.ContainsFunc(group, func(u UnhealthyPartition) bool { return v.lacksMajority(u.Replicas) })
		fix := v.lossAdvice(lost, "start these nodes: a partition needs a majority of its replicas; if they never come back: fanfold cluster recover")
		if fix == runningAdvice {
			fix = cmp.Or(group[0].offlineAdvice(), fix+`; if the logs have "replica is offline", see docs/operation/disks.md`)
		}
		s.problem(fix, "%s, so reads and writes fail: %s: %s", leaderless(len(group)), namePartitions(group), group[0].reason(v))
	}
	for _, group := range byReason(v, s.UnderReplicated) {
		text := fmt.Sprintf("%s under-replicated: %s: %s", areText(len(group)), namePartitions(group), group[0].reason(v))
		if len(group) == 1 && len(group[0].Missing) == 1 && v.up(group[0].Missing[0].Node) {
			text += " (" + group[0].Missing[0].Why + ")"
		}
		refusing := 0
		for i := range group {
			if group[i].TooFewSync {
				refusing++
			}
		}
		if refusing > 0 {
			text += fmt.Sprintf("; writes with acks=all are refused by %s of them (min.insync.replicas)", units.FormatCount(int64(refusing)))
		}
		fix := cmp.Or(group[0].offlineAdvice(), s.catchUpAdvice(v, &group[0]))
		if slices.ContainsFunc(group[0].Missing, func(m MissingReplica) bool { return !v.up(m.Node) }) {
			fix = v.reviveAdvice("start or replace the node that is down")
		}
		s.problem(fix, "%s", text)
	}
	s.judgeFilled()
}

// judgeFilled reports partitions that refuse writes until a move has filled their new
// replicas.
func (s *Status) judgeFilled() {
	if len(s.TooFewInSync) == 0 {
		return
	}
	verb := "refuses"
	if len(s.TooFewInSync) > 1 {
		verb = "refuse"
	}
	s.problem("watch them: fanfold cluster reassign --watch",
		"%s %s writes with acks=all: %s: until the new replicas have caught up, fewer are in sync than %s requires",
		units.Plural(int64(len(s.TooFewInSync)), "partition"), verb, namePartitions(s.TooFewInSync), minInSyncConfig)
}

func (s *Status) takeNotes(v *Cluster) {
	s.Hold = v.hold
	if v.hold != cluster.NoHold {
		s.note("once no other cluster runs the same jobs: fanfold cluster resume", "%s", v.hold.Text())
	}
	for _, n := range v.nodes {
		if n.Up && n.noSeeds {
			s.note("restart it with the peer addresses of the nodes as --seeds",
				"node %d has no seeds: if it loses its disk, it starts a second cluster, and clients write there", n.ID)
		}
		if n.draining() {
			s.note(fmt.Sprintf("finish removing it: fanfold cluster decommission %d --execute; or keep it: fanfold cluster add %d --execute", n.ID, n.ID),
				"node %d is draining: it gets no new replicas and holds %s", n.ID, units.Plural(int64(n.Replicas), "replica"))
		}
	}
	if len(s.Moving.Moves) > 0 {
		s.note("watch it: fanfold cluster reassign --watch"+v.limitAdvice(count(s.Moving.SecondsLeft), count(s.Moving.BytesPerSecond)), "replicas are being moved: %s", s.Moving.Text())
	}
	if s.LedElsewhere > 0 {
		s.note("restore the preferred leaders: fanfold cluster rebalance --leaders --execute",
			"%s not led by the preferred replica, although it is in sync", areText(s.LedElsewhere))
	}
}

// Finding is something that is wrong, and what to do about it.
type Finding struct {
	What string `json:"what"`
	Fix  string `json:"fix,omitempty"`
}

// MetadataStatus is the state of the metadata's group.
type MetadataStatus struct {
	Leader  int32   `json:"leader"` // -1: none
	Epoch   int32   `json:"epoch"`
	Voters  []int32 `json:"voters"`
	Silent  []int32 `json:"silent_voters"` // voters that are down, or do not answer the leader
	Problem string  `json:"problem,omitempty"`
}

// CheckCluster finds out what is broken in a cluster, and what one more failure would break. The
// findings say what to do.
func CheckCluster(ctx context.Context, c *Client) (*Status, error) {
	v, err := gatherSafety(ctx, c)
	if err != nil {
		return nil, err
	}
	return diagnose(v), nil
}

// diagnose makes the findings.
func diagnose(v *Cluster) *Status {
	offline, under, few := v.unhealthy()
	s := &Status{
		ClusterID: v.clusterID, Findings: []finding.Finding{}, Nodes: v.nodes, Topics: len(v.topics),
		Offline: append([]UnhealthyPartition{}, offline...), UnderReplicated: append([]UnhealthyPartition{}, under...),
		TooFewInSync: append([]UnhealthyPartition{}, few...),
	}
	v.eachPartition(func(_ TopicPartition, d kadm.PartitionDetail) {
		s.Partitions++
		s.Replicas += len(d.Replicas)
		if v.ledElsewhere(d) {
			s.LedElsewhere++
		}
	})
	for _, t := range v.topics {
		if !t.IsInternal {
			s.UserTopics++
		}
	}
	progress := newMoveProgress(time.Time{})
	progress.observe(time.Time{}, v)
	s.Moving = progress.status()
	s.Moving.measure(v)
	s.CatchingUp = catchingUp(v, under)
	if v.isBlind() {
		s.BrokenLinks = []BrokenLink{}
		s.Metadata, _ = v.judgeMetadata()
		s.judgeOwnNodes(v)
		return s
	}
	s.judgeNodes(v)
	s.Findings = append(s.Findings, v.findings()...)
	s.judgeLinks(v)
	s.judgeMetadata(v)
	s.judgePartitions(v)
	s.noteTiering(v)
	s.judgeUpgrade(v)
	s.takeNotes(v)
	s.noteOlderNodes(v)
	s.summarize(risksOf(v.safety()))
	return s
}

// silentAfter is how many milliseconds a voter of the metadata's group may be silent.
const silentAfter = 5000

// judgeMetadata returns the state of the metadata's group, or nil if the brokers do not
// tell it. stuck says that the group has no leader or no majority, so the metadata cannot
// change.
func (v *Cluster) judgeMetadata() (m *MetadataStatus, stuck bool) {
	q := v.quorum
	switch {
	case v.quorumErr != nil:
		return &MetadataStatus{Leader: -1, Epoch: -1, Voters: []int32{}, Silent: []int32{}, Problem: v.quorumErr.Error()}, true
	case q == nil:
		return nil, false
	}
	m = &MetadataStatus{Leader: q.leader, Epoch: q.epoch, Voters: []int32{}, Silent: []int32{}}
	newest := int64(-1)
	for _, voter := range q.voters {
		newest = max(newest, voter.fetchedMs)
	}
	for _, voter := range q.voters {
		m.Voters = append(m.Voters, voter.node)
		// A new leader has no time of last contact for a voter whose store failed before its election.
		n := v.node(voter.node)
		missing := n != nil && (!n.Up || n.reports(finding.Metadata))
		if missing || voter.node != q.leader && voter.fetchedMs >= 0 && newest-voter.fetchedMs > silentAfter {
			m.Silent = append(m.Silent, voter.node)
		}
	}
	switch left := len(m.Voters) - len(m.Silent); {
	case q.leader < 0:
		m.Problem = "no node leads the metadata"
		return m, true
	case left <= len(m.Voters)/2:
		m.Problem = fmt.Sprintf("only %d of %d metadata voters responded, so there is no majority", left, len(m.Voters))
		return m, true
	case len(m.Silent) > 0:
		m.Problem = "no response from " + units.Plural(int64(len(m.Silent)), "metadata voter") + ": " + JoinIDs(m.Silent)
	}
	return m, false
}

func leaderless(n int) string {
	if n == 1 {
		return "1 partition has no leader"
	}
	return units.FormatCount(int64(n)) + " partitions have no leader"
}
