//go:build ci

package amqp_test

import (
	"context"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestDeleteOkComesBeforeTheCancel(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.wired(1)
		for name, flags := range map[string]uint8{"stored": amqpwire.Durable, "exclusive": amqpwire.Exclusive} {
			must(s.t, c.Do(s.t.Context(), amqpwire.Declare(name, flags, nil), amqpwire.Consume(name, false)))
			c.Send(amqpwire.Delete(name))
			first, err := c.await(frame.QueueDeleteOk, frame.BasicCancel)
			must(s.t, err)
			if first.Method != frame.QueueDeleteOk {
				s.t.Fatalf("the %s queue first sends %v", name, first.Method)
			}
			c.next(frame.BasicCancel)
		}
	})
}

func TestPurgeOkCountsWhatWasRemoved(t *testing.T) {
	simulate(t, func(s simulation) {
		s.at(1).declare("q", nil)
		leader := int(s.leaderOf("q"))
		other := leader%3 + 1
		c, producer := s.at(other), s.at(leader)
		s.Net.Slow(s.Net.Host(other), s.Net.Host(leader), 20*time.Millisecond) // messages arrive between the steps of a purge
		publishing, stop := context.WithTimeout(s.t.Context(), time.Minute)
		defer stop()
		total := make(chan int, 1)
		go func() {
			n := 0
			for wait.For(publishing, time.Millisecond) && producer.publish("", "q", rabbit.Publishing{}) == nil {
				n++
			}
			total <- n
		}()
		purged := 0
		for range 10 {
			s.pass(10 * time.Millisecond)
			n, err := c.QueuePurge("q", false)
			c.ok(err)
			purged += n
		}
		stop()
		published := <-total
		producer.ready(published - purged)
		if purged == 0 {
			s.t.Error("nothing was purged")
		}
	})
}
