//go:build ci

package simtest

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/storetest"
	"github.com/fanfold/fanfold/internal/wait"
)

// A leader is deposed while its rewind waits for the store. The rewind must fail, or reach the new leader.
func TestRewindOfADeposedLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := storetest.New()
		static := map[string]string{"remote.log.manager.task.interval.ms": "500", "auto.leader.rebalance.enable": "false"}
		c := amqpCluster{t: t, Cluster: New(Config{Seed: 1, Nodes: 3, AMQP: true, Store: store, Static: static})}
		t.Cleanup(func() { c.must(c.Close()) })
		c.heal()
		wait.For(t.Context(), 5*time.Second)
		_, err := c.apply(c.Node(1), "{topics: [{name: q, partitions: 1, configs: {remote.storage.enable: true, local.retention.ms: 500}}], queues: [{name: q}]}")
		c.must(err)
		pass := func(node int32, published, received string) {
			client := c.client(node, amqpwire.Confirms(), amqpwire.Prefetch(1))
			c.publish(client, "", "q", published)
			c.must(client.Do(t.Context(), amqpwire.Consume("q", false)))
			tag, _ := c.receive(client, received).Delivery()
			client.Send(amqpwire.Ack(tag))
			wait.For(t.Context(), 100*time.Millisecond)
			c.must(client.Close())
		}
		pass(1, "first", "first")
		wait.For(t.Context(), 15*time.Second)
		_, err = c.onlyStored()
		c.must(err)

		over, old := make(chan struct{}), c.Node(c.leaderOf("q"))
		store.SetFault(hangUntil(over))
		keys := []share.Key{{Group: "q", Topic: old.Local().Image().Topic("q").ID}}
		var rewinding sync.WaitGroup
		rewinding.Go(func() {
			err = old.server().Broker.Queues(queue.Internal{}).Rewind(t.Context(), keys, func(int) int64 { return 0 })[0]
		})
		wait.For(t.Context(), 50*time.Millisecond)
		c.cutOff(old.ID)
		wait.For(t.Context(), 1500*time.Millisecond)
		c.heal()
		pass(old.ID%3+1, "second", "second")
		hub := c.Node(c.leaderOf("q")).server().Broker.Queues(queue.Internal{}).Hub
		before := hub.Find(keys[0])
		close(over)
		rewinding.Wait()
		if err == nil && hub.Find(keys[0]) == before {
			t.Error("the rewind has succeeded, and the leader still has the state of before")
		}
	})
}
