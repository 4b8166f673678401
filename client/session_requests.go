package client

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// sendFetch sends a ShareFetch request.
func (s *session) sendFetch(parts []*partition, answers []told, room int) {
	m := s.member
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &m.group, &m.id, s.epoch
	queuewire.SelfPaced(&req.UnknownTags)
	queuewire.ReportsStarts(&req.UnknownTags)
	if m.isolator != nil {
		queuewire.Isolates(&req.UnknownTags)
	}
	if s.epoch == 0 {
		host, program := thisProgram()
		queuewire.SetProgram(&req.UnknownTags, host, program)
	}
	if room > 0 {
		req.MaxWaitMillis, req.MinBytes = int32(m.fetchWait().Milliseconds()), 1
	}
	req.MaxBytes, req.MaxRecords, req.BatchSize = fetchBytes, int32(room), int32(max(room, 1))
	if room < exactBelow || m.noPrefetch.Load() {
		req.ShareAcquireMode = 1
	}
	topic := kmsg.ShareFetchRequestTopic{TopicID: m.topicID()}
	if topic.TopicID != s.topic { // it was deleted, and made again
		if len(s.reads) > 0 {
			req.ForgottenTopicsData = []kmsg.ShareFetchRequestForgottenTopicsData{{TopicID: s.topic, Partitions: s.reads}}
		}
		s.topic, s.reads = topic.TopicID, nil
	}
	var reads []int32
	for _, p := range parts {
		if p.wanted() {
			reads = append(reads, p.number)
		}
	}
	add := func(number int32) *kmsg.ShareFetchRequestTopicPartition {
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: number, PartitionMaxBytes: partitionBytes})
		return &topic.Partitions[len(topic.Partitions)-1]
	}
	for _, t := range answers {
		add(t.part.number).AcknowledgementBatches = joined(t.answers)
	}
	for _, number := range reads {
		if !slices.Contains(s.reads, number) && !slices.ContainsFunc(answers, func(t told) bool { return t.part.number == number }) {
			add(number)
		}
	}
	if len(topic.Partitions) > 0 {
		req.Topics = append(req.Topics, topic)
	}
	if forget := slices.DeleteFunc(slices.Clone(s.reads), func(n int32) bool { return slices.Contains(reads, n) }); len(forget) > 0 {
		req.ForgottenTopicsData = append(req.ForgottenTopicsData, kmsg.ShareFetchRequestForgottenTopicsData{TopicID: topic.TopicID, Partitions: forget})
	}
	s.reads = reads
	s.fetching = &call{topic: topic.TopicID, room: room, answers: answers}
	s.send(s.fetching, req)
}

// tell sends a ShareAcknowledge request.
func (s *session) tell(answers []told, renews bool) {
	req := s.ackRequest(answers, s.epoch)
	req.IsRenewAck = renews
	s.telling = &call{answers: answers}
	s.send(s.telling, req)
}

func (s *session) ackRequest(answers []told, epoch int32) *kmsg.ShareAcknowledgeRequest {
	m := s.member
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID, req.MemberID, req.ShareSessionEpoch = &m.group, &m.id, epoch
	topic := kmsg.ShareAcknowledgeRequestTopic{TopicID: m.topicID()}
	for _, t := range answers {
		p := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: t.part.number}
		for _, b := range joined(t.answers) {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch(b))
		}
		topic.Partitions = append(topic.Partitions, p)
	}
	if len(topic.Partitions) > 0 {
		req.Topics = append(req.Topics, topic)
	}
	return req
}

// send sends a request, and returns when it has left. Requests have to arrive in the order of
// their epochs.
func (s *session) send(c *call, req kmsg.Request) {
	c.life, c.sent = s.life.Load(), time.Now()
	if s.epoch++; s.epoch < 0 {
		s.epoch = 1 // Kafka's do so, too
	}
	select {
	case <-s.written: // that of an earlier request
	default:
	}
	ctx, abandon := context.WithCancel(s.member.ctx)
	c.abandon = abandon
	s.asked.CompareAndSwap(nil, c)
	s.member.wg.Go(func() {
		defer abandon()
		c.resp, c.err = s.member.kafka.Broker(int(s.node)).Request(ctx, req)
		s.results <- c
	})
	for {
		select {
		case <-s.written:
			return
		case early := <-s.results:
			s.early = append(s.early, early)
			if early == c {
				return
			}
		}
	}
}

// joined returns answers in the form of requests. Neighbours about which the same is said are one.
func joined(all []answer) (out []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) {
	for i := range all {
		a := &all[i]
		if i > 0 {
			if b := &all[i-1]; b.last+1 == a.first && b.verdict == a.verdict && b.lock == a.lock && b.ran == a.ran {
				out[len(out)-1].LastOffset = a.last
				continue
			}
		}
		next := kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch{FirstOffset: a.first, LastOffset: a.last, AcknowledgeTypes: a.types()}
		a.addTags(&next.UnknownTags)
		out = append(out, next)
	}
	return out
}

// kinds has the types of acknowledgements as requests have them.
var kinds = [...][]int8{{0}, {1}, {2}, {3}, {4}}

var acceptsIn, snoozes = []int8{int8(acceptIn)}, []int8{int8(snooze)}

func (a *answer) types() []int8 {
	switch a.kind {
	case acceptIn:
		return acceptsIn
	case snooze:
		return snoozes
	default:
		return kinds[a.kind]
	}
}

// addTags adds the tagged fields for what Kafka's protocol cannot express. Apache Kafka ignores
// them.
func (a *answer) addTags(tags *kmsg.Tags) {
	switch {
	case a.delay == notStarted:
		queuewire.NotStarted(tags)
	case a.delay == interrupted:
		queuewire.Interrupted(tags)
		queuewire.Delay(tags, 0)
	case a.delay == atOnce:
		queuewire.Delay(tags, 0)
	case a.delay > 0:
		queuewire.Delay(tags, min(a.delay, queuewire.MaxDelay))
	}
	switch { // a broker heeds only one of these
	case a.company == startsAlone:
		queuewire.Alone(tags)
	case a.company == notAlone:
		queuewire.NotAlone(tags)
	case a.kind == renew && a.from.part.member.shutsDown():
		queuewire.Interrupted(tags)
	}
	if a.lock > 0 {
		queuewire.Lock(tags, a.lock)
	}
	if a.ran > 0 {
		queuewire.Ran(tags, a.ran)
	}
	if a.in != nil {
		queuewire.In(tags, a.in.id, a.in.producer, a.in.epoch)
	}
	if a.result != nil {
		a.result.Set(tags)
	}
	if a.failure != nil {
		queuewire.SetError(tags, *a.failure)
	}
	if a.reason != "" {
		queuewire.Reason(tags, a.reason[:min(len(a.reason), queuewire.MaxReasonBytes)])
	}
}

// requestLoad counts what the acknowledgements of one request carry in tagged fields. A broker closes the connection
// if a request has more than 10,000 of those, so the rest must wait for the next request.
// Renewals have a limit of their own, so that a backlog of acks cannot delay them.
type requestLoad struct{ answers, renewals, valueBytes int }

// An answer has up to four tags, a renewal three, and answers that are sent again can double the load of a request.
const (
	maxTaggedAnswers = 800
	maxRenewals      = 500
	maxValueBytes    = 2 << 20
)

func (l *requestLoad) add(v *verdict) {
	if v.kind == renew {
		l.renewals++
	} else if *v != (verdict{kind: v.kind}) {
		l.answers++
	}
	if v.result != nil {
		l.valueBytes += len(v.result.Value)
	}
}

func (l *requestLoad) full() bool {
	return l.answers >= maxTaggedAnswers || l.valueBytes >= maxValueBytes
}

func (l *requestLoad) renewalsFull() bool { return l.renewals >= maxRenewals }
