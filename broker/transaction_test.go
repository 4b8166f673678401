//go:build ci

package broker

import (
	"context"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/transaction"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// soloReplica is a real partition that leads alone: what it proposes is committed at once.
type soloReplica struct {
	*partition.Partition
	log     *log.Log
	entries chan soloEntry
	index   uint64
}

type soloEntry struct {
	kind    log.Kind
	data    []byte
	request any
}

func newSoloReplica(t testing.TB) *soloReplica {
	t.Helper()
	l, err := log.Open(t.Context(), "/solo", log.Config{FS: crashfs.NewMem(crashfs.MemOptions{})})
	must(t, err)
	r := &soloReplica{log: l, entries: make(chan soloEntry, 1000)}
	r.Partition = partition.New("1-1", partition.Config{
		MaxMessageBytes: 1 << 20, TimestampBeforeMaxMillis: math.MaxInt64, TimestampAfterMaxMillis: math.MaxInt64,
		MinInsyncReplicas: 1, RetentionMillis: -1, RetentionBytes: -1, ProducerExpiration: time.Hour,
	}, time.Now, nil)
	r.Attach(l)
	_, err = r.Restore(nil)
	must(t, err)
	r.Bind(r)
	kind, identity := r.LeaderStart()
	var run sync.WaitGroup
	run.Go(r.run)
	t.Cleanup(func() {
		close(r.entries)
		run.Wait()
		must(t, l.Close())
	})
	must(t, r.Propose(kind, identity, 1, r))
	eventually(t, "the replica leads", r.Serving)
	return r
}

func (r *soloReplica) run() {
	for e := range r.entries {
		r.index++
		info := log.EntryInfo{Index: r.index, Term: 1, Kind: e.kind, OffsetAt: r.log.EndOffset()}
		if err := r.log.AppendLeader([]log.Entry{{Index: r.index, Term: 1, Kind: e.kind, Data: e.data}}); err != nil {
			panic(err)
		}
		if e.kind != log.KindBatch {
			info.Data = e.data
		} else if info.Header, _ = record.ParseHeader(e.data); info.Header.IsControl() {
			info.Data = e.data[record.HeaderBytes:]
		}
		r.Stored(info, e.request)
		r.Apply(info, e.request)
		r.Applied()
	}
}

func (r *soloReplica) Propose(kind log.Kind, data []byte, _ uint64, request any) error {
	r.entries <- soloEntry{kind, data, request}
	return nil
}

func (r *soloReplica) DropBefore(int64)                    {}
func (r *soloReplica) Settle(context.Context, int64) error { return nil }
func (r *soloReplica) CheckLog()                           {}

// soloNode has one soloReplica for all partitions of its topics.
type soloNode struct {
	*testNode
	replica *soloReplica
}

func (n *soloNode) Replica(topic [16]byte, number int32) (Replica, error) {
	if _, err := n.testNode.Replica(topic, number); err != nil {
		return nil, err
	}
	return n.replica, nil
}

// coordinatorStub answers what partitions ask about transactions.
type coordinatorStub struct {
	mu     sync.Mutex
	answer error
	hold   chan struct{} // closed when it may answer; nil: at once
	asked  []string
	joined []int // of each question, how many partitions it was about
}

func (c *coordinatorStub) Verify(ctx context.Context, id string, _ transaction.Producer, of []transaction.Partition, add bool) error {
	c.mu.Lock()
	hold, answer := c.hold, c.answer
	if add {
		id += "+"
	}
	c.asked, c.joined = append(c.asked, id+" "+of[0].Topic), append(c.joined, len(of))
	c.mu.Unlock()
	if hold != nil {
		select {
		case <-hold:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return answer
}

func (c *coordinatorStub) questions() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.asked)
}

// transactionalServer serves a topic "t" whose transactions c coordinates.
func transactionalServer(t *testing.T, c *coordinatorStub) (*Server, *soloNode) {
	t.Helper()
	node := &soloNode{testNode: newTestNode(t), replica: newSoloReplica(t)}
	node.topic("t", 1, nil)
	s := newServer(Config{}.withDefaults())
	s.verifier = c
	s.Serve(node)
	t.Cleanup(func() { closeServer(t, s, node.testNode) })
	return s, node
}

// transactional is a request of a producer with a transactional id, for partition 0 of "t".
func transactional(t *testing.T, version int16, producer int64, epoch int16, sequence int32, value string) *kmsg.ProduceRequest {
	t.Helper()
	b, err := record.NewBuilder(record.None, 0)
	must(t, err)
	b.SetProducer(producer, epoch, sequence)
	b.SetTransactional()
	b.Append(1_700_000_000_000, nil, []byte(value), nil)
	raw, err := b.Build(nil)
	must(t, err)
	req := produceRequest("t", 0, -1, raw)
	req.SetVersion(version)
	req.TransactionID = kmsg.StringPtr("orders")
	return req
}

// A partition that its transaction does not have takes nothing, and says so in the words that
// the client's version knows.
func TestProduceToPartitionThatIsNotInTheTransaction(t *testing.T) {
	t.Parallel() // it mostly waits
	c := &coordinatorStub{}
	s, node := transactionalServer(t, c)
	client := dialPipe(t, s)
	for _, tt := range []struct {
		version      int16
		answer, want *kerr.Error
	}{
		{9, kerr.TransactionAbortable, kerr.InvalidTxnState},
		{11, kerr.TransactionAbortable, kerr.TransactionAbortable},
		{12, kerr.ProducerFenced, kerr.InvalidProducerEpoch},
		{12, kerr.InvalidProducerIDMapping, kerr.InvalidProducerIDMapping},
		{11, kerr.ConcurrentTransactions, kerr.NotEnoughReplicas},
		{12, kerr.ConcurrentTransactions, kerr.ConcurrentTransactions},
		{12, kerr.NotCoordinator, kerr.NotEnoughReplicas},
	} {
		c.mu.Lock()
		c.answer = tt.answer
		c.mu.Unlock()
		req := transactional(t, tt.version, 7, 0, 0, "x")
		p := producedPartition(t, client.receive(req, client.send(req)))
		if err := kerr.TypedErrorForCode(p.ErrorCode); err != tt.want {
			t.Errorf("version %d, the coordinator says %v: answered with %v, want %v", tt.version, tt.answer, err, tt.want)
		}
	}
	if end := node.replica.EndOffset(); end != 0 {
		t.Errorf("%d records are in the log", end)
	}
	if asked := c.questions(); asked[0] != "orders t" || asked[2] != "orders+ t" || len(asked) < 9 {
		t.Errorf("asked %q", asked)
	}
	req := transactional(t, 9, 7, 0, 0, "x")
	req.TransactionID = nil
	if p := producedPartition(t, client.receive(req, client.send(req))); p.ErrorCode != kerr.InvalidTxnState.Code {
		t.Errorf("without a transactional id: %+v", p)
	}
}

// shelf has a soloReplica for each partition.
type shelf struct {
	*testNode
	replicas []*soloReplica
}

func (n *shelf) Replica(_ [16]byte, number int32) (Replica, error) { return n.replicas[number], nil }

// All partitions of a request join a transaction with one question. Clients of older versions have
// added them before, and are told about each.
func TestPartitionsJoinTogether(t *testing.T) {
	c := &coordinatorStub{}
	node := &shelf{testNode: newTestNode(t), replicas: []*soloReplica{newSoloReplica(t), newSoloReplica(t), newSoloReplica(t)}}
	node.topic("t", 3, nil)
	s := newServer(Config{}.withDefaults())
	s.verifier = c
	s.Serve(node)
	t.Cleanup(func() { closeServer(t, s, node.testNode) })
	client := dialPipe(t, s)
	for version, want := range map[int16][]int{12: {3}, 11: {1, 1, 1}} {
		c.joined = nil
		req := transactional(t, version, int64(version), 0, 0, "x")
		for i := range int32(2) {
			p := req.Topics[0].Partitions[0]
			p.Partition = i + 1
			req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
		}
		resp := client.receive(req, client.send(req)).(*kmsg.ProduceResponse)
		for _, p := range resp.Topics[0].Partitions {
			wantCode(t, "produce", p.ErrorCode, nil)
		}
		if !slices.Equal(c.joined, want) {
			t.Errorf("version %d: questions about %v partitions, want %v", version, c.joined, want)
		}
	}
}

// While the coordinator is asked, the connection's other requests go on, and so do other
// producers.
func TestVerificationHoldsUpNobodyElse(t *testing.T) {
	c := &coordinatorStub{hold: make(chan struct{})}
	s, node := transactionalServer(t, c)
	client := dialPipe(t, s)
	var requests []kmsg.Request
	var ids []int32
	for i := range int32(3) {
		requests = append(requests, transactional(t, 12, 7, 0, i, "waits"))
	}
	requests = append(requests, produceRequest("t", 0, -1, testBatch(t, "goes on")))
	for _, req := range requests {
		ids = append(ids, client.send(req))
	}
	eventually(t, "the plain record is written", func() bool { return node.replica.HighWatermark() == 1 })
	if asked := c.questions(); len(asked) != 1 {
		t.Errorf("asked %q", asked)
	}
	close(c.hold)
	for i, want := range []int64{1, 2, 3, 0} {
		if p := producedPartition(t, client.receive(requests[i], ids[i])); p.ErrorCode != 0 || p.BaseOffset != want {
			t.Errorf("request %d: %+v, want offset %d", i, p, want)
		}
	}
}

// Readers of committed records wait for the marker, and are told what was aborted.
func TestFetchOfCommittedRecords(t *testing.T) {
	s, node := transactionalServer(t, &coordinatorStub{})
	writer, reader := dialPipe(t, s), dialPipe(t, s)
	fetch := fetchRequest(12, node.testNode, "t", 0)
	fetch.IsolationLevel, fetch.MaxWaitMillis = partition.ReadCommitted, 20_000
	id := reader.send(fetch)
	eventually(t, "the fetch waits", func() bool { return s.watched.Load() == 1 })
	for _, req := range []kmsg.Request{
		transactional(t, 12, 7, 0, 0, "aborted"), transactional(t, 12, 8, 0, 0, "committed"), produceRequest("t", 0, -1, testBatch(t, "plain")),
	} {
		if p := producedPartition(t, writer.receive(req, writer.send(req))); p.ErrorCode != 0 {
			t.Fatalf("%+v", p)
		}
	}
	list := kmsg.NewPtrListOffsetsRequest()
	list.SetVersion(7)
	list.IsolationLevel = partition.ReadCommitted
	latest := func(timestamp int64) int64 {
		t.Helper()
		list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: timestamp}}}}
		return ask[*kmsg.ListOffsetsResponse](writer, 7, list).Topics[0].Partitions[0].Offset
	}
	if end, found := latest(-1), latest(1); end != 0 || found != -1 {
		t.Errorf("the end is at %d, and a record was found at %d", end, found)
	}
	mark := func(producer int64, commit bool) {
		t.Helper()
		must(t, s.transactions.WriteMarker(t.Context(), coordinators.Marker{Topic: "t", ProducerID: producer, ProducerEpoch: 1, Commit: commit, Version: 2}))
	}
	mark(8, true)
	if reader.hasAnswer() {
		t.Fatal("the fetch was answered while the older transaction is open")
	}
	mark(7, false)
	p := fetchedPartition(t, reader.receive(fetch, id))
	if len(p.AbortedTransactions) != 1 || p.AbortedTransactions[0].ProducerID != 7 || p.AbortedTransactions[0].FirstOffset != 0 ||
		p.LastStableOffset != 5 || p.HighWatermark != 5 {
		t.Errorf("%+v, stable up to %d of %d", p.AbortedTransactions, p.LastStableOffset, p.HighWatermark)
	}
	if end, found := latest(-1), latest(1); end != 5 || found != 0 {
		t.Errorf("the end is at %d, and a record was found at %d", end, found)
	}
	fetch.IsolationLevel = partition.ReadUncommitted
	if p := fetchedPartition(t, reader.receive(fetch, reader.send(fetch))); p.AbortedTransactions != nil {
		t.Errorf("readers of uncommitted records are told of %+v", p.AbortedTransactions)
	}
}

func TestWriteTxnMarkers(t *testing.T) {
	s, node := transactionalServer(t, &coordinatorStub{})
	client := dialPipe(t, s)
	req := transactional(t, 12, 7, 0, 0, "x")
	client.receive(req, client.send(req))
	markers := kmsg.NewPtrWriteTxnMarkersRequest()
	markers.SetVersion(2)
	markers.Markers = []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: 7, ProducerEpoch: 1, Committed: true, CoordinatorEpoch: 3, TransactionVersion: 2,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "t", Partitions: []int32{0, 1}}, {Topic: "deleted", Partitions: []int32{0}}},
	}}
	wantCodes := func(want ...*kerr.Error) {
		t.Helper()
		resp := s.transactions.WriteMarkers(t.Context(), markers, s.transactions.WriteMarker)
		var got []*kerr.Error
		for _, topic := range resp.Markers[0].Topics {
			for _, p := range topic.Partitions {
				got = append(got, kerr.TypedErrorForCode(p.ErrorCode))
			}
		}
		if !slices.Equal(got, want) || resp.Markers[0].ProducerID != 7 {
			t.Errorf("%v, want %v", got, want)
		}
	}
	gone := kerr.UnknownTopicOrPartition
	wantCodes(nil, gone, gone)
	wantCodes(nil, gone, gone) // again
	if stable, end := node.replica.LastStableOffset(), node.replica.HighWatermark(); stable != end || end != 3 {
		t.Errorf("stable up to %d of %d", stable, end)
	}
	markers.Markers[0].CoordinatorEpoch = 2
	wantCodes(kerr.TransactionCoordinatorFenced, gone, gone)
	// Another node may lead by now, and know better.
	node.unsure.Store(true)
	wantCodes(kerr.NotLeaderForPartition, gone, gone)
	node.unsure.Store(false)
	describe := kmsg.NewPtrDescribeProducersRequest()
	describe.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0}}}
	producers := func() kmsg.DescribeProducersResponseTopicPartitionActiveProducer {
		t.Helper()
		list := ask[*kmsg.DescribeProducersResponse](client, 0, describe).Topics[0].Partitions[0].ActiveProducers
		if len(list) != 1 {
			t.Fatalf("%+v", list)
		}
		return list[0]
	}
	if p := producers(); p.CoordinatorEpoch != 3 || p.CurrentTxnStartOffset != -1 || p.ProducerEpoch != 1 {
		t.Errorf("%+v", p)
	}
	req = transactional(t, 12, 7, 1, 0, "next")
	client.receive(req, client.send(req))
	if p := producers(); p.CurrentTxnStartOffset != 3 {
		t.Errorf("%+v", p)
	}
	other := node.Image().Topic("t").ID
	other[0]++
	if code, _ := protocol.ErrorOf(s.transactions.WriteMarker(t.Context(), coordinators.Marker{Topic: "t", TopicID: other})); code != kerr.UnknownTopicID.Code {
		t.Errorf("a new topic of that name: code %d", code)
	}
}

// Every replica answers from its own log, also one that follows.
func TestDescribeProducersOfAFollower(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	node.replica("t", 0).setEpoch(1, false)
	node.leader.Store(2)
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: "t", Partitions: []int32{0, 1}}}
	got := ask[*kmsg.DescribeProducersResponse](dial(t, testServer(t, node, Config{})), 0, req).Topics[0].Partitions
	if p := got[0]; p.ErrorCode != 0 || len(p.ActiveProducers) != 1 || p.ActiveProducers[0].ProducerID != 7 {
		t.Errorf("%+v", p)
	}
	wantCode(t, "a partition that does not exist", got[1].ErrorCode, kerr.UnknownTopicOrPartition)
}
