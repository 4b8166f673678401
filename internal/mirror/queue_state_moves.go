package mirror

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// This file knows where the jobs of a queue can move, and which records a copy must keep for that reason.

// endsOfMoves returns the source's ends in the mirrored topics to which a queue's jobs can move.
func (s *stateRound) endsOfMoves(q *queueCopy) (map[topicPartition]int64, error) {
	topics := slices.Clone(s.syncer.queues[q.Queue].deadLetters)
	if results := setting.ResultsTopic(q.Topic, q.Group); hasResults(s.mirrors[results]) {
		topics = append(topics, results) // a finished job must not arrive before its result
	}
	for _, sender := range s.senders[q.Topic] {
		topics = append(topics, sender.Topic, q.Topic) // a redriven job may have failed again
		for _, p := range sender.partitions {
			if p.err != nil {
				return nil, fmt.Errorf("it waits for %s, whose dead letters it has: %w", sender.Queue, p.err)
			}
		}
	}
	ends := s.endsOfUnlistedMoves(q)
	for _, p := range q.partitions {
		if (p.source.replaces || q.hasReplaced) && p.err == nil { // a replaced job lives on in a later record of its partition
			ends[topicPartition{q.Topic, p.number}] = s.sourceEnds[q.Topic].of(int(p.number))
		}
	}
	for _, topic := range topics {
		if s.mirrors[topic] == nil {
			continue // see findStranded
		}
		for number := range max(s.mirrors[topic].Partitions, len(s.sourceEnds[topic].at)) {
			at := topicPartition{topic, int32(number)}
			if err := s.checkUsable(at); err != nil {
				return nil, fmt.Errorf("it waits for topic %s, to which its jobs can move: %w", topic, err)
			}
			ends[at] = s.sourceEnds[topic].of(number)
		}
	}
	return ends, nil
}

// endsOfUnlistedMoves is like endsOfMoves, for possible destinations that no setting lists. Most of them never receive
// a job, so a failing one does not block the queue.
func (s *stateRound) endsOfUnlistedMoves(q *queueCopy) map[topicPartition]int64 {
	ends := map[topicPartition]int64{}
	changed := slices.ContainsFunc(q.partitions, func(p *stateCopy) bool { return p.latest != p.settled })
	// An SQS move task can name any queue, and an SNS FIFO topic passes its messages on to its subscribers.
	anywhere := strings.HasPrefix(q.Topic, catalog.TopicPrefix(catalog.SNSHost)) ||
		slices.ContainsFunc(s.senders[q.Topic], func(sender *queueCopy) bool { return sender.report.Configs[setting.LimitAt] == "take" })
	routed := q.report.Configs[setting.DeadLettersTo] == setting.ToRouter // perhaps to a delayed exchange
	if !changed || !anywhere && !routed {
		return ends
	}
	for other, p := range s.each {
		if p.err == nil && (anywhere || other.delays) {
			ends[topicPartition{other.Topic, p.number}] = s.sourceEnds[other.Topic].of(int(p.number))
		}
	}
	return ends
}

// hasDeadLetters reports whether a mirrored dead-letter queue of q has unfinished records.
func (s *stateRound) hasDeadLetters(q *queueCopy) bool {
	for _, topic := range s.syncer.queues[q.Queue].deadLetters {
		if s.mirrors[topic] == nil {
			continue
		}
		holder := s.syncer.copies[queueID{s.mirrors[topic].ID, topic}]
		if holder != nil && slices.ContainsFunc(holder.partitions, func(p *stateCopy) bool {
			return p.err != nil || p.settled.FirstOpen() < s.sourceEnds[topic].of(int(p.number))
		}) {
			return true
		}
	}
	return false
}

// keepFrom returns the first record of a partition that the copy must not delete yet. The source may delete a job as soon as
// the job has moved to another topic, whose copy may be behind.
func (m *Mirror) keepFrom(at topicPartition) int64 {
	mirror := m.topics.Load().mirrors[at.topic]
	r := m.groups.Load()
	if mirror == nil || r == nil || !r.topics[at.topic] {
		return 0 // its queues are not known yet
	}
	from := int64(math.MaxInt64)
	for _, q := range slices.Concat(mirror.Progress.Queues, r.queues[at.topic]) { // the stored report may lack a new queue
		from = min(from, max(0, topicOffsets{at: q.Starts}.of(int(at.partition))))
	}
	return from
}
