package queuewire

import (
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// SeparateAckEpoch is the session epoch of a ShareAcknowledge request that does not count in the sequence of its
// session, so that it can use another connection than the fetches.
const SeparateAckEpoch = -2

// AckGatherTime is how long a member may gather acknowledgements that nothing waits for.
const AckGatherTime = 20 * time.Millisecond

// AckMode is how a broker lets a member send its acknowledgements.
type AckMode byte

// The modes, from the strictest to the freest.
const (
	AcksInSession AckMode = iota // as in Kafka's protocol
	AcksSeparate                 // with SeparateAckEpoch
	AcksGathered                 // with SeparateAckEpoch, and up to AckGatherTime late
)

// tagAckMode is a tag of a response with records to a ShareFetch that ReportsStarts has marked: int8, an AckMode.
const tagAckMode = 10004

// SetAckMode adds the mode to a response.
func SetAckMode(response *kmsg.Tags, mode AckMode) {
	if mode != AcksInSession {
		response.Set(tagAckMode, []byte{byte(mode)})
	}
}

// AckModeOf returns the mode of a response. A mode that this version does not know counts as AcksInSession.
func AckModeOf(response *kmsg.Tags) AckMode {
	value := TagValue(response, tagAckMode)
	if len(value) != 1 || AckMode(value[0]) > AcksGathered {
		return AcksInSession
	}
	return AckMode(value[0])
}
