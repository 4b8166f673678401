//go:build ci

package amqp_test

import (
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestOnlyTheOldestPrefetchedMessageHasARunningTime(t *testing.T) {
	simulate(t, func(s simulation) {
		c, q, service := s.at(1), queueapi.Queue{Topic: "q", Group: "q"}, s.Node(1).Queues()
		c.ok(errOf(service.Create(s.t.Context(), queueapi.Caller{}, queuewire.Spec{
			Queue: q, Partitions: 1, Configs: map[string]string{setting.MaxRunningTime: "5000", setting.Deliveries: "1", setting.Visibility: "10000"},
		})))
		c.send("A B C D")
		deliveries, closed := c.consume("k"), c.conn.NotifyClose(make(chan *rabbit.Error, 1))
		for range 3 {
			d := next(s.t, deliveries)
			s.pass(4 * time.Second)
			c.ok(d.Ack(false))
		}
		s.pass(10 * time.Second)
		if len(closed) > 0 {
			s.t.Error("the worker has had no visibility time-out to answer")
		}
		c.fails(rabbit.ConnectionForced, next(s.t, closed))
		s.pass(queueapi.HoldFor + time.Second)
		for offset, want := range []queuewire.State{queuewire.Finished, queuewire.Finished, queuewire.Finished, queuewire.Dead} {
			name := queuewire.JobName{Topic: "q", Offset: int64(offset)}
			job, err := s.Node(1).Queues().Job(s.t.Context(), queueapi.Caller{}, queuewire.JobCall{Name: name, Group: "q"})
			c.ok(err)
			if job.State != want || want == queuewire.Dead && job.Failure != queuewire.RanTooLong {
				s.t.Errorf("%s is %+v", name, job.JobState)
			}
		}
	})
}

// limited makes a queue with a longest running time of 5 s and one delivery.
func (s simulation) limited(name string) {
	must(s.t, errOf(s.Node(1).Queues().Create(s.t.Context(), queueapi.Caller{}, queuewire.Spec{
		Queue: queueapi.Queue{Topic: name, Group: name}, Partitions: 1,
		Configs: map[string]string{setting.MaxRunningTime: "5000", setting.Deliveries: "1"},
	})))
}

func (s simulation) firstJob(queue string, action queuewire.JobAction) queuewire.State {
	call := queuewire.JobCall{Name: queuewire.JobName{Topic: queue}, Group: queue, Action: action}
	job, err := s.Node(1).Queues().Job(s.t.Context(), queueapi.Caller{}, call)
	must(s.t, err)
	return job.State
}

func TestAWorkerThatCannotBeToldKeepsItsOtherJobs(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		s.limited("waits")
		s.limited("late")
		s.limited("cancelled")
		c.declare("long", nil)
		take := func(queue string) rabbit.Delivery {
			c.ok(c.publish("", queue, rabbit.Publishing{}))
			deliveries, err := c.channel().Consume(queue, "", false, false, false, false, nil)
			c.ok(err)
			return next(s.t, deliveries)
		}

		long, waits, cancelled := take("long"), take("waits"), take("cancelled")
		s.firstJob("cancelled", queuewire.CancelRunningJob)
		s.pass(2 * time.Minute)
		c.ok(waits.Ack(false))
		c.ok(cancelled.Nack(false, true))
		c.ok(long.Ack(false))

		late := take("late")
		s.pass(15 * time.Second)
		c.ok(late.Ack(false))

		s.pass(time.Second)
		for _, queue := range []string{"long", "waits", "cancelled", "late"} {
			if state := s.firstJob(queue, ""); state != queuewire.Finished {
				s.t.Errorf("the job of %s is %v", queue, state)
			}
		}
	})
}

func TestACancelledJobKeepsItsMaximumRunningTime(t *testing.T) {
	for name, cancelAfter := range map[string]time.Duration{"before the limit": time.Second, "after the limit": 8 * time.Second} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(s simulation) {
				service, q := s.Node(1).Queues(), queueapi.Queue{Topic: "q", Group: "q"}
				must(s.t, errOf(service.Create(s.t.Context(), queueapi.Caller{}, queuewire.Spec{
					Queue: q, Partitions: 1, Configs: map[string]string{setting.MaxRunningTime: "5000", setting.Visibility: "10000", setting.Concurrency: "1"},
				})))
				hung, other := s.at(1), s.at(2)
				hung.send("A B")
				closed := hung.conn.NotifyClose(make(chan *rabbit.Error, 1))
				next(s.t, hung.consume("hung"))
				deliveries := other.consume("other")
				s.pass(cancelAfter)
				s.firstJob("q", queuewire.CancelRunningJob)
				s.pass(12*time.Second - cancelAfter)
				if len(closed) > 0 {
					s.t.Error("the worker has had no visibility timeout to respond")
				}
				hung.fails(rabbit.ConnectionForced, next(s.t, closed))
				if d := next(s.t, deliveries); string(d.Body) != "B" {
					s.t.Errorf("the other worker gets %s, want the job that was blocked", d.Body)
				}
			})
		})
	}
}
