//go:build ci

package amqp_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
)

func TestBusyQueuesShareTheirChannelsPrefetch(t *testing.T) {
	const memory, stored = amqpwire.Exclusive, amqpwire.Durable
	simulate(t, func(s simulation) {
		for round, kinds := range [][]uint8{{memory, memory, memory}, {memory, stored, stored}, {stored, stored, stored}} {
			c := s.wired(1, amqpwire.Method(frame.BasicQos).Uint32(0).Uint16(1).Bits(true),
				amqpwire.Declare("empty", stored, nil), amqpwire.Consume("empty", false))
			got := map[string]int{}
			for i, kind := range kinds {
				q := fmt.Sprint("q", round, "-", i)
				must(s.t, c.Do(s.t.Context(), amqpwire.Declare(q, kind, nil)))
				for range 30 {
					c.Publish("", q, &frame.Properties{}, []byte(q))
				}
				must(s.t, c.Do(s.t.Context(), amqpwire.Consume(q, false)))
				got[q] = 0
			}
			for range 30 {
				d := c.next(frame.BasicDeliver)
				got[string(d.Body)]++
				s.pass(30 * time.Millisecond)
				tag, _ := d.Delivery()
				c.Send(amqpwire.Ack(tag))
			}
			for q, n := range got {
				if n < 6 {
					s.t.Errorf("%s starves: %v", q, got)
				}
			}
		}
	})
}

func TestABusyExclusiveQueueLeavesRoomInItsConnection(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.subscriber(1, "busy")
		must(s.t, c.Do(s.t.Context(), amqpwire.Declare("jobs", amqpwire.Durable, nil), amqpwire.Consume("jobs", true)))
		c.paused.Store(true)
		s.after(time.Second, s.stream(1, "", "busy", 50, large), 50, 50)
		s.after(time.Second, s.stream(1, "", "jobs", 1, 0), 1, 1)
		c.paused.Store(false)
		for range 25 {
			if len(c.next(frame.BasicDeliver).Body) < large {
				return
			}
		}
		s.t.Error("the job waits for the exclusive queue's backlog")
	})
}
