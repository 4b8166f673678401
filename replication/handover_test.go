//go:build ci

package replication

import (
	"context"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// Leadership is handed over again and again, while who is to take over is cut off
// or killed, or the leader itself: whatever becomes of that, the group goes on.
func TestClusterHandovers(t *testing.T) {
	seeds, handedOver, failed := crashSeeds(t, 10), 0, 0
	for seed := range seeds.all {
		inCluster(t, 3, func(t *testing.T, c *testCluster) {
			rng := rand.New(rand.NewPCG(seed, 7))
			c.addGroups(5, 3)
			c.startAll()
			c.awaitLeaders(time.Second, -1)
			for range 20 {
				id := c.groups[rng.IntN(len(c.groups))].id
				c.put(id)
				from := c.leader(id)
				to := 1 + (from+rng.Int32N(2))%3
				group, result := c.nodes[from].parts[id].group, make(chan error, 1)
				go func() {
					ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
					defer cancel()
					result <- group.TransferTo(ctx, to)
				}()
				synctest.Wait() // it has begun
				time.Sleep(time.Duration(rng.IntN(3000)) * time.Microsecond)
				killed := int32(0)
				switch rng.IntN(6) {
				case 0:
					c.net.Block(c.host(from), c.host(to))
				case 1:
					c.net.Block(c.host(to), c.host(from))
				case 2:
					killed = to
				case 3:
					killed = from
				}
				if killed == 0 {
					time.Sleep(time.Duration(rng.IntN(3000)) * time.Millisecond)
				} else {
					c.kill(killed, rng.IntN(2) == 0)
				}
				if <-result == nil {
					handedOver++
				} else {
					failed++
				}
				if killed != 0 {
					c.start(killed)
				}
				c.net.HealAll()
				c.awaitLeaders(10*time.Second, -1)
				for _, g := range c.groups {
					c.put(g.id)
				}
			}
			c.awaitSynced(10 * time.Second)
		})
	}
	t.Logf("figures: leadership was handed over %d times, and %d times not, %v; no group is stuck", handedOver, failed, seeds)
}

// A leader whose disk has no room for records hands over, and knows at once that it did.
func TestClusterCedes(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *testCluster) {
		id := c.oneGroup(3)
		c.put(id)
		group := c.nodes[c.leader(id)].parts[id].group
		group.cedeDue.Store(true)
		signal(group.wake)
		c.until(handoverTimeout/4, "handed over", func() bool { return !group.isLed() })
		c.put(id)
	})
}
