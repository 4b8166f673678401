package interop

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// transactor is a producer with the same transactional id at both brokers.
type transactor struct {
	p         *pair
	id        string
	produce   int16 // version of Produce
	end       int16 // version of EndTxn
	of        map[*side]*owner
	sequences map[int32]int32 // next ones, by partition
}

func (p *pair) transactor(id string, produce, end int16) *transactor {
	p.t.Helper()
	t := &transactor{p: p, id: id, produce: produce, end: end, of: map[*side]*owner{}}
	for _, s := range []*side{p.kafka, p.fanfold} {
		t.of[s] = &owner{id, -1, -1}
	}
	t.init("begins")
	return t
}

// sender is who the transactor is at a broker, at an epoch so much later.
func (t *transactor) sender(s *side, later int16) owner {
	o := *t.of[s]
	o.epoch += later
	return o
}

func (t *transactor) init(what string) {
	t.p.t.Helper()
	t.p.do(t.id+" "+what, 5, func(s *side) (kmsg.Response, error) {
		resp, err := s.once(t.p, 5, initRequest(*t.of[s], 60_000), true)
		if err == nil && resp.(*kmsg.InitProducerIDResponse).ErrorCode == 0 {
			*t.of[s] = s.meetOwner(t.id, resp)
		}
		return resp, err
	}, false)
	t.sequences = map[int32]int32{}
}

// joins adds partitions, as clients of the old protocol do.
func (t *transactor) joins(topic string, partitions ...int32) {
	t.p.t.Helper()
	if t.end < 5 {
		t.p.ask(t.id+" adds partitions", 3, func(s *side) kmsg.Request { return addPartitionsRequest(*t.of[s], 3, topic, partitions...) })
	}
}

func (t *transactor) sends(what, topic string, partition int32, values ...string) {
	t.p.t.Helper()
	sequence := t.sequences[partition]
	t.p.ask(t.id+" sends "+what, t.produce, func(s *side) kmsg.Request {
		return s.transactionalRequest(*t.of[s], topic, partition, sequence, values...)
	})
	t.sequences[partition] += int32(len(values))
}

// ends ends the transaction, and waits for its markers.
func (t *transactor) ends(what string, commit bool) {
	t.p.t.Helper()
	t.p.do(t.id+" "+what, t.end, func(s *side) (kmsg.Response, error) {
		resp, err := s.once(t.p, t.end, endRequest(*t.of[s], commit), true)
		if err != nil {
			return resp, err
		}
		if got := resp.(*kmsg.EndTxnResponse); got.ErrorCode == 0 {
			if t.end >= 5 {
				t.of[s].producer, t.of[s].epoch = got.ProducerID, got.ProducerEpoch
			}
			err = s.awaitState(t.id, map[bool]string{true: "CompleteCommit", false: "CompleteAbort"}[commit])
		}
		return resp, err
	}, false)
	if t.end >= 5 {
		t.sequences = map[int32]int32{}
	}
}

// repeats asks to end the transaction before: the answer got lost.
func (t *transactor) repeats(what string, commit bool) {
	t.p.t.Helper()
	before := int16(0)
	if t.end >= 5 {
		before = -1
	}
	t.p.ask(t.id+" "+what, t.end, func(s *side) kmsg.Request { return endRequest(t.sender(s, before), commit) })
}

// transactionLife goes through transactions of two producers, with clients of one protocol.
func (p *pair) transactionLife(label string, produce, end int16) {
	p.t.Helper()
	topic := "tx-" + label
	p.topic(topic, 2, "retention.ms=-1")
	one, two := p.transactor(label+" one", produce, end), p.transactor(label+" two", produce, end)
	look := func(what string) {
		p.t.Helper()
		p.lookAt(label+": "+what, topic)
	}
	one.joins(topic, 0, 1)
	one.sends("the first", topic, 0, "a", "b")
	one.sends("to another partition", topic, 1, "c")
	look("one is open")
	two.joins(topic, 0)
	two.sends("the first", topic, 0, "x")
	one.sends("another", topic, 0, "d")
	p.ask(label+": no part of the transaction", produce, func(s *side) kmsg.Request {
		o := one.of[s]
		return s.produceRequest(-1, topic, 0, made(batch{values: []string{"plain"}, idempotent: true, producer: o.producer, epoch: o.epoch, sequence: 3}))
	})
	p.ask(label+": no transactional id", produce, func(s *side) kmsg.Request {
		req := s.transactionalRequest(*one.of[s], topic, 0, 3, "e")
		req.TransactionID = nil
		return req
	})
	two.ends("commits", true)
	look("the later one is committed")
	one.ends("commits", true)
	look("both are committed")
	one.repeats("commits again", true)
	one.repeats("aborts what is committed", false)
	p.ask(label+": late", produce, func(s *side) kmsg.Request {
		late := one.sender(s, map[bool]int16{true: -1}[end >= 5])
		return s.transactionalRequest(late, topic, 0, 3, "late")
	})
	look("after a late batch")

	one.joins(topic, 0)
	one.sends("what is aborted", topic, 0, "n", "o")
	two.joins(topic, 0)
	two.sends("what is aborted", topic, 0, "p")
	one.ends("aborts", false)
	two.ends("aborts", false)
	two.repeats("aborts again", false)
	two.repeats("commits what is aborted", true)
	look("both are aborted")
	one.ends("aborts nothing", false)
	two.ends("commits nothing", true)
	p.readCommitted(label, topic)
	p.transactionalOffsets(label, one)

	one.joins(topic, 0)
	one.sends("what is lost", topic, 0, "q")
	former := map[*side]owner{p.kafka: *one.of[p.kafka], p.fanfold: *one.of[p.fanfold]}
	for _, s := range []*side{p.kafka, p.fanfold} {
		*one.of[s] = owner{one.id, -1, -1}
	}
	one.init("is taken over")
	look("after it was taken over")
	p.ask(label+": the former owner sends", produce, func(s *side) kmsg.Request { return s.transactionalRequest(former[s], topic, 0, 1, "r") })
	p.ask(label+": the former owner commits", end, func(s *side) kmsg.Request { return endRequest(former[s], true) })
	one.init("goes on after an error")
	look("at the end")
}

// lookAt compares what clients can learn of a topic's transactions.
func (p *pair) lookAt(what, topic string) {
	p.t.Helper()
	for isolation := int8(0); isolation <= 1; isolation++ {
		for partition := range int32(2) {
			at := fmt.Sprintf("%s: level %d, partition %d", what, isolation, partition)
			p.ask(at, 12, func(s *side) kmsg.Request {
				req := s.fetchRequest(12, fetchPart{topic: topic, partition: partition})
				req.IsolationLevel = isolation
				return req
			})
			p.ask(at, 7, func(*side) kmsg.Request {
				req := listOffsetsRequest(7, topic, partition, -1, -1)
				req.IsolationLevel = isolation
				return req
			})
		}
	}
	p.ask(what+": producers", 0, func(*side) kmsg.Request { return describeProducersRequest(topic, 0, 1) })
}

// readCommitted fetches from each offset: which aborted transactions an answer names depends on
// where it begins.
func (p *pair) readCommitted(label, topic string) {
	p.t.Helper()
	for offset := range int64(14) {
		p.ask(fmt.Sprintf("%s: committed records from %d", label, offset), 16, func(s *side) kmsg.Request {
			req := s.fetchRequest(16, fetchPart{topic: topic, offset: offset})
			req.IsolationLevel = 1
			return req
		})
	}
	p.each(label+": committed records", 4, 18, func(s *side, v int16) kmsg.Request {
		req := s.fetchRequest(v, fetchPart{topic: topic}, fetchPart{topic: topic, partition: 1})
		req.IsolationLevel = 1
		return req
	})
}

// transactionalOffsets commits offsets of a group in a transaction and beside it.
func (p *pair) transactionalOffsets(label string, t *transactor) {
	p.t.Helper()
	group := "tx-offsets-" + label
	version := int16(3)
	if t.end >= 5 {
		version = 6
	}
	plain := func(offset int64) {
		p.t.Helper()
		p.ask(label+": a plain commit", 9, func(s *side) kmsg.Request { return s.commitRequest(9, group, "", -1, 0, offset) })
	}
	inTransaction := func(partition int32, offset int64) {
		p.t.Helper()
		if version < 5 {
			p.ask(t.id+" adds the group", 3, func(s *side) kmsg.Request { return addOffsetsRequest(*t.of[s], group) })
		}
		p.ask(label+": a commit in a transaction", version, func(s *side) kmsg.Request {
			return s.txnOffsetCommitRequest(*t.of[s], version, group, partition, offset)
		})
	}
	look := func(what string) {
		p.t.Helper()
		for _, stable := range []bool{false, true} {
			for _, named := range []bool{false, true} {
				p.ask(fmt.Sprintf("%s: offsets %s, stable %v, named %v", label, what, stable, named), 9, func(s *side) kmsg.Request {
					req := s.offsetFetchRequest(9, group, named)
					req.RequireStable = stable
					return req
				})
			}
		}
		p.ask(label+": the group "+what, 5, func(*side) kmsg.Request { return describeGroupsRequest(group) })
	}
	plain(3)
	inTransaction(0, 10)
	inTransaction(1, 11)
	look("that are pending")
	t.ends("commits offsets", true)
	look("that are committed")
	inTransaction(0, 20)
	plain(15)
	look("with a plain one behind")
	t.ends("commits offsets that are outdated", true)
	look("of which the later counts")
	inTransaction(0, 30)
	t.ends("aborts offsets", false)
	look("after others were aborted")
	inTransaction(0, 40)
	p.ask(label+": delete a group with pending offsets", 2, func(*side) kmsg.Request { return deleteGroupsRequest(group) })
	p.ask(label+": delete a pending offset", 0, func(*side) kmsg.Request { return offsetDeleteRequest(group, groupTopic, 0) })
	look("after deletions")
	t.ends("commits offsets of a deleted group", true)
	look("of a deleted group")

	inTransaction(0, 49)
	for _, c := range []struct {
		label  string
		change func(req *kmsg.TxnOffsetCommitRequest)
	}{
		{"no group", func(req *kmsg.TxnOffsetCommitRequest) { req.Group = "" }},
		{"an unknown member", func(req *kmsg.TxnOffsetCommitRequest) { req.MemberID, req.Generation = "nobody", 1 }},
		{"a generation without a member", func(req *kmsg.TxnOffsetCommitRequest) { req.Generation = 4 }},
		{"an unknown topic", func(req *kmsg.TxnOffsetCommitRequest) {
			req.Topics[0].Topic, req.Topics[0].TopicID = "unknown", [16]byte{1}
		}},
		{"an unknown partition", func(req *kmsg.TxnOffsetCommitRequest) { req.Topics[0].Partitions[0].Partition = 9 }},
		{"a negative offset", func(req *kmsg.TxnOffsetCommitRequest) { req.Topics[0].Partitions[0].Offset = -2 }},
		{"long metadata", func(req *kmsg.TxnOffsetCommitRequest) {
			req.Topics[0].Partitions[0].Metadata = kmsg.StringPtr(strings.Repeat("m", 4097))
		}},
		{"nothing", func(req *kmsg.TxnOffsetCommitRequest) { req.Topics = nil }},
	} {
		p.ask(label+": commit offsets with "+c.label, version, func(s *side) kmsg.Request {
			req := s.txnOffsetCommitRequest(*t.of[s], version, group, 0, 50)
			c.change(req)
			return req
		})
	}
	t.ends("aborts the last offsets", false)
	look("at the end")
}

// refusedTransactions are requests that no broker takes.
func (p *pair) refusedTransactions() {
	p.t.Helper()
	p.ask("refused: a time-out of 0", 5, func(*side) kmsg.Request { return initRequest(owner{"refused", -1, -1}, 0) })
	p.ask("refused: a negative time-out", 5, func(*side) kmsg.Request { return initRequest(owner{"refused", -1, -1}, -1) })
	p.ask("refused: a time-out of an hour", 5, func(*side) kmsg.Request { return initRequest(owner{"refused", -1, -1}, 3_600_000) })
	p.ask("refused: half an id", 5, func(*side) kmsg.Request { return initRequest(owner{"refused", 5, -1}, 60_000) })
	p.ask("refused: half an epoch", 5, func(*side) kmsg.Request { return initRequest(owner{"refused", -1, 5}, 60_000) })
	p.ask("refused, then", 0, func(*side) kmsg.Request { return describeTransactionsRequest("refused") })
	nobody := func(s *side) owner { return owner{"", s.producers["a stranger"], 0} }
	for _, r := range transactionRequests {
		p.each("without a name: "+r.label, r.low, r.high, func(s *side, v int16) kmsg.Request { return r.build(s, nobody(s), v) })
	}

	one := p.transactor("refused one", 9, 3)
	for v := int16(0); v <= 5; v++ {
		for _, c := range []struct {
			label      string
			topic      string
			partitions []int32
		}{
			{"an unknown topic", "unknown", []int32{0}}, {"an unknown partition", stateTopic, []int32{0, 9}}, {"a negative partition", stateTopic, []int32{-1}},
			{"an illegal topic", "a b", []int32{0}}, {"a partition twice", stateTopic, []int32{1, 1}}, {"no partition", stateTopic, nil},
			{"an internal topic", "__consumer_offsets", []int32{0}},
		} {
			p.ask("add "+c.label, v, func(s *side) kmsg.Request { return addPartitionsRequest(*one.of[s], v, c.topic, c.partitions...) })
		}
	}
	p.ask("what was added", 0, func(*side) kmsg.Request { return describeTransactionsRequest("refused one") })
	p.each("add to two transactions", 4, 5, func(s *side, v int16) kmsg.Request {
		req := addPartitionsRequest(*one.of[s], v, stateTopic, 0)
		req.Transactions = append(req.Transactions, addPartitionsRequest(owner{"unknown", 1, 1}, v, stateTopic, 0).Transactions...)
		return req
	})
	// Kafka never answers who adds to no transaction.
	p.each("add offsets of no group", 0, 4, func(s *side, _ int16) kmsg.Request { return addOffsetsRequest(*one.of[s], "") })
	one.ends("aborts", false)
}

// listTransactions asks for lists, with all filters.
func (p *pair) listTransactions() {
	p.t.Helper()
	p.transactor("listed", 9, 3).joins(stateTopic, 0)
	for _, c := range []struct {
		label  string
		low    int16
		change func(s *side, req *kmsg.ListTransactionsRequest)
	}{
		{"all", 0, func(*side, *kmsg.ListTransactionsRequest) {}},
		{"open ones", 0, func(_ *side, req *kmsg.ListTransactionsRequest) { req.StateFilters = []string{"Ongoing"} }},
		{"ended ones", 0, func(_ *side, req *kmsg.ListTransactionsRequest) {
			req.StateFilters = []string{"CompleteCommit", "PrepareCommit"}
		}},
		{"those of states that there are not", 0, func(_ *side, req *kmsg.ListTransactionsRequest) {
			req.StateFilters = []string{"ongoing", "Nonsense", "Dead", "PrepareEpochFence", ""}
		}},
		{"one producer's", 0, func(s *side, req *kmsg.ListTransactionsRequest) {
			for id, name := range s.producerNames {
				if name == "the owner of listed" {
					req.ProducerIDFilters = []int64{id, 123456789}
				}
			}
		}},
		{"old ones", 1, func(_ *side, req *kmsg.ListTransactionsRequest) { req.DurationFilterMillis = 3_600_000 }},
		{"those of any age", 1, func(_ *side, req *kmsg.ListTransactionsRequest) { req.DurationFilterMillis = 0 }},
		{"those of negative age", 1, func(_ *side, req *kmsg.ListTransactionsRequest) { req.DurationFilterMillis = -5 }},
		{"those of a pattern", 2, func(_ *side, req *kmsg.ListTransactionsRequest) {
			req.TransactionalIDPattern = kmsg.StringPtr("list.*")
		}},
		{"those of half a pattern", 2, func(_ *side, req *kmsg.ListTransactionsRequest) { req.TransactionalIDPattern = kmsg.StringPtr("list") }},
		{"those of an empty pattern", 2, func(_ *side, req *kmsg.ListTransactionsRequest) { req.TransactionalIDPattern = kmsg.StringPtr("") }},
		{"those of no pattern", 2, func(_ *side, req *kmsg.ListTransactionsRequest) { req.TransactionalIDPattern = kmsg.StringPtr("(") }},
	} {
		p.each("list "+c.label, c.low, 2, func(s *side, _ int16) kmsg.Request {
			req := kmsg.NewPtrListTransactionsRequest()
			c.change(s, req)
			return req
		})
	}
	p.ask("describe several", 0, func(*side) kmsg.Request { return describeTransactionsRequest("listed", "unknown") })
	p.ask("describe one without a name", 0, func(*side) kmsg.Request { return describeTransactionsRequest("") })
	p.ask("describe one twice", 0, func(*side) kmsg.Request { return describeTransactionsRequest("listed", "listed") })
	p.ask("describe none", 0, func(*side) kmsg.Request { return describeTransactionsRequest() })
}

// markersByHand ends transactions in partitions as an administrator does.
func (p *pair) markersByHand() {
	p.t.Helper()
	const topic = "tx-markers"
	p.topic(topic, 2, "retention.ms=-1")
	mark := func(what string, t *transactor, later int16, coordinator int32, commit bool, partitions ...int32) {
		p.t.Helper()
		for _, kind := range [][2]int16{{1, 0}, {2, 0}, {2, 1}, {2, 2}} { // versions of the request and of the protocol
			p.ask(fmt.Sprintf("marker %s, protocol %d", what, kind[1]), kind[0], func(s *side) kmsg.Request {
				return markersRequest(t.sender(s, later), coordinator, commit, int8(kind[1]), topic, partitions...)
			})
		}
	}
	for _, protocol := range [][2]int16{{9, 3}, {13, 5}} {
		t := p.transactor(fmt.Sprintf("marked %d", protocol[1]), protocol[0], protocol[1])
		mark("of an unknown producer", t, 0, 0, false, 0)
		t.joins(topic, 0, 1)
		t.sends("records", topic, 0, "a", "b")
		t.sends("records elsewhere", topic, 1, "c")
		mark("for unknown partitions", t, 0, 0, false, 7, -1)
		mark("of an epoch before", t, -1, 0, false, 0)
		p.lookAt("with refused markers", topic)
		mark("of the transaction", t, 0, 0, false, 0)
		p.lookAt("ended by hand", topic)
		mark("of a later coordinator", t, 0, 5, true, 1)
		mark("of an earlier coordinator", t, 0, 4, true, 1)
		mark("of the next epoch", t, 1, 5, true, 1)
		p.lookAt("with all markers", topic)
	}
	p.ask("marker for an unknown topic", 1, func(s *side) kmsg.Request {
		return markersRequest(owner{"", s.producers["a stranger"], 0}, 0, false, 0, "unknown", 0)
	})
	p.ask("no marker", 1, func(*side) kmsg.Request { return kmsg.NewPtrWriteTxnMarkersRequest() })
	p.ask("two markers", 1, func(s *side) kmsg.Request {
		req := markersRequest(owner{"", s.producers["a stranger"], 0}, 0, false, 0, topic, 0)
		req.Markers = slices.Repeat(req.Markers, 2)
		return req
	})
}
