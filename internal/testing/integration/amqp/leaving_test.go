//go:build ci

package amqp_test

import (
	"net"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// leaver is a consumer that has prefetched three messages of q.
type leaver struct {
	*client
	s      simulation
	socket net.Conn
	has    []rabbit.Delivery
}

func (l *leaver) requeue(how func(rabbit.Delivery) error) {
	for _, d := range l.has {
		l.ok(how(d))
	}
}

func byReject(d rabbit.Delivery) error { return d.Reject(true) }
func byNack(d rabbit.Delivery) error   { return d.Nack(false, true) }

// survivors lets a worker leave twice, and returns how many of three messages a queue has then. The queue allows two deliveries.
func (s simulation) survivors(arguments rabbit.Table, leave func(*leaver)) int {
	q, c := queueapi.Queue{Topic: "q", Group: "q"}, s.at(1)
	if arguments != nil {
		c.declare("q", arguments)
	} else {
		spec := queuewire.Spec{Queue: q, Partitions: 1, Configs: map[string]string{setting.Deliveries: "2"}}
		spec.From = &queuewire.Position{Kind: queuewire.AtEnd} // the topic outlives each queue
		c.ok(errOf(s.Node(1).Queues().Create(s.t.Context(), queueapi.Caller{}, spec)))
	}
	c.send("A B C")
	for round := range 2 {
		l := &leaver{s: s}
		dial := func(network, address string) (_ net.Conn, err error) {
			l.socket, err = c.dial(network, address)
			return l.socket, err
		}
		l.client = (&client{t: s.t, url: c.url, dial: dial}).connect()
		deliveries := l.consume("k")
		for range 3 {
			d := next(s.t, deliveries)
			if d.Redelivered != (round > 0) {
				s.t.Errorf("round %d: redelivered is %v", round, d.Redelivered)
			}
			l.has = append(l.has, d)
		}
		leave(l)
		s.pass(5 * time.Second)
	}
	left, err := c.QueueDelete("q", false, false, false)
	c.ok(err)
	return left
}

func TestOnlyAnOrderlyEndUsesUpNoDelivery(t *testing.T) {
	cancel := func(l *leaver) { l.ok(l.Cancel("k", false)) }
	ways := []struct {
		name    string
		orderly bool
		leave   func(*leaver)
	}{
		{"it closes its channel", true, func(l *leaver) { l.ok(l.Close()) }},
		{"it closes its connection", true, func(l *leaver) { l.ok(l.conn.Close()) }},
		{"it rejects and cancels", true, func(l *leaver) {
			l.requeue(byReject)
			cancel(l)
		}},
		{"it cancels and nacks", true, func(l *leaver) {
			cancel(l)
			l.requeue(byNack)
		}},
		{"it crashes", false, func(l *leaver) { l.ok(l.socket.Close()) }},
		{"it nacks and cancels", false, func(l *leaver) {
			l.requeue(byNack)
			cancel(l)
		}},
		{"it rejects and closes", false, func(l *leaver) {
			l.requeue(byReject)
			l.ok(l.Close())
		}},
		{"it rejects, and cancels later", false, func(l *leaver) {
			l.requeue(byReject)
			l.s.pass(500 * time.Millisecond)
			cancel(l)
		}},
		{"it cancels, finishes its work, and rejects the rest", true, func(l *leaver) {
			cancel(l)
			l.s.pass(time.Minute)
			l.requeue(byReject)
		}},
		{"it cancels and crashes", false, func(l *leaver) {
			cancel(l)
			l.ok(l.socket.Close())
		}},
	}
	simulate(t, func(s simulation) {
		for _, way := range ways {
			if left := s.survivors(nil, way.leave); left != map[bool]int{true: 3}[way.orderly] {
				s.t.Errorf("if %s, %d of 3 messages are left", way.name, left)
			}
		}
		if left := s.survivors(rabbit.Table{"x-delivery-limit": 1}, ways[0].leave); left != 0 {
			s.t.Errorf("with x-delivery-limit, %d messages are left", left)
		}
	})
}
