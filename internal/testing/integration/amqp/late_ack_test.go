//go:build ci

package amqp_test

import (
	"fmt"
	"testing"
	"time"
)

// The client's node has the ack, but reaches the queue's leader only after the lease has ended.
func TestAckOfANodeThatWasCutOffCountsLate(t *testing.T) {
	for node := 1; node <= 3; node++ {
		t.Run(fmt.Sprint("node ", node), func(t *testing.T) {
			simulate(t, func(s simulation) {
				c := s.at(node)
				c.fill("A")
				m := c.get("A")
				for other := 1; other <= 3; other++ {
					if other != node {
						s.Net.Block(s.Net.Host(node), s.Net.Host(other))
						s.Net.Block(s.Net.Host(other), s.Net.Host(node))
					}
				}
				c.ok(m.Ack(false))
				s.pass(30 * time.Second)
				s.heal()
				s.pass(10 * time.Second)
				s.at(node%3 + 1).ready(0)
			})
		})
	}
}
