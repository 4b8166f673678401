package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/protocol"
)

// CreateAcls (30), versions 1–3.
//
//	2    flexible
//	3    resources of type user (KIP-373)
//
// An ACL that exists already is no error. If some of a request are not valid, the others are
// created.

func (c *conn) createACLs(ctx context.Context, req *kmsg.CreateACLsRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	resp := req.ResponseKind().(*kmsg.CreateACLsResponse)
	resp.Results = make([]kmsg.CreateACLsResponseResult, len(req.Creations))
	cmd := new(cluster.CreateACLs)
	var of []int // the creations of the command's rules
	for i := range req.Creations {
		out := &resp.Results[i]
		r, err := c.srv.ruleOf(&req.Creations[i])
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		if err == nil {
			cmd.Rules, of = append(cmd.Rules, r), append(of, i)
		}
	}
	if len(cmd.Rules) == 0 {
		return resp
	}
	err := c.srv.node.Image().Validate(cmd)
	if err == nil {
		_, err = c.srv.change(ctx, cmd)
	}
	for _, i := range of {
		fillError(&resp.Results[i].ErrorCode, &resp.Results[i].ErrorMessage, err)
	}
	return resp
}

func (s *Server) ruleOf(asked *kmsg.CreateACLsRequestCreation) (acl.Rule, error) {
	if s.cfg.Authorizer == nil {
		return acl.Rule{}, errNoAuthorizer
	}
	who, err := principal.Parse(asked.Principal)
	r := acl.Rule{
		Type: asked.ResourceType, Pattern: asked.ResourcePatternType, Name: asked.ResourceName, Principal: who,
		Host: asked.Host, Operation: asked.Operation, Permission: asked.PermissionType,
	}
	if err == nil {
		err = r.Validate()
	}
	if err != nil {
		return r, protocol.Errorf(kerr.InvalidRequest, "%v", err)
	}
	return r, nil
}
