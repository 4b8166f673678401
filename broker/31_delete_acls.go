package broker

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
)

// DeleteAcls (31), versions 1–3. Each filter has its own answer, with the ACLs that it
// selected.
//
//	2    flexible
//	3    resources of type user (KIP-373)

func (c *conn) deleteACLs(ctx context.Context, req *kmsg.DeleteACLsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.DeleteACLsResponse)
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(req.Filters))
	image := c.srv.node.Image()
	gone := map[acl.Rule]struct{}{}
	for i := range req.Filters {
		asked, out := &req.Filters[i], &resp.Results[i]
		filter := acl.Filter{
			Type: asked.ResourceType, Pattern: asked.ResourcePatternType, Name: asked.ResourceName, Principal: asked.Principal,
			Host: asked.Host, Operation: asked.Operation, Permission: asked.PermissionType,
		}
		err := c.srv.filterError(&filter)
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		if err != nil {
			continue
		}
		for r := range image.ACLRules() {
			if filter.Selects(&r) {
				gone[r] = struct{}{}
				out.MatchingACLs = append(out.MatchingACLs, kmsg.DeleteACLsResponseResultMatchingACL{
					ResourceType: r.Type, ResourceName: r.Name, ResourcePatternType: r.Pattern, Principal: r.Principal.String(),
					Host: r.Host, Operation: r.Operation, PermissionType: r.Permission,
				})
			}
		}
	}
	if len(gone) == 0 {
		return resp
	}
	if _, err := c.srv.change(ctx, &cluster.DeleteACLs{Rules: slices.SortedFunc(maps.Keys(gone), acl.Compare)}); err != nil {
		for i := range resp.Results {
			if out := &resp.Results[i]; out.ErrorCode == 0 {
				out.MatchingACLs = nil
				fillError(&out.ErrorCode, &out.ErrorMessage, err)
			}
		}
	}
	return resp
}
