package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeAcls (29), versions 1–3.
//
//	2    flexible
//	3    resources of type user (KIP-373)

// errNoAuthorizer answers requests about ACLs where they have no effect.
var errNoAuthorizer = protocol.Errorf(kerr.SecurityDisabled,
	"No Authorizer is configured on the broker: set authorizer.class.name and super.users on all nodes, and restart them")

func (c *conn) describeACLs(_ context.Context, req *kmsg.DescribeACLsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeACLsResponse)
	filter := acl.Filter{
		Type: req.ResourceType, Pattern: req.ResourcePatternType, Name: req.ResourceName, Principal: req.Principal,
		Host: req.Host, Operation: req.Operation, Permission: req.PermissionType,
	}
	err := c.srv.filterError(&filter)
	fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
	if err != nil {
		return resp
	}
	for r := range c.srv.node.Image().ACLRules() { // the rules of a resource follow each other
		if !filter.Selects(&r) {
			continue
		}
		last := len(resp.Resources) - 1
		if last < 0 || resp.Resources[last].ResourceName != r.Name || resp.Resources[last].ResourceType != r.Type || resp.Resources[last].ResourcePatternType != r.Pattern {
			resource := kmsg.NewDescribeACLsResponseResource()
			resource.ResourceType, resource.ResourceName, resource.ResourcePatternType = r.Type, r.Name, r.Pattern
			resp.Resources = append(resp.Resources, resource)
			last++
		}
		resp.Resources[last].ACLs = append(resp.Resources[last].ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal: r.Principal.String(), Host: r.Host, Operation: r.Operation, PermissionType: r.Permission,
		})
	}
	return resp
}

// filterError returns why a request for ACLs cannot be answered, or nil.
func (s *Server) filterError(f *acl.Filter) error {
	if s.cfg.Authorizer == nil {
		return errNoAuthorizer
	}
	if err := f.Validate(); err != nil {
		return protocol.Errorf(kerr.InvalidRequest, "%v", err)
	}
	return nil
}
