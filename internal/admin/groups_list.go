package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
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

func listGroups(ctx context.Context, c *Client, req *kmsg.ListGroupsRequest, states, types []string) ([]ListedGroup, Failures) {
	req.StatesFilter = append([]string{}, states...)
	req.TypesFilter = append([]string{}, types...)
	groups := []ListedGroup{}
	var failures Failures
	for _, shard := range c.RequestSharded(ctx, req) {
		err := shard.Err
		resp, ok := shard.Resp.(*kmsg.ListGroupsResponse)
		if err == nil && ok {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil || !ok {
			failures = append(failures, c.Explain(ctx, fmt.Sprintf("list the groups of broker %d", shard.Meta.NodeID), err))
			continue
		}
		for _, g := range resp.Groups {
			l := ListedGroup{Name: g.Group, Type: strings.ToLower(g.GroupType), State: g.GroupState, ProtocolType: g.ProtocolType, Coordinator: shard.Meta.NodeID}
			if keeps(states, l.State) && keeps(types, cmp.Or(l.Type, "classic")) {
				groups = append(groups, l)
			}
		}
	}
	slices.SortFunc(groups, func(x, y ListedGroup) int { return cmp.Compare(x.Name, y.Name) })
	return groups, failures
}

// keeps reports whether a filter keeps a value. An unknown value is kept.
func keeps(filter []string, value string) bool {
	return len(filter) == 0 || value == "" || slices.ContainsFunc(filter, func(f string) bool { return strings.EqualFold(f, value) })
}
