package queueapi

import (
	"cmp"
	"context"
	"math"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// Purge discards the jobs that no worker holds. Callers that use a gateway always need permission to delete the group.
func (s *Service) Purge(ctx context.Context, c Caller, q Queue) (queuewire.Purged, error) {
	return s.purge(ctx, c, queuewire.Purge{Queue: q}, Need{OpDiscard, q})
}

func (s *Service) purge(ctx context.Context, c Caller, p queuewire.Purge, needs ...Need) (none queuewire.Purged, _ error) {
	ctx, end, err := s.beginChange(ctx, p.Queue)
	if err != nil {
		return none, err
	}
	defer end()
	if needs = append(needs, Need{OpCount, p.Queue}); !p.DryRun {
		needs = append(needs, Need{queue.OpPurge, p.Queue})
	}
	if err := s.Allow(c, needs...); err != nil {
		return none, err
	}
	q, err := s.resolveQueue(ctx, p.Queue)
	if err != nil && s.Definitions().Queue(p.Queue).Queue == nil && ErrorOf(err, Unavailable).Kind == NotFound {
		return none, s.missing(c, s.queues.Image(), p.Queue)
	} else if err != nil {
		return none, err
	}
	// Counting also makes the leaders read ahead, so that they know which records are duplicates or have expired.
	n, err := s.queues.Leases.Count(ctx, q)
	before := queuewire.Purged{Jobs: n.Ready + n.Delayed + n.Blocked, Locked: n.Locked}
	if err != nil || p.DryRun {
		return before, classify(err, Unavailable)
	}
	each := make([]queuewire.Purged, len(q.Topic.Partitions))
	err = eachPartition(q, func(k share.Key) (err error) {
		each[k.Partition], err = s.queues.Purge(ctx, k, 0, math.MaxInt64)
		return err
	})
	s.gate.Purged(c, p.Queue, len(q.Topic.Partitions), err)
	return sumPurged(each, before), classify(err, Unavailable)
}

// sumPurged adds up what the leaders have removed. If one of them has not counted, it returns the count from before the purge.
func sumPurged(each []queuewire.Purged, before queuewire.Purged) (sum queuewire.Purged) {
	for _, p := range each {
		if p.Jobs == queuewire.Uncounted {
			before.Note = jobs.EstimatedPurge
			return before
		}
		sum.Jobs += p.Jobs
		sum.Locked += p.Locked
	}
	return sum
}

// eachPartition calls do concurrently for all partitions of a queue, and returns the first error.
func eachPartition(q lease.Queue, do func(share.Key) error) error {
	keys := make([]share.Key, len(q.Topic.Partitions))
	for i := range keys {
		keys[i] = share.Key{Group: q.Group, Topic: q.Topic.ID, Partition: int32(i)}
	}
	return cmp.Or(wait.Each(keys, maxParallelRequests, do)...)
}

// Clear purges a queue as SQS does. Unlike Purge, it also discards the jobs that workers hold, and the deduplication ids.
func (s *Service) Clear(ctx context.Context, c Caller, q Queue) error {
	if err := s.begin(); err != nil {
		return err
	}
	defer s.calls.Done()
	from, err := s.admit(ctx, c, queue.OpDiscard, q)
	if err != nil {
		return err
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	err = eachPartition(from, func(k share.Key) error { return s.queues.Clear(ctx, k) })
	s.gate.Purged(c, q, len(from.Topic.Partitions), err)
	return classify(err, Unavailable)
}
