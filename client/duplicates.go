package client

import (
	"context"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Published is the result of one message of [Client.PublishJobs].
type Published struct {
	// Name is the name of the job, such as "emails:0:17". For a duplicate, it is the name of the first job with the
	// message's ID.
	Name string
	// Duplicate reports that the message will not be delivered, because an earlier message within
	// [QueueOptions.DedupWindow] had the same ID. It refers to the queue that is named after the topic.
	Duplicate bool
	// DuplicateUnknown says that the message is stored and has an ID, but that the broker could not tell whether it is
	// a duplicate. Apache Kafka and Fanfold 0.5 never can. Name is then that of the message's own record.
	DuplicateUnknown bool
	// Ref is Name with a suffix that identifies the job, even if a recreated topic reuses the name. Pass it to
	// [Jobs.Wait] or [Jobs.Get].
	Ref string
	// Err is what [Client.Publish] would return. The other fields are only set if it is nil.
	Err error
}

// PublishJobs is [Client.PublishBatch], but also returns the name of each job, and whether it is a duplicate.
//
// Finding that out takes one more request for messages that have an ID, if their queue has a [QueueOptions.DedupWindow].
// The client remembers for five seconds that a queue has none.
func (c *Client) PublishJobs(ctx context.Context, messages ...Message) []Published {
	places := make([]place, len(messages))
	results := make([]Published, len(messages))
	withID := map[string][]int{} // indexes of messages, by topic
	for i, err := range c.publishAt(ctx, nil, messages, places) {
		if err != nil {
			results[i].Err = err
			continue
		}
		m := &messages[i]
		results[i].Name = places[i].position().In(m.Topic).String()
		results[i].Ref = refOf(results[i].Name, queuewire.Identity{PublishedMillis: places[i].timestamp}.Token(false))
		if m.ID != "" || queuewire.HasID(m.Headers) {
			withID[m.Topic] = append(withID[m.Topic], i)
		}
	}
	for topic, indexes := range withID {
		records := make([]queuewire.RecordPosition, len(indexes))
		for n, i := range indexes {
			records[n] = places[i].position()
		}
		// The messages are stored. An error would make the caller publish them again, so it only leaves them unknown.
		firsts, _ := c.duplicates.Firsts(ctx, c.producer, topic, records)
		for n, i := range indexes {
			if first := firsts[n]; first == nil {
				results[i].DuplicateUnknown = true
			} else if *first != records[n] {
				results[i] = Published{Name: first.In(topic).String(), Duplicate: true}
				results[i].Ref = refOf(results[i].Name, queuewire.IdentityOf(0, false, []byte(idOf(messages[i].outgoingHeaders()))).Token(true))
			}
		}
	}
	return results
}

// position is only valid once the message's result is nil.
func (p *place) position() queuewire.RecordPosition {
	return queuewire.RecordPosition{Partition: p.partition, Offset: p.offset}
}
