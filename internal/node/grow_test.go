//go:build ci

package node

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/cluster/plan"
	"github.com/fanfold/fanfold/internal/wait"
)

// hasReplicas checks that all partitions of a topic have so many replicas, and that none moves.
func (c *testCluster) hasReplicas(topic string, want int) error {
	for number, p := range c.node(c.running()[0]).Image().Topic(topic).Partitions {
		if len(p.Replicas) != want || p.Target != nil {
			return fmt.Errorf("%s-%d has the replicas %v and the target %v, want %d replicas", topic, number, p.Replicas, p.Target, want)
		}
	}
	return nil
}

func (c *testCluster) join(id int32) {
	c.address(id)
	c.start(id)
}

func TestClusterIsWholeWhenItsNodesServe(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 0)
		for id := int32(1); id <= 3; id++ {
			c.address(id)
			c.seeds = append(c.seeds, c.peers[id])
		}
		var wg sync.WaitGroup
		began := time.Now()
		for id := range c.dirs {
			wg.Go(func() {
				c.start(id)
				if nodes := len(c.node(id).Image().Nodes()); nodes != 3 || time.Since(began) >= foundersWithin {
					t.Errorf("node %d serves after %s, and knows %d nodes", id, time.Since(began), nodes)
				}
			})
		}
		wg.Wait()
	})
}

func TestClusterCreatesThreeReplicasWhileANodeIsDown(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		c.eventually("all vote", func() error {
			if q, err := c.node(1).Quorum(t.Context(), [16]byte{}, 0); len(q.Voters) != 3 {
				return fmt.Errorf("voters %v, %w", q.Voters, err)
			}
			return nil
		})
		c.stop(3)
		delete(c.kafka, 3)
		cl := c.client(kgo.AllowAutoTopicCreation())
		c.kafka[3] = c.newAddress()
		c.eventually("the others know that", func() error {
			if c.node(1).Alive(3) || c.node(2).Alive(3) {
				return errors.New("not yet")
			}
			return nil
		})
		began := time.Now()
		_, err := kadm.NewClient(cl).CreateTopic(t.Context(), 6, -1, nil, "asked")
		must(t, err)
		c.publish(cl, "asked", 0, 100)
		c.publish(cl, "published", 0, 100)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the new topics took records after %s", took)
		}
		must(t, errors.Join(c.hasReplicas("asked", 3), c.hasReplicas("published", 3)))
		c.start(3)
		c.eventually("its replicas are filled", c.inSync)
		c.stop(1)
		c.readAll("asked", 100)
		c.readAll("published", 100)
	})
}

func TestInternalTopicsGrowWithTheCluster(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		cl := c.client(kgo.AllowAutoTopicCreation())
		adm := kadm.NewClient(cl)
		c.publish(cl, "own", 0, 10)
		must(t, adm.CommitAllOffsets(t.Context(), "g", kadm.Offsets{"own": {0: {Topic: "own", At: 7, LeaderEpoch: -1}}}))
		c.join(2)
		wait.For(t.Context(), 2*growPause)
		must(t, c.hasReplicas(OffsetsTopic, 1))
		c.join(3)
		c.eventually("it has grown", func() error { return c.hasReplicas(OffsetsTopic, 3) })
		must(t, c.hasReplicas("own", 1))
		c.stop(1)
		adm = kadm.NewClient(c.client()) // the first client knows only node 1
		c.eventually("the committed offset is there without the first node", func() error {
			offsets, err := adm.FetchOffsets(t.Context(), "g")
			if at := offsets["own"][0].At; at != 7 {
				return fmt.Errorf("it is %d, %w", at, err)
			}
			return nil
		})
		c.start(1)
		c.eventually("all in sync", c.inSync)

		// An operator prepares to remove node 1.
		var req kadm.AlterPartitionAssignmentsReq
		for number := range int32(4) {
			req.Assign(OffsetsTopic, number, []int32{2, 3})
		}
		resp, err := adm.AlterPartitionAssignments(t.Context(), req)
		must(t, errors.Join(err, resp.Error()))
		wait.For(t.Context(), 5*growPause)
		must(t, c.hasReplicas(OffsetsTopic, 2))
	})
}

// imageWith returns the metadata of six nodes with one internal partition.
func imageWith(t *testing.T, name string, replicas []int32, then ...cluster.Command) *cluster.Image {
	t.Helper()
	commands := []cluster.Command{&cluster.BootstrapCluster{ClusterID: newClusterID(), FeatureLevel: FeatureLevel, TimeMs: 1}}
	for id := int32(1); id <= 6; id++ {
		n := cluster.Node{ID: id, Directory: [16]byte{byte(id)}, MinFeatureLevel: LowestFeatureLevel, MaxFeatureLevel: FeatureLevel}
		commands = append(commands, &cluster.RegisterNode{Node: n})
	}
	commands = append(commands, &cluster.CreateTopic{Name: name, ID: cluster.TopicID{9}, Internal: true, Assignment: [][]int32{replicas}})
	m := cluster.NewMachine()
	for i, cmd := range append(commands, then...) {
		must(t, m.Apply(uint64(i+1), cluster.Encode(cmd)).Err)
	}
	return m.Image()
}

func moveTo(nodes ...int32) cluster.Command {
	return &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: cluster.TopicID{9}, Nodes: nodes}}}
}

func TestWhereInternalTopicsGrow(t *testing.T) {
	for name, tc := range map[string]struct {
		racks          string // a letter for each node
		down, draining []int32
		setting        string
		then           []cluster.Command
		want           []int32
	}{
		"into other racks":             {racks: "aabbcc", want: []int32{1, 3, 5}},
		"onto live nodes that stay":    {racks: "aabbcc", down: []int32{3}, draining: []int32{5}, want: []int32{1, 4, 6}},
		"in two racks":                 {racks: "aab", want: []int32{1, 3, 2}},
		"without a rack that leaves":   {racks: "aabc", down: []int32{4}, draining: []int32{4}, want: []int32{1, 3, 2}},
		"to the number of the setting": {racks: "abcdef", setting: "5", want: []int32{1, 2, 3, 4, 5}},
		"not with a setting of 1":      {racks: "abc", setting: "1"},
		"not with a setting of 2":      {racks: "abc", setting: "2"},
		"not while a rack is down":     {racks: "aabbcc", down: []int32{5, 6}},
		"not onto two live nodes":      {racks: "abc", down: []int32{3}},
		"not while one of three goes":  {racks: "abc", draining: []int32{3}},
		"not from a node that is down": {racks: "abcd", down: []int32{1}},
		"not from a node that goes":    {racks: "abcd", draining: []int32{1}},
		"not while it is moved":        {racks: "abc", then: []cluster.Command{moveTo(2)}},
	} {
		t.Run(name, func(t *testing.T) {
			var nodes []plan.Node
			for i, rack := range tc.racks {
				id := int32(i + 1)
				nodes = append(nodes, plan.Node{ID: id, Rack: string(rack), Dead: slices.Contains(tc.down, id), Draining: slices.Contains(tc.draining, id)})
			}
			for _, topic := range []string{OffsetsTopic, ShareStateTopic, ShareLimitsTopic, TransactionsTopic} {
				set := configs.BrokerConfig{Static: map[string]string{}}
				if tc.setting != "" {
					set.Static[replicasConfigs[topic]] = tc.setting
				}
				var g growth
				g.watch(imageWith(t, topic, []int32{1}, tc.then...))
				var got []int32
				for _, m := range g.moves(set, nodes) {
					got = m.To
				}
				if !slices.Equal(got, tc.want) {
					t.Errorf("%s grows to %v, want %v", topic, got, tc.want)
				}
			}
		})
	}
}

func TestWhatPausesGrowth(t *testing.T) {
	recovery := &cluster.ForceReplica{Topic: cluster.TopicID{9}, Survivor: cluster.Replica{Node: 1, Incarnation: 1}}
	newNode := &cluster.RegisterNode{Node: cluster.Node{ID: 7, Directory: [16]byte{7}, MinFeatureLevel: LowestFeatureLevel, MaxFeatureLevel: FeatureLevel}}
	for name, tc := range map[string]struct {
		replicas []int32
		steps    []cluster.Command
		paused   bool
	}{
		"fewer replicas":             {[]int32{1, 2, 3}, []cluster.Command{moveTo(1, 2)}, true},
		"a cancelled growth":         {[]int32{1}, []cluster.Command{moveTo(1, 2, 3), moveTo()}, true},
		"a move":                     {[]int32{1}, []cluster.Command{moveTo(2)}, false},
		"a recovery":                 {[]int32{1, 2, 3}, []cluster.Command{recovery}, false},
		"fewer, and then a new node": {[]int32{1, 2, 3}, []cluster.Command{moveTo(1, 2), newNode}, false},
	} {
		var g growth
		for done := range len(tc.steps) + 1 {
			g.watch(imageWith(t, OffsetsTopic, tc.replicas, tc.steps[:done]...))
		}
		if paused := !g.reduced[OffsetsTopic].IsZero(); paused != tc.paused {
			t.Errorf("after %s, growth is paused: %v", name, paused)
		}
	}
}

func TestGrowthGoesOnAfterItsPause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var g growth
		g.watch(imageWith(t, OffsetsTopic, []int32{1, 2, 3}))
		done := &cluster.ReassignmentDone{Topic: cluster.TopicID{9}, Target: []cluster.Replica{{Node: 1, Incarnation: 1}}}
		g.watch(imageWith(t, OffsetsTopic, []int32{1, 2, 3}, moveTo(1), done))
		nodes := []plan.Node{{ID: 1}, {ID: 2}, {ID: 3}}
		for want := range 2 {
			wait.For(t.Context(), operatorPause-time.Second)
			if moves := g.moves(configs.BrokerConfig{}, nodes); len(moves) != want {
				t.Errorf("the moves are %v, want %d", moves, want)
			}
		}
	})
}
