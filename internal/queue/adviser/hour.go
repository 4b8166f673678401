package adviser

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/hour"
	"github.com/fanfold/fanfold/replication"
)

// recorder keeps what the adviser measures anyway, for an hour. The adviser's lock looking guards all
// fields but the hour.
type recorder struct {
	hour hour.Hour

	dead map[string]bool               // topics that are there for dead letters
	ends map[replication.GroupID]int64 // of the partitions that this node has led in the last round
	last time.Time                     // when that was
}

// KeepHour makes the node keep the figures of the last hour.
func (a *Adviser) KeepHour() { a.recorder.CompareAndSwap(nil, &recorder{}) }

// findDead notes the dead-letter topics. Their groups have a backlog that nobody is meant to work on.
func (k *recorder) findDead(image *cluster.Image, uses []group.Usage) {
	k.dead = map[string]bool{}
	for i := range uses {
		k.dead[catalog.OwnDeadTopic(image.AgreedConfigs(uses[i].ID))] = true
		if catalog.GetsDeadLetters(image, uses[i].ID) {
			k.dead[uses[i].ID] = true
		}
	}
}

// figuresOf returns the figures of a sample that covers some seconds.
func figuresOf(kind string, s *advice.Sample, took time.Duration) hour.Figures {
	if s.Missing != "" {
		return hour.Figures{Incomplete: true}
	}
	f := hour.Figures{Lag: float32(s.Waiting()), Oldest: float32(s.Oldest.Seconds())}
	if kind == kindShare {
		f.Lag, f.Ready, f.Locked, f.Later = 0, float32(s.Ready+s.Limited), float32(s.Locked), float32(s.Delayed+s.Blocked)
	}
	if seconds := float32(took.Seconds()); seconds > 0 {
		f.In, f.Out, f.Failed = float32(s.Came)/seconds, float32(s.Done)/seconds, float32(s.Failed)/seconds
	}
	return f
}

// record adds a round with the figures of the groups, and those of this node's partitions.
func (k *recorder) record(r *adviceRound) {
	total := hour.Point{At: r.now.Unix(), Coordinated: r.coordinated}
	if offsets := r.image.Topic(coordinators.OffsetsTopic); offsets != nil {
		total.Coordinators = len(offsets.Partitions)
	}
	for _, g := range r.figures {
		if !k.dead[g.Name] {
			total.Add(g.Figures)
		}
	}
	var published, stored int64
	ends := make(map[replication.GroupID]int64, len(k.ends))
	for t := range r.image.Topics() {
		for number := range int32(len(t.Partitions)) {
			replica, err := r.node.Replica(t.ID, number)
			if err != nil {
				continue
			}
			if stored += replica.SizeBytes(); !replica.Serving() || host.IsInternalTopic(t.Name) {
				continue
			}
			id := replication.GroupID{Topic: t.ID, Partition: number}
			ends[id] = replica.HighWatermark()
			if before, led := k.ends[id]; led {
				published += max(0, ends[id]-before)
			}
		}
	}
	total.In, total.Bytes = float32(float64(published)/max(r.now.Sub(k.last).Seconds(), 0.001)), float32(stored)
	k.ends, k.last = ends, r.now
	k.hour.Add(hour.Round{Total: total, Groups: r.figures})
}

// What the call Figures asks for. It is the byte after the call.
const (
	askPoints = iota // of the group whose name follows; without one, of the node
	askAdvice
)

// onlyStalled may follow askAdvice, to ask only for the groups with a stalled or stuck queue. Older nodes ignore it.
const onlyStalled = 1

// figuresHere returns []hour.Point or []advice.Advice.
func (a *Adviser) figuresHere(request []byte) (any, error) {
	k := a.recorder.Load()
	switch {
	case len(request) < 2 || request[1] > askAdvice:
		return nil, peercall.ErrMalformed
	case request[1] == askAdvice && len(request) > 2 && request[2] == onlyStalled:
		return a.stalled(), nil
	case request[1] == askAdvice:
		return slices.DeleteFunc(a.all(), func(one advice.Advice) bool {
			return one.Consumers == 0 && one.Arriving+one.Processed == 0 && !one.Incomplete && (one.State == advice.OK || one.State == advice.Watching)
		}), nil
	case k == nil:
		return nil, errors.New("the node keeps no statistics")
	}
	return k.hour.Points(string(request[2:])), nil
}

func (a *Adviser) answerFigures(request []byte, reply peercall.Reply) {
	request = slices.Clone(request)
	a.host.Go(func() {
		figures, err := a.figuresHere(request)
		if err != nil {
			reply(nil, err)
			return
		}
		reply(json.Marshal(figures))
	})
}

// gatherFigures returns the answers of this node and the others, and the nodes that gave none.
func gatherFigures[T any](ctx context.Context, a *Adviser, request []byte) (answers [][]T, silent []int32) {
	for _, n := range a.node.Image().Nodes() {
		silent = append(silent, n.ID)
	}
	got := func(node int32, answer []T) {
		answers, silent = append(answers, answer), slices.DeleteFunc(silent, func(id int32) bool { return id == node })
	}
	if own, err := a.figuresHere(request); err == nil {
		got(a.node.NodeID(), own.([]T))
	}
	ctx, cancel := context.WithTimeout(ctx, adviceWait)
	defer cancel()
	a.peers.AskEach(ctx, a.service.OtherNodes(), request, func(node int32, b []byte) {
		var answer []T
		if json.Unmarshal(b, &answer) == nil {
			got(node, answer)
		}
	})
	return answers, silent
}

// LastHour returns the figures of a group, or with an empty name those of the cluster. silent are the
// nodes whose part is missing.
func (a *Adviser) LastHour(ctx context.Context, group string) (points []hour.Point, silent []int32) {
	nodes, silent := gatherFigures[hour.Point](ctx, a, append([]byte{byte(peercall.Figures), askPoints}, group...))
	nodes = append(nodes, make([][]hour.Point, len(silent))...)
	return hour.Sum(nodes, a.host.Now(), group != ""), silent
}

// ActiveGroups returns the advice for the groups of all nodes that have consumers, records that move,
// or a problem. silent are the nodes whose groups are missing.
func (a *Adviser) ActiveGroups(ctx context.Context) (active []advice.Advice, silent []int32) {
	nodes, silent := gatherFigures[advice.Advice](ctx, a, []byte{byte(peercall.Figures), askAdvice})
	return slices.Concat(nodes...), silent
}
