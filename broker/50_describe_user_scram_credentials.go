package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeUserScramCredentials (50), version 0 (KIP-554). It lists users and the mechanisms by
// which they can log in, without any secret.

func (c *conn) describeUserScramCredentials(_ context.Context, req *kmsg.DescribeUserSCRAMCredentialsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeUserSCRAMCredentialsResponse)
	image := c.srv.node.Image()
	add := func(name string, err error, credentials []scram.Credential) {
		out := kmsg.NewDescribeUserSCRAMCredentialsResponseResult()
		out.User = name
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		for _, c := range credentials {
			out.CredentialInfos = append(out.CredentialInfos, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
				Mechanism: int8(c.Mechanism), Iterations: c.Iterations,
			})
		}
		resp.Results = append(resp.Results, out)
	}
	if len(req.Users) == 0 {
		for name, credentials := range image.Users() {
			add(name, nil, credentials)
		}
		return resp
	}
	times := map[string]int{}
	for _, u := range req.Users {
		times[u.Name]++
	}
	for _, u := range firstOf(req.Users, func(u *kmsg.DescribeUserSCRAMCredentialsRequestUser) string { return u.Name }) {
		credentials := image.Credentials(u.Name)
		switch {
		case times[u.Name] > 1:
			add(u.Name, protocol.Errorf(kerr.DuplicateResource, "Cannot describe SCRAM credentials for the same user twice in a single request: %s", host.Clip(u.Name)), nil)
		case len(credentials) == 0:
			add(u.Name, protocol.Errorf(kerr.ResourceNotFound, "Attempt to describe a user credential that does not exist: %s", host.Clip(u.Name)), nil)
		default:
			add(u.Name, nil, credentials)
		}
	}
	return resp
}
