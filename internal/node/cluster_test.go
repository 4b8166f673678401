//go:build ci

package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
)

func TestClusterForms(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		_, err := adm.CreateTopic(t.Context(), 6, 3, nil, "made")
		must(t, err)
		c.eventually("all in sync", c.inSync)
		c.eventually("the metadata takes part in the nodes' elections", func() error {
			if id := c.node(1).Controller(); id < 0 || !c.node(id).Confirmed([16]byte{}, 0) {
				return fmt.Errorf("controller %d", id)
			}
			return nil
		})
		c.eventually("each node leads, with all replicas in sync", func() error {
			leaders := map[int32]int{}
			meta, err := adm.Metadata(t.Context(), "made")
			must(t, err)
			for _, p := range meta.Topics["made"].Partitions {
				leaders[p.Leader]++
				if len(p.Replicas) != 3 || len(p.ISR) != 3 || len(p.OfflineReplicas) != 0 {
					return fmt.Errorf("partition %+v", p)
				}
			}
			if len(leaders) != 3 || len(meta.Brokers) != 3 {
				return fmt.Errorf("leaders %v, brokers %v", leaders, meta.Brokers)
			}
			return nil
		})
		c.publish(c.client(), "made", 0, 1000)
		c.readAll("made", 1000)
		c.readAll("made", 1000, kgo.ConsumerGroup("g"))
	})
}

// The only node that votes on the metadata can leave: the others have them then.
func TestClusterOutlivesItsFirstNode(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 2)
		cl := c.client()
		voters := func() (list []int32) {
			q, err := c.node(2).Quorum(t.Context(), [16]byte{}, 0)
			must(t, err)
			for _, m := range q.Voters {
				list = append(list, m.Node)
			}
			return list
		}
		only := voters()
		if len(only) != 1 {
			t.Fatalf("voters %v, want one", only)
		}
		c.unregister(cl, only[0])
		c.stop(only[0])
		left := 3 - only[0]
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		_, err := c.node(left).Propose(ctx, &cluster.CreateTopic{Name: "after", ID: newTopicID(), Assignment: [][]int32{{left}}})
		must(t, err)
	})
}

// unregister takes a node out of the cluster.
func (c *testCluster) unregister(cl *kgo.Client, id int32) {
	c.t.Helper()
	req := kmsg.NewPtrUnregisterBrokerRequest()
	req.BrokerID = id
	c.eventually(fmt.Sprintf("node %d is removed", id), func() error {
		resp, err := req.RequestWith(c.t.Context(), cl)
		if err != nil {
			return err
		}
		if err = kerr.ErrorForCode(resp.ErrorCode); errors.Is(err, kerr.BrokerIDNotRegistered) {
			return nil // the node was asked before, and ended instead of answering
		}
		return err
	})
}

// awaitRemoved waits until a node that runs learns that it is none of the cluster any more, and
// returns how it is told.
func (c *testCluster) awaitRemoved(n *Node) error {
	select {
	case <-n.Membership().Done():
		return context.Cause(n.Membership())
	case <-time.After(patience):
		return nil
	}
}

// A node that is a cluster of its own does not go on beside the one that its
// seeds are of.
func TestClusterRefusesAnother(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		c.address(2)
		seeds := c.seeds
		c.seeds = []string{c.peers[2]}
		c.start(2)
		c.stop(2)
		c.seeds = append(seeds, c.peers[2])
		err := c.tryStart(t.Context(), 2)
		if err == nil {
			t.Fatal("it runs")
		}
		for _, id := range []string{c.node(1).ClusterID(), "check --seeds"} {
			if !strings.Contains(err.Error(), id) {
				t.Errorf("it says %q, without %q", err, id)
			}
		}
		c.seeds = []string{c.peers[2]}
		c.start(2)
		c.address(3)
		c.seeds = []string{c.kafka[1]}
		// It asks its seeds again until its time is over, and then names what it heard. A busy
		// machine may need a longer time for the first answer.
		for wait := 500 * time.Millisecond; ; wait *= 2 {
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			err := c.tryStart(ctx, 3)
			cancel()
			if err != nil && strings.Contains(err.Error(), "its --peer-listen?") {
				break
			}
			if err == nil || wait > 10*time.Second {
				t.Fatalf("with the address for clients as its seed: %v", err)
			}
		}
	})
}

// Of a topic that is deleted nothing is kept, though nodes stop their replicas one
// after the other, and others may be elected meanwhile and tell so.
func TestClusterForgetsLeaders(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		for range 5 {
			_, err := adm.CreateTopic(t.Context(), 20, 3, nil, "brief")
			must(t, err)
			c.eventually("all in sync", c.inSync)
			_, err = adm.DeleteTopic(t.Context(), "brief")
			must(t, err)
		}
		c.eventually("deleted topics are forgotten", func() error {
			for _, id := range c.running() {
				for group, l := range c.node(id).raft.Leaderships() {
					if c.node(id).Image().TopicByID(group.Topic) == nil {
						return fmt.Errorf("node %d keeps that node %d leads %v", id, l.Node, group)
					}
				}
			}
			return nil
		})
	})
}

// A planned restart of each node in turn, under load: nothing is lost or twice.
func TestClusterRollingRestart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		adm := kadm.NewClient(c.client())
		_, err := adm.CreateTopic(t.Context(), 6, 3, nil, "rolling")
		must(t, err)
		stop := make(chan struct{})
		sent := make(chan int)
		cl := c.client()
		go func() {
			n := 0
			defer func() { sent <- n }()
			for {
				select {
				case <-stop:
					return
				default:
				}
				c.publish(cl, "rolling", n, n+20)
				n += 20
			}
		}()
		for id := int32(1); id <= 3; id++ {
			c.eventually("all in sync", c.inSync)
			c.stop(id)
			c.start(id)
		}
		c.eventually("all in sync", c.inSync)
		close(stop)
		c.readAll("rolling", <-sent)
		c.eventually("leaders are where they should be", func() error {
			n := c.node(1)
			for t := range n.Image().Topics() {
				for number, p := range t.Partitions {
					if l := n.Leader(t.ID, int32(number)); l.Node != p.PreferredLeader() {
						return fmt.Errorf("%s-%d is led by %d, not %d", t.Name, number, l.Node, p.PreferredLeader())
					}
				}
			}
			return nil
		})
	})
}

// Two of three nodes are gone for good, and with them the majority of the
// metadata's voters and of each partition's replicas: the third goes on alone,
// on command, with what it has.
func TestClusterAfterItsMajorityIsLost(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newClusterOnDisk(t, 3)
		adm := kadm.NewClient(c.client())
		_, err := adm.CreateTopic(t.Context(), 2, 3, nil, "left")
		must(t, err)
		c.publish(c.client(), "left", 0, 200)
		c.eventually("all in sync", c.inSync)
		ids := c.node(3).Image().NextProducerID()
		c.stop(1)
		c.stop(2)
		c.stop(3)
		if m, err := LookAtMetadata(c.dirs[3], true); err != nil || m.NodeID != 3 || m.Index == 0 {
			t.Fatalf("metadata %+v: %v", m, err)
		}
		c.start(3)
		n := c.node(3)
		if next := n.Image().NextProducerID(); next < ids+leftOutIDs {
			t.Errorf("the next producer gets id %d after %d: another one may have it", next, ids)
		}
		topic := n.Image().Topic("left")
		for number := range topic.Partitions {
			c.eventually("partition is made of its survivor", func() error { return n.Force(t.Context(), topic.ID, int32(number)) })
		}
		c.eventually("all in sync", c.inSync)
		c.publish(c.client(), "left", 200, 300)
		c.readAll("left", 300)
		// What the others have is not of this partition any more.
		c.start(1)
		c.eventually("node 1 follows", func() error {
			if p := c.node(1).Image().Topic("left").Partitions[0]; len(p.Replicas) != 1 {
				return fmt.Errorf("replicas %v", p.Replicas)
			}
			return nil
		})
		c.readAll("left", 300)
	})
}

// Nodes that were given up together come back together, with a majority of the
// voters that they know of: they end, instead of being a second cluster.
func TestClusterOfThoseGivenUp(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newClusterOnDisk(t, 3)
		for id := int32(1); id <= 3; id++ {
			c.stop(id)
		}
		if _, err := LookAtMetadata(c.dirs[3], true); err != nil {
			t.Fatal(err)
		}
		c.start(3)
		for id := int32(1); id <= 2; id++ {
			_, err := c.node(3).Propose(t.Context(), &cluster.RemoveNode{ID: id, TimeMs: 1})
			must(t, err)
		}
		var wg sync.WaitGroup
		for id := int32(1); id <= 2; id++ {
			wg.Go(func() {
				err := c.tryStart(t.Context(), id)
				if err == nil {
					err = c.awaitRemoved(c.node(id))
				}
				if err == nil || !strings.Contains(err.Error(), "removed from the cluster") {
					t.Errorf("node %d goes on: %v", id, err)
				}
			})
		}
		wg.Wait()
	})
}

// The leader of a partition is the replica that is left: it leads no more, all
// nodes say so, and it can go on alone, on command.
func TestClusterLeaderWithoutItsMajority(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		req := kmsg.NewPtrCreateTopicsRequest()
		req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "pair", NumPartitions: -1, ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: []int32{1, 2}}}}}
		created, err := req.RequestWith(t.Context(), cl)
		must(t, errors.Join(err, kerr.ErrorForCode(created.Topics[0].ErrorCode)))
		c.publish(cl, "pair", 0, 100)
		c.eventually("all in sync", c.inSync)
		c.stop(2)
		adm := kadm.NewClient(cl)
		c.eventually("nobody leads", func() error {
			for _, id := range c.running() {
				if l := c.node(id).Leader(c.node(id).Image().Topic("pair").ID, 0); l.Node >= 0 {
					return fmt.Errorf("node %d says that node %d leads", id, l.Node)
				}
			}
			return nil
		})
		set := kadm.TopicsSet{}
		set.Add("pair", 0)
		elect := func(how kadm.ElectLeadersHow) error {
			t.Helper()
			results, err := adm.ElectLeaders(t.Context(), how, set)
			must(t, err)
			return results["pair"][0].Err
		}
		if err := elect(kadm.ElectPreferredReplica); !errors.Is(err, kerr.EligibleLeadersNotAvailable) {
			t.Errorf("preferred election: %v", err)
		}
		c.eventually("it goes on alone", func() error {
			err := elect(kadm.ElectLiveReplica)
			if errors.Is(err, kerr.ElectionNotNeeded) {
				return nil // the election before was answered too late
			}
			return err
		})
		c.eventually("all in sync", c.inSync)
		c.publish(cl, "pair", 100, 200)
		c.readAll("pair", 200)
	})
}

// Replicas move to a node that joined later, and the one they left is removed;
// it cannot come back.
func TestClusterGrowsAndShrinks(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		adm := kadm.NewClient(cl)
		_, err := adm.CreateTopic(t.Context(), 4, 3, nil, "moving")
		must(t, err)
		c.publish(cl, "moving", 0, 500)
		c.address(4)
		c.start(4)
		c.eventually("node 4 is there", func() error {
			if !c.node(1).Alive(4) {
				return errors.New("not yet")
			}
			return nil
		})
		var req kadm.AlterPartitionAssignmentsReq
		for _, topic := range []string{"moving", offsetsTopic} {
			if meta := c.node(1).Image().Topic(topic); meta != nil {
				for number := range meta.Partitions {
					req.Assign(topic, int32(number), []int32{4, 2, 3})
				}
			}
		}
		c.seems(4, 1000)
		c.eventually("node 4 knows that it is full", func() error {
			if left, _, err := c.node(1).Room(t.Context(), 4, nil); left != 0 {
				return fmt.Errorf("%d bytes are left, %w", left, err)
			}
			return nil
		})
		resp, err := adm.AlterPartitionAssignments(t.Context(), req)
		must(t, err)
		for _, p := range resp.Sorted() {
			if p.Topic == "moving" && p.Partition == 0 && (!errors.Is(p.Err, kerr.InvalidReplicaAssignment) || !strings.Contains(p.ErrMessage, "and has 0 B free for records")) {
				t.Errorf("%s-%d is moved to a disk without room: %v %s", p.Topic, p.Partition, p.Err, p.ErrMessage)
			}
		}
		c.seems(4, 1<<40)
		resp, err = adm.AlterPartitionAssignments(t.Context(), req)
		must(t, errors.Join(err, resp.Error()))
		c.publish(cl, "moving", 500, 1000)
		c.eventually("replicas have moved", c.inSync)
		c.readAll("moving", 1000)
		removed := c.node(1)
		c.unregister(cl, 1)
		if err := c.awaitRemoved(removed); err == nil || !strings.Contains(err.Error(), "removed from the cluster") {
			t.Errorf("a node that was removed hears: %v", err)
		}
		c.stop(1)
		if err := c.tryStart(t.Context(), 1); err == nil {
			t.Error("a node that was removed came back")
		} else {
			t.Log(err)
		}
		c.readAll("moving", 1000)
	})
}

// A topic that grows asks for its new replicas once it has them.
func TestClusterMinInsyncReplicasOfATopicThatGrows(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		adm := kadm.NewClient(cl)
		_, err := adm.CreateTopic(t.Context(), 1, 1, map[string]*string{"min.insync.replicas": kadm.StringPtr("3")}, "t")
		must(t, err)
		c.publish(cl, "t", 0, 10)
		var req kadm.AlterPartitionAssignmentsReq
		req.Assign("t", 0, []int32{1, 2, 3})
		resp, err := adm.AlterPartitionAssignments(t.Context(), req)
		must(t, errors.Join(err, resp.Error()))
		c.eventually("it has grown", c.inSync)
		c.publish(cl, "t", 10, 20)
		c.stop(3)
		once := c.client(kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
		c.eventually("writes are refused", func() error {
			if err := once.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}).FirstErr(); !errors.Is(err, kerr.NotEnoughReplicas) {
				return fmt.Errorf("answered with %w", err)
			}
			return nil
		})
	})
}

// The file with the others' addresses is written by whoever learns of a node.
// TestClusterWithoutRoom: a node whose disk is nearly full leaves what it leads to
// others. Where all are, producers are refused, and records can be deleted.
func TestClusterWithoutRoom(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
		adm := kadm.NewClient(cl)
		_, err := adm.CreateTopic(t.Context(), 6, 3, nil, "t")
		must(t, err)
		c.eventually("all in sync", c.inSync)
		const short, ample = 100 << 20, 1 << 40 // 64 MiB are kept, and as much for what is under way
		c.seems(1, short)
		c.publish(cl, "t", 0, 100)
		c.eventually("node 1 leads nothing", func() error {
			c.publish(cl, "t", 100, 106)
			for number := range int32(6) {
				if l := c.node(2).Leader(c.node(2).Image().Topic("t").ID, number); l.Node != 2 && l.Node != 3 {
					return fmt.Errorf("node %d leads partition %d", l.Node, number)
				}
			}
			return nil
		})
		c.seems(2, short)
		c.seems(3, short)
		once := c.client(kgo.DisableIdempotentWrite(), kgo.RecordRetries(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
		c.eventually("producers are refused", func() error {
			err := once.ProduceSync(t.Context(), &kgo.Record{Topic: "t", Value: []byte("x")}).FirstErr()
			if errors.Is(err, kerr.KafkaStorageError) {
				return nil
			}
			return fmt.Errorf("answered with %w", err)
		})
		c.eventually("records are deleted", func() error {
			ends, err := adm.ListEndOffsets(t.Context(), "t")
			if err = errors.Join(err, ends.Error()); err != nil {
				return err
			}
			deleted, err := adm.DeleteRecords(t.Context(), ends.Offsets())
			return errors.Join(err, deleted.Error())
		})
		for id := int32(1); id <= 3; id++ {
			c.seems(id, ample)
		}
		c.publish(cl, "t", 0, 10)
	})
}

func TestClusterRemembersItsNodes(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 1)
		n := c.node(1)
		var registering, writing sync.WaitGroup
		stop := make(chan struct{})
		for range 4 {
			writing.Go(func() {
				for {
					select {
					case <-stop:
						return
					default:
						n.setPeers()
					}
				}
			})
		}
		for id := int32(10); id < 50; id++ {
			registering.Go(func() {
				_, err := n.Propose(t.Context(), &cluster.RegisterNode{Node: cluster.Node{
					ID: id, Directory: [16]byte{byte(id)}, MinFeatureLevel: FeatureLevel, MaxFeatureLevel: FeatureLevel,
					Listeners: []cluster.Listener{{Name: kafkaListener, Host: "h", Port: 1}, {Name: PeerListener, Host: "127.0.0.1", Port: id}},
				}})
				if err != nil {
					t.Errorf("register node %d: %v", id, err)
				}
			})
		}
		registering.Wait()
		close(stop)
		writing.Wait()
		known, err := readCluster(n.opts.FS, n.opts.DataDir)
		must(t, err)
		if len(known.Peers) != 41 {
			t.Errorf("the file has %d nodes", len(known.Peers))
		}
		for _, line := range c.failed {
			t.Errorf("the node says: %s", line)
		}
	})
}

// Topics of one request are placed as if they came one by one, and exist once it is
// answered; all can go with one request, too.
func TestClusterCreatesManyTopicsAtOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		const count = 60
		create := kmsg.NewPtrCreateTopicsRequest()
		remove := kmsg.NewPtrDeleteTopicsRequest()
		create.TimeoutMillis, remove.TimeoutMillis = int32(patience.Milliseconds()), int32(patience.Milliseconds())
		for i := range count {
			topic := kmsg.NewCreateTopicsRequestTopic()
			topic.Topic, topic.NumPartitions, topic.ReplicationFactor = fmt.Sprintf("t%d", i), 1, 1
			create.Topics = append(create.Topics, topic)
			remove.Topics = append(remove.Topics, kmsg.DeleteTopicsRequestTopic{Topic: &topic.Topic})
		}
		made, err := create.RequestWith(t.Context(), cl)
		must(t, err)
		for _, topic := range made.Topics {
			if topic.ErrorCode != 0 || topic.TopicID == ([16]byte{}) || topic.NumPartitions != 1 {
				t.Errorf("created: %+v", topic)
			}
		}
		c.eventually("they are spread evenly", func() error {
			image := c.node(1).Image() // another node may have answered
			for _, id := range c.running() {
				if hosted := image.Node(id).Hosted(); hosted != count/3 {
					return fmt.Errorf("node %d has %d of %d partitions", id, hosted, count)
				}
			}
			return nil
		})
		removed, err := remove.RequestWith(t.Context(), cl)
		must(t, err)
		for _, topic := range removed.Topics {
			if topic.ErrorCode != 0 {
				t.Errorf("deleted: %+v", topic)
			}
		}
		c.eventually("no topic is left", func() error {
			for topic := range c.node(1).Image().Topics() {
				return fmt.Errorf("%s is there", topic.Name)
			}
			return nil
		})
	})
}

// A batch that a topic takes reaches its replicas, however large it is.
func TestClusterLargeBatch(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client(kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(64<<20))
		c.assigned(cl, "large", 1, 2, 3)
		limit := "67108864"
		_, err := kadm.NewClient(cl).AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: &limit}}, "large")
		must(t, err)
		soon, stop := context.WithTimeout(t.Context(), patience)
		defer stop()
		for _, size := range []int{20 << 20, 10} {
			must(t, cl.ProduceSync(soon, &kgo.Record{Topic: "large", Value: make([]byte, size)}).FirstErr())
		}
		c.eventually("all in sync", c.inSync)
	})
}
