package interop

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// stateTopic is what the transactions are about that are asked in each state, and stuckTopic is
// for those that cannot end.
const (
	stateTopic = "tx-state"
	stuckTopic = "tx-stuck"
)

// transactionsArea sends every request about transactions in each state of one, and then goes
// through the life of some.
func transactionsArea(p *pair) {
	if _, ok := p.kafka.ids[groupTopic]; !ok {
		p.topic(groupTopic, 2)
	}
	p.topic(stateTopic, 2, "retention.ms=-1")
	p.topic(stuckTopic, 1, "retention.ms=-1")
	p.awaitCoordinators()
	p.awaitTransactions()
	p.producer("a stranger", 4)
	for _, state := range transactionStates {
		p.inState(state)
	}
	p.refusedTransactions()
	p.listTransactions()
	p.transactionLife("old", 9, 3)
	p.transactionLife("new", 13, 5)
	p.markersByHand()
}

// awaitTransactions waits until both brokers have coordinators of transactions.
func (p *pair) awaitTransactions() {
	p.t.Helper()
	for _, s := range []*side{p.kafka, p.fanfold} {
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.Version, find.CoordinatorType, find.CoordinatorKeys = 4, 1, []string{"warm"}
		if _, err := s.wire.ask(find); err != nil { // Kafka makes the topic
			p.t.Fatalf("%s: %v", s.name, err)
		}
		if _, err := s.own("warm", 60_000); err != nil {
			p.t.Fatalf("%s: no coordinator of transactions: %v", s.name, err)
		}
	}
}

// owner is a producer that has a transactional id.
type owner struct {
	id       string
	producer int64
	epoch    int16
}

// passing are errors after which a client asks again.
var passing = []int16{
	kerr.ConcurrentTransactions.Code, kerr.CoordinatorLoadInProgress.Code, kerr.CoordinatorNotAvailable.Code, kerr.NotCoordinator.Code,
	kerr.NotEnoughReplicas.Code,
}

// insist asks until the answer is final. An error in it is an error.
func (s *side) insist(version int16, req kmsg.Request) (kmsg.Response, error) {
	req.SetVersion(version)
	for deadline := time.Now().Add(time.Minute); ; {
		resp, err := s.wire.ask(req)
		if err != nil {
			return nil, err
		}
		code := firstCode(reflect.ValueOf(resp).Elem())
		switch {
		case code == 0:
			return resp, nil
		case !slices.Contains(passing, code) || time.Now().After(deadline):
			return resp, fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), kerr.ErrorForCode(code))
		}
		if code == kerr.CoordinatorNotAvailable.Code {
			s.late = append(s.late, kmsg.NameForKey(req.Key()))
		}
		<-time.After(5 * time.Millisecond)
	}
}

// firstCode is the first error code in an answer, or 0.
func firstCode(v reflect.Value) int16 {
	if f := v.FieldByName("ErrorCode"); f.IsValid() && f.Int() != 0 {
		return int16(f.Int())
	}
	for i := range v.NumField() {
		if f := v.Field(i); f.Kind() == reflect.Slice && f.Type().Elem().Kind() == reflect.Struct {
			for j := range f.Len() {
				if code := firstCode(f.Index(j)); code != 0 {
					return code
				}
			}
		}
	}
	return 0
}

// own makes a new producer the owner of a transactional id.
func (s *side) own(id string, timeout int32) (owner, error) {
	resp, err := s.insist(4, initRequest(owner{id, -1, -1}, timeout))
	if err != nil {
		return owner{}, err
	}
	return s.meetOwner(id, resp), nil
}

// meetOwner takes down the producer id that an answer gives.
func (s *side) meetOwner(id string, resp kmsg.Response) owner {
	got := resp.(*kmsg.InitProducerIDResponse)
	if _, known := s.producerNames[got.ProducerID]; !known && got.ProducerID >= 0 {
		s.producerNames[got.ProducerID] = "the owner of " + id
	}
	return owner{id, got.ProducerID, got.ProducerEpoch}
}

// transactionState is a state in which a transactional id can be.
type transactionState struct {
	name string
	// slow says that it takes long to get there, or that requests wait there: not all versions
	// are sent.
	slow bool
	// bring brings a new transactional id there. The owner is who sends the requests.
	bring func(s *side, id string) (owner, error)
}

var transactionStates = []transactionState{
	{name: "unknown", bring: func(s *side, id string) (owner, error) { return owner{id, s.producers["a stranger"], 1}, nil }},
	{name: "empty", bring: func(s *side, id string) (owner, error) {
		if _, err := s.own(id, 60_000); err != nil {
			return owner{}, err
		}
		return s.own(id, 60_000) // so there is an epoch before
	}},
	{name: "ongoing", bring: func(s *side, id string) (owner, error) { return s.begin(id, stateTopic, 60_000) }},
	{name: "preparing to commit", slow: true, bring: func(s *side, id string) (owner, error) { return s.stuck(id, true) }},
	{name: "preparing to abort", slow: true, bring: func(s *side, id string) (owner, error) { return s.stuck(id, false) }},
	{name: "committed", bring: func(s *side, id string) (owner, error) { return s.ended(id, 3, true) }},
	{name: "aborted", bring: func(s *side, id string) (owner, error) { return s.ended(id, 3, false) }},
	{name: "committed with a new epoch", bring: func(s *side, id string) (owner, error) { return s.ended(id, 5, true) }},
	{name: "aborted with a new epoch", bring: func(s *side, id string) (owner, error) { return s.ended(id, 5, false) }},
	{name: "taken over", bring: func(s *side, id string) (owner, error) {
		o, err := s.begin(id, stateTopic, 60_000)
		if err == nil {
			_, err = s.own(id, 60_000)
		}
		return o, err
	}},
	{name: "timed out", slow: true, bring: func(s *side, id string) (owner, error) {
		o, err := s.begin(id, stateTopic, 50)
		if err == nil || errors.Is(err, kerr.ProducerFenced) { // on a busy machine it is over before it has all partitions
			err = s.awaitState(id, "CompleteAbort")
		}
		return o, err
	}},
}

// begin opens a transaction with a partition and a group of the id's name.
func (s *side) begin(id, topic string, timeout int32) (owner, error) {
	if _, err := s.own(id, timeout); err != nil {
		return owner{}, err
	}
	o, err := s.own(id, timeout)
	if err == nil {
		_, err = s.insist(3, addOffsetsRequest(o, id))
	}
	if err == nil {
		_, err = s.insist(3, addPartitionsRequest(o, 3, topic, 0))
	}
	return o, err
}

// ended ends a transaction, in a version of EndTxn.
func (s *side) ended(id string, version int16, commit bool) (owner, error) {
	o, err := s.begin(id, stateTopic, 60_000)
	if err != nil {
		return o, err
	}
	resp, err := s.insist(version, endRequest(o, commit))
	if err != nil {
		return o, err
	}
	if got := resp.(*kmsg.EndTxnResponse); version >= 5 {
		o.producer, o.epoch = got.ProducerID, got.ProducerEpoch
	}
	return o, s.awaitState(id, map[bool]string{true: "CompleteCommit", false: "CompleteAbort"}[commit])
}

// stuck ends a transaction whose marker is refused: a marker of a later coordinator was there.
func (s *side) stuck(id string, commit bool) (owner, error) {
	o, err := s.begin(id, stuckTopic, 60_000)
	if err == nil {
		_, err = s.insist(9, s.transactionalRequest(o, stuckTopic, 0, 0, "x"))
	}
	if err == nil {
		_, err = s.insist(1, markersRequest(o, 1<<30, false, 0, stuckTopic, 0))
	}
	if err == nil {
		_, err = s.insist(3, endRequest(o, commit))
	}
	if err == nil {
		err = s.awaitState(id, map[bool]string{true: "PrepareCommit", false: "PrepareAbort"}[commit])
	}
	return o, err
}

// awaitState waits until a transactional id is in a state.
func (s *side) awaitState(id, state string) error {
	for deadline := time.Now().Add(time.Minute); ; {
		resp, err := s.insist(0, describeTransactionsRequest(id))
		if err != nil {
			return err
		}
		got := resp.(*kmsg.DescribeTransactionsResponse).TransactionStates[0].State
		if got == state {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("transaction %s is in state %s, and not in %s", id, got, state)
		}
		<-time.After(5 * time.Millisecond)
	}
}

// transactionRequests are sent in each state. few are versions that stand for the others.
var transactionRequests = []struct {
	label     string
	low, high int16
	few       []int16
	anybody   bool // it does not say who sends it
	build     func(s *side, o owner, v int16) kmsg.Request
}{
	{"init", 0, 5, []int16{3, 5}, false, func(_ *side, o owner, _ int16) kmsg.Request { return initRequest(o, 60_000) }},
	{"init of a new producer", 0, 5, []int16{5}, true, func(_ *side, o owner, _ int16) kmsg.Request { return initRequest(owner{o.id, -1, -1}, 60_000) }},
	{"add a partition", 0, 5, []int16{1, 3, 5}, false, func(_ *side, o owner, v int16) kmsg.Request { return addPartitionsRequest(o, v, stateTopic, 1) }},
	{"is a partition in it", 4, 5, []int16{5}, false, func(_ *side, o owner, v int16) kmsg.Request {
		req := addPartitionsRequest(o, v, stateTopic, 0, 1)
		req.Transactions[0].VerifyOnly = true
		return req
	}},
	{"add offsets", 0, 4, []int16{1, 4}, false, func(_ *side, o owner, _ int16) kmsg.Request { return addOffsetsRequest(o, "another "+o.id) }},
	{"commit offsets", 0, 6, []int16{3, 4, 6}, false, func(s *side, o owner, v int16) kmsg.Request { return s.txnOffsetCommitRequest(o, v, o.id, 0, 7) }},
	{"produce", 3, 13, []int16{9, 11, 13}, false, func(s *side, o owner, _ int16) kmsg.Request {
		return s.transactionalRequest(o, stateTopic, 0, 0, "a")
	}},
	{"commit", 0, 5, []int16{1, 3, 5}, false, func(_ *side, o owner, _ int16) kmsg.Request { return endRequest(o, true) }},
	{"abort", 0, 5, []int16{1, 3, 5}, false, func(_ *side, o owner, _ int16) kmsg.Request { return endRequest(o, false) }},
}

// senders are who sends them: the owner, and others.
var senders = []struct {
	label  string
	change func(s *side, o *owner)
}{
	{"", func(*side, *owner) {}},
	{" at the epoch before", func(_ *side, o *owner) { o.epoch-- }},
	{" at the next epoch", func(_ *side, o *owner) { o.epoch++ }},
	{" of a stranger", func(s *side, o *owner) { o.producer = s.producers["a stranger"] }},
}

// inState sends each request to a transactional id of its own in this state, and looks what
// became of it.
func (p *pair) inState(state transactionState) {
	p.t.Helper()
	for _, r := range transactionRequests {
		for n, from := range senders {
			versions := r.few
			switch {
			case n > 0 && r.anybody:
				continue
			case n > 0 && state.slow:
				versions = versions[len(versions)-1:]
			case n == 0 && !state.slow:
				versions = versionsBetween(r.low, r.high)
			}
			for _, v := range versions {
				label := state.name + ": " + r.label + from.label
				id := fmt.Sprintf("%s v%d", label, v)
				p.do(label, v, func(s *side) (kmsg.Response, error) {
					o, err := state.bring(s, id)
					if err != nil {
						p.t.Errorf("%s: %s is not brought there: %v", s.name, id, err)
						return nil, err
					}
					from.change(s, &o)
					return s.once(p, v, r.build(s, o, v), !state.slow)
				}, false)
				p.ask(label+", then", 0, func(*side) kmsg.Request { return describeTransactionsRequest(id) })
			}
		}
	}
}

func versionsBetween(low, high int16) (list []int16) {
	for v := low; v <= high; v++ {
		list = append(list, v)
	}
	return list
}

// once sends a request, and again while a transaction of before is being ended: how long that
// takes, and whether the answer waits for it, is a broker's choice.
func (s *side) once(p *pair, version int16, req kmsg.Request, patient bool) (kmsg.Response, error) {
	req.SetVersion(version)
	if s == p.fanfold {
		p.asked[[2]int16{req.Key(), version}] = true
	}
	for deadline := time.Now().Add(time.Minute); ; <-time.After(5 * time.Millisecond) {
		resp, err := s.wire.ask(req)
		if err != nil {
			return resp, err
		}
		if patient && firstCode(reflect.ValueOf(resp).Elem()) == kerr.ConcurrentTransactions.Code && time.Now().Before(deadline) {
			continue
		}
		switch resp := resp.(type) {
		case *kmsg.InitProducerIDResponse:
			s.meetOwner(*req.(*kmsg.InitProducerIDRequest).TransactionalID, resp)
		case *kmsg.ProduceResponse: // markers of others move the offset
			part := &resp.Topics[0].Partitions[0]
			part.BaseOffset = min(part.BaseOffset, 0)
		}
		return resp, nil
	}
}

func initRequest(o owner, timeout int32) *kmsg.InitProducerIDRequest {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.TransactionTimeoutMillis = &o.id, o.producer, o.epoch, timeout
	return req
}

// addPartitionsRequest names partitions as clients do, or from version 4 on as brokers do.
func addPartitionsRequest(o owner, version int16, topic string, partitions ...int32) *kmsg.AddPartitionsToTxnRequest {
	req := kmsg.NewPtrAddPartitionsToTxnRequest()
	if version >= 4 {
		req.Transactions = []kmsg.AddPartitionsToTxnRequestTransaction{{TransactionalID: o.id, ProducerID: o.producer, ProducerEpoch: o.epoch,
			Topics: []kmsg.AddPartitionsToTxnRequestTransactionTopic{{Topic: topic, Partitions: partitions}}}}
		return req
	}
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = o.id, o.producer, o.epoch
	req.Topics = []kmsg.AddPartitionsToTxnRequestTopic{{Topic: topic, Partitions: partitions}}
	return req
}

func addOffsetsRequest(o owner, group string) *kmsg.AddOffsetsToTxnRequest {
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = o.id, o.producer, o.epoch, group
	return req
}

func endRequest(o owner, commit bool) *kmsg.EndTxnRequest {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = o.id, o.producer, o.epoch, commit
	return req
}

func (s *side) txnOffsetCommitRequest(o owner, version int16, group string, partition int32, offset int64) *kmsg.TxnOffsetCommitRequest {
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.Version, req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = version, o.id, o.producer, o.epoch, group
	part := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	part.Partition, part.Offset, part.Metadata = partition, offset, kmsg.StringPtr("said")
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: groupTopic, TopicID: s.ids[groupTopic], Partitions: []kmsg.TxnOffsetCommitRequestTopicPartition{part}}}
	return req
}

// transactionalRequest is a Produce request with a batch of a transaction.
func (s *side) transactionalRequest(o owner, topic string, partition, sequence int32, values ...string) *kmsg.ProduceRequest {
	req := s.produceRequest(-1, topic, partition, made(batch{
		values: values, idempotent: true, producer: o.producer, epoch: o.epoch, sequence: sequence, attributes: 1 << 4,
	}))
	req.TransactionID = &o.id
	return req
}

// markersRequest asks for the marker that ends a transaction in a partition.
func markersRequest(o owner, coordinator int32, commit bool, protocol int8, topic string, partitions ...int32) *kmsg.WriteTxnMarkersRequest {
	req := kmsg.NewPtrWriteTxnMarkersRequest()
	req.Markers = []kmsg.WriteTxnMarkersRequestMarker{{
		ProducerID: o.producer, ProducerEpoch: o.epoch, Committed: commit, CoordinatorEpoch: coordinator, TransactionVersion: protocol,
		Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: topic, Partitions: partitions}},
	}}
	return req
}

func describeTransactionsRequest(ids ...string) *kmsg.DescribeTransactionsRequest {
	req := kmsg.NewPtrDescribeTransactionsRequest()
	req.TransactionalIDs = ids
	return req
}

func describeProducersRequest(topic string, partitions ...int32) *kmsg.DescribeProducersRequest {
	req := kmsg.NewPtrDescribeProducersRequest()
	req.Topics = []kmsg.DescribeProducersRequestTopic{{Topic: topic, Partitions: partitions}}
	return req
}
