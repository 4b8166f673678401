package simtest

import (
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// queueClocks are the clocks of all nodes' queues. They show the same time.
type queueClocks struct {
	mu      sync.Mutex
	hubs    map[int32]*sharehub.Hub // of each node's newest process
	stepped time.Duration
}

// add makes the queues of a node's new process show that time.
func (c *queueClocks) add(node int32, h *sharehub.Hub) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.hubs[node] = h
	h.StepClock(c.stepped)
}

// stepClocks moves the wall clocks of all queues forward by hours, and leaves the monotonic ones, as if
// the machines had slept.
func (f *faults) stepClocks(time.Duration) bool {
	c, d := &f.cluster.clocks, time.Duration(1+f.rng.IntN(8))*time.Hour
	f.cluster.trace("the clocks step by %v", d)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stepped += d
	for _, h := range c.hubs {
		h.StepClock(d)
	}
	return true
}

// advanceQueues makes locks and delays end so much earlier, until a node starts again.
func (c *Cluster) advanceQueues(d time.Duration) {
	c.clocks.mu.Lock()
	defer c.clocks.mu.Unlock()
	for _, h := range c.clocks.hubs {
		h.Advance(d)
	}
}

// Hub returns the share partitions of the node's newest process.
func (n *Node) Hub() *sharehub.Hub {
	c := &n.cluster.clocks
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.hubs[n.ID]
}

// StepClock sets the wall clock of a node's queues forward or back, until the node starts again.
func (n *Node) StepClock(d time.Duration) { n.Hub().StepClock(d) }
