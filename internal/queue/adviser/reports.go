package adviser

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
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
	Flows []share.Flow `json:"flows,omitempty"` // older nodes send none
}

// has reports whether a report, which may be nil, covers a partition.
func (r *queueReport) has(partition int32) bool {
	return r != nil && slices.Contains(r.Partitions, partition)
}

// queueOfNode names a report.
type queueOfNode struct {
	sharehub.Queue
	node int32
}

// queueReports returns the reports for the groups that a node coordinates.
func (a *Adviser) queueReports(coordinator int32) []queueReport {
	t := a.node.Image().Topic(coordinators.OffsetsTopic)
	if t == nil || len(t.Partitions) == 0 {
		return nil
	}
	of := map[string]bool{}
	wanted := func(q sharehub.Queue) bool {
		here, known := of[q.Group]
		if !known {
			here = a.node.Leader(t.ID, int32(shard.PartitionOf(q.Group, len(t.Partitions)))).Node == coordinator
			of[q.Group] = here
		}
		return here
	}
	var reports []queueReport
	for q, stats := range a.hub.StatsOf(a.hub.Len() <= maxAgedShares, wanted) {
		r := queueReport{Group: []byte(q.Group), Topic: q.Topic[:], Flows: stats.Flows, LeaderReading: advice.LeaderReading{
			Node: a.node.NodeID(), Done: stats.Accepted + stats.Rejected, Failed: stats.Released + stats.Rejected + stats.TimedOut + stats.Overran,
			TimedOut: stats.TimedOut,
			Replaced: stats.Replaced,
			Expired:  stats.Expired,
			Ended:    stats.Accepted + stats.Released + stats.Rejected + stats.TimedOut + stats.Overran + stats.Snoozes,
			Work:     advice.Work{Records: stats.Work, Seconds: stats.WorkSeconds},
			Ready:    stats.Ready, Locked: stats.Locked, Delayed: stats.Delayed, Oldest: stats.Oldest,
			Blocked: stats.Blocked, Limited: stats.Limited, Unread: stats.Unread, Renewed: stats.Renewed, Leases: stats.Leases, Leasing: stats.Leasing,
			Gateways: stats.Gateways, Timed: true, Served: stats.Served, Serving: stats.Serving,
			Retrying: stats.Retrying, NewestFinished: stats.Newest.Finished, NewestRetrying: stats.Newest.Retrying,
		}}
		r.TakesByWorker = countByWorker(stats.Takes)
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

// countByWorker counts the leases of takes by their worker's id in the register.
func countByWorker(takes []string) (counts []advice.WorkerTakes) {
	byID := map[string]int{}
	for _, member := range takes {
		byID[register.IDOf(member)]++
	}
	for id, n := range byID {
		counts = append(counts, advice.WorkerTakes{ID: id, Takes: n})
	}
	return counts
}

// encodeQueuesAsk returns the request to another node: the call, and who asks (int32,
// big-endian).
func encodeQueuesAsk(coordinator int32) []byte {
	return binary.BigEndian.AppendUint32([]byte{byte(peercall.QueueReports)}, uint32(coordinator))
}

// answerQueues answers another node that coordinates groups.
func (a *Adviser) answerQueues(request []byte, reply func([]byte, error)) {
	if len(request) != 5 {
		reply(nil, peercall.ErrMalformed)
		return
	}
	a.host.Go(func() { reply(json.Marshal(a.queueReports(int32(binary.BigEndian.Uint32(request[1:]))))) })
}

// askLeaders gets the reports of all nodes that lead partitions of share groups.
func (r *adviceRound) askLeaders(uses []group.Usage) {
	r.queues, r.silent = map[queueOfNode]*queueReport{}, map[int32]bool{}
	leaders := map[int32]bool{}
	for i := range uses {
		for _, t := range uses[i].Begun {
			for _, p := range t.Partitions {
				leaders[r.node.Leader(t.ID, p).Node] = true
			}
		}
	}
	self := r.node.NodeID()
	if leaders[self] {
		r.addReports(self, r.queueReports(self))
	}
	var others []int32
	for leader := range leaders {
		if leader != self && leader >= 0 {
			others, r.silent[leader] = append(others, leader), true
		}
	}
	ctx, cancel := context.WithTimeout(r.host.Context(), adviceWait)
	defer cancel()
	r.peers.AskEach(ctx, others, encodeQueuesAsk(self), func(node int32, b []byte) {
		var reports []queueReport
		if json.Unmarshal(b, &reports) == nil {
			delete(r.silent, node)
			r.addReports(node, reports)
		}
	})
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
	for _, t := range u.Begun {
		if r.node.Image().TopicByID(t.ID) == nil {
			continue // the topic was deleted, perhaps during this round
		}
		seen := map[int32]bool{}
		for _, p := range t.Partitions {
			leader := r.node.Leader(t.ID, p).Node
			report := r.queues[queueOfNode{sharehub.Queue{Group: u.ID, Topic: t.ID}, leader}]
			switch {
			case leader < 0:
				missing = fmt.Sprintf("partition %d of %s has no leader", p, t.Name)
			case r.silent[leader]:
				missing = fmt.Sprintf("node %d has not reported its measurements for partition %d of %s", leader, p, t.Name)
			case !report.has(p) && !g.notBegun[namedPartition{t.Name, p}]:
				missing = cmp.Or(missing, g.failure, "the partitions are being loaded")
			}
			if report != nil && !seen[leader] {
				seen[leader] = true
				addReading(sums, &report.LeaderReading)
			}
		}
	}
	for _, l := range sums {
		readings = append(readings, *l)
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
	sum.TimedOut += l.TimedOut
	sum.Replaced += l.Replaced
	sum.Ended += l.Ended
	for i, n := range l.Work.Records {
		sum.Work.Records[i] += n
	}
	sum.Work.Seconds += l.Work.Seconds
	sum.Ready += l.Ready
	sum.Locked += l.Locked
	sum.Delayed += l.Delayed
	sum.Retrying += l.Retrying
	sum.Blocked += l.Blocked
	sum.Unread += l.Unread
	sum.Limited += l.Limited
	sum.Renewed += l.Renewed
	sum.Leases += l.Leases
	sum.Leasing = sum.Leasing || l.Leasing
	if sum.Oldest.IsZero() || !l.Oldest.IsZero() && l.Oldest.Before(sum.Oldest) {
		sum.Oldest = l.Oldest
	}
	sum.Busy = append(sum.Busy, l.Busy...)
	sum.Gateways = append(sum.Gateways, l.Gateways...)
	sum.TakesByWorker = append(sum.TakesByWorker, l.TakesByWorker...)
	sum.Served.Add(l.Served)
	sum.Serving.Add(l.Serving)
}

// loadUnreported makes leaders load the states that their reports lack. A node does not do that by itself for a new
// queue, or when it becomes a leader. It reports whether the leaders should be asked again.
func (r *adviceRound) loadUnreported(uses []group.Usage) bool {
	var loads []func()
	for i := range uses {
		u := &uses[i]
		g := r.group(u.ID)
		unreported := r.unreported(u, g.asked.IsZero())
		maps.DeleteFunc(g.notBegun, func(p namedPartition, _ bool) bool { return !unreported[p] })
		isDue := len(unreported) > len(g.notBegun) || len(unreported) > 0 && r.now.Sub(g.asked) >= begunInterval
		if isDue && len(loads) < mostLoaded {
			loads = append(loads, func() { r.loadGroup(u.ID, g, slices.Collect(maps.Keys(unreported))) })
		}
	}
	wait.Parallel(loads, loadedTogether)
	return len(loads) > 0
}

// unreported returns the partitions of a share group that are missing from the reports of leaders that have responded.
// The first time it includes those without a leader, so that loading waits for the election of a queue that is being created.
func (r *adviceRound) unreported(u *group.Usage, first bool) (missing map[namedPartition]bool) {
	for _, t := range u.Begun {
		for _, p := range t.Partitions {
			leader := r.node.Leader(t.ID, p).Node
			if leader < 0 && !first || r.silent[leader] || r.queues[queueOfNode{sharehub.Queue{Group: u.ID, Topic: t.ID}, leader}].has(p) {
				continue
			}
			if missing == nil {
				missing = map[namedPartition]bool{}
			}
			missing[namedPartition{t.Name, p}] = true
		}
	}
	return missing
}

// loadGroup makes the leaders of some partitions load a group's state, and notes those that it has not begun to read.
func (r *adviceRound) loadGroup(id string, g *advised, of []namedPartition) {
	ctx, cancel := context.WithTimeout(r.host.Context(), adviceWait)
	defer cancel()
	begun, errs := make([]bool, len(of)), make([]error, len(of))
	var all sync.WaitGroup
	for i, p := range of {
		all.Go(func() { begun[i], errs[i] = r.load(ctx, id, p) })
	}
	all.Wait()
	g.asked = r.now
	g.failure = ""
	g.notBegun = map[namedPartition]bool{}
	for i, p := range of {
		if code, text := protocol.ErrorOf(errs[i]); code != 0 {
			g.failure = fmt.Sprintf("partition %d of %s: %s", p.number, p.topic, text)
		} else if !begun[i] {
			g.notBegun[p] = true
		}
	}
}

// namedPartition is a partition of a topic, by the name that a group's coordinator knows.
type namedPartition struct {
	topic  string
	number int32
}

// load makes the leader of a partition load a group's state, if the group has begun to read there.
func (a *Adviser) load(ctx context.Context, group string, p namedPartition) (begun bool, err error) {
	t, err := host.TopicByName(a.node.Image(), p.topic)
	if err := errors.Join(err, host.CheckPartition(t, p.number)); err != nil {
		return false, err
	}
	return a.service.LoadIfBegun(ctx, share.Key{Group: group, Topic: t.ID, Partition: p.number})
}
