//go:build ci

package broker

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// said is an acknowledgement of neighbouring records.
func said(first, last int64, types ...int8) kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch {
	b := kmsg.NewShareAcknowledgeRequestTopicPartitionAcknowledgementBatch()
	b.FirstOffset, b.LastOffset, b.AcknowledgeTypes = first, last, types
	return b
}

// acknowledge sends acknowledgements in a request that change may alter. If the session has
// taken it, the next request has the next epoch.
func (s *sharer) acknowledge(change func(*kmsg.ShareAcknowledgeRequest), acks ...kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch) (all, partition int16) {
	s.t.Helper()
	group, member := "workers", s.member
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = 2, &group, &member, s.epoch
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.topic, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{{AcknowledgementBatches: acks}}}}
	if change != nil {
		change(req)
	}
	r := s.ask(req).(*kmsg.ShareAcknowledgeResponse)
	if r.ErrorCode != 0 {
		return r.ErrorCode, 0
	}
	s.epoch++
	return 0, r.Topics[0].Partitions[0].ErrorCode
}

// Whatever is wrong with an acknowledgement, its error says it, and no record changes.
func TestWrongAcknowledgements(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d", "e")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	b := &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
	if got := a.fetchSome(2); len(got) != 2 {
		t.Fatalf("a has %v", got)
	}
	if got := b.fetchSome(1); !maps.Equal(got, map[int64]int16{2: 1}) {
		t.Fatalf("b has %v", got)
	}
	before := a.view(0)

	for name, c := range map[string]struct {
		change func(*kmsg.ShareAcknowledgeRequest)
		want   *kerr.Error
	}{
		"no group":                     {func(r *kmsg.ShareAcknowledgeRequest) { r.GroupID = nil }, kerr.InvalidRequest},
		"no member":                    {func(r *kmsg.ShareAcknowledgeRequest) { *r.MemberID = "" }, kerr.InvalidRequest},
		"a member id that is too long": {func(r *kmsg.ShareAcknowledgeRequest) { *r.MemberID = strings.Repeat("a", 37) }, kerr.InvalidRequest},
		"a member without a session":   {func(r *kmsg.ShareAcknowledgeRequest) { *r.MemberID = "c" }, kerr.ShareSessionNotFound},
		"a session that is to begin":   {func(r *kmsg.ShareAcknowledgeRequest) { r.ShareSessionEpoch = 0 }, kerr.InvalidShareSessionEpoch},
		"an epoch that is past":        {func(r *kmsg.ShareAcknowledgeRequest) { r.ShareSessionEpoch-- }, kerr.InvalidShareSessionEpoch},
		"an epoch that is to come":     {func(r *kmsg.ShareAcknowledgeRequest) { r.ShareSessionEpoch++ }, kerr.InvalidShareSessionEpoch},
	} {
		all, _ := a.acknowledge(c.change, said(0, 0, 1))
		wantCode(t, name, all, c.want)
	}
	type batches = []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch
	for name, c := range map[string]struct {
		acks batches
		want *kerr.Error
	}{
		"the end before the beginning":    {batches{said(1, 0, 1)}, kerr.InvalidRequest},
		"a negative offset":               {batches{said(-1, 0, 1)}, kerr.InvalidRequest},
		"not in order":                    {batches{said(1, 1, 1), said(0, 0, 1)}, kerr.InvalidRequest},
		"twice the same":                  {batches{said(0, 1, 1), said(1, 1, 1)}, kerr.InvalidRequest},
		"no type":                         {batches{said(0, 1)}, kerr.InvalidRequest},
		"too many types":                  {batches{said(0, 1, 1, 1, 1)}, kerr.InvalidRequest},
		"a type that is none":             {batches{said(0, 1, 5)}, kerr.InvalidRequest},
		"a negative type":                 {batches{said(0, 1, 1, -1)}, kerr.InvalidRequest},
		"a renewal that is not announced": {batches{said(0, 0, 4)}, kerr.InvalidRequest},
		"what another has":                {batches{said(2, 2, 1)}, kerr.InvalidRecordState},
		"one right, one wrong":            {batches{said(0, 1, 1), said(2, 2, 1)}, kerr.InvalidRecordState},
		"what nobody has":                 {batches{said(3, 3, 1)}, kerr.InvalidRecordState},
		"beyond the log's end":            {batches{said(99, 99, 1)}, kerr.InvalidRecordState},
	} {
		_, code := a.acknowledge(nil, c.acks...)
		wantCode(t, name, code, c.want)
	}
	_, code := a.acknowledge(func(r *kmsg.ShareAcknowledgeRequest) { r.Topics[0].TopicID = [16]byte{9} }, said(0, 0, 1))
	wantCode(t, "a topic that there is not", code, kerr.UnknownTopicID)
	_, code = a.acknowledge(func(r *kmsg.ShareAcknowledgeRequest) { r.Topics[0].Partitions[0].Partition = 7 }, said(0, 0, 1))
	wantCode(t, "a partition that there is not", code, kerr.UnknownTopicOrPartition)
	if after := a.view(0); fmt.Sprint(after) != fmt.Sprint(before) {
		t.Errorf("before: %+v, after: %+v", before, after)
	}

	_, code = a.acknowledge(nil, said(1, 1, 2))
	wantCode(t, "release", code, nil)
	_, code = a.acknowledge(nil, said(1, 1, 1))
	wantCode(t, "what was released before", code, kerr.InvalidRecordState)
}

// If there are too many sessions, a member waits before it is told so. It gets in when another
// one has left.
func TestShareSessionLimit(t *testing.T) {
	node := newTestNode(t)
	node.static["share.coordinator.state.topic.num.partitions"] = "1"
	node.static["group.share.max.share.sessions"] = "2"
	topic := node.topic("jobs", 1, nil)
	s := testServer(t, node, Config{})
	c := dial(t, s)
	fetch := func(member string, epoch, wait int32) int16 {
		group := "workers"
		req := kmsg.NewPtrShareFetchRequest()
		req.GroupID, req.MemberID, req.ShareSessionEpoch, req.MaxWaitMillis = &group, &member, epoch, wait
		req.Topics = []kmsg.ShareFetchRequestTopic{{TopicID: topic.ID, Partitions: []kmsg.ShareFetchRequestTopicPartition{{}}}}
		return ask[*kmsg.ShareFetchResponse](c, 2, req).ErrorCode
	}
	wantCode(t, "the first", fetch("a", 0, 0), nil)
	wantCode(t, "the second", fetch("b", 0, 0), nil)
	wantCode(t, "the second again", fetch("b", 0, 0), nil)
	began := time.Now()
	wantCode(t, "the third", fetch("c", 0, 300), kerr.ShareSessionLimitReached)
	if waited := time.Since(began); waited < 300*time.Millisecond {
		t.Errorf("the third was refused after %v", waited)
	}
	for i := range 100_000 {
		if _, code := s.shareSessions.open(nil, shareSessionKey{"workers", fmt.Sprint(i)}); code != kerr.ShareSessionLimitReached {
			t.Fatalf("session %d: %v", i, code)
		}
	}
	wantCode(t, "the first leaves", fetch("a", epochFinal, 0), nil)
	wantCode(t, "the third, when there is room", fetch("c", 0, 0), nil)
}
