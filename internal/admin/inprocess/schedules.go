package inprocess

import (
	"context"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// Schedules is queueapi.Service.Schedules, and also tells a dead last job from a finished one.
func (s *Service) Schedules(ctx context.Context, c queueapi.Caller, call queuewire.ScheduleCall) (queuewire.Schedules, error) {
	result, err := s.api.Schedules(ctx, c, call)
	if err != nil || call.Action != queuewire.DescribeSchedule {
		return result, err
	}
	d := &result.Schedules[0]
	for i, state := range d.LastStates {
		if state.State != queuewire.Finished {
			continue
		}
		d.LastStates[i].Failure = "not known, because the dead letters could not be read"
		if d.Message == nil { // the caller may not read the topic
			continue
		}
		found, err := manage(ctx, s, c, queueapi.Conflict, func(ctx context.Context, client *admin.Client) (*foundJob, error) {
			return s.lookUp(ctx, c, client, &queuewire.JobCall{Name: *d.LastJob, Group: state.Group}, deadSearchWithin)
		})
		if err == nil && found.unsure == nil {
			d.LastStates[i] = found.JobState
		}
	}
	return result, nil
}
