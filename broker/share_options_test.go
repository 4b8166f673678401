//go:build ci

package broker

import (
	"encoding/binary"
	"maps"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

func millisTag(n int64) []byte { return binary.BigEndian.AppendUint64(nil, uint64(n)) }

func textTag(s string) []byte { return append(binary.AppendUvarint(nil, uint64(len(s)+1)), s...) }

func TestOptionsOfAcknowledgements(t *testing.T) {
	long := strings.Repeat("ä", 900)
	for name, c := range map[string]struct {
		tags map[uint32][]byte
		want share.Options
		ok   bool
	}{
		"none":          {ok: true},
		"delay":         {map[uint32][]byte{queuewire.TagDelay: millisTag(1500)}, share.Options{Delay: 1500 * time.Millisecond}, true},
		"no delay":      {map[uint32][]byte{queuewire.TagDelay: millisTag(0)}, share.Options{Delay: share.None}, true},
		"thousand year": {map[uint32][]byte{queuewire.TagDelay: millisTag(1000 * 365 * 24 * 3600 * 1000)}, share.Options{}, false},
		"negative":      {map[uint32][]byte{queuewire.TagLock: millisTag(-1)}, share.Options{}, false},
		"lock":          {map[uint32][]byte{queuewire.TagLock: millisTag(12 * 3600 * 1000)}, share.Options{Lock: 12 * time.Hour}, true},
		"too long":      {map[uint32][]byte{queuewire.TagLock: millisTag(12*3600*1000 + 1)}, share.Options{}, false},
		"reason":        {map[uint32][]byte{queuewire.TagReason: textTag("no such customer")}, share.Options{Reason: "no such customer"}, true},
		"long reason":   {map[uint32][]byte{queuewire.TagReason: textTag(long)}, share.Options{Reason: long[:1000]}, true},
	} {
		var tags kmsg.Tags
		for tag, value := range c.tags {
			tags.Set(tag, value)
		}
		a, wrong := acknowledgement(3, 4, []int8{2}, &tags, false)
		if wrong == "" != c.ok || c.ok && a.Options != c.want || !utf8.ValidString(a.Options.Reason) {
			t.Errorf("%s: %+v, %q", name, a.Options, wrong)
		}
	}
}

func TestVerdictsOfAcknowledgements(t *testing.T) {
	const release, renew = 2, 4
	for _, c := range []struct {
		ackType int8
		tag     uint32
		want    share.Verdict
	}{
		{1, queuewire.TagNotStarted, share.Ack},
		{release, 0, share.Release},
		{release, queuewire.TagNotStarted, share.Return},
		{release, queuewire.TagInterrupted, share.Interrupt},
		{renew, 0, share.Extend},
		{renew, queuewire.TagInterrupted, share.ExtendInShutdown},
		{renew, queuewire.TagAlone, share.ExtendAlone},
		{renew, queuewire.TagNotAlone, share.ExtendNotAlone},
		{queuewire.Snooze, 0, share.Snooze},
		{queuewire.Snooze, queuewire.TagNotStarted, share.Skip},
		{queuewire.AcceptIn, 0, share.AckIn},
		{int8(share.Excuse), 0, share.Unknown}, // a client cannot name a verdict by its number
		{int8(share.Return), 0, share.Unknown},
	} {
		var tags kmsg.Tags
		tags.Set(c.tag, []byte{0})
		if a, wrong := acknowledgement(0, 0, []int8{c.ackType}, &tags, false); wrong != "" || a.Verdicts[0] != c.want {
			t.Errorf("type %d with tag %d is the verdict %d, %q; want %d", c.ackType, c.tag, a.Verdicts[0], wrong, c.want)
		}
	}
}

// A record that is released with a delay comes again after it, and one whose lock is given
// up comes at once, whatever the group's configs say.
func TestOptionsOnTheWire(t *testing.T) {
	t.Parallel() // it mostly waits
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x", "y")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	if got := a.fetchSome(2); len(got) != 2 {
		t.Fatalf("a has %v", got)
	}
	ack := func(offset int64, how int8, tag uint32, value []byte) (code int16) {
		req := kmsg.NewPtrShareAcknowledgeRequest()
		group := "workers"
		req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch, req.IsRenewAck = 2, &group, &a.member, a.epoch, how == 4
		a.epoch++
		b := kmsg.NewShareAcknowledgeRequestTopicPartitionAcknowledgementBatch()
		b.FirstOffset, b.LastOffset, b.AcknowledgeTypes = offset, offset, []int8{how}
		b.UnknownTags.Set(tag, value)
		p := kmsg.NewShareAcknowledgeRequestTopicPartition()
		p.AcknowledgementBatches = append(p.AcknowledgementBatches, b)
		req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: topic.ID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{p}}}
		return a.ask(req).(*kmsg.ShareAcknowledgeResponse).Topics[0].Partitions[0].ErrorCode
	}
	wantCode(t, "release with too long a delay", ack(0, 2, queuewire.TagDelay, millisTag(1<<60)), kerr.InvalidRequest)
	began := time.Now()
	wantCode(t, "release with a delay", ack(0, 2, queuewire.TagDelay, millisTag(1000)), nil)
	wantCode(t, "lock given up", ack(1, 4, queuewire.TagLock, millisTag(0)), nil)
	got := a.fetchSome(2)
	if slow := time.Since(began) >= time.Second; !slow && !maps.Equal(got, map[int64]int16{1: 2}) {
		t.Errorf("a has %v at first", got)
	}
	if len(got) == 1 {
		maps.Copy(got, a.fetchSome(2))
	}
	if !maps.Equal(got, map[int64]int16{0: 2, 1: 2}) || time.Since(began) < time.Second {
		t.Errorf("a has %v after %v", got, time.Since(began))
	}
}

// A lock that is longer than the group's outlives the partition's leader: nobody else gets
// the record, and its member can acknowledge it at the next leader.
func TestLongLockOutlivesLeader(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "x", "y")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	b := &sharer{testClient: dial(t, s), topic: topic.ID, member: "b"}
	if got := a.fetchSome(2); len(got) != 2 {
		t.Fatalf("a has %v", got)
	}
	group := "workers"
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch, req.IsRenewAck = 2, &group, &a.member, a.epoch, true
	a.epoch++
	renew := kmsg.NewShareAcknowledgeRequestTopicPartitionAcknowledgementBatch()
	renew.AcknowledgeTypes = []int8{4}
	queuewire.Lock(&renew.UnknownTags, 6*time.Hour)
	req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: topic.ID, Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{
		{AcknowledgementBatches: []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{renew}},
	}}}
	wantCode(t, "renewal", a.ask(req).(*kmsg.ShareAcknowledgeResponse).Topics[0].Partitions[0].ErrorCode, nil)

	s.queues.Hub.Reset(share.Key{Group: group, Topic: topic.ID}) // the next leader knows what is stored
	if got := b.fetchSome(2); !maps.Equal(got, map[int64]int16{1: 1}) {
		t.Errorf("b has %v", got)
	}
	wantCode(t, "acknowledgement", a.fetch(0, accept(0, 0)).Topics[0].Partitions[0].AcknowledgeErrorCode, nil)
	b.fetch(0, accept(1, 1))
	if v := b.view(0); v.Locked+v.Ready != 0 {
		t.Errorf("what is left: %+v", v)
	}
}
