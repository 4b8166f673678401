package broker

import (
	"cmp"
	"context"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/protocol"
)

// DescribeClientQuotas (48), versions 0–1 (KIP-546).
//
//	1    flexible

// The types of what a quota is for.
const (
	quotaUser   = "user"
	quotaClient = "client-id"
	quotaIP     = "ip"
)

// partOf returns the part of an entity that a type names, or nil.
func partOf(e *quota.Entity, kind string) *quota.Part {
	switch kind {
	case quotaUser:
		return &e.User
	case quotaClient:
		return &e.Client
	case quotaIP:
		return &e.IP
	}
	return nil
}

func (c *conn) describeClientQuotas(_ context.Context, req *kmsg.DescribeClientQuotasRequest) kmsg.Response {
	resp := req.ResponseKind().(*kmsg.DescribeClientQuotasResponse)
	if err := quotaFilterError(req); err != nil {
		fillError(&resp.ErrorCode, &resp.ErrorMessage, err)
		return resp
	}
	resp.Entries = []kmsg.DescribeClientQuotasResponseEntry{}
	for of, limits := range c.srv.node.Image().Quotas() {
		if !selectsQuota(req, of) {
			continue
		}
		var out kmsg.DescribeClientQuotasResponseEntry
		for _, kind := range []string{quotaUser, quotaClient, quotaIP} {
			if part := partOf(&of, kind); part.Match != quota.Absent {
				out.Entity = append(out.Entity, kmsg.DescribeClientQuotasResponseEntryEntity{Type: kind, Name: nameOfPart(part)})
			}
		}
		for kind, value := range limits {
			if value != 0 {
				out.Values = append(out.Values, kmsg.DescribeClientQuotasResponseEntryValue{Key: quota.Kind(kind).String(), Value: value})
			}
		}
		resp.Entries = append(resp.Entries, out)
	}
	slices.SortFunc(resp.Entries, func(a, b kmsg.DescribeClientQuotasResponseEntry) int {
		return slices.CompareFunc(a.Entity, b.Entity, func(x, y kmsg.DescribeClientQuotasResponseEntryEntity) int {
			return cmp.Or(cmp.Compare(x.Type, y.Type), cmp.Compare(orEmpty(x.Name), orEmpty(y.Name)))
		})
	})
	return resp
}

// nameOfPart returns a name, or nil for the default.
func nameOfPart(p *quota.Part) *string {
	if p.Match == quota.Default {
		return nil
	}
	return &p.Name
}

func orEmpty(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

func quotaFilterError(req *kmsg.DescribeClientQuotasRequest) error {
	seen := map[string]bool{}
	for _, component := range req.Components {
		switch {
		case partOf(new(quota.Entity), component.EntityType) == nil:
			return protocol.Errorf(kerr.UnsupportedVersion, "there are no quotas for the type %q", host.Clip(component.EntityType))
		case seen[component.EntityType]:
			return protocol.Errorf(kerr.InvalidRequest, "the type %s is named twice", component.EntityType)
		case component.MatchType < 0 || component.MatchType > 2 || component.MatchType == 0 && component.Match == nil:
			return protocol.Errorf(kerr.InvalidRequest, "the type %s has no name, and does not ask for the default or for any", component.EntityType)
		}
		seen[component.EntityType] = true
	}
	if seen[quotaIP] && len(seen) > 1 {
		return protocol.Errorf(kerr.InvalidRequest, "quotas for IP addresses are for nothing else")
	}
	return nil
}

// selectsQuota reports whether the request asks for the quotas of an entity.
func selectsQuota(req *kmsg.DescribeClientQuotasRequest, of quota.Entity) bool {
	for _, component := range req.Components {
		part := partOf(&of, component.EntityType)
		switch component.MatchType {
		case 0:
			if *part != quota.One(*component.Match) {
				return false
			}
		case 1:
			if part.Match != quota.Default {
				return false
			}
		default:
			if part.Match == quota.Absent {
				return false
			}
		}
		*part = quota.Part{}
	}
	return !req.Strict || of == quota.Entity{}
}
