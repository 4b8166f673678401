package queueapi

import (
	"context"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/schedule"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	schedulesPerPage = 200
	shownTicks       = 5
	scheduleTimeout  = 20 * time.Second // for a whole call
	statusTimeout    = 3 * time.Second  // for the responses of the partitions' leaders
)

// callSchedules implements Schedules, except for the dead-letter lookup.
func (s *Service) callSchedules(ctx context.Context, c Caller, call queuewire.ScheduleCall) (none queuewire.Schedules, _ error) {
	if err := s.begin(); err != nil {
		return none, err
	}
	defer s.calls.Done()
	ctx, stop := s.untilClose(ctx)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, scheduleTimeout)
	defer cancel()
	one := s.changeSchedule
	switch badName := checkScheduleName(call.Name); {
	case call.Action == queuewire.ListSchedules:
		return s.listSchedules(ctx, c, call.After)
	case badName != nil:
		return none, badName
	case call.Action == queuewire.DescribeSchedule:
		one = s.describeSchedule
	}
	for {
		d, err := one(ctx, c, &call)
		if err == nil {
			return queuewire.Schedules{Schedules: []queuewire.Schedule{d}}, nil
		}
		if e := ErrorOf(err, Unavailable); e.Kind != Outdated { // Outdated means a concurrent change, so try again
			return none, e
		}
	}
}

func checkScheduleName(name string) error {
	if cluster.ValidateTopicName(name) != nil {
		return errorf(Invalid, "%.300q is not a name for a schedule; use 1 to %d letters, digits, dots, hyphens and underscores", name, cluster.MaxTopicName)
	}
	return nil
}

func onTopic(op Operation, topic string) Need { return Need{op, Queue{Topic: topic, Group: topic}} }

// findSchedule returns a schedule if the caller may describe its topic. The error does not reveal the topic's name.
func (s *Service) findSchedule(c Caller, name string) (*schedule.Stored, error) {
	def, err := schedule.Find(s.queues.Image(), name)
	if err == nil && s.Allow(c, onTopic(OpDescribe, def.Topic)) != nil {
		return nil, refusal(kerr.TopicAuthorizationFailed, "", "schedule %q belongs to a topic that you may not describe", name)
	}
	return def, err
}

func (s *Service) listSchedules(ctx context.Context, c Caller, after string) (page queuewire.Schedules, _ error) {
	s.RecentWithin(ctx, SendPatience)
	image := s.queues.Image()
	var defs []*schedule.Stored
	for key := range image.Definitions(schedule.Prefix) {
		name := strings.TrimPrefix(key, schedule.Prefix)
		if name <= after {
			continue
		}
		if len(defs) == schedulesPerPage {
			page.Next = defs[len(defs)-1].Name
			break
		}
		def, err := schedule.Find(image, name)
		if err != nil {
			return page, classify(err, Unavailable)
		}
		if s.May(c, onTopic(OpDescribe, def.Topic)) {
			defs = append(defs, def)
		}
	}
	page.Schedules = s.withStatus(ctx, c, 1, defs...)
	return page, nil
}

func (s *Service) withStatus(ctx context.Context, c Caller, ticks int, defs ...*schedule.Stored) []queuewire.Schedule {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	all, requests := make([]queuewire.Schedule, len(defs)), make([]func(), len(defs))
	for i, def := range defs {
		requests[i] = func() {
			all[i] = s.queues.Schedules.Describe(ctx, def, ticks, func(group string) bool {
				return s.May(c, Need{OpCount, Queue{Topic: def.Topic, Group: group}})
			})
			all[i].Owner = OwnerText(def.RunAs)
		}
	}
	wait.Parallel(requests, maxParallelRequests)
	for i, def := range defs {
		all[i].Warning = s.ScheduleWarning(def)
	}
	return all
}

func (s *Service) describeSchedule(ctx context.Context, c Caller, call *queuewire.ScheduleCall) (d queuewire.Schedule, _ error) {
	s.RecentWithin(ctx, SendPatience)
	def, err := s.findSchedule(c, call.Name)
	if err != nil {
		return d, err
	}
	d = s.withStatus(ctx, c, shownTicks, def)[0]
	if s.May(c, onTopic(OpRead, def.Topic)) {
		d.Message = &def.Message
	}
	for q := range s.queues.Image().QueuesOfTopic(def.Topic) {
		key := Queue{Topic: def.Topic, Group: q.Group}
		if d.LastJob == nil || len(d.LastStates) == maxOtherQueues || !s.May(c, Need{OpCount, key}) {
			continue
		}
		if states, err := s.JobStates(ctx, c, key, def.Partition, d.LastJob.Offset); err == nil { // the description is useful even without this state
			d.LastStates = append(d.LastStates, states...)
		}
	}
	return d, nil
}

// HeldTicks returns the time up to which each schedule has published or skipped its ticks, in milliseconds. It returns
// nil unless the cluster is on hold, and omits the schedules that the caller may not see or whose leader does not respond.
func (s *Service) HeldTicks(ctx context.Context, c Caller) map[string]int64 {
	image := s.queues.Image()
	if image.Hold() == cluster.NoHold {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	ticks := map[string]int64{}
	for key := range image.Definitions(schedule.Prefix) {
		def, err := s.findSchedule(c, strings.TrimPrefix(key, schedule.Prefix))
		if err != nil {
			continue
		}
		if until, err := s.queues.Schedules.DoneUntil(ctx, def); err == nil {
			ticks[def.Name] = until.UnixMilli()
		}
	}
	return ticks
}
