//go:build ci

package amqp_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
)

// largeJob is several times what a simulated connection takes from a client that does not read.
const largeJob = 2 << 20

// busyWorkers starts a worker with a prefetch of 2 for each name. Each gets a job, and does not read while it runs that job.
func (s simulation) busyWorkers(queues ...string) (all []wired) {
	for _, q := range queues {
		all = append(all, s.wired(1, amqpwire.Declare(q, amqpwire.Durable, nil), amqpwire.Prefetch(2), amqpwire.Consume(q, false)))
	}
	for _, q := range queues {
		s.after(time.Second, s.stream(1, "", q, 1, 0), 1, 1)
	}
	for _, c := range all {
		c.next(frame.BasicDeliver)
		c.paused.Store(true)
	}
	return all
}

func TestBusyWorkersLeaveMemoryToIdleOnes(t *testing.T) {
	for _, queues := range []int{1, 12} {
		t.Run(fmt.Sprint(queues, " queues"), func(t *testing.T) {
			simulate(t, func(s simulation) {
				const workers = 12
				memory := budget.NewFair(6 * largeJob)
				s.Node(1).Queues().Memory.Deliveries = memory
				var names []string
				for i := range workers {
					names = append(names, fmt.Sprint("video", i%queues))
				}
				busy := s.busyWorkers(names...)
				for _, q := range names {
					s.after(2*time.Second, s.stream(1, "", q, 1, largeJob), 1, 1)
				}
				if memory.Used() > memory.Size()/2 {
					s.t.Fatalf("the prefetches keep %d bytes", memory.Used())
				}

				// An idle worker gets its jobs however it acknowledges, and also in a queue of the busy ones.
				for _, idle := range []struct {
					queue string
					noAck bool
				}{{"other", false}, {"automatic", true}, {names[0], false}} {
					c := s.wired(1, amqpwire.Declare(idle.queue, amqpwire.Durable, nil), amqpwire.Prefetch(3), amqpwire.Consume(idle.queue, idle.noAck))
					s.after(2*time.Second, s.stream(1, "", idle.queue, 3, largeJob), 3, 3)
					for range 3 {
						c.next(frame.BasicDeliver)
					}
				}

				for _, c := range busy {
					c.paused.Store(false)
					if got := len(c.next(frame.BasicDeliver).Body); got != largeJob {
						s.t.Errorf("a prefetched message has %d bytes", got)
					}
				}
				s.pass(2 * time.Second)
				if memory.Used() != 0 {
					s.t.Errorf("%d bytes stay taken", memory.Used())
				}
			})
		})
	}
}

func TestTheWrittenPartOfAMessageNeedsNoMemory(t *testing.T) {
	simulate(t, func(s simulation) {
		memory := s.Node(1).Queues().Memory.Deliveries
		c := s.busyWorkers("q")[0]
		s.after(2*time.Second, s.stream(1, "", "q", 1, 4*largeJob), 1, 1)
		if used := memory.Used(); used == 0 || used > 4*largeJob-128<<10 {
			s.t.Errorf("a message of %d bytes that is partly written holds %d", 4*largeJob, used)
		}
		c.paused.Store(false)
		if got := len(c.next(frame.BasicDeliver).Body); got != 4*largeJob {
			s.t.Errorf("the message has %d bytes", got)
		}
		s.pass(time.Second)
		if used := memory.Used(); used != 0 {
			s.t.Errorf("%d bytes stay taken while the worker has its jobs", used)
		}
	})
}

func TestWorkersThatAreBusyInAnotherQueueAreNotIdle(t *testing.T) {
	simulate(t, func(s simulation) {
		const workers = 12
		s.Node(1).Queues().Memory.Deliveries = budget.NewFair(6 * largeJob)
		for range workers {
			c := s.wired(1, amqpwire.Declare("small", amqpwire.Durable, nil), amqpwire.Declare("large", amqpwire.Durable, nil),
				amqpwire.Prefetch(1), amqpwire.Consume("small", false), amqpwire.Consume("large", false))
			s.after(time.Second, s.stream(1, "", "small", 1, 0), 1, 1)
			c.next(frame.BasicDeliver)
			c.paused.Store(true)
		}
		for range workers {
			s.after(2*time.Second, s.stream(1, "", "large", 1, largeJob), 1, 1)
		}
		s.after(2*time.Second, s.stream(1, "", "large", 1, largeJob), 1, 1)
		if s.waitsForMemory("large") {
			s.t.Error("the busy workers are reported as idle")
		}
		s.wired(1, amqpwire.Prefetch(1), amqpwire.Consume("large", false)).next(frame.BasicDeliver)
	})
}

func TestAutoAckConsumerThatWaitsForMemoryIsReported(t *testing.T) {
	simulate(t, func(s simulation) {
		memory := s.Node(1).Queues().Memory.Deliveries
		for memory.Used() < memory.Size() {
			memory.Claim(budget.Owner{User: "other"}).Force(memory.Size() / 16)
		}
		s.wired(1, amqpwire.Declare("q", amqpwire.Durable, nil), amqpwire.Consume("q", true))
		s.after(2*time.Second, s.stream(1, "", "q", 1, largeJob), 1, 1)
		if !s.waitsForMemory("q") {
			s.t.Error("the wait is not reported")
		}
	})
}

// waitsForMemory reports whether the description of a queue says that idle workers wait for memory.
func (s simulation) waitsForMemory(name string) bool {
	ask := queuewire.Describe{Queue: queuewire.Queue{Topic: name, Group: name}, Details: queuewire.Details{Workers: true}}
	described, err := s.Node(1).Queues().Describe(s.t.Context(), queueapi.Caller{}, ask)
	must(s.t, err)
	return described.Workers.WaitingForMemory > 0
}
