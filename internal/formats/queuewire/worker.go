package queuewire

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// A worker usually has only the right to read its topic and its group. The fields in this file let
// it set up and inspect its queue without further rights.

const (
	tagBeginOldest = 10000 // int8 of a resource in IncrementalAlterConfigs, and in its response: 0
	tagPaused      = 10000 // int8 of a group in a DescribeShareGroupOffsets response: 0 or 1
	tagBackoff     = 10001 // int8 of such a group too: 0
)

// BeginOldest marks a group in an IncrementalAlterConfigs request that sets no configs for it. The
// broker then sets setting.Reset to earliest, unless the group has a value of its own, and marks
// the group in its response too. Other brokers ignore the mark.
func BeginOldest(resource *kmsg.Tags) { resource.Set(tagBeginOldest, []byte{0}) }

// BeginsOldest reports whether BeginOldest was called.
func BeginsOldest(resource *kmsg.Tags) (marked bool) {
	resource.Each(func(tag uint32, _ []byte) { marked = marked || tag == tagBeginOldest })
	return marked
}

// SetPaused adds to the answer to [Look] whether the group is paused.
func SetPaused(group *kmsg.Tags, paused bool) {
	value := []byte{0}
	if paused {
		value[0] = 1
	}
	group.Set(tagPaused, value)
}

// Paused reads what SetPaused has set. told is false if the broker did not send the field.
func Paused(group *kmsg.Tags) (paused, told bool) {
	group.Each(func(tag uint32, value []byte) {
		if tag == tagPaused && len(value) == 1 {
			paused, told = value[0] == 1, true
		}
	})
	return paused, told
}

// SetHasBackoff adds to the answer to [Look] that the group has a retry backoff.
func SetHasBackoff(group *kmsg.Tags) { group.Set(tagBackoff, []byte{0}) }

// HasBackoff reports whether SetHasBackoff was called.
func HasBackoff(group *kmsg.Tags) (marked bool) {
	group.Each(func(tag uint32, _ []byte) { marked = marked || tag == tagBackoff })
	return marked
}

const workerIDPrefix = "fanfold-"

// WorkerID returns a transactional id for a worker of a group. The right to read the group includes
// the right to use this id. unique must not contain a colon.
func WorkerID(group, unique string) string {
	if id := workerIDPrefix + group + ":" + unique; len(id) <= MaxTransactionalIDBytes {
		return id
	}
	return workerIDPrefix + unique // without the group's name, this id needs an ACL of its own
}

// GroupOfWorkerID returns the group that WorkerID was called with.
func GroupOfWorkerID(id string) (group string, ok bool) {
	rest, ok := strings.CutPrefix(id, workerIDPrefix)
	end := strings.LastIndexByte(rest, ':')
	if !ok || end < 1 {
		return "", false
	}
	return rest[:end], true
}
