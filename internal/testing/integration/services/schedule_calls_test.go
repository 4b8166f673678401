//go:build ci || processes

package services_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestDeclaringAgainChangesNothing(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		for days := range 65 {
			r.Must(errors.Join(wait.Each(make([]int, 20), 20, func(int) error {
				_, err := r.try(r.Node(1), declaration("monthly", rules{Cron: "@monthly", Missed: "all"}))
				return err
			})...))
			if days == 31 || days == 60 {
				r.wantJobs("monthly", 1)
				r.settle("ack")
				r.deleteRecords()
			}
			r.downFor(day)
		}
		if s := r.call(declaration("monthly", rules{Cron: "@monthly", Zone: "UTC", Missed: "all"})); s.Outcome != "unchanged" || s.LastJob.Offset != 1 {
			r.T.Errorf("want an unchanged schedule with two jobs: %+v", s)
		}
	})
}

func (r *scheduleRig) deleteRecords() {
	c := r.connect()
	defer c.Close()
	ends, err := c.Admin.ListEndOffsets(r.T.Context(), "jobs")
	r.Must(err)
	deleted, err := c.Admin.DeleteRecords(r.T.Context(), ends.Offsets())
	r.Must(errors.Join(err, deleted.Error()))
}

func TestPauseRunChangeAndDelete(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		first := r.call(declaration("poll", rules{Every: "1m"})).Next[0]
		r.Pass(10 * time.Second)
		if s := r.call(declaration("poll", rules{Every: "60s", Missed: "all"})); s.Outcome != "changed" || !s.Next[0].Equal(first) {
			r.T.Errorf("a change of another rule has moved the tick from %v: %+v", first, s)
		}
		r.do(queuewire.PauseSchedule, "poll")
		r.call(declaration("poll", rules{Every: "1m", Missed: "all"}))
		r.Pass(2 * time.Minute)
		r.do(queuewire.RunSchedule, "poll")
		r.do(queuewire.RunSchedule, "poll")
		r.do(queuewire.ResumeSchedule, "poll")
		r.wantJobs("poll", 2)
		r.Pass(time.Minute)
		r.do(queuewire.DeleteSchedule, "poll")

		r.call(declaration("kept", rules{Every: "5m"}))
		r.Pass(8 * time.Minute)
		r.wantJobs("poll", 3)
		local := r.Node(1).Local()
		replica, err := local.Replica(local.Image().Topic("jobs").ID, 0)
		r.Must(err)
		if left := replica.Producers(); len(left) != 1 || r.do(queuewire.DescribeSchedule, "kept").LastJob == nil {
			r.T.Errorf("the partition should keep the ticks of one schedule, and has %v", left)
		}
		r.api("DELETE /v1/queues/jobs?topics=true", "", nil)
		r.refuses(queuewire.ScheduleCall{Action: queuewire.DescribeSchedule, Name: "kept"}, "there is no schedule")
	})
}

func TestScheduleOutlastsTheQueuesOfItsTopic(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		r.call(declaration("poll", rules{Every: "1m"}))
		r.api("DELETE /v1/queues/jobs", "", nil)
		r.wantState("poll", "active", "")
		r.api("PUT /v1/queues/jobs", "{}", nil)
		r.Pass(time.Minute)
		r.wantJobs("poll", 1)
	})
}

func TestFullQueueDelaysTheTick(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		r.api("PUT /v1/queues/jobs", `{"max_length":"1"}`, nil)
		r.call(declaration("poll", rules{Every: "20s"}))
		r.Pass(42 * time.Second)
		r.wantState("poll", "failing", "the queue is full")
		r.refuses(queuewire.ScheduleCall{Action: queuewire.RunSchedule, Name: "poll"}, "the queue is full")
		r.settle("ack")
		r.Pass(6 * time.Second)
		r.wantState("poll", "active", "")
		r.wantJobs("poll", 2)
	})
}

func TestAScheduleWarnsOfWhatIsIgnored(t *testing.T) {
	t.Parallel()
	withSchedules(t, 3, func(r *scheduleRig) {
		call := declaration("report", rules{Cron: "0 12 ? * 2"})
		call.Message.Headers = []queuewire.JobHeader{{Key: queuewire.HeaderTTL, Value: []byte("1h")}, {Key: queuewire.HeaderPriority, Value: []byte("3")}}
		for id := range int32(3) {
			result, err := r.try(r.Node(id+1), call)
			r.Must(err)
			for _, want := range []string{"ignores the time to live", "ignores the priority", "write '0 12 * * MON'"} {
				if got := result.Schedules[0].Warning; !strings.Contains(got, want) {
					r.T.Errorf("node %d warns %q; want %q", id+1, got, want)
				}
			}
		}
		r.api("PUT /v1/queues/jobs", `{"configs":{"fanfold.expiry.headers":"true","fanfold.delivery.priorities":"true"}}`, nil)
		call.Rules.Cron = "0 12 * * 2"
		if got := r.call(call).Warning; got != "" {
			r.T.Errorf("it still warns %q", got)
		}
	})
}

func TestWrongSchedulesAreRefused(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		for why, with := range map[string]rules{
			"five fields":        {Cron: "* * * * * *"},
			"61":                 {Cron: "61 * * * *"},
			"SUN-SAT":            {Cron: "0 0 * * monday"},
			"never fires":        {Cron: "0 0 30 2 *"},
			"no time zone \"Eur": {Cron: "@daily", Zone: "Europe/Berln"},
			"no time zone \"Loc": {Cron: "@daily", Zone: "Local"},
			"no topic":           {Cron: "@daily", Topic: "jbos"},
			"to the broker":      {Cron: "@daily", Topic: "__consumer_offsets"},
			"not both":           {Cron: "@daily", Every: "1s"},
			"whole seconds":      {Every: "1500ms"},
			"interval has no":    {Every: "1s", Zone: "UTC"},
			"latest, none":       {Every: "1s", Missed: "some"},
			"allow or skip":      {Every: "1s", Overlap: "no"},
			"from 1 to 1000":     {Every: "1s", Missed: "all", MaxMissed: 1001},
			"cannot run all":     {Every: "1s", Missed: "all", Overlap: "skip"},
		} {
			r.refuses(declaration("bad", with), why)
		}
		call := declaration("good", rules{Every: "1h"})
		r.call(call)
		for why, m := range map[string]queuewire.ScheduleMessage{
			"cannot change": {Key: []byte("other")},
			"32768 bytes":   {Value: make([]byte, 32<<10+1)},
			"its own id":    {Headers: []queuewire.JobHeader{{Key: queuewire.HeaderID}}},
			"priority":      {Headers: []queuewire.JobHeader{{Key: queuewire.HeaderPriority, Value: []byte("high")}}},
		} {
			call.Message = m
			r.refuses(call, why)
		}
		r.refuses(declaration("a/b", rules{Every: "1h"}), "not a name")
	})
}

func TestListOfSchedulesHasPages(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		for i := range 201 {
			r.call(declaration(fmt.Sprint("s", i), rules{Every: "1h"}))
		}
		c := r.connect()
		defer c.Close()
		if all, err := admin.ListSchedules(r.T.Context(), c); err != nil || len(all) != 201 {
			r.T.Errorf("the list has %d schedules: %v", len(all), err)
		}
	})
}
