//go:build ci

package broker

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/protocol"
)

// elect has a topic's two partitions without leaders, or makes this node lead them.
func (n *testNode) elect(topic string, leads bool) {
	for number := range int32(2) {
		r := n.replica(topic, number)
		r.setEpoch(1, leads)
		r.setFail(nil)
		if !leads {
			r.setFail(protocol.Errorf(kerr.NotLeaderForPartition, "nobody leads"))
		}
	}
	n.elects.Store(!leads)
	n.touch()
}

// inElection has the partitions of topic t elect leaders while f runs.
func inElection(t *testing.T, f func(t *testing.T, node *testNode, c *testClient)) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.topic("t", 2, nil)
		node.topic("other", 1, nil)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		node.elect("t", false)
		f(t, node, c)
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// Batches that come before this node is elected are appended, and in their order.
func TestProduceWaitsForAnElection(t *testing.T) {
	inElection(t, func(t *testing.T, node *testNode, c *testClient) {
		began := time.Now()
		time.AfterFunc(20*time.Millisecond, func() { node.elect("t", true) })
		for want := range int64(2) {
			req := produceRequest("t", 0, -1, testBatch(t, "a"))
			req.SetVersion(produceLeadersVersion)
			if p := producedPartition(t, c.receive(req, c.send(req))); p.ErrorCode != 0 || p.BaseOffset != want {
				t.Errorf("answered %v at offset %d; want %d", kerr.ErrorForCode(p.ErrorCode), p.BaseOffset, want)
			}
		}
		if took := time.Since(began); took != 20*time.Millisecond {
			t.Errorf("it took %v; want 20 ms", took)
		}
	})
}

// Offsets are looked up when the new leader serves. Where none comes, a request
// waits once for all of its partitions.
func TestOffsetsWaitForAnElection(t *testing.T) {
	list, end := kmsg.NewPtrListOffsetsRequest(), kmsg.NewPtrOffsetForLeaderEpochRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t"}}
	end.Topics = []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "t"}}
	for number := range int32(2) {
		list.Topics[0].Partitions = append(list.Topics[0].Partitions, kmsg.ListOffsetsRequestTopicPartition{Partition: number, Timestamp: latestTimestamp})
		end.Topics[0].Partitions = append(end.Topics[0].Partitions, kmsg.OffsetForLeaderEpochRequestTopicPartition{Partition: number, LeaderEpoch: 1})
	}
	inElection(t, func(t *testing.T, node *testNode, c *testClient) {
		for what, code := range map[string]func() int16{
			"ListOffsets": func() int16 { return ask[*kmsg.ListOffsetsResponse](c, 6, list).Topics[0].Partitions[1].ErrorCode },
			"OffsetForLeaderEpoch": func() int16 {
				return ask[*kmsg.OffsetForLeaderEpochResponse](c, 4, end).Topics[0].Partitions[1].ErrorCode
			},
		} {
			for elected, want := range map[time.Duration]int16{20 * time.Millisecond: 0, time.Minute: kerr.OffsetNotAvailable.Code} {
				node.elect("t", false)
				began := time.Now()
				timer := time.AfterFunc(elected, func() { node.elect("t", true) })
				got := code()
				if took := time.Since(began); got != want || took != min(elected, servingHold) {
					t.Errorf("%s, a leader after %v: answered %v after %v", what, elected, kerr.ErrorForCode(got), took)
				}
				timer.Stop()
			}
		}
	})
}

func TestProduceWaitsLongerForAnElectedLeader(t *testing.T) {
	inElection(t, func(t *testing.T, node *testNode, c *testClient) {
		node.elects.Store(false) // it is elected, and does not serve yet
		time.AfterFunc(4*servingHold, func() { node.elect("t", true) })
		req := produceRequest("t", 0, -1, testBatch(t, "a"))
		req.SetVersion(produceLeadersVersion)
		if p := producedPartition(t, c.receive(req, c.send(req))); p.ErrorCode != 0 {
			t.Errorf("the response is %v", kerr.ErrorForCode(p.ErrorCode))
		}
	})
}

// A batch that was refused is answered as soon as this node takes others.
func TestRefusedProduceIsNotHeldByItsLeader(t *testing.T) {
	inElection(t, func(t *testing.T, node *testNode, c *testClient) {
		began := time.Now()
		elected := servingHold + 20*time.Millisecond
		time.AfterFunc(elected, func() { node.elect("t", true) })
		req := produceRequest("t", 0, -1, testBatch(t, "a"))
		req.SetVersion(produceLeadersVersion)
		if p := producedPartition(t, c.receive(req, c.send(req))); p.ErrorCode != kerr.NotLeaderForPartition.Code {
			t.Errorf("answered %v", kerr.ErrorForCode(p.ErrorCode))
		}
		if took := time.Since(began); took != elected {
			t.Errorf("answered after %v; want %v", took, elected)
		}
	})
}

// A partition that stays without a leader holds a connection up once, and not what
// was done before.
func TestConnectionsWaitInVainOnce(t *testing.T) {
	inElection(t, func(t *testing.T, node *testNode, c *testClient) {
		began := time.Now()
		node.replica("other", 0).produce(t, "a")
		fetch := fetchRequest(12, node, "other", 0)
		all, id := c.encode(fetch)
		for range 5 {
			b, _ := c.encode(produceRequest("t", 0, -1, testBatch(t, "a")))
			all = append(all, b...)
		}
		b, last := c.encode(fetch)
		go func() { _, _ = c.nc.Write(append(all, b...)) }()
		c.receive(fetch, id)
		if took := time.Since(began); took != 0 {
			t.Errorf("what was done is answered after %v", took)
		}
		for range 5 {
			c.frame()
		}
		c.receive(fetch, last)
		if took := time.Since(began); took != servingHold {
			t.Errorf("the others are answered after %v; want %v", took, servingHold)
		}
	})
}
