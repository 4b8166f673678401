//go:build ci

package amqp_test

import (
	"testing"
	"time"
)

func TestAPrefetchIsForTheConsumerThatFollowsIt(t *testing.T) {
	simulate(t, func(s simulation) {
		c, observer := s.at(1), s.at(2)
		c.fill("A B C D E F G H I J")
		readyAfter := func(pause time.Duration, want int) {
			s.t.Helper()
			s.pass(pause)
			observer.ready(want)
		}
		consumeOther := func(prefetch int, pause time.Duration) {
			c.ok(c.Qos(prefetch, 0, false))
			c.declare("other", nil)
			s.pass(pause)
			c.ok(errOf(c.Consume("other", "", false, false, false, false, nil)))
		}
		c.ok(c.Qos(2, 0, false))
		c.consume("first")
		for _, prefetch := range []int{100, 0, 1} {
			consumeOther(prefetch, 0)
			readyAfter(time.Second, 8)
		}
		consumeOther(3, 2*time.Second) // so late that the first consumer has got one more
		c.ok(c.Ack(0, true))
		readyAfter(time.Second, 5)

		c.ok(c.Qos(3, 0, false))
		readyAfter(time.Second, 4)
		c.ok(c.Qos(4, 0, false))
		readyAfter(100*time.Millisecond, 3)
	})
}

func TestAPrefetchWaitsWhileTheNextQueueIsDeclared(t *testing.T) {
	simulate(t, func(s simulation) {
		c, observer := s.at(1), s.at(2)
		declareOften := func(times int) {
			for range times {
				c.declare("other", nil)
				s.pass(300 * time.Millisecond)
			}
		}
		c.fill("A B C D E")
		c.ok(c.Qos(1, 0, false))
		c.consume("first")
		c.ok(c.Qos(100, 0, false))
		declareOften(5)
		c.ok(errOf(c.Consume("other", "", false, false, false, false, nil)))
		observer.ready(4)

		c.ok(c.Qos(3, 0, false))
		declareOften(40) // no consumer follows
		observer.ready(2)
	})
}
