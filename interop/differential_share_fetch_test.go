package interop

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Types of acknowledgements.
const (
	ackGap int8 = iota
	ackAccept
	ackRelease
	ackReject
	ackRenew
)

// ack is what a member says of records.
type ack struct {
	first, last int64
	types       []int8
}

func oneAck(offset int64, kind int8) []ack { return []ack{{offset, offset, []int8{kind}}} }

// sharer is a member of a share group that asks for records.
type sharer struct {
	p       *pair
	group   string
	member  string
	topic   string
	version int16
	epoch   int32 // of the share session
}

// shareFetch is a ShareFetch request; its zero value asks for nothing.
type shareFetch struct {
	wait, records int32
	partitions    []int32
	acks          []ack // for partition 0
	forget        []int32
	topicID       *[16]byte
	change        func(req *kmsg.ShareFetchRequest)
}

// fetch asks in the sharer's session.
func (m *sharer) fetch(what string, f shareFetch) {
	m.p.t.Helper()
	k, _ := m.p.ask(what, m.version, func(s *side) kmsg.Request {
		req := kmsg.NewPtrShareFetchRequest()
		req.GroupID, req.MemberID, req.ShareSessionEpoch = &m.group, &m.member, m.epoch
		req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.MaxRecords, req.BatchSize = f.wait, 1, 1<<20, f.records, 100
		id := s.ids[m.topic]
		if f.topicID != nil {
			id = *f.topicID
		}
		if len(f.partitions) > 0 {
			t := kmsg.ShareFetchRequestTopic{TopicID: id}
			for _, n := range f.partitions {
				part := kmsg.ShareFetchRequestTopicPartition{Partition: n, PartitionMaxBytes: 1 << 20}
				for _, a := range f.acks {
					if n == 0 {
						part.AcknowledgementBatches = append(part.AcknowledgementBatches,
							kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types})
					}
				}
				t.Partitions = append(t.Partitions, part)
			}
			req.Topics = append(req.Topics, t)
		}
		if len(f.forget) > 0 {
			req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: id, Partitions: f.forget}}
		}
		if f.change != nil {
			f.change(req)
		}
		return req
	})
	if resp, ok := k.(*kmsg.ShareFetchResponse); ok && resp.ErrorCode == 0 {
		m.epoch++
	}
}

// acknowledge says what became of records, in the sharer's session.
func (m *sharer) acknowledge(what string, partition int32, acks []ack, change func(req *kmsg.ShareAcknowledgeRequest)) {
	m.p.t.Helper()
	k, _ := m.p.ask(what, m.version, func(s *side) kmsg.Request {
		req := kmsg.NewPtrShareAcknowledgeRequest()
		req.GroupID, req.MemberID, req.ShareSessionEpoch = &m.group, &m.member, m.epoch
		part := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: partition}
		for _, a := range acks {
			part.AcknowledgementBatches = append(part.AcknowledgementBatches,
				kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types})
		}
		req.Topics = []kmsg.ShareAcknowledgeRequestTopic{{TopicID: s.ids[m.topic], Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{part}}}
		if change != nil {
			change(req)
		}
		return req
	})
	if resp, ok := k.(*kmsg.ShareAcknowledgeResponse); ok && resp.ErrorCode == 0 {
		m.epoch++
	}
}

// shareFetchArea reads records as members of share groups, in sessions right and wrong,
// and acknowledges them in all ways. What is refused leaves the records as they were: the
// deliveries that follow show it.
func shareFetchArea(p *pair) {
	p.awaitCoordinators()
	for v := int16(1); v <= 2; v++ {
		topic, group := fmt.Sprintf("sf-%d", v), fmt.Sprintf("sharers-%d", v)
		p.topic(topic, 2)
		for n := range 4 {
			p.produce(fmt.Sprintf("batch %d", n), 9, -1, topic, 0, simple(strings.Split("abcde", "")...))
		}
		p.awaitShareStates(topic)
		// The group begins at the first record.
		for n := range int32(2) {
			p.ask("begin", 0, func(*side) kmsg.Request { return alterShareRequest(group, topic, n, 0) })
		}
		one := &sharer{p: p, group: group, member: fmt.Sprintf("%022d", v), topic: topic, version: v}
		two := &sharer{p: p, group: group, member: fmt.Sprintf("%022d", v+10), topic: topic, version: v}
		p.shareMember(group, one.member, topic)
		p.shareMember(group, two.member, topic)
		one.sessions()
		one.acknowledgements(two)
		one.renewals()
		one.end(two)
	}
}

// sessions are right and wrong; the last one has acquired the first batch.
func (m *sharer) sessions() {
	m.p.t.Helper()
	m.epoch = 3
	m.fetch("no session", shareFetch{records: 5, partitions: []int32{0}})
	m.acknowledge("acknowledge without a session", 0, oneAck(0, ackAccept), nil)
	m.epoch = -1
	m.fetch("end of no session", shareFetch{})
	m.acknowledge("acknowledge at the end of no session", 0, oneAck(0, ackAccept), nil)
	m.epoch = 0
	m.acknowledge("acknowledge at the beginning", 0, oneAck(0, ackAccept), nil)
	m.epoch = 0
	m.fetch("acknowledgements at the beginning", shareFetch{records: 5, partitions: []int32{0}, acks: oneAck(0, ackAccept)})
	m.epoch = 0
	empty := ""
	m.fetch("no group", shareFetch{change: func(req *kmsg.ShareFetchRequest) { req.GroupID = &empty }})
	m.epoch = 0
	m.fetch("null group", shareFetch{change: func(req *kmsg.ShareFetchRequest) { req.GroupID = nil }})
	m.epoch = 0
	m.fetch("no member", shareFetch{change: func(req *kmsg.ShareFetchRequest) { req.MemberID = &empty }})
	m.epoch = 0
	m.fetch("first", shareFetch{wait: 15_000, records: 5, partitions: []int32{0}})
	right := m.epoch
	m.epoch = 7
	m.fetch("an epoch too high", shareFetch{records: 5})
	m.acknowledge("acknowledge with an epoch too high", 0, oneAck(0, ackAccept), nil)
	m.epoch = right
	m.fetch("no more records are wanted", shareFetch{})
	m.fetch("an unknown topic", shareFetch{records: 1, partitions: []int32{0}, topicID: &[16]byte{9}})
	m.fetch("forget the unknown topic", shareFetch{topicID: &[16]byte{9}, forget: []int32{0}})
	m.fetch("an unknown partition", shareFetch{partitions: []int32{9}})
	m.fetch("forget the unknown partition", shareFetch{forget: []int32{9}})
	m.fetch("add and forget a partition", shareFetch{partitions: []int32{8}, forget: []int32{8}})
	m.fetch("after it was forgotten", shareFetch{})
}

// acknowledgements are of the first batch, by its member and by another.
func (m *sharer) acknowledgements(other *sharer) {
	m.p.t.Helper()
	other.fetch("the other's session", shareFetch{partitions: []int32{1}})
	other.acknowledge("another's record", 0, oneAck(0, ackAccept), nil)
	for _, c := range []struct {
		label string
		acks  []ack
	}{
		{"beyond the end", oneAck(1000, ackAccept)},
		{"not acquired", oneAck(7, ackAccept)},
		{"more than is acquired", []ack{{3, 8, []int8{ackAccept}}}},
		{"negative", oneAck(-5, ackAccept)},
		{"unknown type", oneAck(0, 9)},
		{"negative type", oneAck(0, -1)},
		{"no type", []ack{{0, 0, nil}}},
		{"too few types", []ack{{0, 2, []int8{ackAccept, ackAccept}}}},
		{"too many types", []ack{{0, 0, []int8{ackAccept, ackAccept}}}},
		{"last before first", []ack{{2, 0, []int8{ackAccept}}}},
		{"overlapping", []ack{{0, 2, []int8{ackAccept}}, {1, 3, []int8{ackAccept}}}},
		{"out of order", []ack{{3, 3, []int8{ackAccept}}, {1, 1, []int8{ackAccept}}}},
		{"one right, one wrong", []ack{{0, 0, []int8{ackAccept}}, {900, 900, []int8{ackAccept}}}},
	} {
		m.acknowledge("acknowledge "+c.label, 0, c.acks, nil)
		m.fetch("fetch that acknowledges "+c.label, shareFetch{partitions: []int32{0}, acks: c.acks})
	}
	m.acknowledge("acknowledge an unknown partition", 9, oneAck(0, ackAccept), nil)
	m.acknowledge("acknowledge an unknown topic", 0, oneAck(0, ackAccept), func(req *kmsg.ShareAcknowledgeRequest) { req.Topics[0].TopicID = [16]byte{9} })
	m.acknowledge("accept", 0, oneAck(0, ackAccept), nil)
	m.acknowledge("accept again", 0, oneAck(0, ackAccept), nil)
	m.acknowledge("release what is accepted", 0, oneAck(0, ackRelease), nil)
	m.acknowledge("one of each", 0, []ack{{1, 3, []int8{ackRelease, ackReject, ackAccept}}}, nil)
	m.acknowledge("reject what is rejected", 0, oneAck(2, ackReject), nil)
	m.p.each("offsets", 0, 1, func(*side, int16) kmsg.Request { return shareOffsetsRequest(m.group, m.topic, 0, 1) })
	m.fetch("what was released", shareFetch{wait: 15_000, records: 1})
	m.fetch("accept and fetch", shareFetch{wait: 15_000, records: 5, partitions: []int32{0}, acks: oneAck(1, ackAccept)})
}

// renewals are of the second batch's locks.
func (m *sharer) renewals() {
	m.p.t.Helper()
	m.acknowledge("renew without a word", 0, oneAck(5, ackRenew), nil)
	m.fetch("renew by a fetch without a word", shareFetch{partitions: []int32{0}, acks: oneAck(5, ackRenew)})
	if m.version < 2 {
		return
	}
	m.acknowledge("renew", 0, oneAck(5, ackRenew), func(req *kmsg.ShareAcknowledgeRequest) { req.IsRenewAck = true })
	renew := func(req *kmsg.ShareFetchRequest) { req.IsRenewAck = true }
	m.fetch("renew and fetch", shareFetch{records: 5, partitions: []int32{0}, acks: oneAck(5, ackRenew), change: renew})
	m.fetch("renew by a fetch", shareFetch{partitions: []int32{0}, acks: oneAck(5, ackRenew), change: func(req *kmsg.ShareFetchRequest) {
		req.IsRenewAck, req.MinBytes, req.MaxBytes, req.BatchSize = true, 0, 0, 0
	}})
	m.fetch("exactly two", shareFetch{wait: 15_000, records: 2, change: func(req *kmsg.ShareFetchRequest) { req.ShareAcquireMode = 1 }})
	m.fetch("unknown mode", shareFetch{records: 2, change: func(req *kmsg.ShareFetchRequest) { req.ShareAcquireMode = 7 }})
}

// fetchAll fetches until there is nothing more: how much an answer has is a broker's choice.
// The answer to compare has each acquired record by itself.
func (m *sharer) fetchAll(what string) {
	m.p.t.Helper()
	m.p.do(what, m.version, func(s *side) (kmsg.Response, error) {
		all := kmsg.NewPtrShareFetchResponse()
		deliveries := map[int64]int16{}
		for epoch, more := m.epoch, true; more; epoch++ {
			req := kmsg.NewPtrShareFetchRequest()
			req.Version, req.GroupID, req.MemberID, req.ShareSessionEpoch = m.version, &m.group, &m.member, epoch
			req.MaxWaitMillis, req.MinBytes, req.MaxBytes, req.MaxRecords, req.BatchSize = 1_000, 1, 1<<20, 100, 100
			req.Topics = []kmsg.ShareFetchRequestTopic{{
				TopicID: s.ids[m.topic], Partitions: []kmsg.ShareFetchRequestTopicPartition{{PartitionMaxBytes: 1 << 20}},
			}}
			answer, err := s.wire.ask(req)
			if err != nil {
				return answer, err
			}
			more = false
			resp := answer.(*kmsg.ShareFetchResponse)
			all.ErrorCode = max(all.ErrorCode, resp.ErrorCode)
			for _, t := range resp.Topics {
				for _, part := range t.Partitions {
					for _, a := range part.AcquiredRecords {
						for offset := a.FirstOffset; offset <= a.LastOffset; offset++ {
							deliveries[offset], more = a.DeliveryCount, true
						}
					}
				}
			}
		}
		out := kmsg.NewShareFetchResponseTopicPartition()
		out.CurrentLeader.LeaderID, out.CurrentLeader.LeaderEpoch = -1, -1
		for _, offset := range slices.Sorted(maps.Keys(deliveries)) {
			out.AcquiredRecords = append(out.AcquiredRecords, kmsg.ShareFetchResponseTopicPartitionAcquiredRecord{
				FirstOffset: offset, LastOffset: offset, DeliveryCount: deliveries[offset],
			})
		}
		all.Topics = []kmsg.ShareFetchResponseTopic{{TopicID: s.ids[m.topic], Partitions: []kmsg.ShareFetchResponseTopicPartition{out}}}
		return all, nil
	}, false)
}

// end closes the session: what it had goes to the other member.
func (m *sharer) end(other *sharer) {
	m.p.t.Helper()
	m.epoch = -1
	m.fetch("end with a record accepted", shareFetch{partitions: []int32{0}, acks: oneAck(5, ackAccept)})
	m.epoch = 1
	m.fetch("after the end", shareFetch{records: 1})
	other.fetchAll("what is left")
	other.epoch = -1
	other.acknowledge("the last acknowledgement", 0, oneAck(6, ackAccept), nil)
	m.p.each("offsets at the end", 0, 1, func(*side, int16) kmsg.Request { return shareOffsetsRequest(m.group, m.topic, 0, 1) })
	for _, member := range []string{m.member, other.member} {
		m.p.ask("leave", 1, func(*side) kmsg.Request { return shareHeartbeatRequest(m.group, member, -1) })
	}
	m.p.ask("delete the group", 2, func(*side) kmsg.Request { return deleteGroupsRequest(m.group) })
}
