package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// ListedGroup is a line of `group list`. What a broker did not tell is "".
type ListedGroup struct {
	Name         string `json:"name"`
	Type         string `json:"type"`
	State        string `json:"state"`
	ProtocolType string `json:"protocol_type"`
	Coordinator  int32  `json:"coordinator"`
}

// ListGroups asks all brokers for their groups, and sorts them by name. If brokers are too
// old for a filter, it is applied here. If a broker fails, that is an error, and the groups
// of the others are still returned.
func ListGroups(ctx context.Context, c *Client, states, types []string) ([]ListedGroup, Failures) {
	return listGroups(ctx, c, kmsg.NewPtrListGroupsRequest(), states, types)
}

// DescribableGroups is ListGroups for callers that go on to describe the groups. It leaves out those of
// which the user may only know the name.
func DescribableGroups(ctx context.Context, c *Client, types ...string) ([]ListedGroup, Failures) {
	return listGroups(ctx, c, groupsOf(), nil, types)
}

// groupsOf returns a request for the groups that the user may describe. With topics, it is for the share
// groups that work on one of them, or have their dead letters there. The answer may have others too.
func groupsOf(topics ...string) *kmsg.ListGroupsRequest {
	req := kmsg.NewPtrListGroupsRequest()
	queuewire.GroupFilter{Topics: topics}.Set(&req.UnknownTags)
	queuewire.AskDescribable(&req.UnknownTags)
	return req
}

var (
	// errGroupsHidden is a failure of listGroups for the groups of some topics.
	errGroupsHidden  = errors.New("the topic has a share group that you may not describe")
	errGroupsMissing = withCode(kerr.CoordinatorNotAvailable, errors.New("the list of groups is not complete, because a coordinator has no leader; start the nodes that are down"))
)

func listGroups(ctx context.Context, c *Client, req *kmsg.ListGroupsRequest, states, types []string) (groups []ListedGroup, failures Failures) {
	req.StatesFilter = append([]string{}, states...)
	req.TypesFilter = append([]string{}, types...)
	queuewire.AskCoverage(&req.UnknownTags)
	c.Admin.elections.await(ctx, func() bool {
		groups, failures = listGroupsOnce(ctx, c, req)
		return slices.ContainsFunc(failures, func(err error) bool { return CodeOf(err) != nil && CodeOf(err).Retriable })
	})
	slices.SortFunc(groups, func(x, y ListedGroup) int { return cmp.Compare(x.Name, y.Name) })
	return groups, failures
}

func listGroupsOnce(ctx context.Context, c *Client, req *kmsg.ListGroupsRequest) (groups []ListedGroup, failures Failures) {
	groups = []ListedGroup{}
	var sum queuewire.Coverage
	allTold := true
	for _, shard := range c.RequestSharded(ctx, req) {
		err := shard.Err
		resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		if err == nil && ok {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if ok && errors.Is(err, kerr.GroupAuthorizationFailed) {
			failures.add(errGroupsHidden)
		} else if err != nil || !ok {
			failures.add(c.Explain(ctx, fmt.Sprintf("list the groups of broker %d", shard.Meta.NodeID), err))
			allTold = false
			continue
		}
		coverage, told := queuewire.CoverageOf(&resp.UnknownTags)
		sum.Answered, sum.Total = sum.Answered+coverage.Answered, max(sum.Total, coverage.Total)
		allTold = allTold && told
		for _, g := range resp.Groups {
			l := ListedGroup{Name: g.Group, Type: strings.ToLower(g.GroupType), State: g.GroupState, ProtocolType: g.ProtocolType, Coordinator: shard.Meta.NodeID}
			if keeps(req.StatesFilter, l.State) && keeps(req.TypesFilter, cmp.Or(l.Type, "classic")) {
				groups = append(groups, l)
			}
		}
	}
	if allTold && sum.Answered < sum.Total {
		failures.add(errGroupsMissing)
	}
	return groups, failures
}

// keeps reports whether a filter keeps a value. An unknown value is kept.
func keeps(filter []string, value string) bool {
	return len(filter) == 0 || value == "" || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, value) })
}
