//go:build ci

package node

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/replication"
)

// awaitReplaced waits until a node's replica of partition 0 is another one than
// the first, and in sync.
func (c *testCluster) awaitReplaced(topic string, id int32) {
	c.t.Helper()
	c.eventually("the replica is another one, and in sync", func() error {
		meta := c.node(id).Image().Topic(topic)
		if r, here := meta.Partitions[0].On(id); !here || r.Incarnation == 1 {
			return fmt.Errorf("it is %+v", r)
		}
		return c.inSync()
	})
}

// A replica that finds damage in its log is filled anew from the others, whether
// it finds it at its start or while it leads or follows.
func TestClusterReplacesADamagedReplica(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		cl := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		for _, topic := range []string{"at-start", "follows", "leads"} {
			_, err := adm.CreateTopic(t.Context(), 1, 3, nil, topic)
			must(t, err)
			c.publish(cl, topic, 0, 100)
			c.awaitEverywhere(topic, 100)
		}

		c.stop(2)
		c.flip("at-start", 2)
		c.start(2)
		c.awaitReplaced("at-start", 2)
		c.readAll("at-start", 100, kgo.Rack("r2"))

		for topic, leads := range map[string]bool{"follows": false, "leads": true} {
			id := c.awaitPreferred(topic)
			if !leads {
				id = 1 + id%3
			}
			c.flip(topic, id)
			c.scrub(topic, id)
			c.awaitReplaced(topic, id)
			c.publish(cl, topic, 100, 200)
			c.readAll(topic, 200, kgo.Rack(fmt.Sprintf("r%d", id)))
		}
	})
}

// A consumer that reads from the follower in its rack returns to the leader when that follower falls out of sync.
func TestConsumerLeavesAFollowerWithAFullDisk(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		var full atomic.Int32 // the node whose disk is full
		disks := map[int32]diskFault{}
		for id := int32(1); id <= 3; id++ {
			disks[id] = func(op crashfs.Op) error {
				if full.Load() == id && op.Kind == crashfs.OpWrite {
					return syscall.ENOSPC
				}
				return nil
			}
		}
		c := newMachine().cluster(t, 3, disks)
		producer := c.client()
		_, err := kadm.NewClient(producer).CreateTopic(t.Context(), 1, 3, nil, "near")
		must(t, err)
		c.publish(producer, "near", 0, 10)
		c.awaitEverywhere("near", 10)
		follower := 1 + c.awaitPreferred("near")%3
		consumer := c.client(kgo.Rack(fmt.Sprintf("r%d", follower)), kgo.ConsumeTopics("near"))
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		read := 0
		readUpTo := func(count int) {
			for read < count && ctx.Err() == nil {
				read += consumer.PollFetches(ctx).NumRecords()
			}
			if read != count {
				t.Fatalf("read %d of %d records", read, count)
			}
		}
		readUpTo(10)
		full.Store(follower)
		c.publish(producer, "near", 10, 20)
		readUpTo(20)
		full.Store(0)
	})
}

// Damage at the end of a journal looks like an entry that was never written whole, and is cut. The
// replica then lacks an entry before its batches, and finds out when the leader sends more.
func TestClusterReplacesAReplicaThatLacksAnEntry(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		_, err := kadm.NewClient(c.client()).CreateTopic(t.Context(), 1, 3, nil, "gap")
		must(t, err)
		cl := c.client()
		c.publish(cl, "gap", 0, 100)
		c.awaitEverywhere("gap", 100)
		id := 1 + c.awaitPreferred("gap")%3 // a follower
		c.stop(id)
		dir := c.partitionDir("gap", id)
		c.flipIn(filepath.Join(dir, "journal"), -1)
		must(t, c.fs.Remove(filepath.Join(dir, "mark")))
		c.start(id)
		c.publish(cl, "gap", 100, 200)
		c.awaitReplaced("gap", id)
		c.readAll("gap", 200, kgo.Rack(fmt.Sprintf("r%d", id)))
	})
}

// A sector that cannot be read is damage too, but not a disk that is away as a whole.
func TestClusterReplacesAnUnreadableReplica(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		const sector = 32 << 10 // within the first batch
		var unreadable, away atomic.Bool
		disk := func(op crashfs.Op) error {
			reads := op.Kind == crashfs.OpRead && strings.HasSuffix(op.Path, "/0/00000000000000000000.log") && op.Off <= sector && op.Off+int64(op.Len) > sector
			if reads && unreadable.Load() || op.Kind == crashfs.OpWrite && strings.HasSuffix(op.Path, "/probe.tmp") && away.Load() {
				return syscall.EIO
			}
			return nil
		}
		c := newMachine().cluster(t, 3, map[int32]diskFault{2: disk})
		cl := c.client(kgo.ProducerBatchCompression(kgo.NoCompression()))
		_, err := kadm.NewClient(cl).CreateTopic(t.Context(), 1, 3, nil, "unreadable")
		must(t, err)
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "unreadable", Value: make([]byte, 2*sector)}).FirstErr())
		c.publish(cl, "unreadable", 0, 100)
		c.awaitEverywhere("unreadable", 101)
		unreadable.Store(true)
		away.Store(true)
		n := c.node(2)
		r := n.replica(replication.GroupID{Topic: n.Image().Topic("unreadable").ID})
		n.scrub(t.Context(), r, 1<<40)
		if err := r.lost(); err != nil {
			t.Errorf("a disk that is away is called damaged: %v", err)
		}
		away.Store(false)
		c.scrub("unreadable", 2)
		c.awaitReplaced("unreadable", 2)
	})
}

// Without a majority elsewhere, a damaged replica stays as it is: what is intact
// of it might be all that there is.
func TestClusterKeepsADamagedReplicaThatIsNeeded(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		_, err := adm.CreateTopic(t.Context(), 1, 2, nil, "two")
		must(t, err)
		cl := c.client()
		c.publish(cl, "two", 0, 100)
		c.awaitEverywhere("two", 100)
		meta := c.node(1).Image().Topic("two")
		id := meta.Partitions[0].Replicas[1].Node
		c.flip("two", id)
		c.scrub("two", id)
		n := c.node(id)
		for range 3 {
			n.eachLost(func(r *localReplica, why error) { n.replaceLost(t.Context(), r, why) })
		}
		if r, _ := n.Image().Topic("two").Partitions[0].On(id); r.Incarnation != 1 {
			t.Errorf("the replica is %+v", r)
		}
	})
}

// A damaged replica is kept while another one that its leader still counts on has
// lost its files: both would be gone, and no majority left.
func TestClusterKeepsADamagedReplicaWhileAnotherIsLost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		id := newTopicID()
		_, err := c.node(1).Propose(t.Context(), &cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1, 2, 3}}})
		must(t, err)
		cl := c.client()
		c.publish(cl, "t", 0, 100)
		c.awaitEverywhere("t", 100)
		c.awaitPreferred("t")

		c.stop(2)
		c.flip("t", 3)
		c.scrub("t", 3)
		must(t, c.fs.RemoveAll(filepath.Join(c.dirs[2], "topics", fmt.Sprintf("%x", id[:]), "0")))
		c.start(2)
		c.awaitReplaced("t", 2)
		c.awaitReplaced("t", 3)
		c.publish(cl, "t", 100, 200)
		c.readAll("t", 200)
	})
}

// A damaged leader whose replica moves away cannot fill the new one: another has to lead.
func TestClusterMovesADamagedLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 4)
		cl := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		c.assigned(cl, "t", 1, 2, 3)
		c.publish(cl, "t", 0, 100)
		c.awaitEverywhere("t", 100)
		id := c.node(1).Image().Topic("t").ID
		c.awaitPreferred("t")
		c.flip("t", 1)
		_, err := c.node(1).Propose(t.Context(), &cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: id, Nodes: []int32{4, 2, 3}}}})
		must(t, err)
		c.awaitEverywhere("t", 100)
		c.readAll("t", 100)
	})
}

// awaitPreferred waits until partition 0 is led by the node that is to lead it, and returns that
// one. Before, leadership may still move.
func (c *testCluster) awaitPreferred(topic string) (leader int32) {
	c.t.Helper()
	n := c.node(1)
	meta := n.Image().Topic(topic)
	leader = meta.Partitions[0].PreferredLeader()
	c.eventually(fmt.Sprintf("node %d leads", leader), func() error {
		if l := n.Leader(meta.ID, 0).Node; l != leader {
			return fmt.Errorf("node %d does", l)
		}
		return nil
	})
	return leader
}

// awaitEverywhere waits until all replicas of partition 0 have synced so many records. The scrubber
// reads no others.
func (c *testCluster) awaitEverywhere(topic string, records int64) {
	c.t.Helper()
	c.eventually("all replicas have all", func() error {
		for _, id := range c.running() {
			n := c.node(id)
			meta := n.Image().Topic(topic)
			if meta == nil {
				return fmt.Errorf("node %d does not know the topic", id)
			}
			if _, here := meta.Partitions[0].On(id); !here {
				continue
			}
			r := n.replica(replication.GroupID{Topic: meta.ID})
			if r == nil || r.part.Log() == nil {
				return fmt.Errorf("node %d has no log", id)
			}
			if _, synced := r.part.Log().Durable(); synced != records {
				return fmt.Errorf("node %d has synced %d", id, synced)
			}
		}
		return c.inSync()
	})
}

// flip flips a bit in the log of a node's replica of partition 0.
func (c *testCluster) flip(topic string, id int32) {
	c.t.Helper()
	c.flipIn(filepath.Join(c.partitionDir(topic, id), "00000000000000000000.log"), 100)
}

// partitionDir is where a node has partition 0 of a topic.
func (c *testCluster) partitionDir(topic string, id int32) string {
	c.mu.Lock()
	image := c.nodes[c.anyLocked()].node.Image()
	c.mu.Unlock()
	topicID := image.Topic(topic).ID
	return filepath.Join(c.dirs[id], "topics", fmt.Sprintf("%x", topicID[:]), "0")
}

// flipIn flips a bit of a file, counted from its end if the position is below zero.
func (c *testCluster) flipIn(path string, at int64) {
	c.t.Helper()
	f, err := c.fs.OpenReadWrite(path)
	must(c.t, err)
	defer f.Close()
	if at < 0 {
		size, err := f.Size()
		must(c.t, err)
		at += size
	}
	var one [1]byte
	_, err = f.ReadAt(one[:], at)
	must(c.t, err)
	one[0] ^= 4
	_, err = f.WriteAt(one[:], at)
	must(c.t, err)
}

// anyLocked is a node that runs; the caller holds mu.
func (c *testCluster) anyLocked() int32 {
	for id := range c.nodes {
		return id
	}
	return 0
}

// scrub has a node read its replica of partition 0.
func (c *testCluster) scrub(topic string, id int32) {
	c.t.Helper()
	n := c.node(id)
	ctx, cancel := context.WithTimeout(c.t.Context(), patience)
	defer cancel()
	r := n.replicas.get(n.Image().Topic(topic).ID).replicas[0]
	n.scrub(ctx, r, 1<<40)
	if r.damaged.Load() == nil {
		c.t.Errorf("the damage of %s on node %d was not found", topic, id)
	}
}

// A replica that is filled anew finds the damage that its leader has not seen
// yet: another leads then, and the damaged one is filled from that.
func TestClusterFindsDamageWhenAReplicaIsFilled(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		cl := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
		_, err := adm.CreateTopic(t.Context(), 1, 3, nil, "filled")
		must(t, err)
		c.publish(cl, "filled", 0, 100)
		c.awaitEverywhere("filled", 100)
		leader := c.awaitPreferred("filled")
		empty := 1 + leader%3

		c.stop(empty)
		must(t, c.fs.RemoveAll(c.partitionDir("filled", empty)))
		c.flip("filled", leader)
		c.start(empty)
		c.awaitReplaced("filled", empty)
		c.awaitReplaced("filled", leader)
		c.publish(cl, "filled", 100, 200)
		for id := range c.dirs {
			c.readAll("filled", 200, kgo.Rack(fmt.Sprintf("r%d", id)))
		}
	})
}
