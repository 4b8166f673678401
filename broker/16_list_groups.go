package broker

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/machine"
)

// ListGroups (16), versions 0–5.
//
//	1    throttle time
//	2    the client waits out a throttle
//	3    flexible
//	4    filters by state (KIP-518)
//	5    filters by type (KIP-848)

// listGroups asks all coordinators of this node.
func (c *conn) listGroups(k *call, req *kmsg.ListGroupsRequest) []submission {
	if filter, ok := queuewire.GroupFilterOf(&req.UnknownTags); ok { // coordinators know no configs
		for group, set := range c.srv.node.Image().AllGroupConfigs() {
			if slices.Contains(filter.Topics, set[configDeadLetterTopic]) {
				filter.Groups = append(filter.Groups, group)
			}
		}
		for _, topic := range firstOf(slices.Clone(filter.Topics), func(name *string) string { return *name }) {
			for q := range c.srv.node.Image().QueuesWithTarget(topic) {
				filter.Groups = append(filter.Groups, q.Group)
			}
		}
		filter.Set(&req.UnknownTags)
	}
	if t := c.srv.node.Image().Topic(coordinators.OffsetsTopic); t != nil && queuewire.AsksCoverage(&req.UnknownTags) {
		k.after = append(k.after, func(resp kmsg.Response) {
			tags := &resp.(*kmsg.ListGroupsResponse).UnknownTags
			coverage, _ := queuewire.CoverageOf(tags)
			coverage.Total = int32(len(t.Partitions))
			coverage.Set(tags)
		})
	}
	var all []submission
	for _, s := range c.srv.groups.Shards.All() {
		all = append(all, submission{
			func(t machine.Token) { s.Submit(c.groupRequest(k, req, t)) },
			func(err *kerr.Error) kmsg.Response { return listGroupsFailed(req, err) },
		})
	}
	return all
}

// listGroupsFailed answers for a coordinator that refuses the request. If it does not know
// its groups yet, the answer has an error, because the list would not be complete. If
// another node leads it, that node lists its groups.
func listGroupsFailed(req *kmsg.ListGroupsRequest, err *kerr.Error) kmsg.Response {
	if err == kerr.NotCoordinator {
		return nil
	}
	resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
	resp.ErrorCode = err.Code
	return resp
}

// joinListGroups merges the lists of this node's coordinators, sorted by group id. A
// coordinator that is not led here has none.
func joinListGroups(req *kmsg.ListGroupsRequest, all []kmsg.Response) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.ListGroupsResponse)
	var coverage queuewire.Coverage
	for _, one := range all {
		if one, ok := one.(*kmsg.ListGroupsResponse); ok {
			coverage.Answered++
			resp.Groups = append(resp.Groups, one.Groups...)
			resp.ErrorCode = max(resp.ErrorCode, one.ErrorCode)
		}
	}
	if queuewire.AsksCoverage(&req.UnknownTags) {
		coverage.Set(&resp.UnknownTags)
	}
	slices.SortFunc(resp.Groups, func(a, b kmsg.ListGroupsResponseGroup) int { return strings.Compare(a.Group, b.Group) })
	return resp
}
