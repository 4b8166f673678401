package queuewire

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"strconv"
)

// The headers that decide whether a record is a duplicate.
const (
	HeaderID = "fanfold.id"
	// HeaderEventID has the id of a CloudEvent, and the library's Message.ID. It counts if a record has
	// no HeaderID.
	HeaderEventID = "ce_id"
	// HeaderRedriven marks a copy that a redrive has published. It is no duplicate of its original. Its value is
	// the offset of the original, or "true" if that was in another partition or topic.
	HeaderRedriven = "fanfold.redriven"
)

// HeaderOrigin says which record a redriven copy stands for, so that the copy has the ids that are derived from that
// record's place. Its value is a [Lineage].
const HeaderOrigin = "fanfold.origin"

// Headers of the gateways: the message ids of SQS and of AMQP, and the mark of a dead letter that AMQP has routed.
const (
	HeaderAMQPDied = "amqp.dead-letter"
	HeaderSQSID    = "aws.message.id"
	HeaderAMQPID   = "amqp.message-id"
)

// HeaderSQSSender has the user who sent a message through SQS or SNS. For an anonymous sender it is missing, except
// that a message with a deduplication id has an empty one, so that workers can tell that id from a job's own.
const HeaderSQSSender = "aws.sender"

// DerivedID returns the bits of SQS's MessageId for a record that has none in its headers. A duplicate must get the id of
// the first message, of which it learns only the place. A restored log has other records in the same
// places, so the id also depends on the deduplication id, or without one on the timestamp.
func DerivedID(first Origin, deduplicationID []byte) [16]byte {
	b := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32([]byte(first.TopicID), uint32(first.Partition)), uint64(first.Offset))
	if b = append(b, deduplicationID...); len(deduplicationID) == 0 {
		b = binary.BigEndian.AppendUint64(b, uint64(first.Timestamp))
	}
	sum := sha256.Sum256(b)
	sum[6], sum[8] = sum[6]&0x0f|0x40, sum[8]&0x3f|0x80 // a UUID of version 4
	return [16]byte(sum[:])
}

// OriginalOffset returns the offset in the value of a HeaderRedriven, or otherwise if it has none.
func OriginalOffset(value []byte, otherwise int64) int64 {
	if offset, err := strconv.ParseUint(string(value), 10, 62); err == nil {
		return int64(offset)
	}
	return otherwise
}

// Lineage is the value of a HeaderOrigin.
type Lineage struct {
	First Origin // the record as which the job was published
	Edits int    // how often it was corrected since
}

// lineageFormat has the topic's id, the partition, offset and timestamp of First, Edits, and the copy's own timestamp.
const lineageFormat = "%s %d %d %d %d %d"

// mostLineageBytes is above the size of the longest one.
const mostLineageBytes = 128

// Header returns the value of the HeaderOrigin for a copy with that timestamp.
func (l Lineage) Header(written int64) []byte {
	return fmt.Appendf(nil, lineageFormat, l.First.TopicID, l.First.Partition, l.First.Offset, l.First.Timestamp, l.Edits, written)
}

// Lineage returns what the HeaderOrigin of the record at o says, which may be nil. It counts only on the record that a redrive has
// written: a worker may pass the headers of its job on to other jobs. Any other record is the first of its job.
func (o Origin) Lineage(header []byte) (_ Lineage, isCopy bool) {
	if header == nil || len(header) > mostLineageBytes {
		return Lineage{First: o}, false
	}
	l := Lineage{First: Origin{Topic: o.Topic}}
	var written int64
	_, err := fmt.Sscanf(string(header), lineageFormat, &l.First.TopicID, &l.First.Partition, &l.First.Offset, &l.First.Timestamp, &l.Edits, &written)
	if err != nil || written != o.Timestamp {
		return Lineage{First: o}, false
	}
	return l, true
}

// Unchanged returns the record from which to derive an id that a corrected job gets anew.
func (o Origin) Unchanged(header []byte) Origin {
	if l, _ := o.Lineage(header); l.Edits == 0 {
		return l.First
	}
	return o
}
