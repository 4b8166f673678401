package queue

import (
	"context"
	"errors"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/schedule"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

func newScheduler(s *Service, reg prometheus.Registerer) *schedule.Scheduler {
	scheduler := schedule.New(schedule.Config{
		Host: s.host, Peers: s.peers, Hub: s.Hub, Queues: s, Node: s.node, Unfinished: s.unfinishedInAnyQueue, Open: s.openAllQueues, Registerer: reg,
	})
	peercall.HandleAsLeader(s.peers, peercall.Schedule, waiting(s, scheduler.Answer))
	return scheduler
}

func (s *Service) unfinishedInAnyQueue(ctx context.Context, k share.Key, offset int64) (*queuewire.JobState, error) {
	var running *queuewire.JobState
	for _, k.Group = range s.groupsOf(peercall.Key(k)) {
		switch states, err := s.JobStates(ctx, k, []int64{offset}); {
		case errors.Is(err, kerr.GroupIDNotFound): // it does not read this partition
		case err != nil:
			return nil, err
		case states[0].State == queuewire.Locked:
			running = &states[0]
		case states[0].State != queuewire.Finished && states[0].State != queuewire.Dead:
			return &states[0], nil
		}
	}
	return running, nil
}

func (s *Service) openAllQueues(ctx context.Context, k share.Key) (all []*sharehub.Partition, _ error) {
	r, err := s.node.Replica(k.Topic, k.Partition)
	if err != nil {
		return nil, err
	}
	for _, k.Group = range s.groupsOf(peercall.Key(k)) {
		p, err := s.Open(ctx, k, r)
		if err != nil {
			return nil, err
		}
		if p != nil && !slices.Contains(all, p) {
			all = append(all, p)
		}
	}
	return all, nil
}
