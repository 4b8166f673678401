package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/risk"
)

// quorumView is the state of one Raft group.
type quorumView struct {
	leader, epoch     int32
	highWatermark     int64
	voters, observers []quorumMember
}

// quorumMember is one replica of a group, as its leader sees it.
type quorumMember struct {
	node                int32
	endOffset           int64 // -1: unknown
	fetchedMs, caughtMs int64 // Unix times in milliseconds, -1: unknown

	measured   risk.Progress // without its Lag
	isMeasured bool
}

// member finds a node among the voters and observers.
func (q *quorumView) member(node int32) (m quorumMember, voter, ok bool) {
	for _, m := range q.voters {
		if m.node == node {
			return m, true, true
		}
	}
	for _, m := range q.observers {
		if m.node == node {
			return m, false, true
		}
	}
	return quorumMember{}, false, false
}

// lag returns how far a member is behind the one with most.
func (q *quorumView) lag(m quorumMember) (int64, bool) {
	end := q.highWatermark
	for _, list := range [][]quorumMember{q.voters, q.observers} {
		for _, other := range list {
			end = max(end, other.endOffset)
		}
	}
	return max(end-m.endOffset, 0), m.endOffset >= 0
}

// gatherQuorum asks for the metadata's group, or keeps the reason why it is not known. It
// must be the last request, because a node that looks for the group's leader holds up later
// answers.
func (v *Cluster) gatherQuorum(ctx context.Context, c *Client) {
	if !v.serves[kmsg.DescribeQuorum.Int16()] {
		return
	}
	if v.quorum, v.quorumErr = v.askQuorum(ctx, c); v.quorum == nil {
		return
	}
	for _, n := range v.nodes {
		m, voter, ok := v.quorum.member(n.ID)
		switch {
		case !ok:
			continue
		case n.ID == v.quorum.leader:
			n.Role = "leader"
		case voter:
			n.Role = "voter"
		default:
			n.Role = "observer"
		}
		if lag, ok := v.quorum.lag(m); ok {
			n.Behind = &lag
		}
	}
}

// quorumTimeout is how long to wait for a node that asks the leader of a group. That leader
// may be missing.
const quorumTimeout = 3 * time.Second

// askQuorum asks the nodes that are up for the metadata's group, until one knows it. A node whose own store is offline
// says so at once. If one is silent, it is waiting for the leader, and so would all others.
func (v *Cluster) askQuorum(ctx context.Context, c *Client) (*quorumView, error) {
	meta := TopicPartition{risk.MetadataTopic, 0}
	var nodes []int32
	if w := c.witness.Load(); w != nil {
		nodes = append(nodes, w.node)
	}
	failure := errors.New("no node is available to handle the request")
	for _, id := range append(nodes, v.nodeIDs()...) {
		if !v.up(id) {
			continue
		}
		resp, err := askBroker(ctx, c.Broker(int(id)), quorumTimeout, quorumRequest([]TopicPartition{meta}))
		if errors.Is(err, context.DeadlineExceeded) {
			return nil, fmt.Errorf("node %d could not reach the metadata leader within %s", id, quorumTimeout)
		}
		if err != nil {
			failure = fmt.Errorf("node %d: %s", id, RootCause(err))
			continue
		}
		answers, err := quorumAnswers(resp.(*kmsg.DescribeQuorumResponse))
		failure = cmp.Or(err, answers[meta].err)
		if !errors.Is(failure, kerr.LeaderNotAvailable) {
			return answers[meta].view, failure
		}
	}
	return nil, failure
}

func quorumRequest(partitions []TopicPartition) *kmsg.DescribeQuorumRequest {
	req := kmsg.NewPtrDescribeQuorumRequest()
	at := map[string]int{}
	for _, p := range partitions {
		i, ok := at[p.Topic]
		if !ok {
			t := kmsg.NewDescribeQuorumRequestTopic()
			t.Topic = p.Topic
			i, at[p.Topic] = len(req.Topics), len(req.Topics)
			req.Topics = append(req.Topics, t)
		}
		asked := kmsg.NewDescribeQuorumRequestTopicPartition()
		asked.Partition = p.Partition
		req.Topics[i].Partitions = append(req.Topics[i].Partitions, asked)
	}
	return req
}

// quorumAnswer is what a node says about one group, or why it says nothing.
type quorumAnswer struct {
	view *quorumView
	err  error
}

// quorumAnswers takes an answer apart.
func quorumAnswers(resp *kmsg.DescribeQuorumResponse) (map[TopicPartition]quorumAnswer, error) {
	if err := answerError("describe quorum", resp.ErrorCode, resp.ErrorMessage); err != nil {
		return nil, err
	}
	answers := map[TopicPartition]quorumAnswer{}
	for i := range resp.Topics {
		for k := range resp.Topics[i].Partitions {
			p := &resp.Topics[i].Partitions[k]
			a := quorumAnswer{err: answerError("describe quorum", p.ErrorCode, p.ErrorMessage)}
			if a.err == nil {
				a.view = &quorumView{leader: p.LeaderID, epoch: p.LeaderEpoch, highWatermark: p.HighWatermark,
					voters: quorumMembers(p.CurrentVoters), observers: quorumMembers(p.Observers)}
			}
			answers[TopicPartition{resp.Topics[i].Topic, p.Partition}] = a
		}
	}
	return answers, nil
}

func quorumMembers(states []kmsg.DescribeQuorumResponseTopicPartitionReplicaState) []quorumMember {
	var members []quorumMember
	for _, s := range states {
		m := quorumMember{node: s.ReplicaID, endOffset: s.LogEndOffset, fetchedMs: s.LastFetchTimestamp, caughtMs: s.LastCaughtUpTimestamp}
		m.measured.Bytes, m.measured.Rate, m.measured.Gain, m.isMeasured = queuewire.CatchUpOf(&s.UnknownTags)
		members = append(members, m)
	}
	return members
}

// gatherQuorums asks the leaders of partitions about their groups, and leaves out those
// without an answer. A leader that is named may be outdated. So unled has the partitions
// whose leader is down, or says that it knows of none.
func (v *Cluster) gatherQuorums(ctx context.Context, c *Client, partitions []TopicPartition) (found map[TopicPartition]*quorumView, unled map[TopicPartition]bool) {
	found, unled = map[TopicPartition]*quorumView{}, map[TopicPartition]bool{}
	if !v.serves[kmsg.DescribeQuorum.Int16()] {
		return found, unled
	}
	byLeader := map[int32][]TopicPartition{}
	for _, p := range partitions {
		if d, ok := v.partition(p); ok && v.up(d.Leader) {
			byLeader[d.Leader] = append(byLeader[d.Leader], p)
		} else if ok {
			unled[p] = true
		}
	}
	var mu sync.Mutex
	v.eachOf(func(n *Node) bool { return len(byLeader[n.ID]) > 0 }, func(n *Node) {
		kresp, err := c.ask(ctx, v.wayTo(n), quorumRequest(byLeader[n.ID]))
		if err != nil {
			return
		}
		answers, err := quorumAnswers(kresp.(*kmsg.DescribeQuorumResponse))
		if err != nil {
			return
		}
		mu.Lock()
		defer mu.Unlock()
		for p, a := range answers {
			if a.view != nil {
				found[p] = a.view
			} else if errors.Is(a.err, kerr.LeaderNotAvailable) {
				unled[p] = true
			} else if errors.Is(a.err, kerr.UnknownTopicOrPartition) {
				v.passing = append(v.passing, p)
			}
		}
	})
	return found, unled
}

// wayTo returns the node to ask about the groups that n leads. If n does not answer this client,
// another node passes the question on.
func (v *Cluster) wayTo(n *Node) int32 {
	other := slices.IndexFunc(v.nodes, func(other *Node) bool { return other.Up && !other.silent })
	if n.silent && other >= 0 {
		return v.nodes[other].ID
	}
	return n.ID
}
