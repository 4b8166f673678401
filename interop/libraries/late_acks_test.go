package libraries

import (
	"strings"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// block starts the only worker, and returns when its handler has blocked it until the job's lock has expired.
func (s *stage) block(concurrency int, with settings) *proctest.Process {
	with["visibility"] = "3s"
	s.create(with)
	s.put(Task{Name: "report", Do: Block, Gate: s.gate("block")})
	w := s.work(concurrency)
	s.awaitLines(w, "start report", 1)
	s.awaitDepth(depth{ready: 1})
	return w
}

func (s *stage) succeedsOnce(w *proctest.Process) {
	s.Helper()
	s.awaitDepth(depth{})
	s.stop(w)
	s.equal("starts", len(lines(w, "start report")), "1")
	s.equal("dead letters", len(s.call("GET /queues/Q/messages?state=dead", "").Messages), "0")
}

// The handler returns as soon as it stops blocking, so its ack races with the worker's next take.
func blockedJob(s *stage) {
	w := s.block(1, settings{})
	s.open("block-end")
	s.open("block")
	s.succeedsOnce(w)
}

// The broker refuses an extension before the handler returns.
func blockedJobStopped(s *stage) {
	w := s.block(1, settings{})
	s.open("block")
	await(s.T, "the stop", func() bool { return strings.Contains(w.Stderr(), "must stop") })
	s.open("block-end")
	s.succeedsOnce(w)
}

// A free handler of the same worker gets the redelivery, so the broker accepts the late ack only after its return.
func blockedJobRedelivered(s *stage) {
	w := s.block(4, settings{})
	s.open("block")
	s.awaitDepth(depth{locked: 1})
	s.open("block-end")
	s.succeedsOnce(w)
}

// The job is still the first of its key, so its late ack counts.
func blockedJobInOrder(s *stage) {
	w := s.block(1, settings{"order_by_key": true})
	s.open("block-end")
	s.open("block")
	s.succeedsOnce(w)
}
