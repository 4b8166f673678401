//go:build ci

package amqp_test

import (
	"reflect"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Celery publishes a retry by the route of its delivery. With that of the dead letter, it would never run.
func TestARedrivenMessageIsTheOneThatWasPublished(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("dead", nil)
		c.declare("q", withDeadLetters(rabbit.Table{"x-max-priority": 5}))
		c.ok(c.QueueBind("q", "order.*", "amq.topic", false, nil))
		c.ok(c.publish("amq.topic", "order.paid", rabbit.Publishing{Body: []byte("A"), Priority: 4, Headers: rabbit.Table{"retries": int32(2)}}))
		first := c.get("A")
		for last, round := first, 0; round < 2; round++ {
			c.ok(last.Reject(false))
			s.pass(time.Minute) // its record is deleted
			c.ok(c.publish("", "q", rabbit.Publishing{Body: []byte("B"), Priority: 3}))
			redrive := jobs.Redrive{Queue: queueapi.Name{Name: "q"}.Queue(), Steps: jobs.Steps{Most: 10}}
			c.ok(errOf(s.Node(2).Queues().Redrive(s.t.Context(), queueapi.Itself("test"), redrive)))
			last = c.get("A")
			if last.Exchange != "amq.topic" || last.RoutingKey != "order.paid" || last.Priority != 4 || !reflect.DeepEqual(last.Headers, first.Headers) {
				s.t.Errorf("it comes from %q with the key %q, the priority %d and the headers %v", last.Exchange, last.RoutingKey, last.Priority, last.Headers)
			}
			c.ok(c.get("B").Ack(false))
		}
	})
}
