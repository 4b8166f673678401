//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
)

// ticksQueue gets the jobs of the schedules. It has no workers, so all are there at the end.
const ticksQueue = "ticks"

var soakTimetable = []struct {
	name, flag string
	period     time.Duration
}{{"seconds", "--every=1s", time.Second}, {"minutes", "--cron=* * * * *", time.Minute}}

// soakSchedules is the part of a soak that has the brokers publish jobs.
type soakSchedules struct {
	*soak
	created time.Time
	jobs    atomic.Int64 // that were seen in the queue
}

func (s *soak) beginSchedules() *soakSchedules {
	s.fleet.createTopic(ticksQueue, 1, "retention.ms", "-1", "segment.ms", "86400000")
	s.require("create "+ticksQueue, func() error { return s.commandAs("admin", "queue", "create", ticksQueue) })
	for _, one := range soakTimetable {
		s.require("create the schedule "+one.name, func() error {
			return s.commandAs("scheduler", "schedule", "create", one.name, one.flag, "--topic", ticksQueue, "--value=go", "--missed=all", "--max-missed=1000")
		})
	}
	all := &soakSchedules{soak: s, created: time.Now()}
	reader := s.as("scheduler").client(kgo.ConsumeTopics(ticksQueue))
	s.running.Go(func() {
		for s.ctx.Err() == nil {
			all.jobs.Add(int64(reader.PollFetches(s.ctx).NumRecords()))
		}
	})
	s.watch("jobs of schedules", all.jobs.Load)
	return all
}

// read checks that each schedule has one job for each tick from its creation on, at least until a
// time. It returns the number of jobs.
func (s *soakSchedules) read(from *access, until time.Time) (jobs int64, err error) {
	ctx, cancel := context.WithTimeout(s.life, soakStall)
	defer cancel()
	ticks := map[string][]time.Time{}
	_, _, err = from.readAll(ctx, ticksQueue, func(r *kgo.Record) {
		m := client.Message{Headers: r.Headers}
		name := m.Header("fanfold.schedule")
		tick, _ := time.Parse(time.RFC3339, m.Header("fanfold.schedule.tick")) // zero breaks the sequence
		ticks[name] = append(ticks[name], tick)
		jobs++
	})
	if err != nil {
		return 0, err
	}
	for _, one := range soakTimetable {
		last := s.created
		for i, tick := range ticks[one.name] {
			if gap := tick.Sub(last); gap > one.period || i > 0 && gap != one.period {
				return 0, fmt.Errorf("schedule %s: the job for %v follows %v", one.name, tick, last)
			}
			last = tick
		}
		if until.Sub(last) > one.period {
			return 0, fmt.Errorf("schedule %s has no job after %v", one.name, last)
		}
	}
	return jobs, nil
}

func (s *soakSchedules) end() {
	now := time.Now()
	s.eventually("one job for each tick", func() error {
		jobs, err := s.read(s.as("scheduler"), now)
		if err == nil {
			s.t.Logf("figures: schedules: %d jobs, one for each tick", jobs)
		}
		return err
	})
}
