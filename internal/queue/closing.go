package queue

import (
	"context"
	"errors"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// A queue that is deleted only if it is empty, or unused, is closing first (cluster.Queue.Closing). The
// condition is checked after that, and the deletion names the version. Whoever begins to use the queue meanwhile
// opens it again, which makes another version. The node's replicas refuse records while it is sealed.

// closingWithin is how long a queue stays closing if the node that wanted to delete it does not go on.
const closingWithin = 3 * time.Second

// followClosings opens queues again that stay closing. last may be nil.
func (s *Service) followClosings(image, last *cluster.Image) {
	for _, q := range image.QueuesChangedSince(last) {
		if q == nil || !q.Closing {
			continue
		}
		s.host.Go(func() {
			for s.host.Sleep(closingWithin) && isVersion(s.node.Image(), q) {
				_ = s.Reopen(s.host.UntilStop(), q) // the loop tries again
			}
		})
	}
}

func isVersion(image *cluster.Image, q *cluster.Queue) bool {
	now := image.QueueByID(q.ID)
	return now != nil && now.Version == q.Version
}

// Reopen ends the closing of this version of a queue.
func (s *Service) Reopen(ctx context.Context, q *cluster.Queue) error {
	ctx, cancel := context.WithTimeout(ctx, AdminWait)
	defer cancel()
	_, err := s.node.Propose(ctx, &cluster.ChangeQueue{ID: q.ID, Version: q.Version})
	return err
}

// AwaitSealed returns when the leaders of a sealed queue take no more records, and have committed the others.
func (s *Service) AwaitSealed(ctx context.Context, e catalog.Entry) error {
	return eachPartition(e.Log, e.Group, func(k peercall.Key) error {
		_, err := peercall.AwaitLeader(ctx, s.peers, peercall.Seal, peercall.IndexRequest{Key: k, Index: s.node.Image().Index()})
		return err
	})
}

func (s *Service) answerSeal(ctx context.Context, req peercall.IndexRequest, r node.Replica) (peercall.Done, error) {
	replica, ok := r.(interface{ AfterWrites(done func(error)) })
	if !ok {
		return peercall.Done{}, errors.New("this replica cannot refuse records")
	}
	if err := s.awaitIndex(ctx, req.Index); err != nil {
		return peercall.Done{}, err
	}
	_, err := peercall.Await(ctx, func(reply peercall.Reply) { replica.AfterWrites(func(err error) { reply(nil, err) }) })
	return peercall.Done{}, err
}
