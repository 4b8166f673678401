//go:build ci

package broker

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// payer is a producer of transactions.
type payer struct {
	*testClient
	id       string
	producer int64
	epoch    int16
}

// newPayer takes the transactional id over.
func newPayer(t *testing.T, s *Server, id string, timeout time.Duration) *payer {
	t.Helper()
	p := &payer{testClient: dial(t, s), id: id}
	findTransaction(t, p.testClient, id)
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.TransactionTimeoutMillis, req.ProducerID, req.ProducerEpoch = &id, int32(timeout.Milliseconds()), -1, -1
	resp := ask[*kmsg.InitProducerIDResponse](p.testClient, 5, req)
	wantCode(t, "InitProducerId", resp.ErrorCode, nil)
	p.producer, p.epoch = resp.ProducerID, resp.ProducerEpoch
	return p
}

// end ends the transaction. It does nothing to the epoch after an error.
func (p *payer) end(commit bool) int16 {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = p.id, p.producer, p.epoch, commit
	resp := ask[*kmsg.EndTxnResponse](p.testClient, 5, req)
	for resp.ErrorCode == kerr.ConcurrentTransactions.Code { // it is just being ended
		resp = ask[*kmsg.EndTxnResponse](p.testClient, 5, req)
	}
	if resp.ErrorCode == 0 {
		p.producer, p.epoch = resp.ProducerID, resp.ProducerEpoch
	}
	return resp.ErrorCode
}

// acceptIn accepts a record in the payer's transaction.
func (s *sharer) acceptIn(p *payer, offset int64) int16 {
	s.t.Helper()
	group := "workers"
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, &group, &s.member, s.epoch
	s.epoch++
	b := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: offset, LastOffset: offset, AcknowledgeTypes: []int8{queuewire.AcceptIn}}
	if p != nil {
		queuewire.In(&b.UnknownTags, p.id, p.producer, p.epoch)
	}
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{
		{AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{b}},
	}}}
	return s.ask(req).(*kmsg.ShareAcknowledgeResponse).Topics[0].Partitions[0].ErrorCode
}

// What is accepted in a transaction is finished when the transaction commits, and comes again if it
// is aborted, by its producer, by its time-out or by the next owner of the transactional id.
func TestAcceptInTransaction(t *testing.T) {
	t.Parallel() // it mostly waits
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x", "y")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	p := newPayer(t, s, "payments", time.Minute)
	if got := a.fetchSome(2); len(got) != 2 {
		t.Fatalf("a has %v", got)
	}
	wantCode(t, "no transaction", a.acceptIn(nil, 0), kerr.InvalidRequest)
	wantCode(t, "another's producer", a.acceptIn(&payer{id: p.id, producer: p.producer, epoch: p.epoch - 1}, 0), kerr.InvalidProducerEpoch)
	wantCode(t, "accept", a.acceptIn(p, 0), nil)
	wantCode(t, "accept again", a.acceptIn(p, 0), nil)
	if v := a.view(0); v.Locked != 2 || len(v.Runs) != 2 || v.Runs[0].Member != "transaction payments" || !v.Runs[0].Until.IsZero() {
		t.Errorf("who looks sees %+v", v)
	}
	wantCode(t, "commit", p.end(true), nil)
	eventually(t, "the first record is finished", func() bool { v := a.view(0); return len(v.Runs) == 1 && v.Runs[0].First == 1 })

	next := func(how string, deliveries int16) {
		t.Helper()
		eventually(t, how, func() bool { return maps.Equal(acquired(t, a.fetch(1)), map[int64]int16{1: deliveries}) })
	}
	wantCode(t, "accept", a.acceptIn(p, 1), nil)
	s.queues.Hub.Reset(share.Key{Group: "workers", Topic: topic.ID}) // the next leader knows it from the state
	if got := acquired(t, a.fetch(1)); len(got) > 0 {
		t.Errorf("a has %v of an open transaction", got)
	}
	wantCode(t, "abort", p.end(false), nil)
	next("after an abort the record comes again", 2)

	wantCode(t, "accept", a.acceptIn(p, 1), nil)
	q := newPayer(t, s, "payments", time.Second)
	next("after a new owner has come, the record comes again", 3)
	wantCode(t, "late commit", p.end(true), kerr.ProducerFenced)

	wantCode(t, "accept", a.acceptIn(q, 1), nil)
	must(t, a.nc.Close()) // that changes nothing
	a = &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
	next("after the time-out the record comes again", 4)
	wantCode(t, "late commit", q.end(true), kerr.ProducerFenced)
	a.fetch(0, accept(1, 1))
	if v := a.view(0); v.Locked+v.Ready != 0 {
		t.Errorf("what is left: %+v", v)
	}
}

// An acknowledgement that is stored after its transaction has ended does not count. Nobody else
// would ever release the record.
func TestAcceptedTooLate(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	p := newPayer(t, s, "payments", time.Minute)
	if got := a.fetchSome(1); len(got) != 1 {
		t.Fatalf("a has %v", got)
	}
	key := share.Key{Group: "workers", Topic: topic.ID}
	late := share.Acknowledgement{Verdicts: []share.Verdict{share.AckIn}, Options: share.Options{Transaction: share.Transaction{ID: p.id, Producer: p.producer, Epoch: p.epoch}}}
	wantCode(t, "abort", p.end(false), nil)
	stored := make(chan error, 1)
	s.queues.Hub.Find(key).Acknowledge("a", []share.Acknowledgement{late}, func(err error) { stored <- err })
	must(t, <-stored)
	if v := a.view(0); v.Locked != 1 {
		t.Fatalf("who looks sees %+v", v)
	}
	s.queues.Hub.Reset(key) // the node fails before it has asked the coordinator; the next one asks
	if got := a.fetchSome(1); !maps.Equal(got, map[int64]int16{0: 2}) {
		t.Errorf("a has %v", got)
	}
}

// Fetches do not take such acknowledgements, and the transactional id has a maximum length.
func TestAcceptInTransactionIsRefused(t *testing.T) {
	n := newTestNode(t)
	topic := n.topic("jobs", 1, nil)
	s := testServer(t, n, Config{})
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	p := newPayer(t, s, "payments", time.Minute)
	if got := a.fetchSome(1); len(got) != 1 {
		t.Fatalf("a has %v", got)
	}
	wantCode(t, "accept", a.acceptIn(p, 0), nil)
	in := accept(0, 0)
	in.AcknowledgeTypes = []int8{queuewire.AcceptIn}
	queuewire.In(&in.UnknownTags, p.id, p.producer, p.epoch)
	wantCode(t, "fetch", a.fetch(1, in).ErrorCode, kerr.InvalidRequest)
	a.epoch--
	wantCode(t, "long id", a.acceptIn(&payer{id: strings.Repeat("x", 256)}, 0), kerr.InvalidRequest)
}
