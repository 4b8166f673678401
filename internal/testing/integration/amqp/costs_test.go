//go:build ci

package amqp_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
)

// counter returns the sum of a metric over all nodes and labels.
func (s simulation) counter(name string) (sum int) {
	for id := range int32(3) {
		families, err := s.Node(id + 1).Metrics().Gather()
		must(s.t, err)
		for _, family := range families {
			for _, m := range family.GetMetric() {
				if family.GetName() == name {
					sum += int(m.GetCounter().GetValue())
				}
			}
		}
	}
	return sum
}

func TestAConnectionWithManyBacklogsHasEachMessageReadOnce(t *testing.T) {
	simulate(t, func(s simulation) {
		const queues, each = 24, 8
		c := s.at(1)
		for i := range queues {
			c.declare(fmt.Sprint("q", i), nil)
			c.ok(c.QueueBind(fmt.Sprint("q", i), "", "amq.fanout", false, nil))
		}
		for range each {
			c.ok(c.publish("amq.fanout", "", rabbit.Publishing{Body: make([]byte, 120_000)}))
		}
		s.pass(time.Second)
		var all []<-chan rabbit.Delivery
		for i := range queues {
			deliveries, err := c.Consume(fmt.Sprint("q", i), "", false, false, false, true, nil)
			c.ok(err)
			all = append(all, deliveries)
		}
		for i := range queues * each {
			next(s.t, all[i%queues])
		}
		if read := s.counter("fanfold_share_deliveries_total"); read != queues*each {
			s.t.Errorf("%d messages were read to deliver %d", read, queues*each)
		}
	})
}

// fastWorker is a consumer with prefetch 1 on a backlog of numbers. Its node does not lead the queue.
type fastWorker struct {
	*client
	node       int32
	deliveries <-chan rabbit.Delivery
	has        rabbit.Delivery
}

const (
	fastBacklog = 600
	fastJobs    = 200
)

// fastWorker returns when the worker has finished fastJobs, and has the next one.
func (s simulation) fastWorker(arguments rabbit.Table) *fastWorker {
	s.at(1).declare("q", arguments)
	node := s.leaderOf("q")%3 + 1
	w := &fastWorker{client: s.at(int(node)), node: node}
	for i := range fastBacklog {
		w.ok(w.publish("", "q", rabbit.Publishing{Body: []byte(strconv.Itoa(i))}))
	}
	w.ready(fastBacklog)
	w.ok(w.Qos(1, 0, false))
	w.deliveries = w.consume("k")
	w.gets(0, false)
	w.worksOn(1, fastJobs)
	return w
}

func (w *fastWorker) gets(number int, again bool) {
	w.t.Helper()
	w.has = next(w.t, w.deliveries)
	if string(w.has.Body) != strconv.Itoa(number) || w.has.Redelivered != again {
		w.t.Fatalf("got %q with redelivered %v, want %d with %v", w.has.Body, w.has.Redelivered, number, again)
	}
}

func (w *fastWorker) worksOn(first, last int) {
	w.t.Helper()
	for i := first; i <= last; i++ {
		w.ok(w.has.Ack(false))
		w.gets(i, false)
	}
}

func TestAFastWorkerDoesNotWaitForAWriteAfterEachJob(t *testing.T) {
	simulate(t, func(s simulation) {
		w := s.fastWorker(nil)
		before := s.counter("fanfold_share_state_batches_total")
		w.worksOn(fastJobs+1, 2*fastJobs)
		if writes := s.counter("fanfold_share_state_batches_total") - before; writes == 0 || writes > fastJobs*3/4 {
			s.t.Errorf("%d jobs took %d writes", fastJobs, writes)
		}
	})
}

func TestAnAckAndTheNextDeliveryShareAWrite(t *testing.T) {
	simulate(t, func(s simulation) {
		s.fastWorker(rabbit.Table{"x-queue-type": "quorum", "x-delivery-limit": 5})
		if writes := s.counter("fanfold_share_state_batches_total"); writes < fastJobs || writes > fastJobs*5/4 {
			s.t.Errorf("%d jobs took %d writes", fastJobs, writes)
		}
	})
}

// The requeues come at changing distances, so that some meet a round under way.
func TestMessagesThatWereTakenAheadDoNotPassARequeuedOne(t *testing.T) {
	simulate(t, func(s simulation) {
		w := s.fastWorker(nil)
		for at, step := fastJobs, 40; at+step < fastBacklog; at, step = at+step, step+1 {
			w.ok(w.has.Reject(true))
			w.gets(at, true)
			w.worksOn(at+1, at+step)
		}
	})
}

func TestMessagesThatWereTakenAheadGoBackUnused(t *testing.T) {
	for name, event := range map[string]func(simulation, *fastWorker){
		"a slow job": func(s simulation, _ *fastWorker) { s.pass(300 * time.Millisecond) },
		"a cancel":   func(_ simulation, w *fastWorker) { w.ok(w.Cancel("k", false)) },
		"a count":    func(_ simulation, w *fastWorker) { w.ready(fastBacklog - fastJobs - 1) },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s simulation) {
				w := s.fastWorker(nil)
				event(s, w)
				other := s.at(int(w.node%3 + 1))
				other.ready(fastBacklog - fastJobs - 1)
				if other.get(strconv.Itoa(fastJobs + 1)).Redelivered {
					s.t.Error("a message that was never sent is marked as redelivered")
				}
			})
		})
	}
}

// afterPowerLoss returns the numbers that q delivers after a crash of all nodes, each with its flag redelivered.
func (s simulation) afterPowerLoss() map[int]bool {
	for id := range int32(3) {
		s.Node(id+1).Kill(crashfs.DropAll, true)
	}
	s.heal()
	deliveries, got := s.at(1).consume("k"), map[int]bool{}
	for {
		select {
		case d := <-deliveries:
			number, err := strconv.Atoi(string(d.Body))
			must(s.t, err)
			got[number] = d.Redelivered
		case <-time.After(15 * time.Second):
			return got
		}
	}
}

func TestWhatAFastWorkerHasGotIsMarkedAfterACrash(t *testing.T) {
	simulate(t, func(s simulation) {
		s.fastWorker(nil)
		got := s.afterPowerLoss()
		for i := range fastBacklog {
			if marked, came := got[i]; i >= fastJobs && !came || i <= fastJobs && came && !marked {
				s.t.Errorf("message %d: delivered %v, marked %v", i, came, marked)
			}
		}
	})
}

func TestACrashUsesUpOnlyTheDeliveryThatAFastWorkerHas(t *testing.T) {
	simulate(t, func(s simulation) {
		s.fastWorker(rabbit.Table{"x-queue-type": "quorum", "x-delivery-limit": 0})
		got := s.afterPowerLoss()
		for i := range fastBacklog {
			if marked, came := got[i]; marked || came != (i > fastJobs) {
				s.t.Errorf("message %d: delivered %v, marked %v", i, came, marked)
			}
		}
	})
}
