package libraries

import (
	"strconv"
	"time"
)

// firstPause is how long a process may pause for a job that has lost two workers.
const firstPause = 10 * time.Second

// putMarked publishes tasks, and lets their locks expire twice, so that the broker marks them to run alone.
// Both of these attempts count, because the caller does not isolate jobs.
func (s *stage) putMarked(tasks ...Task) {
	s.put(tasks...)
	for range 2 {
		s.equal("taken tasks", len(s.call("POST /queues/Q/take?max=100&wait=10s&visibility=1s", "").Messages), strconv.Itoa(len(tasks)))
		s.awaitDepth(depth{ready: len(tasks)})
	}
}

// Four healthy marked jobs never end, like jobs that wait for the fifth. The final kill counts against none of them,
// because the job that ran alone has withdrawn that.
func limitedPause(s *stage) {
	s.create(settings{"max_deliveries": 10, "visibility": "6s"})
	exports := s.held("export", 4)
	s.putMarked(exports...)
	w := s.work(len(exports) + 1)
	s.awaitLines(w, "start export", 1)
	began := time.Now()
	s.put(Task{Name: "email"})
	s.awaitLines(w, "start email", 1)
	s.awaitLines(w, "start export", len(exports))
	if pause := time.Since(began); pause < firstPause/2 || pause >= 2*firstPause {
		s.Errorf("%s has paused for %v; want about %v", s.library.name, pause, firstPause)
	}
	s.awaitDepth(depth{locked: len(exports)})
	w.Kill()
	s.awaitDepth(depth{ready: len(exports)})
	for _, task := range exports {
		s.equal("the history", outcomes(s.history(w, task.Name)), "worker_lost worker_lost (worker_lost)")
	}
}

// Two jobs crash their process after the first pause has ended. Each has one attempt left, which it uses in a longer pause.
func lateCrashes(s *stage) {
	s.create(settings{"max_deliveries": 3, "visibility": "3s"})
	after := int((firstPause + time.Second).Milliseconds())
	s.putMarked(Task{Name: "a", Do: Crash, SleepMillis: after}, Task{Name: "b", Do: Crash, SleepMillis: after})
	w := s.work(2)
	await(s.T, "both jobs to end", func() bool {
		if !w.Running() {
			w = s.work(2)
		}
		return s.call("GET /queues/Q", "").has(depth{})
	})
	s.awaitDeadLetter("a", "")
	s.awaitDeadLetter("b", "")
}
