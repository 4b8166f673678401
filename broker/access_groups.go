package broker

import (
	"reflect"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/protocol"
)

func joinGroupNeeds(a *asking, req *kmsg.JoinGroupRequest) kmsg.Response {
	if a.check(acl.Read, acl.Group, req.Group) != nil {
		return joinGroupFailed(req, kerr.GroupAuthorizationFailed)
	}
	return nil
}

// assignedTopics leaves out topics that the client may not know of. It has only some if it
// subscribed with a regular expression.
func assignedTopics(a *asking, req *kmsg.ConsumerGroupHeartbeatRequest) kmsg.Response {
	image := a.srv.node.Image()
	then(a, func(resp *kmsg.ConsumerGroupHeartbeatResponse) {
		if resp.Assignment == nil {
			return
		}
		resp.Assignment.Topics = slices.DeleteFunc(slices.Clone(resp.Assignment.Topics), func(t kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic) bool {
			topic := image.TopicByID(t.TopicID)
			return topic != nil && !a.may(acl.Describe, acl.Topic, topic.Name)
		})
	})
	return nil
}

func findCoordinatorNeeds(a *asking, req *kmsg.FindCoordinatorRequest) kmsg.Response {
	check := func(key string) error {
		switch req.CoordinatorType {
		case groupCoordinator:
			return a.check(acl.Describe, acl.Group, key)
		case transactionCoordinator:
			return a.check(acl.Describe, acl.TransactionalID, key)
		}
		return a.checkCluster(acl.ClusterAction) // only brokers look for others
	}
	if req.Version < findCoordinatorManyVersion {
		if err := check(req.CoordinatorKey); err != nil {
			return failRequest(req, err)
		}
		return nil
	}
	a.takeOut(reflect.ValueOf(&req.CoordinatorKeys).Elem(), "CoordinatorKeys", func(key reflect.Value) error { return check(key.String()) })
	return nil
}

// listGroupsNeeds hides groups that the client may not know of. A client that asks for the groups of some
// topics would take a hidden one for none, so it also gets an error.
func listGroupsNeeds(a *asking, req *kmsg.ListGroupsRequest) kmsg.Response {
	seesAll := a.mayCluster(acl.Describe) && !queuewire.AsksDescribable(&req.UnknownTags)
	filter, filtered := queuewire.GroupFilterOf(&req.UnknownTags)
	if slices.ContainsFunc(filter.Topics, func(topic string) bool { return !a.may(acl.Describe, acl.Topic, topic) }) {
		req.UnknownTags, filtered = kmsg.Tags{}, false // the answer must not tell who reads it
	}
	if seesAll {
		return nil
	}
	then(a, func(resp *kmsg.ListGroupsResponse) {
		all := len(resp.Groups)
		resp.Groups = slices.DeleteFunc(resp.Groups, func(g kmsg.ListGroupsResponseGroup) bool { return !a.may(acl.Describe, acl.Group, g.Group) })
		if filtered && len(resp.Groups) < all && resp.ErrorCode == 0 {
			resp.ErrorCode = kerr.GroupAuthorizationFailed.Code
		}
	})
	return nil
}

// tellOperations sets what the client may do with a group, if it asked.
func (a *asking) tellOperations(group string, operations *int32) {
	if *operations != noOperations {
		*operations = a.operations(acl.Group, group)
	}
}

func describedGroups(a *asking, _ *kmsg.DescribeGroupsRequest) kmsg.Response {
	then(a, func(resp *kmsg.DescribeGroupsResponse) {
		for i := range resp.Groups {
			a.tellOperations(resp.Groups[i].Group, &resp.Groups[i].AuthorizedOperations)
		}
	})
	return nil
}

// hiddenTopics is the text of the error for a group whose members read topics that the
// client may not know of. It is Kafka's.
const hiddenTopics = "The group has described topic(s) that the client is not authorized to describe."

func describedConsumerGroups(a *asking, _ *kmsg.ConsumerGroupDescribeRequest) kmsg.Response {
	then(a, func(resp *kmsg.ConsumerGroupDescribeResponse) {
		for i := range resp.Groups {
			g := &resp.Groups[i]
			a.tellOperations(g.Group, &g.AuthorizedOperations)
			hidden := slices.ContainsFunc(g.Members, func(m kmsg.ConsumerGroupDescribeResponseGroupMember) bool {
				return slices.ContainsFunc(slices.Concat(m.Assignment.TopicPartitions, m.TargetAssignment.TopicPartitions),
					func(t kmsg.AssignmentTopicPartition) bool { return !a.may(acl.Describe, acl.Topic, t.Topic) })
			})
			if hidden {
				g.Members = nil
				fillError(&g.ErrorCode, &g.ErrorMessage, protocol.Errorf(kerr.TopicAuthorizationFailed, hiddenTopics))
			}
		}
	})
	return nil
}

func describedShareGroups(a *asking, _ *kmsg.ShareGroupDescribeRequest) kmsg.Response {
	then(a, func(resp *kmsg.ShareGroupDescribeResponse) {
		for i := range resp.Groups {
			g := &resp.Groups[i]
			a.tellOperations(g.GroupID, &g.AuthorizedOperations)
			hidden := slices.ContainsFunc(g.Members, func(m kmsg.ShareGroupDescribeResponseGroupMember) bool {
				return slices.ContainsFunc(m.Assignment.TopicPartitions, func(t kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition) bool {
					return !a.may(acl.Describe, acl.Topic, t.Topic)
				})
			})
			if hidden {
				g.Members = nil
				fillError(&g.ErrorCode, &g.ErrorMessage, protocol.Errorf(kerr.TopicAuthorizationFailed, hiddenTopics))
			}
		}
	})
	return nil
}

// fetchOffsetsNeeds refuses groups, and topics of the others. If a request asks for all
// topics, the answer only has those that the client may know of.
func fetchOffsetsNeeds(a *asking, req *kmsg.OffsetFetchRequest) kmsg.Response {
	denied, hidden := kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code
	if req.Version < offsetFetchManyVersion {
		if a.check(acl.Describe, acl.Group, req.Group) != nil {
			return group.RefuseOffsetFetch(req, denied, denied)
		}
		part := *req
		all := req.Topics == nil
		req.Topics, part.Topics = splitAllowed(req.Topics, func(t *kmsg.OffsetFetchRequestTopic) bool { return a.check(acl.Describe, acl.Topic, t.Topic) == nil })
		then(a, func(resp *kmsg.OffsetFetchResponse) {
			if all {
				resp.Topics = slices.DeleteFunc(resp.Topics, func(t kmsg.OffsetFetchResponseTopic) bool { return !a.may(acl.Describe, acl.Topic, t.Topic) })
			} else {
				resp.Topics = append(resp.Topics, group.RefuseOffsetFetch(&part, 0, hidden).Topics...)
			}
		})
		return nil
	}
	refused := *req
	req.Groups, refused.Groups = splitAllowed(req.Groups, func(g *kmsg.OffsetFetchRequestGroup) bool { return a.check(acl.Describe, acl.Group, g.Group) == nil })
	parts := map[string]*kmsg.OffsetFetchRequest{} // the refused topics of each group; nil: it asks for all
	for i := range req.Groups {
		g := &req.Groups[i]
		if parts[g.Group] = nil; g.Topics == nil {
			continue
		}
		part, one := *req, *g
		g.Topics, one.Topics = splitAllowed(g.Topics, func(t *kmsg.OffsetFetchRequestGroupTopic) bool {
			name, known := a.nameOf(reflect.ValueOf(t).Elem())
			return !known || a.check(acl.Describe, acl.Topic, name) == nil
		})
		part.Groups = []kmsg.OffsetFetchRequestGroup{one}
		parts[g.Group] = &part
	}
	then(a, func(resp *kmsg.OffsetFetchResponse) {
		for i := range resp.Groups {
			g := &resp.Groups[i]
			g.Topics = slices.DeleteFunc(g.Topics, func(t kmsg.OffsetFetchResponseGroupTopic) bool {
				name, known := a.nameOf(reflect.ValueOf(t))
				return known && !a.may(acl.Describe, acl.Topic, name)
			})
			if part := parts[g.Group]; part != nil {
				g.Topics = append(g.Topics, group.RefuseOffsetFetch(part, 0, hidden).Groups[0].Topics...)
			}
		}
		resp.Groups = append(resp.Groups, group.RefuseOffsetFetch(&refused, denied, denied).Groups...)
	})
	return nil
}

// splitAllowed divides a list. If there is a list, what is allowed of it is never nil, because
// requests without a list often ask for all.
func splitAllowed[T any](list []T, allowed func(*T) bool) (kept, refused []T) {
	if list == nil {
		return nil, nil
	}
	kept = make([]T, 0, len(list))
	for i := range list {
		if allowed(&list[i]) {
			kept = append(kept, list[i])
		} else {
			refused = append(refused, list[i])
		}
	}
	return kept, refused
}

func describeShareOffsetsNeeds(a *asking, req *kmsg.DescribeShareGroupOffsetsRequest) kmsg.Response {
	a.takeOut(reflect.ValueOf(&req.Groups).Elem(), "Groups", func(g reflect.Value) error {
		return a.check(acl.Describe, acl.Group, g.FieldByName("GroupID").String())
	})
	type topics = []kmsg.DescribeShareGroupOffsetsRequestGroupTopic
	refused := map[string]topics{}
	for i := range req.Groups {
		g := &req.Groups[i]
		g.Topics, refused[g.GroupID] = splitAllowed(g.Topics, func(t *kmsg.DescribeShareGroupOffsetsRequestGroupTopic) bool {
			return a.may(acl.Describe, acl.Topic, t.Topic)
		})
	}
	then(a, func(resp *kmsg.DescribeShareGroupOffsetsResponse) {
		for i := range resp.Groups {
			g := &resp.Groups[i]
			a.hideAdvice(g)
			all := len(g.Topics)
			g.Topics = slices.DeleteFunc(g.Topics, func(t kmsg.DescribeShareGroupOffsetsResponseGroupTopic) bool {
				return !a.may(acl.Describe, acl.Topic, t.Topic)
			})
			queuewire.GroupAccess{
				Refused: int32(acl.Supported(acl.Group) &^ a.allowed(acl.Group, g.GroupID)), HiddenTopics: len(g.Topics) < all,
			}.Set(&g.UnknownTags)
			for _, t := range refused[g.GroupID] {
				failElement(reflect.ValueOf(g).Elem(), "Topics", reflect.ValueOf(t), a.refuse(acl.Describe, acl.Topic, t.Topic))
			}
		}
	})
	return nil
}
