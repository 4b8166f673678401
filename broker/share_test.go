//go:build ci

package broker

import (
	"fmt"
	"maps"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
)

// shareBroker is a server with a topic of one partition, whose groups begin at its start.
func shareBroker(t *testing.T) (*Server, *cluster.Topic) {
	t.Helper()
	node := newTestNode(t)
	node.static["share.coordinator.state.topic.num.partitions"] = "2"
	node.static["transaction.abort.timed.out.transaction.cleanup.interval.ms"] = "100"
	topic := node.topic("jobs", 1, nil)
	return testServer(t, node, Config{}), topic
}

// sharer is a member of a share group that reads one partition.
type sharer struct {
	*testClient
	topic  [16]byte
	member string
	epoch  int32
	forget bool // the next requests forget the partition
}

func (s *sharer) fetch(records int32, acks ...kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) *kmsg.ShareFetchResponse {
	s.t.Helper()
	return s.ask(s.fetchRequest(records, acks...)).(*kmsg.ShareFetchResponse)
}

// fetchRequest returns the session's next fetch.
func (s *sharer) fetchRequest(records int32, acks ...kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) *kmsg.ShareFetchRequest {
	group := "workers"
	req := kmsg.NewPtrShareFetchRequest()
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, &group, &s.member, s.epoch
	req.MaxWaitMillis, req.MaxRecords, req.BatchSize, req.ShareAcquireMode = 200, records, 100, 1
	req.MaxBytes = 1 << 20
	p := kmsg.NewShareFetchRequestTopicPartition()
	p.AcknowledgementBatches = acks
	topic := kmsg.NewShareFetchRequestTopic()
	topic.TopicID, topic.Partitions = s.topic, []kmsg.ShareFetchRequestTopicPartition{p}
	if s.epoch == 0 || acks != nil {
		req.Topics = []kmsg.ShareFetchRequestTopic{topic}
	}
	if s.forget {
		req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: s.topic, Partitions: []int32{0}}}
	}
	s.epoch++
	return req
}

func accept(first, last int64) kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch {
	b := kmsg.NewShareFetchRequestTopicPartitionAcknowledgementBatch()
	b.FirstOffset, b.LastOffset, b.AcknowledgeTypes = first, last, []int8{1}
	return b
}

// acquired are the offsets that a fetch acquired, with their delivery counts.
func acquired(t *testing.T, r *kmsg.ShareFetchResponse) map[int64]int16 {
	t.Helper()
	wantCode(t, "share fetch", r.ErrorCode, nil)
	got := map[int64]int16{}
	for _, topic := range r.Topics {
		for _, p := range topic.Partitions {
			wantCode(t, "share fetch of a partition", p.ErrorCode, nil)
			for _, a := range p.AcquiredRecords {
				for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
					got[offset] = a.DeliveryCount
				}
			}
		}
	}
	return got
}

// fetchSome fetches until it acquires something.
func (s *sharer) fetchSome(records int32, acks ...kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) map[int64]int16 {
	s.t.Helper()
	got := acquired(s.t.(*testing.T), s.fetch(records, acks...))
	for tries := 0; len(got) == 0 && tries < 100; tries++ {
		got = acquired(s.t.(*testing.T), s.fetch(records))
	}
	return got
}

// beginEarliest has the group begin at the topic's start.
func beginEarliest(t *testing.T, s *Server) {
	t.Helper()
	setGroup(t, s, "share.auto.offset.reset", "earliest")
}

// setGroup sets a config of the group.
func setGroup(t *testing.T, s *Server, name, value string) {
	t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}},
	}}
	wantCode(t, "group config", dial(t, s).ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, nil)
}

// Two members take different records; what one accepts never comes again, and what it
// leaves behind when its connection ends goes to the other, one delivery older.
func TestShareGroup(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	for range 3 {
		c := dial(t, s)
		req := produceRequest("jobs", 0, -1, testBatch(t, "x", "y"))
		wantCode(t, "produce", producedPartition(t, c.ask(req)).ErrorCode, nil)
	}
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	b := &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
	if got := a.fetchSome(3); !maps.Equal(got, map[int64]int16{0: 1, 1: 1, 2: 1}) {
		t.Fatalf("a has %v", got)
	}
	if got := b.fetchSome(2); !maps.Equal(got, map[int64]int16{3: 1, 4: 1}) {
		t.Fatalf("b has %v", got)
	}
	r := a.fetch(1, accept(0, 1))
	wantCode(t, "acknowledgement", r.Topics[0].Partitions[0].AcknowledgeErrorCode, nil)
	got := acquired(t, r)
	if len(got) == 0 { // a busy broker answers when the time is over
		got = a.fetchSome(1)
	}
	if !maps.Equal(got, map[int64]int16{5: 1}) {
		t.Fatalf("a has %v, too", got)
	}
	r = b.fetch(1, accept(2, 2))
	wantCode(t, "acknowledgement of what another has", r.Topics[0].Partitions[0].AcknowledgeErrorCode, kerr.InvalidRecordState)
	must(t, a.nc.Close())
	if got := b.fetchSome(1, accept(3, 4)); !maps.Equal(got, map[int64]int16{2: 2}) {
		t.Fatalf("b has %v, of what a left", got)
	}
	if got := b.fetchSome(9, accept(2, 2)); !maps.Equal(got, map[int64]int16{5: 2}) {
		t.Fatalf("b has %v, of what a left", got)
	}
}

// A member that stops reading a partition acknowledges the last of its records in the
// same request: it gets no more of them, in this answer and in later ones.
func TestShareFetchForgetsAndAcknowledges(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x", "y", "z")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	if got := a.fetchSome(1); !maps.Equal(got, map[int64]int16{0: 1}) {
		t.Fatalf("a has %v", got)
	}
	a.forget = true
	r := a.fetch(5, accept(0, 0))
	wantCode(t, "acknowledgement", r.Topics[0].Partitions[0].AcknowledgeErrorCode, nil)
	if got := acquired(t, r); len(got) > 0 {
		t.Errorf("a has %v of a partition that it forgets", got)
	}
	a.forget = false
	if got := acquired(t, a.fetch(5)); len(got) > 0 {
		t.Errorf("a has %v of a partition that it forgot", got)
	}
	b := &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
	if got := b.fetchSome(5); !maps.Equal(got, map[int64]int16{1: 1, 2: 1}) {
		t.Errorf("b has %v", got)
	}
}

// A member works on a record of a partition that it no longer reads, and loses its connection:
// another one gets the record at once, and not when the lock of an hour ends.
func TestRecordsOfForgottenPartitionsAreReleased(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	setGroup(t, s, "share.record.lock.duration.ms", "3600000")
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x")))).ErrorCode, nil)
	for _, again := range []bool{false, true} { // with a new session too
		a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
		if got := a.fetchSome(1); len(got) != 1 {
			t.Fatalf("a has %v", got)
		}
		a.forget = true
		a.fetch(0)
		if again {
			a.epoch, a.topic = 0, [16]byte{}
			a.fetch(0)
		}
		must(t, a.nc.Close())
		b := &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
		if got := b.fetchSome(1); len(got) != 1 {
			t.Errorf("b has %v after a has died; with a new session: %v", got, again)
		}
		must(t, b.nc.Close())
	}
}

// Locks that are renewed by a request that does not say so are refused for their partition
// alone: the session goes on.
func TestShareFetchRenewsWithoutSaying(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x", "y")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	if got := a.fetchSome(1); !maps.Equal(got, map[int64]int16{0: 1}) {
		t.Fatalf("a has %v", got)
	}
	renewal := accept(0, 0)
	renewal.AcknowledgeTypes = []int8{4}
	r := a.fetch(0, renewal)
	wantCode(t, "share fetch", r.ErrorCode, nil)
	wantCode(t, "renewal", r.Topics[0].Partitions[0].AcknowledgeErrorCode, kerr.InvalidRequest)
	if got := a.fetchSome(1, accept(0, 0)); !maps.Equal(got, map[int64]int16{1: 1}) {
		t.Errorf("a has %v", got)
	}
}

func TestShareFetchOfUnknownMode(t *testing.T) {
	s, _ := shareBroker(t)
	group, member := "workers", "a"
	for mode, want := range map[int8]*kerr.Error{0: nil, 1: nil, 2: kerr.InvalidRequest, -1: kerr.InvalidRequest} {
		req := kmsg.NewPtrShareFetchRequest()
		req.GroupID, req.MemberID, req.ShareAcquireMode = &group, &member, mode
		wantCode(t, fmt.Sprint("mode ", mode), ask[*kmsg.ShareFetchResponse](dial(t, s), 2, req).ErrorCode, want)
	}
}

func TestKeysOfSharePartitions(t *testing.T) {
	for key, want := range map[string]bool{
		"workers:AQIDBAUGBwgJCgsMDQ4PEA:3": true, "a:b:AQIDBAUGBwgJCgsMDQ4PEA:0": true,
		"workers": false, "workers:AQID:3": false, "workers:AQIDBAUGBwgJCgsMDQ4PEA:-1": false, ":AQIDBAUGBwgJCgsMDQ4PEA:1": false,
	} {
		if got := isSharePartition(key); got != want {
			t.Errorf("%s: %v", key, got)
		}
	}
}

// A leader that was deposed, and does not know it yet, delivers nothing: workers of the new
// leader may have finished what it has.
func TestShareFetchAtADeposedLeader(t *testing.T) {
	node := newTestNode(t)
	node.static["share.coordinator.state.topic.num.partitions"] = "1"
	topic := node.topic("jobs", 1, nil)
	s := testServer(t, node, Config{})
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	node.unsure.Store(true)
	var got kmsg.ShareFetchResponseTopicPartition
	for tries := 0; got.ErrorCode == 0 && tries < 100; tries++ {
		if r := a.fetch(1); len(r.Topics) > 0 {
			got = r.Topics[0].Partitions[0]
		}
	}
	wantCode(t, "share fetch", got.ErrorCode, kerr.NotLeaderForPartition)
	if len(got.AcquiredRecords) > 0 || len(got.Records) > 0 {
		t.Errorf("it delivers %+v", got.AcquiredRecords)
	}
	node.unsure.Store(false)
	if got := a.fetchSome(1); !maps.Equal(got, map[int64]int16{0: 1}) { // the member never had it
		t.Errorf("afterwards a has %v", got)
	}
}
