package simtest

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/demotion"
	"github.com/fanfold/fanfold/internal/wait"
)

// Slowness is a fault for which a node is demoted.
type Slowness struct {
	Name  string
	Cause string // what the status must say about the node
	// run causes the fault until ctx ends. What is left of it then ends with Cluster.Heal.
	run func(ctx context.Context, c *Cluster, n *Node)
}

// Slownesses are the faults for which docs/operation/reliability.md promises a demotion.
var Slownesses = []Slowness{
	{"slow disk", "its disk is slow", func(_ context.Context, _ *Cluster, n *Node) { n.disk.Slow(500 * time.Millisecond) }},
	{"thin link", "its network is slow", func(_ context.Context, c *Cluster, n *Node) { c.limit(n, 30_000) }},
	{"late responses", "it responds slowly", func(_ context.Context, c *Cluster, n *Node) { c.delay(n, 150*time.Millisecond) }},
	{"flapping", "repeatedly been unreachable", func(ctx context.Context, c *Cluster, n *Node) {
		for ctx.Err() == nil {
			c.isolate(n)
			wait.For(ctx, 10*time.Second)
			c.rejoin(n)
			wait.For(ctx, 20*time.Second)
		}
	}},
}

// OneWaySlownesses lead to a demotion only under a load that fills the link in that direction. A Simulation's load may not.
var OneWaySlownesses = []Slowness{
	{"thin way out", "its network is slow", func(_ context.Context, c *Cluster, n *Node) {
		for _, other := range c.nodes {
			c.Net.Limit(n.host, other.host, 30_000)
		}
	}},
	{"thin way in", "its network is slow", func(_ context.Context, c *Cluster, n *Node) {
		for _, other := range c.nodes {
			c.Net.Limit(other.host, n.host, 30_000)
		}
	}},
}

// limit sets the bytes a second of each connection between a node and the others.
func (c *Cluster) limit(n *Node, speed int) {
	for _, other := range c.nodes {
		if other != n {
			c.Net.Limit(n.host, other.host, speed)
			c.Net.Limit(other.host, n.host, speed)
		}
	}
}

// delay adds to the time between a node and the others, in each direction.
func (c *Cluster) delay(n *Node, extra time.Duration) {
	for _, other := range c.nodes {
		if other != n {
			c.Net.Slow(n.host, other.host, extra)
			c.Net.Slow(other.host, n.host, extra)
		}
	}
}

// rejoin ends isolate.
func (c *Cluster) rejoin(n *Node) {
	for _, other := range c.nodes {
		c.Net.Heal(n.host, other.host)
		c.Net.Heal(other.host, n.host)
	}
}

// begin causes the fault until stop is called.
func (s Slowness) begin(ctx context.Context, c *Cluster, n *Node) (stop func()) {
	c.trace("node %d has a %s", n.ID, s.Name)
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { s.run(ctx, c, n) })
	return func() {
		cancel()
		running.Wait()
	}
}

// demotesWithin is the promised time from a slowness until its node leads nothing.
const demotesWithin = time.Minute

// awaitDemotion makes a node slow until it is demoted and has had time to give up its leaderships, and checks that the
// clients continue.
func (s Slowness) awaitDemotion(ctx context.Context, w *workload, n *Node) error {
	if err := w.goesOn(ctx); err != nil {
		return err
	}
	c := w.cluster
	stop := s.begin(ctx, c, n)
	defer stop()
	wait.For(ctx, demotesWithin)
	if demotion.Of(c.Node(n.ID%3+1).Local().Image(), n.ID).Cause == "" {
		return fmt.Errorf("node %d is not demoted %v after the %s began", n.ID, demotesWithin, s.Name)
	}
	return w.goesOn(ctx)
}
