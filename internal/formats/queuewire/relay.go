package queuewire

import (
	"encoding/binary"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// tagRelay is a tag of a broker in a DescribeCluster response.
const tagRelay = 10000

// SetRelay says that the node that answers reaches a broker only through the node via.
func SetRelay(broker *kmsg.Tags, via int32) {
	broker.Set(tagRelay, binary.BigEndian.AppendUint32(nil, uint32(via)))
}

// RelayOf reads what SetRelay has set.
func RelayOf(broker *kmsg.Tags) (via int32, ok bool) {
	value := TagValue(broker, tagRelay)
	if len(value) != 4 {
		return 0, false
	}
	return int32(binary.BigEndian.Uint32(value)), true
}

// tagSlack is a tag of a broker in a DescribeCluster response: int32, in milliseconds.
const tagSlack = 10001

// SetSlack says how much extra time the node that answers gives a broker, because that one answers late.
func SetSlack(broker *kmsg.Tags, slack time.Duration) {
	broker.Set(tagSlack, binary.BigEndian.AppendUint32(nil, uint32(slack.Milliseconds())))
}

// SlackOf reads what SetSlack has set. It returns 0 if that is missing.
func SlackOf(broker *kmsg.Tags) time.Duration {
	value := TagValue(broker, tagSlack)
	if len(value) != 4 {
		return 0
	}
	return time.Duration(binary.BigEndian.Uint32(value)) * time.Millisecond
}
