package queueapi

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/schedule"
)

// CheckSchedule validates a call that creates a schedule, as far as that is possible without a cluster.
func CheckSchedule(call *queuewire.ScheduleCall, now time.Time) error {
	_, err := scheduledMessage(&call.Message)
	return cmp.Or(checkScheduleName(call.Name), err, new(schedule.Stored).SetRules(call.Rules, now))
}

// PlanSchedule is a dry run of a call that creates or deletes a schedule. It returns the schedule before and after
// the call, with nil if it does not exist. The results include the message, so the caller must also be allowed to
// read the topic. Set planned if the topic or its queue will be created first.
func (s *Service) PlanSchedule(ctx context.Context, c Caller, call *queuewire.ScheduleCall, planned bool) (before, after *schedule.Stored, err error) {
	if err := checkScheduleName(call.Name); err != nil {
		return nil, nil, err
	}
	deletes := call.Action == queuewire.DeleteSchedule
	after, err = s.scheduleToChange(ctx, c, call)
	if deletes && errors.Is(err, kerr.ResourceNotFound) {
		return nil, nil, nil
	}
	if err == nil {
		err = s.Allow(c, onTopic(OpRead, after.Topic))
	}
	switch {
	case err != nil:
		return nil, nil, err
	case deletes:
		return after, nil, nil
	case after.Version != 0:
		before = new(*after)
	case planned:
		_, err := scheduledMessage(&call.Message)
		return nil, after, cmp.Or(err, after.SetRules(call.Rules, s.queues.Schedules.Now()))
	}
	if s.Definitions().Topic(after.Topic) == nil {
		return nil, nil, errorf(NotFound, "there is no topic %s", after.Topic)
	}
	if err := s.declareSchedule(ctx, after, call); err != nil || before == nil {
		return before, after, err
	}
	after.RunAs = cmp.Or(s.nextScheduleOwner(c, before, after, call), before.RunAs)
	return before, after, nil
}
