package group

import (
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/coordinator/stored"
)

// Usage is what a group reads. Topics to which it no longer subscribes are left out.
type Usage struct {
	GroupInfo
	Offsets []OffsetInfo                  // committed offsets, by topic
	Begun   []stored.ShareTopicPartitions // what a share group has begun with
	// Subscribed has the topics of a consumer group's members, or of its last ones if it has none, in no order.
	Subscribed []string
	Others     []stored.ShareTopicPartitions // what is left out of Begun
	// CommittedAlone is when an offset was committed for the last time but one, if the group has had no members since.
	// Otherwise it is zero. Repeated commits without members come from a reader that assigns its partitions, whereas a
	// single one may come from Kafka's tools. Resets that are marked as such never count.
	CommittedAlone time.Time
}

// Usages yields all groups, in no order.
func (m *Machine) Usages(yield func(Usage) bool) {
	offsets := map[string][]OffsetInfo{}
	for o := range m.Offsets {
		offsets[o.Group] = append(offsets[o.Group], o)
	}
	for info := range m.Groups {
		u, g := Usage{GroupInfo: info, Offsets: offsets[info.ID]}, m.groups[info.ID]
		if g.share != nil {
			topics := g.share.topics()
			for _, id := range slices.SortedFunc(maps.Keys(g.share.read), compareIDs) {
				t, ok := m.topics.TopicByID(id)
				if _, reads := slices.BinarySearch(topics, t.Name); ok && (reads || len(topics) == 0) {
					u.Begun = append(u.Begun, g.share.read[id])
				} else if ok {
					u.Others = append(u.Others, g.share.read[id])
				}
			}
		} else {
			u.Offsets = slices.DeleteFunc(u.Offsets, func(o OffsetInfo) bool { return o.Unsubscribed })
			u.Subscribed = g.subscriptions()
			if info.Members == 0 {
				u.Subscribed = slices.Clone(g.knownTopics)
				u.CommittedAlone = g.committedAlone()
			}
		}
		if !yield(u) {
			return
		}
	}
}

// committedAlone returns Usage.CommittedAlone for a group without members.
func (g *group) committedAlone() time.Time {
	var newest int64
	for _, t := range g.offsets.topics {
		for i := range t.partitions {
			newest = max(newest, t.partitions[i].previous)
		}
	}
	if emptySince, _ := g.expiresSince(); newest <= emptySince {
		return time.Time{}
	}
	return time.UnixMilli(newest)
}
