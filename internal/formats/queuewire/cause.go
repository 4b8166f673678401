package queuewire

import (
	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka's responses have only an error code and a message, so the Cause of a partition's error is a tagged field.
// The field is present even if the cause is empty, which tells a client that it need not look at the message.
const (
	// tagCause is a tag of a partition in the responses to ShareAcknowledge and AlterShareGroupOffsets: the bytes
	// of the Cause.
	tagCause = 10001
	// tagAckCauses is a tag of a ShareFetch response, whose encoder cannot add fields to a partition. For each
	// partition with refused acknowledgements it has the topic id, the partition (int32) and the Cause (string).
	tagAckCauses = 10005
)

// SetCause adds the cause of an error to a partition of a response.
func SetCause(partition *kmsg.Tags, err error) {
	partition.Set(tagCause, []byte(CauseOf(err)))
}

// PartitionFailure returns the error of a partition in a response. code must not be 0.
func PartitionFailure(code int16, message *string, partition *kmsg.Tags) *Failure {
	f := &Failure{Code: code}
	if message != nil {
		f.Text = *message
	}
	reported := false
	partition.Each(func(tag uint32, value []byte) {
		if tag == tagCause {
			f.Cause = Cause(value)
			reported = true
		}
	})
	if !reported {
		f.InferCause()
	}
	return f
}

// AddAckCause is SetCause for the acknowledgements in a ShareFetch request.
func AddAckCause(response *kmsg.Tags, topic [16]byte, partition int32, err error) {
	value := kbin.AppendUuid(TagValue(response, tagAckCauses), topic)
	value = kbin.AppendInt32(value, partition)
	response.Set(tagAckCauses, kbin.AppendCompactString(value, string(CauseOf(err))))
}

// AckCause returns what AddAckCause has added for a partition, as the tags that PartitionFailure expects.
func AckCause(response *kmsg.Tags, topic [16]byte, partition int32) (tags kmsg.Tags) {
	r := kbin.Reader{Src: TagValue(response, tagAckCauses)}
	for len(r.Src) > 0 {
		id := r.Uuid()
		number := r.Int32()
		cause := r.CompactString()
		if r.Ok() && id == topic && number == partition {
			tags.Set(tagCause, []byte(cause))
		}
	}
	return tags
}
