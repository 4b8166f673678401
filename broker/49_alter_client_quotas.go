package broker

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// AlterClientQuotas (49), versions 0–1 (KIP-546). Each entity has its own answer.
//
//	1    flexible

func (c *conn) alterClientQuotas(ctx context.Context, req *kmsg.AlterClientQuotasRequest) kmsg.Response {
	ctx, cancel := context.WithTimeout(ctx, answerWithin)
	defer cancel()
	resp := alteredQuotas(req, nil)
	cmd := new(cluster.AlterQuotas)
	var of []int // the entries of the answer whose changes are proposed
	for i := range req.Entries {
		out := &resp.Entries[i]
		changes, err := quotaChanges(&req.Entries[i])
		if err == nil {
			err = c.srv.node.Image().Validate(&cluster.AlterQuotas{Changes: changes})
		}
		if fillError(&out.ErrorCode, &out.ErrorMessage, err); err == nil {
			cmd.Changes, of = append(cmd.Changes, changes...), append(of, i)
		}
	}
	if req.ValidateOnly || len(cmd.Changes) == 0 {
		return resp
	}
	err := c.srv.node.Image().Validate(cmd)
	if err == nil {
		_, err = c.srv.change(ctx, cmd)
	}
	for _, i := range of {
		fillError(&resp.Entries[i].ErrorCode, &resp.Entries[i].ErrorMessage, err)
	}
	return resp
}

// alteredQuotas returns an answer that has the same error for each entity.
func alteredQuotas(req *kmsg.AlterClientQuotasRequest, err error) *kmsg.AlterClientQuotasResponse {
	resp := req.ResponseKind().(*kmsg.AlterClientQuotasResponse)
	resp.Entries = make([]kmsg.AlterClientQuotasResponseEntry, len(req.Entries))
	for i := range req.Entries {
		out := &resp.Entries[i]
		fillError(&out.ErrorCode, &out.ErrorMessage, err)
		for _, part := range req.Entries[i].Entity {
			out.Entity = append(out.Entity, kmsg.AlterClientQuotasResponseEntryEntity{Type: part.Type, Name: part.Name})
		}
	}
	return resp
}

func quotaChanges(asked *kmsg.AlterClientQuotasRequestEntry) ([]cluster.QuotaChange, error) {
	var of quota.Entity
	for _, named := range asked.Entity {
		part := partOf(&of, named.Type)
		switch {
		case part == nil:
			return nil, protocol.Errorf(kerr.InvalidRequest, "there are no quotas for the type %q", host.Clip(named.Type))
		case part.Match != quota.Absent:
			return nil, protocol.Errorf(kerr.InvalidRequest, "the type %s is named twice", named.Type)
		case named.Name == nil:
			part.Match = quota.Default
		default:
			*part = quota.One(*named.Name)
		}
	}
	if err := of.Validate(); err != nil {
		return nil, protocol.Errorf(kerr.InvalidRequest, "%v", err)
	}
	changes := make([]cluster.QuotaChange, len(asked.Ops))
	for i, op := range asked.Ops {
		kind, err := quota.ParseKind(op.Key)
		if err == nil && !op.Remove {
			err = of.Fits(kind, op.Value)
		}
		if err != nil {
			return nil, protocol.Errorf(kerr.InvalidRequest, "%v", err)
		}
		changes[i] = cluster.QuotaChange{Of: of, Kind: kind, Value: op.Value}
		if op.Remove {
			changes[i].Value = 0
		}
	}
	return changes, nil
}

// alterQuotasNeeds is onCluster(AlterConfigs) with the answer of this request.
func alterQuotasNeeds(a *asking, req *kmsg.AlterClientQuotasRequest) kmsg.Response {
	if err := a.checkCluster(acl.AlterConfigs); err != nil {
		return alteredQuotas(req, err)
	}
	return nil
}
