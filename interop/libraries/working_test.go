package libraries

import (
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// shortTimeOut is far below the default, but a worker on a busy machine can still extend it in time.
const shortTimeOut = 12 * time.Second

func answers(s *stage) {
	s.create(settings{"max_deliveries": 3})
	s.put(Task{Name: "good"}, Task{Name: "once", Do: FailOnce}, Task{Name: "always", Do: Fail},
		Task{Name: "bad", Do: Reject}, Task{Name: "later", Do: RetryLater})
	w := s.work(2)
	s.awaitDeadLetter("always", "out of paper")
	s.awaitDeadLetter("bad", "no such customer")
	s.awaitDueInAnHour("later")
	s.awaitDepth(depth{delayed: 1})
	s.stop(w)
	s.equal("starts", starts(w), "always/1 always/2 always/3 bad/1 good/1 later/1 once/1 once/2")
	s.equal("the failing job's history", outcomes(s.history(w, "always")), "failed failed failed")
	s.equal("the rejected job's history", outcomes(s.history(w, "bad")), "rejected")
}

func snoozedJob(s *stage) {
	s.create(settings{"max_deliveries": 2})
	s.put(Task{Name: "sleepy", Do: Snooze, Gate: s.gate("morning")})
	w := s.work(1)
	s.awaitLines(w, "start sleepy 1 ", 4)
	s.equal("the first attempt", outcomes(s.history(w, "sleepy")[:1]), "(snoozed)")
	s.open("morning")
	s.awaitDepth(depth{})
}

func workInBatches(s *stage) {
	s.create(settings{})
	s.put(Task{Name: "a"}, Task{Name: "b", Do: FailOnce}, Task{Name: "c", Do: Reject}, Task{Name: "d"}, Task{Name: "e"})
	w := s.drive(Plan{Verb: WorkBatches})
	s.awaitDeadLetter("c", "no such customer")
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "a/1 b/1 b/2 c/1 d/1 e/1")
	if !slices.ContainsFunc(lines(w, "batch "), func(size []string) bool { return size[0] != "1" }) {
		s.Error("each job has come alone")
	}
}

// The second handler would get the job if its time-out ended.
func longJob(s *stage) {
	s.create(settings{"visibility": shortTimeOut.String()})
	s.put(s.held("long", 1)...)
	w := s.work(2)
	s.awaitLines(w, "start", 1)
	s.staysRunning(w, 2*shortTimeOut)
	s.open("long")
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "long-a/1")
	s.equal("stopped jobs", lines(w, "stopped"), "[]")
}

// The first worker finds all jobs waiting, and must leave those that it cannot start.
func burst(s *stage) {
	s.create(settings{"partitions": 3})
	s.put(s.held("slow", 12)...)
	var workers []*proctest.Process
	for range 3 {
		w := s.work(2)
		s.awaitLines(w, "start", 2)
		workers = append(workers, w)
	}
	s.awaitDepth(depth{ready: 6, locked: 6})
	s.open("slow")
	s.awaitDepth(depth{})
	for _, w := range workers {
		s.stop(w)
	}
	s.equal("starts", strings.ReplaceAll(starts(workers...), "slow-", ""), "a/1 b/1 c/1 d/1 e/1 f/1 g/1 h/1 i/1 j/1 k/1 l/1")
}

// The third handler is idle, so jobs that arrive during the shutdown may reach the worker. It must return them.
func terminatedWorker(s *stage) {
	s.create(settings{})
	s.put(s.held("running", 2)...)
	w := s.work(3)
	s.awaitLines(w, "start", 2)
	must(s.T, w.Terminate())
	s.put(Task{Name: "racing"})
	s.staysRunning(w, 3*time.Second)
	s.put(Task{Name: "late"})
	s.open("running")
	awaitExit(s.T, w, 0)
	s.equal("stopped jobs", lines(w, "stopped"), "[]")
	s.equal("late starts", lines(w, "start late"), "[]")

	next := s.work(1)
	s.awaitDepth(depth{})
	s.stop(next)
	s.equal("starts", starts(w, next), "late/1 racing/1 running-a/1 running-b/1")
}

func killedWorker(s *stage) {
	s.create(settings{"visibility": shortTimeOut.String()})
	s.put(s.held("job", 2)...)
	w := s.work(1)
	s.awaitLines(w, "start", 1)
	s.awaitDepth(depth{ready: 1, locked: 1})
	w.Kill()
	s.open("job")
	next := s.work(1)
	s.awaitDepth(depth{})
	s.stop(next)
	s.equal("starts", starts(next), "job-a/2 job-b/1")
	s.equal("the attempt after a lost worker", lines(next, "attempt job-a "), "[[1]]")
}

// The worker stands still until somebody else has its job.
func lostJob(s *stage) {
	s.create(settings{"visibility": "5s"})
	s.put(s.held("job", 1)...)
	w := s.work(1)
	s.awaitLines(w, "start", 1)
	must(s.T, syscall.Kill(w.PID(), syscall.SIGSTOP))
	await(s.T, "the job to come again", func() bool {
		return len(s.call("POST /queues/Q/take?wait=10s&visibility=1h", "").Messages) == 1
	})
	must(s.T, syscall.Kill(w.PID(), syscall.SIGCONT))
	s.equal("the cause", s.awaitLines(w, "stopped job-a", 1)[0], "[lease_ended]")
	s.put(Task{Name: "next"})
	s.awaitLines(w, "start next", 1)
	s.awaitDepth(depth{locked: 1})
}

func cancelledJob(s *stage) {
	s.create(settings{"visibility": shortTimeOut.String()})
	s.put(s.held("job", 1)...)
	w := s.work(1)
	name := s.awaitLines(w, "start job-a 1", 1)[0][0]
	s.call("POST /jobs/"+name+"/cancel?running=true", "")
	s.equal("the cause", s.awaitLines(w, "stopped job-a", 1)[0], "[cancelled]")
	s.put(Task{Name: "next"})
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", starts(w), "job-a/1 next/1")
}
