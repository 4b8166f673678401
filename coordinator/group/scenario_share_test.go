package group

import (
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/stored"
)

func init() {
	stageVerbs["share"] = (*stage).share
	stageVerbs["sharers"] = (*stage).sharers
	stageVerbs["begun"] = (*stage).begun
}

// begun says that groups have begun with the partitions that topics got.
func (s *stage) begun(command) {
	all := s.begins
	s.begins = nil
	for _, b := range all {
		s.apply(s.m.Step(s.now, ShareBegun(b)))
	}
}

func (s *stage) share(c command) {
	m := s.member(c)
	if m.id == "" {
		m.id = c.who()
	}
	if slices.Contains(c.args[1:], "join") {
		m.generation = 0
	}
	body := kmsg.NewPtrShareGroupHeartbeatRequest()
	body.Version = 1
	body.GroupID, body.MemberID, body.MemberEpoch = m.group, c.option("id", m.id), int32(c.number("epoch", int(m.generation)))
	if rack, ok := c.options["rack"]; ok {
		body.RackID = &rack
	}
	if names, ok := c.options["topics"]; ok {
		body.SubscribedTopicNames = strings.Split(names, "+")
	}
	s.send(c.who(), body, func(r kmsg.Response) {
		resp := r.(*kmsg.ShareGroupHeartbeatResponse)
		if resp.ErrorCode != 0 {
			s.printf("%s heartbeats: %s (%s)", c.who(), result(resp.ErrorCode, ""), *resp.ErrorMessage)
			return
		}
		m.generation = resp.MemberEpoch
		told := ""
		if resp.Assignment != nil {
			for _, t := range resp.Assignment.TopicPartitions {
				told += " " + showPartitions(t.TopicID, t.Partitions)
			}
			told = ", reads" + orNothing(told)
		}
		s.printf("%s heartbeats: epoch %d%s", c.who(), resp.MemberEpoch, told)
	})
}

func (s *stage) sharers(c command) {
	body := kmsg.NewPtrShareGroupDescribeRequest()
	body.Version = 1
	body.GroupIDs = []string{c.option("group", "g")}
	s.send("admin", body, func(r kmsg.Response) {
		g := r.(*kmsg.ShareGroupDescribeResponse).Groups[0]
		s.printf("%s: %s", g.GroupID, result(g.ErrorCode, "%s, epoch %d, assigned %d by %s", g.GroupState, g.GroupEpoch, g.AssignmentEpoch, g.Assignor))
		for _, m := range g.Members {
			reads := ""
			for _, t := range m.Assignment.TopicPartitions {
				reads += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
			}
			s.printf("  %s at %d, rack %s, topics %v: reads%s", m.MemberID, m.MemberEpoch, text(m.RackID), m.SubscribedTopicNames, orNothing(reads))
		}
	})
}

// shareRecord is what a record of a share group is about, and what shows its value.
func shareRecord(key any, value []byte) (what string, show func() string) {
	switch k := key.(type) {
	case stored.ShareGroupMetadataKey:
		return "epoch of " + k.Group, func() string {
			v, err := stored.ParseShareGroupMetadataValue(value)
			return orError(err, "%d", v.Epoch)
		}
	case stored.ShareGroupMemberMetadataKey:
		return "member " + k.Member + " of " + k.Group, func() string {
			v, err := stored.ParseShareGroupMemberMetadataValue(value)
			return orError(err, "topics %v", v.SubscribedTopicNames)
		}
	case stored.ShareGroupCurrentMemberAssignmentKey:
		return "assignment of " + k.Member + " of " + k.Group, func() string {
			v, err := stored.ParseShareGroupCurrentMemberAssignmentValue(value)
			return orError(err, "epoch %d, %s", v.MemberEpoch, showStored(v.AssignedPartitions))
		}
	case stored.ShareGroupStatePartitionMetadataKey:
		return "partitions that " + k.Group + " reads", func() string {
			v, err := stored.ParseShareGroupStatePartitionMetadataValue(value)
			out := ""
			for _, t := range v.Initializing {
				out += fmt.Sprintf(" (soon %s%v)", t.Name, t.Partitions)
			}
			for _, t := range v.Initialized {
				out += fmt.Sprintf(" %s%v", t.Name, t.Partitions)
			}
			return orError(err, "%s", strings.TrimSpace(out))
		}
	}
	return "", func() string { return "" }
}
