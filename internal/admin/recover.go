package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// Types of ElectLeaders that can lose records: Kafka's (KIP-460), and Fanfold's own for
// partitions of which nothing is left.
const (
	uncleanElection = 1
	emptyElection   = 2
)

// Losses is what a cluster has lost together with nodes.
type Losses struct {
	Metadata   string // why the metadata cannot change, so that nothing can be recovered; empty: it can
	Up, down   []int32
	Partitions []*RecoveredPartition // in the order in which they are recovered
}

// RecoveredPartition is a partition without a leader, and the result of its recovery.
type RecoveredPartition struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Lost      []int32 `json:"lost"` // nodes that are not heard from
	Left      []int32 `json:"left"`
	Error     string  `json:"error,omitempty"`
	Done      bool    `json:"done"`
	Anew      bool    `json:"anew,omitempty"` // it began anew, empty
	Internal  bool    `json:"-"`              // its topic cannot be deleted
	refused   error
}

// electionTime is the longest that an election usually takes.
const electionTime = 3 * time.Second

// RecoverPartitions finds partitions without a leader, among those in specs, or among all
// if specs is nil. With execute it makes the best remaining replica of each the whole
// partition, unless the metadata must be recovered first. With anew, partitions without any
// replica begin anew, empty.
func RecoverPartitions(ctx context.Context, c *Client, specs []TopicSpec, anew, execute bool) (*Losses, error) {
	l, err := findLosses(ctx, c, specs, anew && execute)
	if err != nil {
		return nil, err
	}
	if execute && l.Metadata == "" {
		if err := l.recover(ctx, c, anew); err != nil {
			return nil, err
		}
	}
	for _, p := range l.Gone(anew) {
		p.Error = "no replica is left: " + AreNodes(p.Lost) + " down"
		if up := without(p.Lost, without(p.Lost, l.Up)); len(up) > 0 {
			p.Error = "no replica is left that opens: " + AreNodes(up) + " up, so look at the log there first; a damaged replica may still have its records (docs/operation/disks.md)"
		}
	}
	return l, nil
}

// Gone returns the partitions of which nothing is left.
func (l *Losses) Gone(anew bool) []*RecoveredPartition {
	return l.where(func(p *RecoveredPartition) bool { return len(p.Left) == 0 && !p.Done && !anew })
}

// Failed returns how many partitions cannot be recovered.
func (l *Losses) Failed() int {
	return len(l.where(func(p *RecoveredPartition) bool { return p.Error != "" }))
}

// findLosses finds the partitions without a leader, among those in specs, or among all if
// specs is nil. If a named leader does not lead, an election may be under way, and it looks
// again. It also looks again before partitions lose everything.
func findLosses(ctx context.Context, c *Client, specs []TopicSpec, losing bool) (*Losses, error) {
	l, unsure, err := lookForLosses(ctx, c, specs)
	if err != nil || len(l.Partitions) == 0 || l.Metadata != "" || !unsure && !losing {
		return l, err
	}
	if !wait.For(ctx, electionTime) {
		return nil, ctx.Err()
	}
	l, _, err = lookForLosses(ctx, c, specs)
	return l, err
}

// lookForLosses looks once for findLosses. unsure says that a named leader does not lead.
func lookForLosses(ctx context.Context, c *Client, specs []TopicSpec) (l *Losses, unsure bool, err error) {
	v, err := gatherNodes(ctx, c)
	if err != nil {
		return nil, false, err
	}
	if v.topics, err = c.allTopics(ctx); err != nil {
		return nil, false, err
	}
	named, err := v.named(specs)
	if err != nil {
		return nil, false, err
	}
	l = &Losses{}
	_, unled := v.gatherQuorums(ctx, c, named)
	for _, at := range named {
		if p, _ := v.partition(at); p.Leader < 0 || unled[at] {
			r := leaderlessPartition(p)
			r.Internal = v.topics[at.Topic].IsInternal
			l.Partitions = append(l.Partitions, r)
			unsure = unsure || p.Leader >= 0
		}
	}
	// Internal topics, which groups and transactions need, come first. Clients use them as
	// soon as their topics are back.
	slices.SortStableFunc(l.Partitions, func(x, y *RecoveredPartition) int {
		first := 0
		if x.Internal != y.Internal {
			first = 1
			if x.Internal {
				first = -1
			}
		}
		return cmp.Or(first, cmp.Compare(x.Topic, y.Topic), cmp.Compare(x.Partition, y.Partition))
	})
	for _, n := range v.nodes {
		if n.Up {
			l.Up = append(l.Up, n.ID)
		} else {
			l.down = append(l.down, n.ID)
		}
	}
	v.gatherQuorum(ctx, c)
	if m, stuck := v.judgeMetadata(); stuck && !errors.Is(v.quorumErr, kerr.ClusterAuthorizationFailed) {
		l.Metadata = m.Problem
	}
	if l.Metadata != "" || len(l.Partitions) > 0 {
		v.gatherFindings(ctx, c)
		if ids := v.withoutStore(); l.Metadata != "" && len(ids) > 0 && len(l.down) == 0 {
			return nil, false, fmt.Errorf("all nodes are running, so nothing needs a recovery: make the metadata store of %s writable again; see the cause with: fanfold cluster status", NodesText(ids))
		}
		if ids := v.outOfService(); len(ids) > 0 {
			return nil, false, fmt.Errorf("%s running, but out of service, and a recovery would discard the records there; see the cause with: fanfold cluster status. To recover without a node, stop it first", AreNodes(ids))
		}
		if l.Metadata != "" && len(l.down) == 0 {
			return nil, false, fmt.Errorf("all nodes are running, so nothing needs a recovery, although the metadata is unavailable (%s): check the nodes' disks and the network between them; see the cause with: fanfold cluster status", l.Metadata)
		}
	}
	return l, unsure, nil
}

// named returns the partitions in specs, or all if specs is nil.
func (v *Cluster) named(specs []TopicSpec) ([]TopicPartition, error) {
	var named []TopicPartition
	if specs == nil {
		v.eachPartition(func(p TopicPartition, _ kadm.PartitionDetail) { named = append(named, p) })
	}
	for _, s := range specs {
		t, ok := v.topics[s.Topic]
		if !ok || t.Err != nil {
			return nil, TopicError(s.Topic, cmp.Or(t.Err, ErrNoSuchTopic), "")
		}
		for _, number := range s.Partitions {
			if _, ok := t.Partitions[number]; !ok {
				return nil, fmt.Errorf("topic %s has no partition %d", s.Topic, number)
			}
		}
		for _, p := range t.Partitions.Sorted() {
			if s.Partitions == nil || slices.Contains(s.Partitions, p.Partition) {
				named = append(named, TopicPartition{s.Topic, p.Partition})
			}
		}
	}
	return named, nil
}

func leaderlessPartition(p kadm.PartitionDetail) *RecoveredPartition {
	r := &RecoveredPartition{Topic: p.Topic, Partition: p.Partition, Lost: slices.Sorted(slices.Values(p.OfflineReplicas))}
	for _, id := range slices.Sorted(slices.Values(p.Replicas)) {
		if !slices.Contains(p.OfflineReplicas, id) {
			r.Left = append(r.Left, id)
		}
	}
	return r
}

// recover makes the best remaining replica of each partition the whole partition. With
// anew, partitions without any replica begin anew, empty.
func (l *Losses) recover(ctx context.Context, c *Client, anew bool) error {
	if err := c.forceLeaders(ctx, uncleanElection, l.where(func(p *RecoveredPartition) bool { return len(p.Left) > 0 })); err != nil {
		return err
	}
	// For a moment some brokers still name a leader that has lost its majority.
	if led := l.where(func(p *RecoveredPartition) bool { return errors.Is(p.refused, kerr.ElectionNotNeeded) }); len(led) > 0 {
		if !wait.For(ctx, electionTime) {
			return ctx.Err()
		}
		if err := c.forceLeaders(ctx, uncleanElection, led); err != nil {
			return err
		}
	}
	if !anew {
		return nil
	}
	return c.forceLeaders(ctx, emptyElection, l.where(func(p *RecoveredPartition) bool {
		return len(p.Left) == 0 || errors.Is(p.refused, kerr.EligibleLeadersNotAvailable)
	}))
}

func (l *Losses) where(is func(*RecoveredPartition) bool) []*RecoveredPartition {
	return slices.DeleteFunc(slices.Clone(l.Partitions), func(p *RecoveredPartition) bool { return !is(p) })
}

// electionsAtOnce is how many partitions one request names. With that many, the answer
// comes well in time.
const electionsAtOnce = 64

// forceLeaders asks for elections that lose records.
func (c *Client) forceLeaders(ctx context.Context, election int8, list []*RecoveredPartition) error {
	for some := range slices.Chunk(list, electionsAtOnce) {
		if err := c.forceSome(ctx, election, some); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) forceSome(ctx context.Context, election int8, list []*RecoveredPartition) error {
	req := kmsg.NewPtrElectLeadersRequest()
	req.ElectionType = election
	byPartition := map[TopicPartition]*RecoveredPartition{}
	for _, p := range list {
		if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != p.Topic {
			req.Topics = append(req.Topics, kmsg.ElectLeadersRequestTopic{Topic: p.Topic})
		}
		t := &req.Topics[len(req.Topics)-1]
		t.Partitions = append(t.Partitions, p.Partition)
		byPartition[TopicPartition{p.Topic, p.Partition}] = p
	}
	kresp, err := c.change(ctx, req)
	if err != nil {
		return c.Explain(ctx, "recover partitions", err)
	}
	resp := kresp.(*kmsg.ElectLeadersResponse)
	if err := answerError("recover partitions", resp.ErrorCode, nil); err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, answer := range t.Partitions {
			if p := byPartition[TopicPartition{t.Topic, answer.Partition}]; p != nil {
				p.take(answerError("recover", answer.ErrorCode, answer.ErrorMessage), election == emptyElection)
			}
		}
	}
	return nil
}

// take notes the result of an election.
func (p *RecoveredPartition) take(err error, anew bool) {
	p.refused, p.Error = err, ""
	p.Done, p.Anew = err == nil, err == nil && anew
	if err != nil {
		p.Error = strings.TrimPrefix(err.Error(), "recover: ")
	}
}

// NextSteps returns the commands to run when the partitions have leaders: the lost nodes
// are removed, and topics get their replicas again.
func (l *Losses) NextSteps() (leave, refill []string) {
	for _, id := range l.down {
		leave = append(leave, fmt.Sprintf("fanfold cluster decommission %d --execute --wait", id))
	}
	topics := map[int][]string{} // by number of replicas
	most := 0
	for _, p := range l.Partitions {
		n := len(p.Left) + len(p.Lost)
		if most = max(most, n); p.Done && n > 1 && !slices.Contains(topics[n], p.Topic) {
			topics[n] = append(topics[n], p.Topic)
		}
	}
	for n := most; n > 1; n-- {
		if len(topics[n]) > 0 {
			refill = append(refill, fmt.Sprintf("fanfold cluster reassign %s --replicas %d --execute --wait", strings.Join(topics[n], " "), n))
		}
	}
	return leave, refill
}
