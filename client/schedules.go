package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// ErrNoSchedule means that no schedule with that name exists.
var ErrNoSchedule = errors.New("there is no such schedule")

// Missed selects which ticks still get a job after a schedule was unable to publish for more than a minute.
type Missed string

// The rules for missed ticks.
const (
	MissedLatest Missed = queuewire.MissedLatest
	MissedNone   Missed = queuewire.MissedNone
	MissedAll    Missed = queuewire.MissedAll
)

// Schedule describes a recurring job, which the brokers publish at each tick. Set either Cron or Every.
type Schedule struct {
	Name  string // unique in the cluster
	Topic string // it must exist

	Cron  string        // minute, hour, day, month and weekday, such as "30 2 * * *"
	Zone  string        // of Cron, such as "Europe/Berlin"; empty: UTC
	Every time.Duration // whole seconds, counted from the schedule's creation

	Missed      Missed // empty: MissedLatest
	MaxMissed   int    // for MissedAll, up to 1,000; 0: 100
	SkipOverlap bool   // a tick gets no job while a job of the schedule is unfinished

	// Key, Value and Headers are the same in each job, and are limited to 32 KiB in total. A job's [Message.ID] identifies
	// the schedule and the tick.
	Key, Value []byte
	Headers    []Header
}

// ScheduleInfo is a schedule with its state. Only [Schedules.Get] fills in its message and LastStates, as far as
// the user may see them.
type ScheduleInfo struct {
	Schedule
	State   string      // active, waiting, paused, held, failing or unknown
	Problem string      // why it is waiting, held, failing or unknown
	Warning string      // about a header that a queue ignores, or a weekday that other schedulers interpret differently
	Owner   string      // whose permissions and quota apply, such as User:shop; empty if an earlier release set the schedule
	Next    []time.Time // the next five ticks; [Schedules.List] returns only one

	LastJob    string // a name for [Jobs]; empty: there is none
	LastTick   time.Time
	LastStates []JobState // of LastJob, in each queue of the topic

	MissedTicks, OverlappingTicks int64 // that got no job
}

// Schedules manages schedules. Changing one requires permission to publish to its topic. The error for an unknown name
// is [ErrNoSchedule].
type Schedules struct{ client *Client }

// Schedules returns the schedule API, which requires Fanfold brokers.
func (c *Client) Schedules() Schedules { return Schedules{c} }

// Create creates a schedule, or changes the one with its name. Topic and key cannot change. Declaring the
// same schedule again changes nothing, so every program may do it at its start.
func (s Schedules) Create(ctx context.Context, spec Schedule) (*ScheduleInfo, error) {
	call := queuewire.ScheduleCall{
		Action: queuewire.CreateSchedule, Name: spec.Name, Message: queuewire.ScheduleMessage{Key: spec.Key, Value: spec.Value},
		Rules: queuewire.ScheduleRules{Topic: spec.Topic, Cron: spec.Cron, Zone: spec.Zone, Missed: string(spec.Missed), MaxMissed: spec.MaxMissed},
	}
	if spec.Every != 0 {
		call.Rules.Every = spec.Every.String()
	}
	if spec.SkipOverlap {
		call.Rules.Overlap = queuewire.OverlapSkip
	}
	for _, h := range spec.Headers {
		if !isInherited(h) {
			call.Message.Headers = append(call.Message.Headers, queuewire.JobHeader(h))
		}
	}
	return s.one(ctx, call)
}

// Get returns a schedule with its next ticks and its last job.
func (s Schedules) Get(ctx context.Context, name string) (*ScheduleInfo, error) {
	return s.one(ctx, queuewire.ScheduleCall{Action: queuewire.DescribeSchedule, Name: name})
}

// Pause stops a schedule until Resume.
func (s Schedules) Pause(ctx context.Context, name string) (*ScheduleInfo, error) {
	return s.one(ctx, queuewire.ScheduleCall{Action: queuewire.PauseSchedule, Name: name})
}

// Resume restarts a paused schedule. Ticks that passed during the pause are skipped.
func (s Schedules) Resume(ctx context.Context, name string) (*ScheduleInfo, error) {
	return s.one(ctx, queuewire.ScheduleCall{Action: queuewire.ResumeSchedule, Name: name})
}

// RunNow publishes one more job, even if the schedule is paused or its last job is unfinished.
func (s Schedules) RunNow(ctx context.Context, name string) (*ScheduleInfo, error) {
	return s.one(ctx, queuewire.ScheduleCall{Action: queuewire.RunSchedule, Name: name})
}

// Reset restarts a schedule from the current time if it is waiting because the brokers' clocks were set back.
func (s Schedules) Reset(ctx context.Context, name string) (*ScheduleInfo, error) {
	return s.one(ctx, queuewire.ScheduleCall{Action: queuewire.ResetSchedule, Name: name})
}

// TakeOver makes this client's user the owner of a schedule. A schedule stops when its owner is deleted,
// or may no longer publish. So call it before a program's former user is deleted.
func (s Schedules) TakeOver(ctx context.Context, name string) (*ScheduleInfo, error) {
	return s.one(ctx, queuewire.ScheduleCall{Action: queuewire.TakeOverSchedule, Name: name})
}

// Delete removes a schedule. Its published jobs stay.
func (s Schedules) Delete(ctx context.Context, name string) error {
	_, err := s.one(ctx, queuewire.ScheduleCall{Action: queuewire.DeleteSchedule, Name: name})
	return err
}

// List returns the schedules of all topics that the user may describe, by name.
func (s Schedules) List(ctx context.Context) (all []*ScheduleInfo, _ error) {
	for call := (queuewire.ScheduleCall{Action: queuewire.ListSchedules}); ; {
		a, err := s.client.call(ctx, queuewire.Call{Schedule: &call}, queuewire.NoSchedules)
		if err != nil {
			return nil, fmt.Errorf("list schedules: %w", err)
		}
		for i := range a.Schedules.Schedules {
			all = append(all, scheduleOf(&a.Schedules.Schedules[i]))
		}
		if call.After = a.Schedules.Next; call.After == "" {
			return all, nil
		}
	}
}

func (s Schedules) one(ctx context.Context, call queuewire.ScheduleCall) (*ScheduleInfo, error) {
	a, err := s.client.call(ctx, queuewire.Call{Schedule: &call}, queuewire.NoSchedules)
	if errors.Is(err, kerr.ResourceNotFound) && call.Action != queuewire.CreateSchedule {
		err = taggedError{err, ErrNoSchedule}
	}
	if err != nil {
		return nil, fmt.Errorf("%s schedule %s: %w", call.Action, call.Name, err)
	}
	info := scheduleOf(&a.Schedules.Schedules[0])
	if info.Warning != "" && call.Action == queuewire.CreateSchedule {
		s.client.log.Warn("a schedule needs attention", "schedule", call.Name, "cause", info.Warning)
	}
	return info, nil
}

func scheduleOf(w *queuewire.Schedule) *ScheduleInfo {
	s := &ScheduleInfo{
		State: w.State, Problem: w.Problem, Warning: w.Warning, Owner: w.Owner, Next: w.Next,
		LastTick: w.LastTick, MissedTicks: w.MissedTicks, OverlappingTicks: w.Overlaps,
	}
	s.Schedule = Schedule{
		Name: w.Name, Topic: w.Topic, Cron: w.Cron, Zone: w.Zone,
		Missed: Missed(w.Missed), MaxMissed: w.MaxMissed, SkipOverlap: w.Overlap == queuewire.OverlapSkip,
	}
	s.Every, _ = time.ParseDuration(w.Every) // 0 for a cron expression
	if w.LastJob != nil {
		s.LastJob = w.LastJob.String()
	}
	for i := range w.LastStates {
		s.LastStates = append(s.LastStates, jobStateOf(&w.LastStates[i]))
	}
	if m := w.Message; m != nil {
		s.Key, s.Value = m.Key, m.Value
		for _, h := range m.Headers {
			s.Headers = append(s.Headers, Header(h))
		}
	}
	return s
}
