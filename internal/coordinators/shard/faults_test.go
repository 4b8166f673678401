package shard

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// TestFaults adds to counters while nodes crash, leaders change, disks are full and the
// network is cut. In the end each sum has all that was answered, and nothing that was not
// asked for; and all replicas have the same state, be it from steps or from the log.
// The seed is the subtest's name.
func TestFaults(t *testing.T) {
	for seed := uint64(1); seed <= longtest.Size[uint64](t, 3, 12, 12); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inCluster(t, 3, func(t *testing.T, c *cluster) { testFaults(t, c, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func testFaults(t *testing.T, c *cluster, rng *rand.Rand) {
	answered, asked := map[string]int64{}, map[string]int64{}
	var promised int64
	var called atomic.Int64
	for range 30 {
		n := c.leader()
		var adds []*reply
		names := make([]string, 1+rng.IntN(40))
		for i := range names {
			names[i] = strconv.Itoa(rng.IntN(5))
			adds = append(adds, n.add(names[i], 1))
			if i%8 == 7 {
				if n.shard.BeforeNext(func() { called.Add(1) }) { // no step follows
					promised++
				}
			}
			if i == len(names)/2 {
				c.fault(n, rng)
			}
		}
		for i, r := range adds {
			asked[names[i]]++
			if _, err := r.sum(); err == nil {
				answered[names[i]]++
			}
		}
		if rng.IntN(2) == 0 {
			c.net.HealAll()
		}
		for _, one := range c.nodes {
			one.setFull(false)
		}
	}
	c.net.HealAll()
	sums := c.settled()
	if promised == 0 || called.Load() != promised {
		t.Errorf("BeforeNext has promised %d calls, and made %d", promised, called.Load())
	}
	for name, sum := range sums {
		if sum < answered[name] || sum > asked[name] {
			t.Errorf("%s is %d: %d were answered, %d asked for", name, sum, answered[name], asked[name])
		}
	}
	for name := range answered {
		if _, ok := sums[name]; !ok {
			t.Errorf("%s is gone", name)
		}
	}
}

// fault has something fail at the leader n, or at another node.
func (c *cluster) fault(n *node, rng *rand.Rand) {
	any := c.nodes[rng.IntN(len(c.nodes))]
	switch rng.IntN(6) {
	case 0:
		any.crash()
	case 1:
		n.crash()
	case 2:
		_ = n.group.TransferTo(c.t.Context(), any.id) // it may be the leader already
	case 3:
		c.net.HealAll() // two of three go on
		c.isolate(any)
	case 4:
		n.setFull(true)
	}
}

// settled is what all nodes have, once they agree.
func (c *cluster) settled() map[string]int64 {
	c.t.Helper()
	var last string
	for range 600 {
		n := c.leader()
		if _, err := n.submit("compact", func(t machine.Token) Request[*counters] {
			return Request[*counters]{Token: t, Step: func(m *counters, _ time.Time, out *machine.Effects) { m.Compact(t, out) }}
		}).sum(); err != nil {
			time.Sleep(time.Second)
			continue
		}
		time.Sleep(time.Second)
		synctest.Wait()
		var all []map[string]counter
		for _, one := range c.nodes {
			all = append(all, one.state())
		}
		if reflect.DeepEqual(all[0], all[1]) && reflect.DeepEqual(all[1], all[2]) {
			return n.sums()
		}
		last = fmt.Sprint(all)
	}
	c.t.Fatalf("the nodes do not agree: %s", last)
	return nil
}

// state is what a node's machine has from the log.
func (n *node) state() map[string]counter {
	state := map[string]counter{}
	n.shard.Tell(func(m *counters) {
		for name, one := range m.byName {
			state[name] = counter{sum: one.sum, at: one.at}
		}
	})
	return state
}

// A set has a shard for each replica of a topic that is on this node.
func TestSet(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *cluster) {
		n := c.leader()
		n.stop() // the set has the replica instead
		<-n.stopped
		made := 0
		set := NewSet(func(topic [16]byte, number int32, r Replica) Config[*counters] {
			if topic != [16]byte{1} || number != 1 {
				t.Errorf("a shard of partition %d of %v", number, topic)
			}
			made++
			cfg := n.shardConfig
			cfg.Replica = r
			return cfg
		})
		defer set.Close()
		keys := map[int]string{}
		for i := 0; len(keys) < 3; i++ {
			keys[PartitionOf(fmt.Sprint(i), 3)] = fmt.Sprint(i)
		}
		get := func(partition int) *reply {
			r := &reply{t: t, what: fmt.Sprintf("get of partition %d", partition), done: make(chan struct{})}
			set.Submit(keys[partition], Request[*counters]{Token: r, Read: func(m *counters, out *machine.Effects) { m.Get("a", r, out) }})
			return r
		}
		get(1).wantRefused(kerr.NotCoordinator)
		for range 2 {
			set.Place([16]byte{1}, []Replica{nil, n.replica, nil})
		}
		shards := set.All()
		if len(shards) != 1 || set.At(1) != shards[0] || set.At(0) != nil || set.At(3) != nil || made != 1 {
			t.Fatalf("shards %v, made %d", shards, made)
		}
		n.shard = shards[0]
		c.leader()
		get(1).want(0)
		get(2).wantRefused(kerr.NotCoordinator)
		waits := n.await("a", 1, time.Hour) // there is no such counter
		waits.want(0)

		set.Place([16]byte{1}, []Replica{nil, &replica{Partition: n.replica.Partition}, nil}) // as after a new incarnation
		n.shard = set.At(1)
		c.leader()
		get(1).want(0)
		synctest.Wait()
		shards[0].core.mu.Lock()
		if !shards[0].core.mu.closed {
			t.Error("the shard of the replica that went goes on")
		}
		shards[0].core.mu.Unlock()
		set.Place([16]byte{}, nil)
		get(1).wantRefused(kerr.NotCoordinator)
		if len(set.All()) != 0 || made != 2 {
			t.Errorf("shards %v, made %d", set.All(), made)
		}
	})
}
