package amqp_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/gateway/amqp/frame"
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
				s.busyWorkers(names...)
				for _, q := range names {
					s.after(time.Second, s.stream(1, "", q, 1, largeJob), 1, 1)
				}
				if !memory.Contended() || memory.Used() > memory.Size() {
					s.t.Fatalf("the prefetches have %d bytes, after %d waits", memory.Used(), memory.Waits())
				}

				// This worker first waits for the memory of a prefetch, and then becomes idle.
				other := s.wired(1, amqpwire.Declare("other", amqpwire.Durable, nil), amqpwire.Prefetch(2), amqpwire.Consume("other", false))
				s.after(2*time.Second, s.stream(1, "", "other", 3, largeJob), 3, 3)
				for range 3 {
					tag, _ := other.next(frame.BasicDeliver).Delivery()
					s.pass(time.Second)
					other.Send(amqpwire.Ack(tag))
				}
				// An idle worker of a crowded queue gets a job too.
				s.wired(1, amqpwire.Prefetch(1), amqpwire.Consume(names[workers-1], false)).next(frame.BasicDeliver)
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
