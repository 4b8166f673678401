package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Plan says what would be done with replicas. Execute does it.
type Plan struct {
	Moves  []PlannedMove
	About  []string // lines about what else is done, or why nothing is
	Next   string   // what to do after all moves, if nobody waits for them
	Done   string   // what is true at the end, if somebody waited
	AtOnce bool     // nothing has to move, so it is done at once

	leaving []int32    // nodes that leave the cluster
	resumes moveFilter // the moves that an earlier run of the same command may have begun

	view   *Cluster
	named  bool                                                // the user named the topics, so a missing one is a failure
	again  func(context.Context) (*Plan, error)                // plans the moves anew; may be nil
	before func(context.Context) error                         // called before the moves; may be nil
	after  func(context.Context, func(MoveStatus) error) error // called after all moves; may be nil
}

// add adds a move, unless the partition has these replicas already or is getting them.
func (plan *Plan) add(p TopicPartition, to []int32) {
	from := plan.view.target(p)
	if slices.Equal(from, to) {
		return
	}
	m := PlannedMove{Topic: p.Topic, Partition: p.Partition, From: listOf(from), To: listOf(to)}
	if size, ok := plan.view.size(p); ok {
		bytes := size * int64(len(without(to, from)))
		m.Bytes = &bytes
	}
	plan.Moves = append(plan.Moves, m)
}

// Copies returns how many replicas must be filled, and with how many bytes as far as that
// is known.
func (plan *Plan) Copies() (replicas int, bytes int64) {
	for _, m := range plan.Moves {
		replicas += len(without(m.To, m.From))
		if m.Bytes != nil {
			bytes += *m.Bytes
		}
	}
	return replicas, bytes
}

// CheckRoom returns an error if a node's disk has no room for the plan. It adds a tenth for
// what is written meanwhile. Replicas that a node loses do not count as room, because they
// are removed only after everything has arrived. A plan that removes a node must not leave a
// disk full either, because the copies would wait for space and the node would never leave.
func (plan *Plan) CheckRoom() error {
	comes := map[int32]int64{}
	for _, m := range plan.Moves {
		size, _ := plan.view.size(TopicPartition{m.Topic, m.Partition})
		for _, id := range without(m.To, m.From) {
			comes[id] += size
		}
	}
	for p, move := range plan.view.moves { // these copies are under way, and need room too
		size, _ := plan.view.size(p)
		for _, id := range move.adding {
			if comes[id] > 0 {
				comes[id] += max(0, size-plan.view.node(id).onDisk[p])
			}
		}
	}
	for _, n := range plan.view.nodes {
		switch bytes := comes[n.ID]; {
		case n.Free == nil || bytes == 0:
		case bytes+bytes/10 > *n.Free:
			return fmt.Errorf("node %d would get %s, and has %s free: free up disk space there, or move fewer partitions at a time with: fanfold cluster reassign",
				n.ID, units.FormatBytes(bytes), units.FormatBytes(*n.Free))
		case len(plan.leaving) > 0 && bytes > finding.BytesUntilFull(*n.Disk, *n.Free):
			return fmt.Errorf("the disk of node %d would be full, because it would get %s and has %s free: free up disk space there, or first %s",
				n.ID, units.FormatBytes(bytes), units.FormatBytes(*n.Free), n.addHint())
		}
	}
	return nil
}

// Nodes returns all nodes before and after the plan.
func (plan *Plan) Nodes() []PlannedNode {
	v, at := plan.view, map[int32]*PlannedNode{}
	list := make([]PlannedNode, len(v.nodes))
	for i, n := range v.nodes {
		list[i].ID = n.ID
		at[n.ID] = &list[i]
	}
	to := map[TopicPartition][]int32{}
	for _, m := range plan.Moves {
		to[TopicPartition{m.Topic, m.Partition}] = m.To
	}
	v.eachPartition(func(p TopicPartition, _ kadm.PartitionDetail) {
		before := v.target(p)
		after, moves := to[p]
		if !moves {
			after = before
		}
		size, known := v.size(p)
		for _, id := range slices.Concat(before, after) {
			at[id].Incomplete = at[id].Incomplete || !known
		}
		for k, id := range before {
			at[id].Replicas, at[id].Bytes = at[id].Replicas+1, at[id].Bytes+size
			if k == 0 {
				at[id].Preferred++
			}
		}
		for k, id := range after {
			at[id].ReplicasAfter, at[id].BytesAfter = at[id].ReplicasAfter+1, at[id].BytesAfter+size
			if k == 0 {
				at[id].PreferredAfter++
			}
		}
	})
	return list
}

// Empty reports whether there is nothing to do.
func (plan *Plan) Empty() bool {
	return len(plan.Moves) == 0 && plan.before == nil && plan.after == nil
}

// Result returns the plan before anything is done.
func (plan *Plan) Result() PlanResult {
	return PlanResult{Moves: append([]PlannedMove{}, plan.Moves...), Nodes: plan.Nodes(), About: append([]string{}, plan.About...), Risks: plan.Risks()}
}

// Execute does what was planned. If there is a watch, it waits until everything has moved,
// and calls watch with the progress. If watch returns an error, it stops waiting. The
// result says how far it came, also after an error.
func (plan *Plan) Execute(ctx context.Context, c *Client, watch func(MoveStatus) error) (PlanResult, error) {
	result := plan.Result()
	if plan.before != nil {
		if err := plan.before(ctx); err != nil {
			return result, err
		}
	}
	accepted, failures, err := plan.begin(ctx, c)
	if err != nil {
		return result, err
	}
	result.Executed, result.Begun = true, len(accepted)
	if len(failures) > 0 {
		return result, failures
	}
	if watch == nil {
		return result, nil
	}
	progress := newMoveProgress(time.Now())
	progress.expect(accepted)
	begun := movesOfPartitions(accepted)
	own := func(p TopicPartition, move reassignment) bool { return begun(p, move) || plan.resumes(p, move) }
	status, err := followMoves(ctx, c, own, progress, watch)
	if result.Progress = &status; err != nil {
		return result, err
	}
	if err := plan.checkArrived(ctx, c); err != nil {
		return result, err
	}
	if plan.after != nil {
		if err := plan.after(ctx, watch); err != nil {
			return result, err
		}
	}
	result.Done = true
	return result, nil
}

// begin asks for the moves.
func (plan *Plan) begin(ctx context.Context, c *Client) (accepted []TopicPartition, failures Failures, err error) {
	moves := make([]move, len(plan.Moves))
	for i, m := range plan.Moves {
		moves[i] = move{TopicPartition{m.Topic, m.Partition}, m.To}
	}
	accepted, failures, err = c.alterReplicas(ctx, "move", moves)
	if !plan.named { // a topic that was deleted meanwhile has nothing to move
		failures = slices.DeleteFunc(failures, func(err error) bool { return errors.Is(err, kerr.UnknownTopicOrPartition) })
	}
	if err != nil || len(failures) == 0 || plan.again == nil {
		return accepted, failures, err
	}
	// The brokers refuse a move to a node that has begun to leave since the plan was made. Each round has fewer nodes
	// that stay, so this ends.
	next, err := plan.again(ctx)
	if err != nil || next.view.staying(plan.leaving) >= plan.view.staying(plan.leaving) {
		return accepted, failures, err
	}
	more, failures, err := next.begin(ctx, c)
	accepted = append(accepted, more...)
	slices.SortFunc(accepted, comparePartitions)
	return slices.Compact(accepted), failures, err
}

// staying counts the nodes that are not being emptied, and are not among those given.
func (v *Cluster) staying(leaving []int32) (count int) {
	for _, n := range v.nodes {
		if !n.draining() && !slices.Contains(leaving, n.ID) {
			count++
		}
	}
	return count
}

// checkArrived returns an error with the partitions that have stopped moving and are not
// where the plan sent them. Partitions of deleted topics do not count.
func (plan *Plan) checkArrived(ctx context.Context, c *Client) error {
	if len(plan.Moves) == 0 {
		return nil
	}
	// Ask the broker that said that nothing is moving, because others may know less yet.
	topics, err := c.allTopics(ctx)
	if err != nil {
		return err
	}
	var astray []UnhealthyPartition
	for _, m := range plan.Moves {
		p, exists := topics[m.Topic].Partitions[m.Partition]
		arrived := sameNodes(p.Replicas, m.To)
		if len(plan.leaving) > 0 {
			// Another decommission may have redirected it, and leaveCluster then moves it again. Only a move
			// that was cancelled leaves it where it was.
			at := TopicPartition{m.Topic, m.Partition}
			was, _ := plan.view.partition(at)
			isOff := len(without(p.Replicas, plan.leaving)) == len(p.Replicas)
			arrived = isOff || !sameNodes(p.Replicas, without(was.Replicas, plan.view.moves[at].adding))
		}
		if exists && !arrived {
			astray = append(astray, UnhealthyPartition{Topic: m.Topic, Partition: m.Partition})
		}
	}
	if len(astray) > 0 {
		return fmt.Errorf("%s not on the nodes of the plan: %s: somebody cancelled or changed what was moving; to finish anyway, run the command again", areText(len(astray)), namePartitions(astray))
	}
	return nil
}

func sameNodes(a, b []int32) bool { return len(a) == len(b) && len(without(a, b)) == 0 }

// PlannedMove gives a partition other replicas, or the same in another order.
type PlannedMove struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	From      []int32 `json:"from"`
	To        []int32 `json:"to"`
	Bytes     *int64  `json:"bytes_to_copy"` // null: not known
}

// PlanResult is what a verb with a plan prints.
type PlanResult struct {
	Moves    []PlannedMove `json:"moves"`
	Nodes    []PlannedNode `json:"nodes"`
	About    []string      `json:"about"`
	Risks    []Risk        `json:"risks_after"`
	Executed bool          `json:"executed"`
	Done     bool          `json:"done"`     // everything has moved
	Progress *MoveStatus   `json:"progress"` // null: nobody has waited
	Begun    int           `json:"-"`        // partitions that are moving
}

// PlannedNode is a node before and after a plan.
type PlannedNode struct {
	ID             int32 `json:"id"`
	Replicas       int   `json:"replicas"`
	ReplicasAfter  int   `json:"replicas_after"`
	Preferred      int   `json:"preferred_leaders"`
	PreferredAfter int   `json:"preferred_leaders_after"`
	Bytes          int64 `json:"bytes"` // of its replicas, by their size on each partition's leader
	BytesAfter     int64 `json:"bytes_after"`
	// Incomplete is true if the bytes leave out replicas whose size is unknown.
	Incomplete bool `json:"bytes_incomplete,omitempty"`
}

// gatherForPlan asks for everything that plans need.
func gatherForPlan(ctx context.Context, c *Client) (*Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	v, err := gatherCluster(ctx, c)
	if err != nil {
		return nil, err
	}
	if err := v.needs(kmsg.AlterPartitionAssignments, kmsg.ListPartitionReassignments); err != nil {
		return nil, err
	}
	v.gatherDisks(ctx, c)
	v.gatherMinInSync(ctx, c)
	return v, nil
}

func (v *Cluster) nodeIDs() []int32 {
	ids := make([]int32, len(v.nodes))
	for i, n := range v.nodes {
		ids[i] = n.ID
	}
	return ids
}

// size returns a partition's size on its leader's disk, or on any disk that has it.
func (v *Cluster) size(p TopicPartition) (int64, bool) {
	d, _ := v.partition(p)
	for _, id := range append([]int32{d.Leader}, d.Replicas...) {
		if n := v.node(id); n != nil {
			if size, ok := n.onDisk[p]; ok {
				return size, true
			}
		}
	}
	return 0, false
}

// target returns the replicas that a partition will have when nothing moves any more.
func (v *Cluster) target(p TopicPartition) []int32 {
	d, _ := v.partition(p)
	var to []int32
	for _, id := range d.Replicas {
		if !slices.Contains(v.moves[p].removing, id) {
			to = append(to, id)
		}
	}
	return to
}

// without returns the ids that are not in others.
func without(ids, others []int32) []int32 {
	return slices.DeleteFunc(slices.Clone(ids), func(id int32) bool { return slices.Contains(others, id) })
}
