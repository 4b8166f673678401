package broker

import (
	"context"
	"crypto/rand"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/scram"
	"github.com/fanfold/fanfold/protocol"
)

// AlterUserScramCredentials (51), version 0 (KIP-554). It adds users, changes their passwords
// and removes them. The request brings what a client derives from a password. That is enough to
// log in, so the request belongs on an encrypted connection, and in no log. With a tagged field
// it manages access keys: see package accesskey.

func (c *conn) alterUserScramCredentials(ctx context.Context, req *kmsg.AlterUserSCRAMCredentialsRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.AlterUserSCRAMCredentialsResponse)
	if call, ok := accesskey.CallOf(req); ok {
		c.srv.answerKeyCall(ctx, call, resp)
		return resp
	}
	changes := userChanges(req)
	times := map[string]int{}
	for _, u := range changes {
		times[u.Name]++
	}
	changes = firstOf(changes, func(u *cluster.UserChange) string { return u.Name })
	errs := make([]error, len(changes))
	cmd := &cluster.AlterUsers{Secret: rand.Text()}
	var taken []int // the changes that are in the command
	for at := range changes {
		if errs[at] = changes[at].Validate(); times[changes[at].Name] > 1 {
			errs[at] = protocol.Errorf(kerr.DuplicateResource, "A user credential cannot be altered twice in the same request")
		}
		if errs[at] == nil {
			cmd.Items, taken = append(cmd.Items, changes[at]), append(taken, at)
		}
	}
	if len(taken) > 0 {
		result, err := c.srv.node.Propose(ctx, cmd)
		for i, at := range taken {
			if errs[at] = err; err == nil {
				errs[at] = result.Items[i]
			}
		}
	}
	for at := range changes {
		out := kmsg.NewAlterUserSCRAMCredentialsResponseResult()
		out.User = changes[at].Name
		fillError(&out.ErrorCode, &out.ErrorMessage, errs[at])
		resp.Results = append(resp.Results, out)
	}
	return resp
}

func userChanges(req *kmsg.AlterUserSCRAMCredentialsRequest) []cluster.UserChange {
	changes := make([]cluster.UserChange, 0, len(req.Deletions)+len(req.Upsertions))
	for _, d := range req.Deletions {
		changes = append(changes, cluster.UserChange{Name: d.Name, Mechanism: scram.Mechanism(d.Mechanism)})
	}
	for _, u := range req.Upsertions {
		m := scram.Mechanism(u.Mechanism)
		credential := scram.NewCredential(m, u.SaltedPassword, append([]byte{}, u.Salt...), u.Iterations)
		changes = append(changes, cluster.UserChange{Name: u.Name, Mechanism: m, Credential: &credential})
	}
	return changes
}
