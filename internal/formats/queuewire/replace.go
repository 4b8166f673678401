package queuewire

import "github.com/twmb/franz-go/pkg/kmsg"

const (
	tagReplace    = 10000 // int8 of an UnregisterBroker request, and of its response: 0
	tagIfDraining = 10001 // int8 of an UnregisterBroker request: 0
)

// SetReplace marks an UnregisterBroker request that gives up only the node's data directory. A broker
// that understands this marks its response too.
func SetReplace(tags *kmsg.Tags) { tags.Set(tagReplace, []byte{0}) }

// IsReplace reports whether SetReplace was called.
func IsReplace(tags *kmsg.Tags) bool { return TagValue(tags, tagReplace) != nil }

// SetIfDraining marks an UnregisterBroker request that removes the node only if it is still being emptied. Brokers
// before 0.8 ignore this.
func SetIfDraining(tags *kmsg.Tags) { tags.Set(tagIfDraining, []byte{0}) }

// IsIfDraining reports whether SetIfDraining was called.
func IsIfDraining(tags *kmsg.Tags) bool { return TagValue(tags, tagIfDraining) != nil }
