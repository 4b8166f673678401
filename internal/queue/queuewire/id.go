package queuewire

import (
	"crypto/sha256"
	"encoding/binary"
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

// Headers of the gateways: the message ids of SQS and of AMQP, and the mark of a dead letter that AMQP has routed.
const (
	HeaderAMQPDied = "amqp.dead-letter"
	HeaderSQSID    = "aws.message.id"
	HeaderAMQPID   = "amqp.message-id"
)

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
