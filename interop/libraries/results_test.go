package libraries

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/testing/proctest"
)

// observer is the name of a user who has only the observer role of the stage's queue.
func (s *stage) observer() string { return s.queue + "-observer" }

func (s *stage) createWithResults(with settings) {
	with["keep_results"] = "1h"
	s.create(with)
	s.cluster.command(s.T, "acl", "add", s.observer(), "--observer", s.queue)
	s.cluster.command(s.T, "user", "create", s.observer())
	s.cluster.awaitUser(s.T, s.observer())
}

// waitFor starts a driver that waits for one job after the other.
func (s *stage) waitFor(urls []string, jobs ...string) *proctest.Process {
	p := s.drive(Plan{Verb: Wait, User: s.observer(), URLs: urls, Jobs: jobs})
	s.awaitLines(p, "waiting", 1)
	return p
}

func results(s *stage) {
	s.createWithResults(settings{})
	s.put(
		Task{Name: "retried", Failures: 1, Result: 3},
		Task{Name: "rejected", Do: Reject, Result: 3},
		Task{Name: "cancelled", Result: 3},
		Task{Name: "oversize", Result: 256 << 10},
		Task{Name: "empty"},
	)
	var jobs []string
	for offset := range 5 {
		jobs = append(jobs, fmt.Sprintf("%s:0:%d", s.queue, offset))
	}
	early := s.waitFor(nil, jobs...)
	s.call("POST /jobs/"+jobs[2]+"/cancel", "")
	p := s.work(4)
	awaitExit(s.T, early, 0)
	s.awaitDepth(depth{})
	s.stop(p)
	late := s.waitFor(nil, jobs...)
	awaitExit(s.T, late, 0)
	for _, waiter := range []*proctest.Process{early, late} {
		s.equal("the endings", lines(waiter, "ended "), "[[succeeded xxx] [dead] [no_result] [value_not_stored] [succeeded]]")
		if !strings.Contains(waiter.Stdout(), "no such customer") {
			s.Error("the dead letter's error is missing")
		}
	}
	s.equal("the attempts", starts(p), "empty/1 oversize/1 rejected/1 retried/1 retried/2")
}

// TestWaitsSurviveAKilledNode kills the first address of all clients, which also leads a third of the partitions.
func TestWaitsSurviveAKilledNode(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	waiters := map[*stage]*proctest.Process{}
	for _, l := range slices.Concat(allHandlers, allTasks) {
		s := &stage{t, c, l, l.name}
		s.createWithResults(settings{"partitions": 3, "visibility": defaultTimeOut.String()})
		tasks := s.held("long", 4)
		for i := range tasks {
			tasks[i].Result = 2
		}
		s.put(tasks...)
		var jobs []string
		for _, words := range s.awaitLines(s.drive(Plan{URLs: c.urls, Verb: Work, Concurrency: 4}), "start ", 4)[:4] {
			jobs = append(jobs, words[2])
		}
		waiters[s] = s.waitFor(c.urls, jobs...)
	}
	c.nodes[0].Kill()
	for s := range waiters {
		s.open("long")
	}
	for s, waiter := range waiters {
		awaitExit(t, waiter, 0)
		s.equal("the values", lines(waiter, "ended succeeded "), "[[xx] [xx] [xx] [xx]]")
	}
}
