//go:build ci

package amqp_test

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// All three count, as in RabbitMQ.
func TestHistoryTellsANackFromACloseAndACrash(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.fill("A")
		c.ok(next(s.t, c.consume("nacks")).Nack(false, true))
		s.pass(time.Second) // it gets the message again
		c.ok(c.Close())

		var socket net.Conn
		crashing := &client{t: s.t, url: c.url, dial: func(network, address string) (_ net.Conn, err error) {
			socket, err = c.dial(network, address)
			return socket, err
		}}
		next(s.t, crashing.connect().consume("crashes"))
		c.ok(socket.Close())
		s.pass(time.Second)

		job, err := s.Node(2).Queues().Job(s.t.Context(), queueapi.Itself("test"), queuewire.JobCall{Name: queuewire.JobName{Topic: "q"}, Group: "q"})
		must(s.t, err)
		got := ""
		for _, a := range job.History.Attempts {
			got += fmt.Sprintf("%v %v; ", a.Outcome, a.Counted)
		}
		if got != "failed true; interrupted true; worker_lost true; " {
			s.t.Errorf("the history is %s", got)
		}
	})
}
