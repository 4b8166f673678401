package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// If a member acknowledges partitions in a heartbeat, the answer does not take some of them back,
// even if others have joined meanwhile. The next answer does.
//
// This is for librdkafka (seen with 2.12 to 2.16). If its application unsubscribes and subscribes
// again while the client gives up partitions that the broker has taken back, it stays out of its
// group for good: it applies the next subscription only after a revocation of its own.
// Applications often do so as soon as they have partitions.
//
// Nobody waits longer for that. The member that is to get the partitions asks again only after a
// heartbeat interval, and the member that keeps them is told to ask sooner.

// mostSettling is after which time such a member is to ask again at most.
const mostSettling = time.Second

// settles says that the heartbeat acknowledges what the member was given, and that its
// target has less.
func (member *consumerMember) settles(c *consumerGroup, body *kmsg.ConsumerGroupHeartbeatRequest) bool {
	if !member.given || body.MemberEpoch == joinEpoch || body.Topics == nil {
		return false
	}
	member.given = false
	return member.state != memberUnrevoked && member.epoch != c.assignmentEpoch && !member.target.hasAll(member.assigned)
}

// hasAll says that all partitions of another set are in this one.
func (s partitionSet) hasAll(of partitionSet) bool {
	return !slices.ContainsFunc(of, func(some topicPartitions) bool {
		own := s.of(some.id)
		return slices.ContainsFunc(some.partitions, func(p int32) bool { return !own.has(p) })
	})
}
