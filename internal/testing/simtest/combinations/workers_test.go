//go:build ci

package combinations

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/protocol/record"
)

// batch is one take, from its request until its worker responds.
type batch struct {
	protocol   string
	node       int32
	partitions []int32 // that it reads
	max        int
	wait       time.Duration
	member     int // of Kafka's protocol, from 1
	sameKey    bool
	paced      bool // the broker chooses the size

	places  []queueapi.Place
	jobs    []*job
	lock    time.Duration
	until   time.Time                      // after that it is too late to respond
	respond func([]queueapi.Outcome) error // takes one outcome for each place
}

// snoozeFor is the time of all snoozes.
const snoozeFor = 500 * time.Millisecond

// takeLease takes as the HTTP API, SQS and push do.
func (s *story) takeLease(b *batch) error {
	ctx, service := s.T.Context(), s.Node(b.node).Queues()
	jobs, err := service.Take(ctx, anybody, queue, queueapi.Take{Max: b.max, Wait: b.wait, SameKey: b.sameKey})
	for i := range jobs {
		b.places = append(b.places, queueapi.Place{Partition: jobs[i].Partition, Offset: jobs[i].Offset})
	}
	b.respond = func(outcomes []queueapi.Outcome) error {
		for _, outcome := range allOutcomes {
			var receipts []string
			for i := range jobs {
				if reflect.DeepEqual(outcomes[i], outcome) {
					receipts = append(receipts, jobs[i].Receipt)
				}
			}
			if len(receipts) == 0 {
				continue
			}
			if outcome.Verdict == queueapi.Ack && service.KeepsResults(queue) {
				outcome.Results = slices.Repeat([]*queuewire.ResultReport{{Value: "1"}}, len(receipts))
			}
			errs, err := service.Settle(ctx, anybody, queue, receipts, outcome)
			if err := errors.Join(append(errs, err)...); err != nil {
				return err
			}
		}
		return nil
	}
	return err
}

// takeHeld takes as the AMQP gateway does. All such takes are at node 1, so that they need not share the jobs.
func (s *story) takeHeld(b *batch) error {
	ctx, holder := s.T.Context(), s.holder
	defer holder.Rest()
	b.lock = queueapi.HoldFor
	b.respond = func(outcomes []queueapi.Outcome) error {
		settlements := make([]queueapi.Settlement, len(outcomes))
		for i, o := range outcomes {
			settlements[i] = queueapi.Settlement{Place: b.places[i], Verdict: o.Verdict}
		}
		_, err := holder.Round(ctx, anybody, settlements, queueapi.Demand{})
		return err
	}
	over := time.After(b.wait)
	for {
		round, err := holder.Round(ctx, anybody, nil, queueapi.Demand{Most: b.max})
		for i := range round.Jobs {
			b.places = append(b.places, queueapi.Place{Partition: round.Jobs[i].Partition, Offset: round.Jobs[i].Offset})
		}
		if err != nil || len(b.places) > 0 {
			return err
		}
		select {
		case <-holder.Ready():
		case <-over:
			return nil
		}
	}
}

// takeKafka takes with ShareFetch requests in a new session, as a member that has no jobs.
func (s *story) takeKafka(b *batch) error {
	client := s.NewClient(1)
	s.clients = append(s.clients, client)
	member := fmt.Sprint("member", b.member)
	req := kmsg.NewPtrShareFetchRequest()
	req.Version = 2
	req.GroupID = &queue.Group
	req.MemberID = &member
	req.MaxBytes = 50 << 20
	req.MaxRecords = int32(b.max)
	req.BatchSize = int32(b.max)
	req.ShareAcquireMode = 1 // never more than MaxRecords
	if !b.paced {
		queuewire.SelfPaced(&req.UnknownTags)
	}
	topic := kmsg.ShareFetchRequestTopic{TopicID: s.topicID}
	for _, number := range b.partitions {
		topic.Partitions = append(topic.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: number})
	}
	req.Topics = append(req.Topics, topic)
	b.respond = func(outcomes []queueapi.Outcome) error { return s.acknowledge(client, b, member, outcomes) }
	for end := time.Now().Add(b.wait); len(b.places) == 0 && time.Now().Before(end); req.ShareSessionEpoch++ {
		req.MaxWaitMillis = int32(time.Until(end).Milliseconds()) + 1
		resp, err := client.Ask(s.T.Context(), b.node, req, time.Minute)
		if err != nil {
			return err
		}
		if b.places, err = acquiredPlaces(resp.(*kmsg.ShareFetchResponse)); err != nil {
			return err
		}
	}
	return nil
}

// acquiredPlaces returns the jobs of a response, and checks that it has their batches, once each and in order.
func acquiredPlaces(resp *kmsg.ShareFetchResponse) (places []queueapi.Place, _ error) {
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				return nil, err
			}
			sent, next := map[int64]bool{}, int64(0)
			for raw := p.Records; len(raw) > 0; {
				h, err := record.ParseHeader(raw)
				if err != nil || h.BaseOffset < next {
					return nil, errors.Join(err, fmt.Errorf("the batch at offset %d follows one that ends before %d", h.BaseOffset, next))
				}
				for next = h.BaseOffset; next <= h.LastOffset(); next++ {
					sent[next] = true
				}
				raw = raw[h.Bytes():]
			}
			for _, r := range p.AcquiredRecords {
				for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
					if !sent[offset] {
						return nil, fmt.Errorf("offset %d is acquired, but the response lacks its batch", offset)
					}
					places = append(places, queueapi.Place{Partition: p.Partition, Offset: offset})
				}
			}
		}
	}
	return places, kerr.ErrorForCode(resp.ErrorCode)
}

var kafkaTypes = map[queueapi.Verdict]int8{
	queueapi.Ack: int8(kgo.AckAccept), queueapi.Release: int8(kgo.AckRelease), queueapi.Return: int8(kgo.AckRelease),
	queueapi.Reject: int8(kgo.AckReject), queueapi.Snooze: queuewire.Snooze,
}

// acknowledge responds to a batch of takeKafka, and ends its session.
func (s *story) acknowledge(client *simtest.Client, b *batch, member string, outcomes []queueapi.Outcome) error {
	defer client.Close()
	topic := kmsg.ShareAcknowledgeRequestTopic{TopicID: s.topicID}
	for i, at := range b.places {
		if i == 0 || at.Partition != b.places[i-1].Partition {
			topic.Partitions = append(topic.Partitions, kmsg.ShareAcknowledgeRequestTopicPartition{Partition: at.Partition})
		}
		ack := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{
			FirstOffset: at.Offset, LastOffset: at.Offset, AcknowledgeTypes: []int8{kafkaTypes[outcomes[i].Verdict]},
		}
		switch outcomes[i].Verdict {
		case queueapi.Snooze:
			queuewire.Delay(&ack.UnknownTags, outcomes[i].Time)
		case queueapi.Return:
			queuewire.NotStarted(&ack.UnknownTags)
		}
		p := &topic.Partitions[len(topic.Partitions)-1]
		p.AcknowledgementBatches = append(p.AcknowledgementBatches, ack)
	}
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.Version = 2
	req.GroupID = &queue.Group
	req.MemberID = &member
	req.ShareSessionEpoch = -1
	req.Topics = append(req.Topics, topic)
	answer, err := client.Ask(s.T.Context(), b.node, req, time.Minute)
	if err != nil {
		return err
	}
	resp := answer.(*kmsg.ShareAcknowledgeResponse)
	err = kerr.ErrorForCode(resp.ErrorCode)
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			err = cmp.Or(err, kerr.ErrorForCode(p.ErrorCode))
		}
	}
	return err
}

// drawTake returns a take that is yet to be sent, and the function that sends it.
func (s *story) drawTake(wait time.Duration) (*batch, func(*batch) error) {
	b := &batch{protocol: pick(s.rng, s.load.protocols...), node: 1 + s.rng.Int32N(s.Nodes), max: s.load.take, wait: wait}
	b.lock = millis(s.model.config.LockMillis)
	for partition := range s.model.open {
		b.partitions = append(b.partitions, int32(partition))
	}
	switch b.protocol {
	case "AMQP":
		return b, s.takeHeld
	case "Kafka", "paced Kafka":
		leader := func(partition int32) int32 { return s.Node(1).Local().Leader(s.topicID, partition).Node }
		b.node = leader(pick(s.rng, b.partitions...))
		b.partitions = slices.DeleteFunc(b.partitions, func(partition int32) bool { return leader(partition) != b.node })
		b.paced = b.protocol == "paced Kafka"
		b.member = s.freeMember()
		s.members = max(s.members, b.member)
		return b, s.takeKafka
	}
	b.sameKey = b.protocol == "SQS FIFO"
	return b, s.takeLease
}

// freeMember returns the first Kafka member that has no jobs.
func (s *story) freeMember() int {
	s.abandoned = slices.DeleteFunc(s.abandoned, func(b *batch) bool { return !slices.ContainsFunc(b.jobs, (*job).running) })
	member := 1
	for slices.ContainsFunc(slices.Concat(s.held, s.abandoned), func(b *batch) bool { return b.member == member }) {
		member++
	}
	return member
}
