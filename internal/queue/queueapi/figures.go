package queueapi

import (
	"context"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/hour"
)

// Hour holds the statistics of the last hour.
type Hour struct {
	Points []hour.Point
	Silent []int32 // the nodes that did not respond, whose data is missing
}

// LastHour returns the statistics of a group, or of the cluster if group is empty. The caller needs permission to
// describe that group or the cluster.
func (s *Service) LastHour(ctx context.Context, c Caller, group string) (h Hour, err error) {
	if err := s.begin(); err != nil {
		return h, err
	}
	defer s.calls.Done()
	need := Need{Op: queue.OpDescribeGroup, Queue: Queue{Group: group}}
	if group == "" {
		need.Op = queue.OpDescribeCluster
	}
	if err := s.Allow(c, need); err != nil {
		return h, err
	}
	h.Points, h.Silent = s.queues.Adviser.LastHour(ctx, group)
	return h, nil
}

// ActiveGroups returns the scaling advice, by group name, for the groups that have consumers, traffic or a
// problem. It omits groups that the caller may not describe. silent lists the nodes that did not respond, whose
// groups are missing.
func (s *Service) ActiveGroups(ctx context.Context, c Caller) (visible map[string]*advice.Advice, silent []int32, _ error) {
	if err := s.begin(); err != nil {
		return nil, nil, err
	}
	defer s.calls.Done()
	all, silent := s.queues.Adviser.ActiveGroups(ctx)
	visible = map[string]*advice.Advice{}
	for i := range all {
		if s.gate.May(c, queue.OpDescribeGroup, "", all[i].Group) {
			visible[all[i].Group] = &all[i]
		}
	}
	return visible, silent, nil
}
