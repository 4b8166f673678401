package libraries

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

const (
	// tasksSuffix marks a library whose plans use the named task usualTask.
	tasksSuffix = "-tasks"
	usualTask   = "print.page"

	shortRetriesWarning = "retries a failed job for only "
)

func withTasks(libraries []library) (with []library) {
	for _, l := range libraries {
		with = append(with, library{l.name + tasksSuffix, l.argv})
	}
	return with
}

// taskName is empty for a library that uses plain jobs.
func (l library) taskName() string {
	if strings.HasSuffix(l.name, tasksSuffix) {
		return usualTask
	}
	return ""
}

// rawJob is a message for the HTTP API. It has no task header if task is empty.
func rawJob(key, task, value string) map[string]any {
	job := map[string]any{"id": key, "key": key, "value": value}
	if task != "" {
		job["headers"] = []map[string]string{{"key": "fanfold.task", "value": task}}
	}
	return job
}

func messagesNamed(names ...string) (messages []Message) {
	for _, name := range names {
		messages = append(messages, Message{Task: &Task{Name: name}, ID: name})
	}
	return messages
}

// retrySettings returns the queue's delivery limit and backoff.
func (s *stage) retrySettings() string {
	values := map[string]string{setting.Deliveries: "default"}
	for _, config := range s.call("GET /queues/Q", "").Configs {
		values[config.Name] = config.Value
	}
	return values[setting.Deliveries] + " " + values[setting.Backoff]
}

// runsOnly starts a worker, and checks which jobs it runs.
func (s *stage) runsOnly(want string) {
	s.Helper()
	w := s.work(1)
	s.awaitLines(w, "start ", len(strings.Fields(want)))
	s.stop(w)
	s.equal("starts", starts(w), want)
}

// The producers and the worker have only the permissions of their roles.
func tasksAcrossLanguages(s *stage) {
	s.create(settings{})
	for _, l := range allTasks {
		producer := &stage{s.T, s.cluster, l, s.queue}
		producer.finish(Plan{Verb: Publish, Messages: messagesNamed(l.name[:2] + `"ü<🙂`)})
	}
	s.runsOnly(`go"ü<🙂/1 py"ü<🙂/1 ty"ü<🙂/1`)
}

func tasksInBulk(s *stage) {
	s.create(settings{"priorities": true})
	batch := messagesNamed("usual", "usual", "urgent", "delayed")
	batch[2].Priority = 9
	batch[3].Key = "later"
	batch[3].DelaySeconds = 3600
	s.finish(Plan{Verb: EnqueueBatch, Messages: batch})
	s.awaitDepth(depth{ready: 2, delayed: 1})
	s.awaitDueInAnHour("later")
	s.equal("the first job", s.takeValues(1), `[{"name":"urgent"}]`)
	s.runsOnly("usual/1")
}

func scheduledTask(s *stage) {
	s.finish(Plan{Verb: ScheduleTask, User: admin, Messages: []Message{{Task: &Task{Name: "tick"}}}})
	s.call("POST /schedules/Q/run", "")
	s.runsOnly("tick/1")
}

// A job for a task that only the next version of the worker has survives the old version.
func rollingDeploy(s *stage) {
	s.create(settings{"max_deliveries": -1, "max_backoff": "1s"})
	s.finish(Plan{Verb: Publish, TaskName: "newer", Messages: messagesNamed("a")})
	old := s.work(1)
	history := func() answer { return s.call("GET /jobs/Q:0:0", "") }
	await(s.T, "two failed attempts", func() bool { return len(history().History.Attempts) >= 2 })
	s.stop(old)
	failure := history().History.Attempts[0].Error
	if !strings.HasSuffix(failure.Type, "UnknownTask") || !strings.Contains(failure.Message, `this worker has no task "newer"`) {
		s.Errorf("the error is %+v", failure)
	}
	s.awaitLines(s.drive(Plan{Verb: Work, TaskName: "newer"}), "start a ", 1)
	s.awaitDepth(depth{})
}

func invalidTasks(s *stage) {
	s.create(settings{"max_deliveries": 2})
	values := []string{`{"name":7}`, `{"name":"a","newer":1}`, `["a"]`, `null`, `{"name":"a"} x`}
	jobs := []map[string]any{rawJob("plain", "", `{"name":"a"}`)}
	for i, value := range values {
		jobs = append(jobs, rawJob(fmt.Sprint(i), usualTask, value))
	}
	s.call("POST /topics/Q/batch", s.json(map[string]any{"messages": jobs}))
	s.put(Task{Name: "good"})
	w := s.work(1)
	s.awaitDeadLetter("plain", "no fanfold.task header")
	for i := range values {
		s.awaitDeadLetter(fmt.Sprint(i), `invalid arguments for task "`+usualTask+`"`)
	}
	s.equal("attempts", outcomes(s.call("GET /jobs/Q:0:1", "").History.Attempts), "failed failed")
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "good/1")
}

// A worker and a producer create the queue at the same time. Neither recreates it after a deletion.
func newTaskQueue(s *stage) {
	s.awaitError(s.work(1), "there is no") // the worker role may not create it
	both := func() []*proctest.Process {
		return []*proctest.Process{
			s.drive(Plan{Verb: Work, User: admin}),
			s.drive(Plan{Verb: Publish, User: admin, URLs: s.cluster.urls[1:2], Messages: messagesNamed("a")}),
		}
	}
	w := both()[0]
	s.awaitLines(w, "start a ", 1)
	s.stop(w)
	s.equal("the retries", s.retrySettings(), "17 10000")
	s.equal("a warning", strings.Contains(w.Stderr(), shortRetriesWarning), "false")

	await(s.T, "the deletion", func() bool {
		status, _ := s.cluster.send(s.T, admin, http.MethodDelete, s.cluster.urls[0]+"/v1/queues/"+s.queue, "")
		return status == http.StatusNotFound
	})
	for _, p := range both() {
		s.awaitError(p, "was deleted.*--from end")
	}
}

func existingTaskQueue(s *stage) {
	s.call("PUT /queues/Q", "")
	s.finish(Plan{Verb: Publish, User: admin, Messages: messagesNamed("a")})
	w := s.drive(Plan{Verb: Work, User: admin})
	s.awaitLines(w, "start a ", 1)
	withWorkerRole := s.work(1)
	const warning = shortRetriesWarning + "15 seconds"
	await(s.T, "the warnings", func() bool {
		return strings.Contains(w.Stderr(), warning) && strings.Contains(withWorkerRole.Stderr(), warning)
	})
	s.equal("the retries", s.retrySettings(), "default 1000")
}
