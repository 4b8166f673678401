//go:build ci

package broker

import (
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/coordinators"
)

// findTransaction finds the coordinator of a transactional id, which creates its topic.
func findTransaction(t *testing.T, c *testClient, id string) {
	t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorType, req.CoordinatorKeys = 4, transactionCoordinator, []string{id}
	resp := c.ask(req).(*kmsg.FindCoordinatorResponse)
	if one := resp.Coordinators[0]; one.ErrorCode != 0 || one.NodeID != 1 {
		t.Fatalf("coordinator of %s: %+v", id, one)
	}
}

// Clients name no partition of an internal topic, and no group without a name. Both are refused
// before the transaction is looked at.
func TestTransactionsRefuseInternalTopics(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	c := dial(t, testServer(t, node, Config{}))
	findTransaction(t, c, "payments")
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.TransactionalID = "payments"
	add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{0}}, {Topic: coordinators.TransactionsTopic, Partitions: []int32{0}}}
	added := ask[*kmsg.AddPartitionsToTxnResponse](c, 3, add)
	wantCode(t, "a topic beside an internal one", added.Topics[0].Partitions[0].ErrorCode, kerr.OperationNotAttempted)
	wantCode(t, "an internal topic", added.Topics[1].Partitions[0].ErrorCode, kerr.TopicAuthorizationFailed)

	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.TransactionalID = "payments"
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{}}}}
	committed := ask[*kmsg.TxnOffsetCommitResponse](c, 5, commit)
	wantCode(t, "no group", committed.Topics[0].Partitions[0].ErrorCode, kerr.InvalidGroupID)
}

// markedNode has a replica of topic "t" that takes markers, unless it is away.
type markedNode struct {
	*testNode
	replica *soloReplica
	away    atomic.Bool
}

func (n *markedNode) Replica(topic [16]byte, number int32) (Replica, error) {
	switch {
	case n.Image().Topic("t").ID != topic:
		return n.testNode.Replica(topic, number)
	case n.away.Load():
		return nil, kerr.NotLeaderForPartition
	}
	return n.replica, nil
}

// A producer that begins its next transaction while the markers of the last one are missing gets
// its answer when they are there. Clients that are refused wait much longer.
func TestNextTransactionWaitsForMarkers(t *testing.T) {
	codes := map[string]func(kmsg.Response) int16{
		"AddPartitionsToTxn": func(r kmsg.Response) int16 {
			return r.(*kmsg.AddPartitionsToTxnResponse).Topics[0].Partitions[0].ErrorCode
		},
		"AddOffsetsToTxn": func(r kmsg.Response) int16 { return r.(*kmsg.AddOffsetsToTxnResponse).ErrorCode },
		"TxnOffsetCommit": func(r kmsg.Response) int16 {
			return r.(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
		},
	}
	for name, code := range codes {
		t.Run(name, func(t *testing.T) {
			node := &markedNode{testNode: newTestNode(t), replica: newSoloReplica(t)}
			node.topic("t", 1, nil)
			s := pipeServer(t, node, Config{})
			t.Cleanup(func() { closeServer(t, s, node.testNode) })
			c := dialPipe(t, s)
			findTransaction(t, c, "payments")
			find := kmsg.NewPtrFindCoordinatorRequest()
			find.CoordinatorKey = "g"
			wantCode(t, "FindCoordinator", ask[*kmsg.FindCoordinatorResponse](c, 3, find).ErrorCode, nil)
			init := kmsg.NewPtrInitProducerIDRequest()
			init.TransactionalID, init.TransactionTimeoutMillis = ptr("payments"), 60_000
			producer := ask[*kmsg.InitProducerIDResponse](c, 4, init)
			requests := requestsIn(producer.ProducerID, producer.ProducerEpoch)
			wantCode(t, "the first partition", codes["AddPartitionsToTxn"](c.ask(requests["AddPartitionsToTxn"])), nil)
			node.away.Store(true)
			end := kmsg.NewPtrEndTxnRequest()
			end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = "payments", producer.ProducerID, producer.ProducerEpoch, true
			wantCode(t, "EndTxn", ask[*kmsg.EndTxnResponse](c, 3, end).ErrorCode, nil)

			id := c.send(requests[name])
			if c.hasAnswer() {
				t.Fatal("it is answered before the marker is written")
			}
			node.away.Store(false)
			wantCode(t, name, code(c.receive(requests[name], id)), nil)
		})
	}
}

// requestsIn are requests that begin a transaction of "payments".
func requestsIn(producer int64, epoch int16) map[string]kmsg.Request {
	add := kmsg.NewPtrAddPartitionsToTxnRequest()
	add.Version, add.TransactionalID, add.ProducerID, add.ProducerEpoch = 3, "payments", producer, epoch
	add.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{0}}}
	offsets := kmsg.NewPtrAddOffsetsToTxnRequest()
	offsets.Version, offsets.TransactionalID, offsets.ProducerID, offsets.ProducerEpoch, offsets.Group = 3, "payments", producer, epoch, "g"
	commit := kmsg.NewPtrTxnOffsetCommitRequest()
	commit.Version, commit.TransactionalID, commit.ProducerID, commit.ProducerEpoch, commit.Group, commit.Generation = 5, "payments", producer, epoch, "g", -1
	commit.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1}}}}
	return map[string]kmsg.Request{"AddPartitionsToTxn": add, "AddOffsetsToTxn": offsets, "TxnOffsetCommit": commit}
}

// A node that was replaced as the coordinator without knowing has not heard of the newest transaction.
// If it refused the commit, the producer would end for good.
func TestOutdatedCoordinatorRefusesNoCommit(t *testing.T) {
	node := newTestNode(t)
	c := dial(t, testServer(t, node, Config{}))
	findTransaction(t, c, "payments")
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = ptr("payments"), 60_000
	producer := ask[*kmsg.InitProducerIDResponse](c, 4, init)
	end := kmsg.NewPtrEndTxnRequest()
	end.TransactionalID, end.ProducerID, end.ProducerEpoch, end.Commit = "payments", producer.ProducerID, producer.ProducerEpoch, true
	node.unsure.Store(true)
	wantCode(t, "another node may lead", ask[*kmsg.EndTxnResponse](c, 3, end).ErrorCode, kerr.CoordinatorLoadInProgress)
	node.unsure.Store(false)
	wantCode(t, "this node leads", ask[*kmsg.EndTxnResponse](c, 3, end).ErrorCode, kerr.InvalidTxnState)
}
