package admin

import (
	"context"
	"encoding/hex"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// Name returns the name of the job in the queue of that topic.
func (j *Job) Name(topic string) queuewire.JobName {
	return queuewire.JobName{Topic: topic, Partition: j.Partition, Offset: j.Offset}
}

// Published returns the job's own timestamp, in milliseconds since 1970. For a dead letter of Kafka or of an earlier
// release, it is that of the dead letter.
func (j *Job) Published() int64 {
	if millis, err := strconv.ParseInt(j.letter.timestamp, 10, 64); err == nil {
		return millis
	}
	return j.Record.Timestamp.UnixMilli()
}

// IsOf reports whether a dead job is that of the record which its topic has at its offset now.
func (j *Job) IsOf(r *kgo.Record) bool { return j.letter.isOf(r) }

// IsFrom reports whether a dead job is known to be of the topic with that id.
func (j *Job) IsFrom(topicID string) bool { return j.letter.topicID == topicID }

// FailedAs returns the job whose dead letter a record says that it is.
func FailedAs(r *kgo.Record) (name queuewire.JobName, ok bool) {
	q, ok := (&Job{Record: r}).DeadOf()
	l, parsed := deadLetterOf(r, q)
	return queuewire.JobName{Topic: q.Topic, Partition: l.partition, Offset: l.offset}, ok && parsed
}

// HasID reports whether the job has an id of Fanfold, CloudEvents, SQS or AMQP. topicID is that of its queue's topic.
func (j *Job) HasID(id, topicID string) bool {
	first := queuewire.Origin{TopicID: topicID, Partition: j.Partition, Offset: j.Offset, Timestamp: j.Published()}
	var deduplicationID []byte
	derived := len(id) == uuidBytes
	for _, h := range j.Record.Headers {
		switch h.Key {
		case queuewire.HeaderID:
			deduplicationID = h.Value
		case queuewire.HeaderSQSID:
			derived = false
		case queuewire.HeaderEventID, queuewire.HeaderAMQPID:
		case queuewire.HeaderRedriven:
			first.Offset = queuewire.OriginalOffset(h.Value, first.Offset)
			continue
		case queuewire.DeadTrail:
			if trail, ok := queuewire.ParseTrail(h.Value, first.Timestamp); ok {
				first = trail.First
			}
			continue
		default:
			continue
		}
		if string(h.Value) == id {
			return true
		}
	}
	if !derived {
		return false
	}
	bits := queuewire.DerivedID(first, deduplicationID)
	return hex.EncodeToString(bits[:]) == strings.ReplaceAll(id, "-", "")
}

// uuidBytes is the length of a UUID as text.
const uuidBytes = 36

// CountOffsets returns how many offsets the logs of a topic have.
func CountOffsets(ctx context.Context, c *Client, topic string) (n int64, _ error) {
	starts, ends, err := listLogs(ctx, c, []string{topic})
	for p := range ends[topic] {
		if start, end := offsetOf(starts, topic, p), offsetOf(ends, topic, p); start != nil && end != nil {
			n += *end - *start
		}
	}
	return n, err
}
