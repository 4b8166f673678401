package queueapi

import (
	"context"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/limiter"
)

// withID returns headers with the message's ID added.
func (m *Message) withID(headers []Header) []Header {
	if m.ID == nil {
		return headers
	}
	return append(slices.Clip(headers), Header{Key: []byte(queuewire.HeaderID), Value: m.ID})
}

// checkID refuses an id that a queue could not read.
func (m *Message) checkID() error {
	_, err := limiter.ReadID(m.withID(m.Headers))
	return classify(err, Invalid)
}

// dedupGroup returns the group of the queue whose duplicates a publish reports, or "". Normally that is the queue
// named after the topic. A repeated publish falls back to another queue on the topic, so that the caller gets the
// name of the job that runs there.
func (s *Service) dedupGroup(topic string, messages []Message) string {
	if s.queues.Deduplicates(Queue{Topic: topic, Group: topic}) {
		return topic
	}
	if len(messages) > 0 && messages[0].Repeated {
		for q := range s.queues.Image().QueuesOfTopic(topic) {
			return q.Group
		}
	}
	return ""
}

// findDuplicates marks the messages that are duplicates in the queue of p.dedupGroup. It runs after the messages
// are committed, so that a failed publish never claims an id.
func (p *publishing) findDuplicates(ctx context.Context) {
	var stored []queue.Stored
	var results []*Published
	for i := range p.messages {
		m, r := &p.messages[i], &p.results[i]
		headers := m.withID(m.Headers)
		if id, _ := limiter.ReadID(headers); id != nil && r.Err == nil {
			stored = append(stored, queue.Stored{Partition: r.Partition, Offset: r.Offset, Timestamp: r.Identity.PublishedMillis, Key: m.Key, Headers: headers})
			results = append(results, r)
		}
	}
	err := p.queues.FindFirsts(ctx, p.dedupGroup, p.topic.ID, stored)
	if err != nil {
		unknown := errorf(Unavailable, "the message is stored, but it is not known whether it is a duplicate: %v; it is safe to send it again", err)
		for i := range p.results {
			// A repeat with a retry token must have the messages without an id too.
			if r := &p.results[i]; slices.Contains(results, r) || p.producer != nil && r.Err == nil {
				r.Err = unknown
			}
		}
		return
	}
	for i, r := range results {
		if first := &stored[i]; first.Partition != r.Partition || first.Offset != r.Offset {
			r.Partition, r.Offset, r.Duplicate = first.Partition, first.Offset, true
			id, _ := limiter.ReadID(first.Headers) // it was read above
			r.Identity = queuewire.IdentityOf(first.Timestamp, false, id)
		}
	}
}
