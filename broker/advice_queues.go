package broker

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// What share groups do is known to the leaders of partitions. The coordinator of a group
// asks them.

// queueReport is what a node knows of a share group on a topic, in the partitions that it
// leads. Nodes send it to each other as JSON, so that a later version can add something.
type queueReport struct {
	Group      []byte  `json:"group"` // it may be no valid text
	Topic      []byte  `json:"topic"` // its id
	Partitions []int32 `json:"partitions"`
	advice.LeaderReading
}

// queueOfNode names a report.
type queueOfNode struct {
	sharehub.Queue
	node int32
}

// queueReports returns the reports for the groups that a node coordinates.
func (s *Server) queueReports(coordinator int32) []queueReport {
	t := s.node.Image().Topic(offsetsTopic)
	if t == nil || len(t.Partitions) == 0 {
		return nil
	}
	of := map[string]bool{}
	wanted := func(q sharehub.Queue) bool {
		here, known := of[q.Group]
		if !known {
			here = s.node.Leader(t.ID, int32(shard.PartitionOf(q.Group, len(t.Partitions)))).Node == coordinator
			of[q.Group] = here
		}
		return here
	}
	var reports []queueReport
	for q, stats := range s.shares.StatsOf(s.shares.Len() <= maxShareMetrics, wanted) {
		r := queueReport{Group: []byte(q.Group), Topic: q.Topic[:], LeaderReading: advice.LeaderReading{
			Node: s.node.NodeID(), Done: stats.Accepted + stats.Rejected, Failed: stats.Released + stats.Rejected + stats.TimedOut,
			Ended: stats.Accepted + stats.Released + stats.Rejected + stats.TimedOut,
			Work:  advice.Work{Records: stats.Work, Seconds: stats.WorkSeconds},
			Ready: stats.Ready, Locked: stats.Locked, Delayed: stats.Delayed, Oldest: stats.Oldest, Running: stats.Running,
			Blocked: stats.Blocked, Unread: stats.Unread, Renewed: stats.Renewed,
		}}
		for p := range stats.Partitions {
			r.Partitions = append(r.Partitions, p)
		}
		for member := range stats.Busy {
			r.Busy = append(r.Busy, member)
		}
		reports = append(reports, r)
	}
	return reports
}

// encodeQueuesAsk returns the request to another node: its kind, and who asks (int32,
// big-endian).
func encodeQueuesAsk(coordinator int32) []byte {
	return binary.BigEndian.AppendUint32([]byte{leaderQueues}, uint32(coordinator))
}

// answerQueues answers another node that coordinates groups.
func (s *Server) answerQueues(request []byte, reply func([]byte, error)) {
	if len(request) != 5 {
		reply(nil, errPeerMessage)
		return
	}
	s.wg.Go(func() { reply(json.Marshal(s.queueReports(int32(binary.BigEndian.Uint32(request[1:]))))) })
}

// askLeaders gets the reports of all nodes that lead partitions of share groups.
func (r *adviceRound) askLeaders(uses []group.Usage) {
	r.queues, r.silent = map[queueOfNode]*queueReport{}, map[int32]bool{}
	leaders := map[int32]bool{}
	for i := range uses {
		for _, t := range uses[i].Begun {
			for _, p := range t.Partitions {
				leaders[r.srv.node.Leader(t.ID, p).Node] = true
			}
		}
	}
	self := r.srv.node.NodeID()
	if leaders[self] {
		r.addReports(self, r.srv.queueReports(self))
	}
	type answer struct {
		node int32
		b    []byte
		err  error
	}
	answers, asked := make(chan answer, len(leaders)), 0
	peers, ok := r.srv.node.(nodePeers)
	for leader := range leaders {
		if leader == self || leader < 0 || !ok {
			continue
		}
		asked++
		r.silent[leader] = true
		peers.Ask(leader, encodeQueuesAsk(self), func(b []byte, err error) { answers <- answer{leader, bytes.Clone(b), err} })
	}
	for range asked {
		select {
		case a := <-answers:
			var reports []queueReport
			if a.err == nil && json.Unmarshal(a.b, &reports) == nil {
				delete(r.silent, a.node)
				r.addReports(a.node, reports)
			}
		case <-r.ctx.Done():
			return
		}
	}
}

func (r *adviceRound) addReports(node int32, reports []queueReport) {
	for i := range reports {
		report := &reports[i]
		if len(report.Topic) != 16 {
			continue // another node's mistake
		}
		report.Node = node
		r.queues[queueOfNode{sharehub.Queue{Group: string(report.Group), Topic: [16]byte(report.Topic)}, node}] = report
	}
}

// leaders returns what all leaders know of a share group, and what is missing.
func (r *adviceRound) leaders(u *group.Usage, g *advised) (readings []advice.LeaderReading, missing string) {
	readings = []advice.LeaderReading{}
	sums := map[int32]*advice.LeaderReading{}
	var unknown []kmsg.DescribeShareGroupOffsetsRequestGroupTopic
	for _, t := range u.Begun {
		topic := kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: t.Name}
		seen := map[int32]bool{}
		for _, p := range t.Partitions {
			leader := r.srv.node.Leader(t.ID, p).Node
			report := r.queues[queueOfNode{sharehub.Queue{Group: u.ID, Topic: t.ID}, leader}]
			switch {
			case leader < 0:
				missing = fmt.Sprintf("partition %d of %s has no leader", p, t.Name)
			case r.silent[leader]:
				missing = fmt.Sprintf("node %d does not tell what it knows of partition %d of %s; it may run an older version", leader, p, t.Name)
			case report == nil || !slices.Contains(report.Partitions, p):
				topic.Partitions = append(topic.Partitions, p)
			}
			if report != nil && !seen[leader] {
				seen[leader] = true
				addReading(sums, &report.LeaderReading)
			}
		}
		if len(topic.Partitions) > 0 {
			unknown = append(unknown, topic)
		}
	}
	for _, l := range sums {
		readings = append(readings, *l)
	}
	if missing == "" && len(unknown) > 0 {
		missing = r.begin(u.ID, g, unknown)
	}
	return readings, missing
}

// addReading adds what a node knows of one topic to what it knows of the others.
func addReading(sums map[int32]*advice.LeaderReading, l *advice.LeaderReading) {
	sum := sums[l.Node]
	if sum == nil {
		one := *l
		sums[l.Node] = &one
		return
	}
	sum.Done += l.Done
	sum.Failed += l.Failed
	sum.Ended += l.Ended
	for i, n := range l.Work.Records {
		sum.Work.Records[i] += n
	}
	sum.Work.Seconds += l.Work.Seconds
	sum.Ready += l.Ready
	sum.Locked += l.Locked
	sum.Delayed += l.Delayed
	sum.Blocked += l.Blocked
	sum.Unread += l.Unread
	sum.Renewed += l.Renewed
	sum.Running += l.Running
	if sum.Oldest.IsZero() || !l.Oldest.IsZero() && l.Oldest.Before(sum.Oldest) {
		sum.Oldest = l.Oldest
	}
	sum.Busy = append(sum.Busy, l.Busy...)
}

// begin makes leaders load the state of a group. A node does not do that by itself when it
// becomes a leader. The next round then has the partitions that the group has begun to
// read. The others have nothing to tell.
func (r *adviceRound) begin(id string, g *advised, topics []kmsg.DescribeShareGroupOffsetsRequestGroupTopic) (missing string) {
	if r.now.Sub(g.asked) < begunInterval {
		return g.missing
	}
	if r.loading++; r.loading > mostBegun {
		return "the partitions are being loaded"
	}
	ask := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
	ask.GroupID, ask.Topics = id, topics
	queuewire.Look(&ask.UnknownTags, 0, 0)
	ctx, cancel := context.WithTimeout(r.srv.ctx, adviceWait)
	defer cancel()
	g.asked, g.missing = r.now, ""
	for _, t := range r.srv.describeShareOffsets(ctx, ask).Topics {
		for _, p := range t.Partitions {
			if p.ErrorCode != 0 {
				g.missing = fmt.Sprintf("partition %d of %s: %s", p.Partition, t.Topic, textOf(p.ErrorMessage))
			} else if p.StartOffset >= 0 {
				missing = "the partitions are being loaded"
			}
		}
	}
	if g.missing != "" {
		return g.missing
	}
	return missing
}

func textOf(s *string) string {
	if s == nil {
		return "not known"
	}
	return *s
}

// adviceFor returns the advice for a group as JSON. If another node coordinates the group,
// that node is asked. The error is a *protocol.Error.
func (s *Server) adviceFor(ctx context.Context, id string) ([]byte, error) {
	t := s.node.Image().Topic(offsetsTopic)
	if t == nil {
		return nil, noSuchGroup(id)
	}
	number := shard.PartitionOf(id, len(t.Partitions))
	if s.groups.leads(number) {
		return s.adviceHere(id)
	}
	peers, ok := s.node.(nodePeers)
	leader := s.node.Leader(t.ID, int32(number)).Node
	if !ok || leader < 0 || leader == s.node.NodeID() {
		return nil, noCoordinator("the group has no coordinator at the moment")
	}
	type result struct {
		b   []byte
		err error
	}
	done := make(chan result, 1)
	peers.Ask(leader, append([]byte{leaderAdvice}, id...), func(b []byte, err error) { done <- result{bytes.Clone(b), err} })
	select {
	case r := <-done:
		if r.err != nil {
			return nil, noCoordinator(fmt.Sprintf("node %d coordinates the group and gives no advice (%v); it may run an older version", leader, r.err))
		}
		return decodeAdvice(r.b)
	case <-ctx.Done():
		return nil, noCoordinator(fmt.Sprintf("node %d coordinates the group and does not answer", leader))
	}
}

// adviceHere is adviceFor on the node that coordinates the group.
func (s *Server) adviceHere(id string) ([]byte, error) {
	s.advice.mu.Lock()
	var now advice.Advice
	if g := s.advice.mu.groups[id]; g != nil {
		now = g.now
	}
	s.advice.mu.Unlock()
	if now.State == "" {
		var found bool
		if now, found = s.firstAdvice(id); !found {
			return nil, noSuchGroup(id)
		}
	}
	return json.Marshal(now)
}

// firstAdvice is the advice for a group that was not looked at yet.
func (s *Server) firstAdvice(id string) (now advice.Advice, found bool) {
	for _, one := range s.groups.shards.All() {
		one.View(func(m *groupMachine) {
			for g := range m.Groups {
				if g.ID == id {
					var t advice.Tracker
					now, found = t.Add(advice.Sample{At: time.Now(), Consumers: g.Members}), true
					now.Group, now.Type, now.Topics = id, g.Kind, []string{}
				}
			}
		})
	}
	return now, found
}
