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

// tagSilence is a tag of a fenced broker in a DescribeCluster response: UTF-8 text.
const tagSilence = 10002

// SetSilence says that a fenced broker is running, and why it takes no part in the cluster.
func SetSilence(broker *kmsg.Tags, cause string) { broker.Set(tagSilence, []byte(cause)) }

// SilenceOf reads what SetSilence has set. It returns "" if that is missing.
func SilenceOf(broker *kmsg.Tags) string { return string(TagValue(broker, tagSilence)) }

// tagDemotion is a tag of a broker in a DescribeCluster response: a demotion.Demotion as JSON.
const tagDemotion = 10003

// SetDemotion says that a broker is demoted, and why.
func SetDemotion(broker *kmsg.Tags, encoded string) { broker.Set(tagDemotion, []byte(encoded)) }

// DemotionOf reads what SetDemotion has set. It returns "" if that is missing.
func DemotionOf(broker *kmsg.Tags) string { return string(TagValue(broker, tagDemotion)) }

// tagStale is a tag of a DescribeCluster response: int8, 0.
const tagStale = 10070

// SetStale says that the node that answers may have an outdated view of the cluster.
func SetStale(response *kmsg.Tags) { response.Set(tagStale, []byte{0}) }

// IsStale reports whether SetStale was called.
func IsStale(response *kmsg.Tags) bool { return len(TagValue(response, tagStale)) > 0 }
