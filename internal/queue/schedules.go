package queue

import (
	"context"
	"errors"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/schedule"
	"github.com/fanfold/fanfold/internal/queue/share"
)

func newScheduler(s *Service, reg prometheus.Registerer) *schedule.Scheduler {
	scheduler := schedule.New(schedule.Config{
		Host: s.host, Peers: s.peers, Hub: s.Hub, Queues: s, Node: s.node, Unfinished: s.unfinishedInAnyQueue, Registerer: reg,
	})
	peercall.Schedule.Handle(s.peers, waiting(s, scheduler.Answer))
	return scheduler
}

func (s *Service) unfinishedInAnyQueue(ctx context.Context, k share.Key, offset int64) (bool, error) {
	for _, k.Group = range s.groupsOf(peercall.Key(k)) {
		switch states, err := s.JobStates(ctx, k, []int64{offset}); {
		case errors.Is(err, kerr.GroupIDNotFound): // it does not read this partition
		case err != nil:
			return false, err
		case states[0].State != queuewire.Finished && states[0].State != queuewire.Dead:
			return true, nil
		}
	}
	return false, nil
}
