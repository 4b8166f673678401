package queuewire

import (
	"encoding/base64"
)

// The headers that say where a dead letter comes from. All of them are text. The first six are
// Kafka's (KIP-1191).
const (
	DeadPrefix     = "__dlq.errors."
	DeadTopic      = DeadPrefix + "topic"
	DeadPartition  = DeadPrefix + "partition"
	DeadOffset     = DeadPrefix + "offset"
	DeadGroup      = DeadPrefix + "group"
	DeadDeliveries = DeadPrefix + "delivery.count"
	DeadMessage    = DeadPrefix + "message"

	// A name and an offset do not identify a record: the topic may be created again, or restored
	// from a backup. So a dead letter also has the topic's id and the record's timestamp. The
	// timestamp is missing if the record could not be read.
	DeadTopicID   = DeadPrefix + "topic.id"
	DeadTimestamp = DeadPrefix + "timestamp"

	// DeadNoCopy says why a dead letter has no copy of a record that is still in its topic.
	DeadNoCopy = DeadPrefix + "copy.error"
)

// TopicIDText returns a topic's id as DeadTopicID has it, which is how Kafka's tools print it.
func TopicIDText(id [16]byte) string { return base64.RawURLEncoding.EncodeToString(id[:]) }
