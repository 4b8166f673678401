package front

import (
	"cmp"
	"context"
	"sync"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Clear is a purge as SQS has it: it also gives up the jobs that workers have, and the queue forgets
// the ids of all.
func (s *Service) Clear(ctx context.Context, c Caller, q Queue) error {
	if err := s.beginAt(node.DefinitionsLevel); err != nil {
		return err
	}
	defer s.calls.Done()
	t, err := s.admit(ctx, c, queue.OpDiscard, q, 0)
	if err != nil {
		return err
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	errs := make([]error, len(t.Partitions))
	var wg sync.WaitGroup
	for i := range errs {
		wg.Go(func() { errs[i] = s.queues.Clear(ctx, share.Key{Group: q.Group, Topic: t.ID, Partition: int32(i)}) })
	}
	wg.Wait()
	return classify(cmp.Or(errs...), Unavailable)
}

// Drop is Delete with topics, also for the dead-letter queue of others. Their dead letters then wait in
// them, until a queue has that name again.
func (s *Service) Drop(ctx context.Context, c Caller, q Queue) (*admin.DeletedQueue, error) {
	return manageQueue(ctx, s, c, q, Conflict, func(ctx context.Context, client *admin.Client) (*admin.DeletedQueue, error) {
		return admin.DeleteQueue(ctx, client, q, admin.QueueDeletion{Topics: true, OnlyThis: true, DeadLetterQueue: true})
	})
}
