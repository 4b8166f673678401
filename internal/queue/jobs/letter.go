package jobs

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// Several queues can have one dead-letter topic, as the groups of a topic do by default. Only the
// headers of a dead letter say whose it is.

// Letter is a dead letter, with what its headers say about the job that was given up.
type Letter struct {
	// Record is the dead letter itself, with all its headers.
	Record *kgo.Record
	// Queue is the queue in which the job failed.
	Queue Queue

	partition  string
	offset     string
	deliveries string
	reason     string

	// These are empty in dead letters of Kafka and of earlier releases.
	topicID, timestamp string
	// noCopy is the reason why the dead letter has no copy of the job's record, or empty.
	noCopy string
	// history is the raw value of the history header.
	history []byte

	job queuewire.JobName
	// corrected is the edited record to publish instead of the original, or nil.
	corrected *kgo.Record
}

// ReadHeader parses one dead-letter header into l. If a name repeats, the last value wins. Callers that have a
// kgo.Record should use LetterOf.
func (l *Letter) ReadHeader(name string, value []byte) {
	switch name {
	case queuewire.DeadTopic:
		l.Queue.Topic = string(value)
	case queuewire.DeadGroup:
		l.Queue.Group = string(value)
	case queuewire.DeadPartition:
		l.partition = string(value)
	case queuewire.DeadOffset:
		l.offset = string(value)
	case queuewire.DeadDeliveries:
		l.deliveries = string(value)
	case queuewire.DeadMessage:
		l.reason = string(value)
	case queuewire.DeadTopicID:
		l.topicID = string(value)
	case queuewire.DeadTimestamp:
		l.timestamp = string(value)
	case queuewire.DeadNoCopy:
		l.noCopy = string(value)
	case queuewire.DeadHistory:
		l.history = value
	}
}

// LetterOf reads the headers of a record. ok is false unless they name a job. Queue is set in any case.
func LetterOf(r *kgo.Record) (l Letter, ok bool) {
	l.Record = r
	for _, h := range r.Headers {
		l.ReadHeader(h.Key, h.Value)
	}
	if l.Queue.Topic == "" || l.Queue.Group == "" {
		return l, false
	}
	partition, partitionErr := strconv.ParseInt(l.partition, 10, 32)
	offset, offsetErr := strconv.ParseInt(l.offset, 10, 64)
	l.job = queuewire.JobName{Topic: l.Queue.Topic, Partition: int32(partition), Offset: offset}
	return l, partitionErr == nil && offsetErr == nil
}

// Job returns the job as its dead letter describes it.
func (l *Letter) Job() Job {
	j := Job{Name: l.job, JobState: queuewire.JobState{Group: l.Queue.Group}}
	j.setDead(l)
	return j
}

// span is where the dead letter itself is.
func (l *Letter) span() Span { return Span{l.Record.Partition, l.Record.Offset, l.Record.Offset} }

// published returns the timestamp of the job, in milliseconds since 1970. For a dead letter of Kafka or of an earlier
// release, it is that of the dead letter.
func (l *Letter) published() int64 {
	if millis, err := strconv.ParseInt(l.timestamp, 10, 64); err == nil {
		return millis
	}
	return l.Record.Timestamp.UnixMilli()
}

// why returns the reason, and says so if the dead letter has no copy of the job.
func (l *Letter) why() string {
	if l.noCopy != "" {
		return fmt.Sprintf("no copy (%s): %s", l.noCopy, l.reason)
	}
	return l.reason
}

func isLetterHeader(name string) bool { return strings.HasPrefix(name, queuewire.DeadPrefix) }

// IsOwnHeader reports whether a header is preserved unchanged in a job's dead letter. Other headers may be added or
// dropped.
func IsOwnHeader(name string) bool { return !isLetterHeader(name) && !queuewire.IsTimeHeader(name) }

func ownHeaders(r *kgo.Record) []kgo.RecordHeader {
	return slices.DeleteFunc(slices.Clone(r.Headers), func(h kgo.RecordHeader) bool { return !IsOwnHeader(h.Key) })
}

// routed reports whether an AMQP exchange has routed the dead letter.
func (l *Letter) routed() bool {
	return slices.ContainsFunc(l.Record.Headers, func(h kgo.RecordHeader) bool { return h.Key == queuewire.HeaderAMQPDied })
}

// isOf reports whether r, the record now at the job's offset, is the job that this dead letter was written for. It may
// differ if the topic was recreated or restored.
func (l *Letter) isOf(r *kgo.Record) bool {
	headers := ownHeaders(l.Record)
	copied := l.Record.Key != nil || l.Record.Value != nil || len(headers) > 0
	sameHeader := func(x, y kgo.RecordHeader) bool { return x.Key == y.Key && bytes.Equal(x.Value, y.Value) }
	switch {
	case l.topicID != "" && l.routed(): // its route has changed headers, and perhaps the key
		return l.timestamp == strconv.FormatInt(r.Timestamp.UnixMilli(), 10) && bytes.Equal(l.Record.Value, r.Value)
	case copied && (!bytes.Equal(l.Record.Key, r.Key) || !bytes.Equal(l.Record.Value, r.Value) || !slices.EqualFunc(headers, ownHeaders(r), sameHeader)):
		return false
	case l.topicID != "":
		return l.timestamp == strconv.FormatInt(r.Timestamp.UnixMilli(), 10)
	}
	return copied || !r.Timestamp.After(l.Record.Timestamp)
}
