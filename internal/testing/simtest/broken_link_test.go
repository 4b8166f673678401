//go:build ci

package simtest

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// One end of the link leads the metadata. The nodes require TLS of each other.
func TestQueuesGoOnWithASilentLink(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	synctest.Test(t, func(t *testing.T) {
		c := amqpCluster{t: t, Cluster: New(Config{Seed: 1, Nodes: 3, AMQP: true, Secrets: t.TempDir()})}
		t.Cleanup(func() { c.must(c.Close()) })
		c.heal()
		queues := []string{"a", "b", "c"}
		for _, queue := range queues {
			c.client(1, amqpwire.Declare(queue, amqpwire.Durable, nil))
		}
		c.serveEverywhere(queues)
		for _, bothWays := range []bool{false, true} {
			leader := c.Node(c.Node(1).Local().Controller())
			far, relay := c.Node(leader.ID%3+1), c.Node((leader.ID+1)%3+1)
			c.Net.Block(leader.host, far.host)
			if bothWays {
				c.Net.Block(far.host, leader.host)
			}
			wait.For(t.Context(), 3*time.Second)
			c.serveEverywhere(queues)
			c.statusNames(admin.BrokenLink{Nodes: [2]int32{min(leader.ID, far.ID), max(leader.ID, far.ID)}, Via: []int32{relay.ID}})
			if bothWays {
				c.must(far.Stop())
				c.must(far.Start())
				wait.For(t.Context(), 6*time.Second)
				c.serveEverywhere(queues)
			}
			c.heal()
			wait.For(t.Context(), 7*time.Second)
			c.statusNames()
		}
	})
}

// serveEverywhere checks that each node makes and deletes a queue without delay, and passes a job through it and
// through the given ones.
func (c amqpCluster) serveEverywhere(queues []string) {
	c.t.Helper()
	for _, n := range c.nodes {
		began := time.Now()
		client := c.client(n.ID, amqpwire.Confirms(), amqpwire.Declare("new", amqpwire.Durable, nil))
		for _, queue := range append([]string{"new"}, queues...) {
			body := fmt.Sprint(queue, began)
			c.publish(client, "", queue, body)
			c.must(client.Do(c.t.Context(), amqpwire.Consume(queue, false)))
			tag, _ := c.receive(client, body).Delivery()
			client.Send(amqpwire.Ack(tag))
		}
		c.must(client.Do(c.t.Context(), amqpwire.Prefetch(0), amqpwire.Delete("new")))
		c.must(client.Close())
		c.must(n.Local().Ready())
		if took := time.Since(began); took > time.Second {
			c.t.Errorf("node %d takes %v", n.ID, took)
		}
	}
}

// statusNames checks the broken links in the cluster's status, as each node tells it. Only a relay cannot stop.
func (c amqpCluster) statusNames(links ...admin.BrokenLink) {
	c.t.Helper()
	for _, n := range c.nodes {
		client, err := n.Admin().Connect(c.t.Context(), queueapi.Itself("test"))
		c.must(err)
		s, err := admin.CheckCluster(c.t.Context(), client)
		stop, stopErr := admin.CheckStop(c.t.Context(), client, n.ID)
		client.Close()
		c.must(errors.Join(err, stopErr))
		if relays := len(links) > 0 && links[0].Via[0] == n.ID; stop.CanStop == relays {
			c.t.Errorf("with the broken links %v: %+v", links, stop)
		}
		same := func(a, b admin.BrokenLink) bool { return reflect.DeepEqual(a, b) }
		if !slices.EqualFunc(s.BrokenLinks, links, same) || len(s.Problems) != len(links) {
			c.t.Errorf("node %d tells the broken links %v, want %v; the problems are %v", n.ID, s.BrokenLinks, links, s.Problems)
		}
	}
}
