//go:build ci || processes

package services_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/backup"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/objectstore"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

func TestOneJobForEachTickThroughKills(t *testing.T) {
	t.Parallel()
	withSchedules(t, 3, func(r *scheduleRig) {
		rng := rand.New(rand.NewPCG(longtest.Seed(r.T), 0))
		tick := r.call(declaration("each", rules{Every: "1s", Missed: "all"})).Next[0]
		r.call(declaration("usual", rules{Every: "1s"}))
		for range longtest.Size(r.T, 5, 20, 100) {
			leader := r.LeaderOf("jobs")
			// The kill comes while a job is on its way.
			r.Pass(time.Until(time.Now().Truncate(time.Second).Add(time.Second + time.Duration(rng.IntN(8000))*time.Microsecond)))
			leader.Kill(crashfs.DropAll, rng.IntN(2) == 0)
			r.Pass(time.Duration(rng.IntN(3000)) * time.Millisecond)
			r.heal()
		}
		frozen := r.Net.Host(int(r.LeaderOf("jobs").ID))
		r.Net.Freeze(frozen)
		r.Pass(15 * time.Second)
		r.Net.Thaw(frozen)
		r.heal()
		end := time.Now()
		r.Pass(5 * time.Second)
		for _, id := range r.ids("each") {
			if want := "each@" + tick.Format(time.RFC3339); id != want {
				r.T.Fatalf("the next job is %s, want %s", id, want)
			}
			tick = tick.Add(time.Second)
		}
		if s := r.wantState("usual", "active", ""); s.MissedTicks != 0 {
			r.T.Errorf("with the default rule, failovers have cost %d ticks", s.MissedTicks)
		}
		if tick.Before(end) {
			r.T.Errorf("the jobs end at %v, before %v", tick, end)
		}
	})
}

func TestStepsOfTheClock(t *testing.T) {
	t.Parallel()
	withSchedules(t, 3, func(r *scheduleRig) {
		step := func(d time.Duration) {
			for _, n := range r.nodes {
				n.StepClock(d)
			}
			r.Pass(4 * time.Second)
		}
		r.call(declaration("hourly", rules{Cron: "@hourly"}))
		step(time.Hour)
		r.wantJobs("hourly", 1)
		step(-time.Hour)
		r.wantState("hourly", "failing", "the clock was set back")
		if n := r.Gauge("fanfold_findings", "schedule"); n != 1 { // its queue may have a note, because it has no worker
			r.T.Errorf("the nodes report %v findings for one failing schedule", n)
		}
		step(time.Hour)
		r.wantState("hourly", "active", "")
		if s := r.do(queuewire.ResetSchedule, "hourly"); s.Outcome != "unchanged" {
			r.T.Errorf("a healthy schedule is %s", s.Outcome)
		}

		leader := r.LeaderOf("jobs")
		leader.StepClock(365 * day)
		r.Pass(4 * time.Second)
		r.wantState("hourly", "active", "") // by the majority's time
		r.wantJobs("hourly", 1)
		leader.StepClock(-365 * day)
		r.Pass(4 * time.Second)
		r.wantState("hourly", "active", "")
		r.wantJobs("hourly", 1)

		step(365 * day)
		r.wantJobs("hourly", 2)
		step(-365 * day)
		r.wantState("hourly", "failing", "has run up to 2000-12-31T01:00:00Z")
		r.do(queuewire.ResetSchedule, "hourly")
		step(time.Hour)
		r.wantState("hourly", "active", "")
		r.wantJobs("hourly", 3)
	})
}

func TestWeekOfMissedTicks(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		const ticks = 7 * 24
		cases := map[string]struct {
			rules
			jobs int
		}{
			"latest": {rules{Cron: "@hourly"}, 1},
			"none":   {rules{Every: "1h", Missed: "none"}, 0},
			"some":   {rules{Every: "1h", Missed: "all"}, 100},
			"all":    {rules{Cron: "@hourly", Missed: "all", MaxMissed: 1000}, ticks},
		}
		for name, c := range cases {
			r.call(declaration(name, c.rules))
		}
		r.downFor(7*day + 30*time.Minute)
		r.downFor(time.Second) // nothing runs or counts twice
		for name, c := range cases {
			r.wantJobs(name, c.jobs)
			if s := r.wantState(name, "active", ""); s.MissedTicks != int64(ticks-c.jobs) {
				r.T.Errorf("%s has missed %d ticks, want %d", name, s.MissedTicks, ticks-c.jobs)
			}
		}
	})
}

func TestOverlapIsSkippedUntilDeadLetter(t *testing.T) {
	t.Parallel()
	withSchedules(t, 3, func(r *scheduleRig) {
		tick := func() {
			r.Pass(time.Until(r.do(queuewire.DescribeSchedule, "slow").Next[0]))
			r.downFor(time.Second)
		}
		r.call(declaration("slow", rules{Every: "40s", Overlap: "skip"}))
		tick()
		r.settle("nack")
		r.LeaderOf("jobs").Kill(crashfs.DropAll, false)
		r.Pass(40 * time.Second)
		r.heal()
		r.settle("reject")
		r.downFor(time.Second) // a new leader does not run the skipped tick
		s := r.wantState("slow", "active", "")
		if s.Overlaps != 1 || s.LastJob.Offset != 0 || s.LastStates[0].State != queuewire.Dead {
			r.T.Errorf("want one skipped tick after a dead job: %+v", s)
		}
		r.deleteRecords()
		tick()
		r.wantJobs("slow", 1)
	})
}

func TestNoTickRunsBesideARedrivenJob(t *testing.T) {
	for name, recordIsGone := range map[string]bool{"its record": false, "a copy": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withSchedules(t, 1, func(r *scheduleRig) {
				r.call(declaration("slow", rules{Every: "10s", Overlap: "skip"}))
				r.settle("reject")
				r.settle("ack")
				if recordIsGone {
					r.deleteRecords()
				}
				r.api("POST /v1/queues/jobs/redrive", "", nil)
				r.Pass(25 * time.Second)
				r.downFor(time.Second) // the next leader finds the job too
				r.Pass(10 * time.Second)
				if s := r.wantState("slow", "waiting", `in queue "jobs"`); s.Overlaps < 3 || s.LastJob.Offset != 1 {
					r.T.Errorf("want only skipped ticks since the redrive: %+v", s)
				}
				r.settle("ack")
				r.wantState("slow", "active", "")
				r.settle("ack")
			})
		})
	}
}

func TestScheduleNamesTheQueueThatHoldsItUp(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		r.call(declaration("poll", rules{Every: "10s", Overlap: "skip"}))
		r.api("POST /v1/queues/jobs/take?wait=20s&visibility=1m", "", nil)
		r.Pass(15 * time.Second)
		if s := r.wantState("poll", "active", ""); s.Overlaps != 1 { // a job that runs is no trouble
			r.T.Errorf("want a skipped tick: %+v", s)
		}
		r.api("PUT /v1/queues/jobs?group=audit", "{}", nil)
		r.wantState("poll", "waiting", `job jobs:0:0 is finished in queue "jobs" of group "audit"`)
		r.api("DELETE /v1/queues/jobs?group=audit", "", nil)
		r.wantState("poll", "active", "")
	})
}

func TestRestoredClusterFiresAfterResume(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		r.call(declaration("each", rules{Every: "2s", Missed: "all"}))
		r.Pass(5 * time.Second)
		store, c := objectstore.NewFolder(crashfs.NewMem(crashfs.MemOptions{}), "/backup"), r.connect()
		made, err := backup.Create(r.T.Context(), c, store, backup.CreateOptions{}, &backup.Progress{Note: r.T.Logf})
		c.Close()
		r.Must(err)
		atMost := len(r.ids("each"))
		r.Pass(10 * time.Second)
		original := r.ids("each")

		b, err := backup.Open(r.T.Context(), store, made.Summary, nil)
		r.Must(err)
		r.Must(r.Restore(b))
		r.heal()
		r.Pass(time.Minute)
		r.wantState("each", "held", "restored")
		r.refuses(queuewire.ScheduleCall{Action: queuewire.RunSchedule, Name: "each"}, "restored")
		if held := r.ids("each"); len(held) == 0 || len(held) > atMost {
			r.T.Fatalf("the restored cluster has %v, and the backup at most %d jobs", held, atMost)
		}
		c = r.connect()
		defer c.Close()
		_, err = backup.Resume(r.T.Context(), c)
		r.Must(err)
		if ids := r.ids("each"); len(ids) <= len(original) || !slices.Equal(ids[:len(original)], original) {
			r.T.Errorf("the restored cluster has\n%v, and the original\n%v", ids, original)
		}
	})
}

func TestAJobWithTheHeadersOfATickHoldsUpNoSchedule(t *testing.T) {
	t.Parallel()
	withSchedules(t, 1, func(r *scheduleRig) {
		r.call(declaration("slow", rules{Every: "10s", Overlap: "skip"}))
		r.settle("ack")
		followUp := queueapi.Message{Value: []byte("later"), Delay: time.Hour, Headers: []queueapi.Header{{Key: []byte(queuewire.HeaderSchedule), Value: []byte("slow")}}}
		results, err := r.Node(1).Queues().Publish(r.T.Context(), anybody, "jobs", []queueapi.Message{followUp})
		r.Must(err)
		r.Must(results[0].Err)
		r.settle("ack")
		r.settle("ack")
		r.wantState("slow", "active", "")
	})
}
