package libraries

import (
	"net/http"
	"regexp"
	"strings"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

func (s *stage) manage(steps ...Step) *proctest.Process {
	s.Helper()
	return s.finish(Plan{Verb: Manage, Steps: steps})
}

// The topic of a deleted queue still has the finished jobs.
func declareAfterDelete(s *stage) {
	s.finish(Plan{Verb: Declare, IfDeleted: "refuse"})
	s.put(Task{Name: "a"}, Task{Name: "b"})
	s.awaitDepth(depth{ready: 2})
	s.call("DELETE /queues/Q", "")
	await(s.T, "the driver's node to know of the deletion", func() bool {
		status, _ := s.cluster.send(s.T, admin, http.MethodGet, s.cluster.urls[0]+"/v1/queues/"+s.queue, "")
		return status == http.StatusNotFound
	})

	refused := s.drive(Plan{Verb: Declare, IfDeleted: "refuse"})
	if s.library.name == "go" { // it always refuses
		s.awaitError(refused, "deleted")
		return
	}
	s.awaitError(refused, `deleted.*(start="end".*if_deleted=|from: "end".*ifDeleted:)`)
	rerun := s.finish(Plan{Verb: Declare})
	if !regexp.MustCompile(`had been deleted.*jobs: 2\b`).MatchString(rerun.Stderr()) {
		s.Errorf("there is no warning with the number of jobs: %s", rerun.Stderr())
	}
	s.awaitDepth(depth{ready: 2})
}

func schedules(s *stage) {
	s.create(settings{})
	name := s.queue
	// Ticks on 29 February do not disturb the test.
	p := s.manage(
		Step{Call: PutSchedule, Name: name, Cron: "0 3 29 2 *", Task: &Task{Name: "old"}},
		Step{Call: PutSchedule, Name: name, Cron: "0 4 29 2 *", Task: &Task{Name: "tick"}},
		Step{Call: PauseSchedule, Name: name},
		Step{Call: DescribeSchedule, Name: name},
		Step{Call: ResumeSchedule, Name: name},
		Step{Call: DescribeSchedule, Name: name},
		Step{Call: RunSchedule, Name: name},
		Step{Call: ListSchedules},
		Step{Call: DeleteSchedule, Name: name},
		Step{Call: ListSchedules},
	)
	s.equal("the schedule", lines(p, "schedule "+name+" "+s.queue+" Europe/Berlin "), "[[paused=true 0 4 29 2 *] [paused=false 0 4 29 2 *]]")
	s.equal("both lists", lines(p, "listed "), "[["+name+"]]")
	s.equal("the job", strings.ReplaceAll(s.awaitRecord(s.queue).Value, " ", ""), `{"name":"tick"}`)
	s.awaitDepth(depth{ready: 1})
	s.awaitError(s.drive(Plan{Verb: Manage, Steps: []Step{{Call: DescribeSchedule, Name: name}}}), "no schedule")
}

func cancelAndRetry(s *stage) {
	dead := s.queue + ":0:0"
	running := s.queue + ":0:1"
	waiting := s.queue + ":0:2"
	s.create(settings{})
	s.put(Task{Name: "dead"}, Task{Name: "running"}, Task{Name: "waiting"})
	var taken []record
	await(s.T, "the first job", func() bool {
		taken = s.call("POST /queues/Q/take?wait=5s", "").Messages
		return len(taken) > 0
	})
	s.call("POST /queues/Q/reject", s.json(map[string]any{"receipts": []string{taken[0].Receipt}, "reason": "broken"}))
	s.awaitDeadLetter("dead", "broken")
	s.takeValues(1)

	s.awaitError(s.drive(Plan{Verb: Manage, Steps: []Step{{Call: CancelJob, Name: running}}}), "running")
	p := s.manage(
		Step{Call: JobStatus, Name: waiting},
		Step{Call: JobStatus, Name: running},
		Step{Call: CancelJob, Name: waiting},
		Step{Call: CancelJob, Name: running, Running: true},
		Step{Call: RetryJob, Name: dead},
	)
	s.equal("the waiting job", lines(p, "status "+waiting), "[[ready]]")
	s.equal("the running job", lines(p, "status "+running), "[[locked]]")
	s.equal("the retried job", s.takeValues(1), `[{"name":"dead"}]`)
	await(s.T, "the waiting job to be finished", func() bool { return s.call("GET /jobs/"+waiting, "").State == "finished" })
}
