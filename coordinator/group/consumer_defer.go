package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// If a heartbeat acknowledges new partitions, its answer revokes none of them, even if other
// members have joined meanwhile. The revocation is deferred to the next answer.
//
// This works around librdkafka (seen with 2.12 to 2.16). If its application unsubscribes and
// subscribes again while the broker revokes partitions, the client stays out of its group for ever:
// it applies the next subscription only after a revocation of its own. Applications often subscribe
// again as soon as they have partitions.
//
// The rebalance is no slower for it. The member that will get the partitions asks again only after
// a heartbeat interval, and the member that keeps them is told to ask sooner.

// longestDeferral limits the heartbeat interval of a member whose revocation is deferred.
const longestDeferral = time.Second

// defersRevocation reports whether the heartbeat acknowledges new partitions, while the member's
// target assignment already lacks some of its partitions.
func (member *consumerMember) defersRevocation(c *consumerGroup, body *kmsg.ConsumerGroupHeartbeatRequest) bool {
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
