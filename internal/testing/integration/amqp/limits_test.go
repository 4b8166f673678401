//go:build ci

package amqp_test

import (
	"fmt"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func TestSizeOfMessagesIsASetting(t *testing.T) {
	t.Parallel()
	const limit = 19 << 20
	s := openNode(t, map[string]string{"amqp.message.max.bytes": fmt.Sprint(limit)})
	_, c := operatorAndClient(t, s)
	c.declare("q", nil)
	// The queue is from before the setting was raised. A policy makes the node look at all queues, as its start does.
	earlier := []cluster.ConfigOp{{Name: "max.message.bytes", Value: fmt.Sprint(18 << 20)}}
	must(t, errOf(s.Node.Propose(t.Context(), &cluster.AlterTopicConfigs{ID: s.Node.Image().Topic("q").ID, Ops: earlier})))
	must(t, errOf(s.Exchanges.SetPolicy(t.Context(), queueapi.Caller{}, policy("p", "other", 0, amqp.Table{}), false)))

	body := make([]byte, limit+1)
	c.ok(c.publish("", "q", rabbit.Publishing{Body: body[:limit]}))
	if d, _, err := c.Get("q", true); err != nil || len(d.Body) != limit {
		t.Fatalf("got %d bytes, %v", len(d.Body), err)
	}
	closed := c.NotifyClose(make(chan *rabbit.Error, 1))
	_ = c.publish("", "q", rabbit.Publishing{Body: body}) // the channel may close before all is sent
	c.says(fmt.Sprint("max size ", limit), next(t, closed))
}

func TestTimeForAnAckIsASetting(t *testing.T) {
	t.Parallel()
	c := newClient(t, openNode(t, map[string]string{"amqp.consumer.timeout.ms": "1000"}), 0)
	c.fill("A")
	closed := c.NotifyClose(make(chan *rabbit.Error, 1))
	c.get("A")
	c.says("after 1s", next(t, closed))
}

func TestDeliveryLimitAbove999(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("dead", nil)
		c.declare("q", withDeadLetters(rabbit.Table{"x-delivery-limit": 1002}))
		c.send("A")
		deliveries := c.consume("worker")
		for range 1003 {
			c.ok(next(s.t, deliveries).Reject(true))
		}
		c.channel().dies("A", "delivery_limit")
	})
}

func TestQuorumQueuesHaveTwoPriorities(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q", rabbit.Table{"x-queue-type": "quorum"})
		for _, priority := range []uint8{0, 4, 5, 1, 9} {
			c.ok(c.publish("", "q", rabbit.Publishing{Priority: priority, Body: fmt.Append(nil, priority)}))
		}
		s.pass(time.Second)
		for _, want := range "59041" {
			c.get(string(want))
		}
	})
}
