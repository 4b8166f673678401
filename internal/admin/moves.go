package admin

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// followMoves watches the selected moves until all have ended, and calls show after each look. If no
// broker answers for a while, it waits as long as --timeout says.
func followMoves(ctx context.Context, c *Client, selects moveFilter, progress *moveProgress, show func(MoveStatus) error) (MoveStatus, error) {
	for answered := time.Now(); ; {
		now := time.Now()
		v, err := lookAtMoves(ctx, c, selects)
		switch {
		case ctx.Err() != nil:
			return progress.status(), errStillMoving
		case err == nil:
			answered = now
			progress.observe(now, v)
			status := progress.status()
			if err := show(status); err != nil || len(status.Moves) == 0 {
				return status, err
			}
		case now.Sub(answered) > c.options.Timeout:
			return progress.status(), err
		}
		// With thousands of partitions, each look is work for the brokers too.
		if !wait.For(ctx, max(lookInterval, min(4*time.Since(now), 10*lookInterval))) {
			return progress.status(), errStillMoving
		}
	}
}

// moveFilter selects the moves that a command waits for, so that somebody else's slow move does not hold it up.
type moveFilter func(TopicPartition, reassignment) bool

func allMoves(TopicPartition, reassignment) bool { return true }

// movesOfNewCopies selects the moves that raise a partition's number of replicas.
func movesOfNewCopies(_ TopicPartition, move reassignment) bool {
	return len(move.adding) > len(move.removing)
}

// movesOfNodes selects the moves that give one of the nodes a replica, or take one from it.
func movesOfNodes(ids ...int32) moveFilter {
	named := func(id int32) bool { return slices.Contains(ids, id) }
	return func(_ TopicPartition, move reassignment) bool {
		return slices.ContainsFunc(move.adding, named) || slices.ContainsFunc(move.removing, named)
	}
}

// movesOfPartitions selects the moves of some partitions.
func movesOfPartitions(partitions []TopicPartition) moveFilter {
	named := map[TopicPartition]bool{}
	for _, p := range partitions {
		named[p] = true
	}
	return func(p TopicPartition, _ reassignment) bool { return named[p] }
}

// movesAtOnce is how many partitions one request may move.
const movesAtOnce = 500

// move is a partition with the replicas that it should get, the preferred leader first.
// Without replicas it cancels a move.
type move struct {
	TopicPartition
	to []int32
}

// alterReplicas asks for moves. The error names those that were refused, and the others go
// on.
func (c *Client) alterReplicas(ctx context.Context, doing string, moves []move) (accepted []TopicPartition, failures Failures, err error) {
	for batch := range slices.Chunk(moves, movesAtOnce) {
		req := kmsg.NewPtrAlterPartitionAssignmentsRequest()
		for _, m := range batch {
			if n := len(req.Topics); n == 0 || req.Topics[n-1].Topic != m.Topic {
				t := kmsg.NewAlterPartitionAssignmentsRequestTopic()
				t.Topic = m.Topic
				req.Topics = append(req.Topics, t)
			}
			p := kmsg.NewAlterPartitionAssignmentsRequestTopicPartition()
			p.Partition, p.Replicas = m.Partition, m.to
			t := &req.Topics[len(req.Topics)-1]
			t.Partitions = append(t.Partitions, p)
		}
		var resp *kmsg.AlterPartitionAssignmentsResponse
		err := c.acrossElections(ctx, func() error {
			kresp, err := c.change(ctx, req)
			if err != nil {
				return c.Explain(ctx, doing, err)
			}
			resp = kresp.(*kmsg.AlterPartitionAssignmentsResponse)
			return answerError(doing, resp.ErrorCode, resp.ErrorMessage)
		})
		if err != nil {
			return accepted, failures, err
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				at := TopicPartition{t.Topic, p.Partition}
				if err := answerError(doing+" "+at.String(), p.ErrorCode, p.ErrorMessage); err != nil {
					failures.add(err)
					continue
				}
				accepted = append(accepted, at)
			}
		}
	}
	return accepted, failures, nil
}

// lookInterval is the shortest time between looks at what moves.
const lookInterval = 500 * time.Millisecond

// errStillMoving says that the waiting ended before all moves were done.
var errStillMoving = errors.New("stopped watching; the moves continue in the background; to see their progress: fanfold cluster reassign --watch")

// WatchMoves watches all moves, whoever began them, until none is left, and calls show
// after each look. If show returns an error, it stops.
func WatchMoves(ctx context.Context, c *Client, show func(MoveStatus) error) (MoveStatus, error) {
	return followMoves(ctx, c, allMoves, newMoveProgress(time.Now()), show)
}

// lookAtMoves asks which partitions are moving. If there are any, it also asks for sizes.
func lookAtMoves(ctx context.Context, c *Client, selects moveFilter) (*Cluster, error) {
	ctx, cancel := context.WithTimeout(ctx, c.options.Timeout)
	defer cancel()
	v, err := gatherNodes(ctx, c)
	if err == nil {
		err = v.gatherMoves(ctx, c)
		maps.DeleteFunc(v.moves, func(p TopicPartition, move reassignment) bool { return !selects(p, move) })
	}
	if err != nil || len(v.moves) == 0 {
		return v, err
	}
	if v.topics, err = c.allTopics(ctx); err != nil {
		return v, err
	}
	v.gatherDisks(ctx, c, slices.Collect(maps.Keys(v.moves))...)
	return v, nil
}
