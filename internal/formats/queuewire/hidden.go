package queuewire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Kafka's lists leave out what a user may not describe, and the groups of a coordinator that has no
// leader. With the fields in this file, a client can tell "not seen" from "not there".
const (
	tagAllTopics   = 10000 // int8 of Metadata: 0 in the request; in the response, 1 if topics are hidden
	tagGroupAccess = 10002 // int32 and int8 of a group in a DescribeShareGroupOffsets response
	tagCoverage    = 10002 // int8 0 in a ListGroups request; two int32 in its response
	tagDescribable = 10003 // int8 0 in a ListGroups request
)

// TagValue returns the value of a tagged field, or nil.
func TagValue(tags *kmsg.Tags, wanted uint32) (found []byte) {
	tags.Each(func(tag uint32, value []byte) {
		if tag == wanted {
			found = value
		}
	})
	return found
}

func byteOf(b bool) byte {
	if b {
		return 1
	}
	return 0
}

// AskAllTopics marks a Metadata request that names no topics. A user who may describe the cluster then
// gets all topics, and any other user is told whether some are hidden.
func AskAllTopics(request *kmsg.Tags) { request.Set(tagAllTopics, []byte{0}) }

// AsksAllTopics reports whether AskAllTopics was called.
func AsksAllTopics(request *kmsg.Tags) bool { return TagValue(request, tagAllTopics) != nil }

// SetTopicsHidden answers AskAllTopics.
func SetTopicsHidden(response *kmsg.Tags, hidden bool) {
	response.Set(tagAllTopics, []byte{byteOf(hidden)})
}

// TopicsHidden reads what SetTopicsHidden has set. told is false if the broker did not send the field.
func TopicsHidden(response *kmsg.Tags) (hidden, told bool) {
	value := TagValue(response, tagAllTopics)
	return len(value) == 1 && value[0] == 1, len(value) == 1
}

// GroupAccess says how the ACLs limit a user's view of a share group. The zero value means no known limit.
type GroupAccess struct {
	Refused      int32 // a bit for each kmsg.ACLOperation that the user may not do to the group
	HiddenTopics bool  // the group works on topics that the user may not describe
}

// Lacks reports whether the broker would refuse an operation on the group.
func (a GroupAccess) Lacks(op kmsg.ACLOperation) bool { return a.Refused&(1<<op) != 0 }

// Set adds the field to a group of a response.
func (a GroupAccess) Set(group *kmsg.Tags) {
	if a != (GroupAccess{}) {
		group.Set(tagGroupAccess, append(binary.BigEndian.AppendUint32(nil, uint32(a.Refused)), byteOf(a.HiddenTopics)))
	}
}

// GroupAccessOf reads what Set has added.
func GroupAccessOf(group *kmsg.Tags) GroupAccess {
	value := TagValue(group, tagGroupAccess)
	if len(value) != 5 {
		return GroupAccess{}
	}
	return GroupAccess{int32(binary.BigEndian.Uint32(value)), value[4] == 1}
}

// AskDescribable marks a ListGroups request, so that it lists only the groups that the user may describe.
// Without the mark, a user who may describe the cluster gets the names of all groups.
func AskDescribable(request *kmsg.Tags) { request.Set(tagDescribable, []byte{0}) }

// AsksDescribable reports whether AskDescribable was called.
func AsksDescribable(request *kmsg.Tags) bool { return TagValue(request, tagDescribable) != nil }

// Coverage says for how many of the cluster's group coordinators a node has answered ListGroups. The lists
// of all nodes together are complete if their Answered add up to Total.
type Coverage struct{ Answered, Total int32 }

// AskCoverage marks a ListGroups request, so that its response has a Coverage.
func AskCoverage(request *kmsg.Tags) { request.Set(tagCoverage, []byte{0}) }

// AsksCoverage reports whether AskCoverage was called.
func AsksCoverage(request *kmsg.Tags) bool { return TagValue(request, tagCoverage) != nil }

// Set adds the field to a response.
func (c Coverage) Set(response *kmsg.Tags) {
	response.Set(tagCoverage, binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, uint32(c.Answered)), uint32(c.Total)))
}

// CoverageOf reads what Set has added. told is false if the broker did not send the field.
func CoverageOf(response *kmsg.Tags) (c Coverage, told bool) {
	value := TagValue(response, tagCoverage)
	if len(value) != 8 {
		return c, false
	}
	return Coverage{int32(binary.BigEndian.Uint32(value)), int32(binary.BigEndian.Uint32(value[4:]))}, true
}
