package queuewire

import (
	"encoding/binary"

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
