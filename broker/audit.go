package broker

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/accesskey"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// audit writes an entry about the client of this connection.
func (c *conn) audit(e audit.Entry) {
	if c.srv.cfg.Audit == nil {
		return
	}
	e.Address, e.Listener = c.nc.RemoteAddr().String(), c.listener.Name
	if e.Principal == "" {
		e.Principal = c.principal.String()
	}
	c.srv.cfg.Audit.Write(e)
}

// audited writes to the audit log what a request changes. It does so when the handler is done:
// a client that is gone by then has made its change all the same.
func (c *conn) audited(run func(context.Context, *call) answer) func(context.Context, *call) answer {
	return func(ctx context.Context, k *call) answer {
		a := run(ctx, k)
		if m, ok := a.(message); ok {
			c.auditChanges(k, k.request, m.resp)
		}
		return a
	}
}

// auditChanges writes a line for each thing that a request has changed, or tried to.
func (c *conn) auditChanges(k *call, req kmsg.Request, resp kmsg.Response) {
	changes := changesOf[k.header.Key]
	if changes == nil {
		return
	}
	for _, one := range changes(req, resp) {
		e := audit.Entry{Event: audit.Change, Request: k.api.name, Resource: one.resource, Detail: one.detail, Client: k.header.ClientID}
		if err := kerr.TypedErrorForCode(one.code); err != nil {
			e.Error = err.Message
		}
		c.audit(e)
	}
}

// changed is what a request has changed, or tried to.
type changed struct {
	resource string
	detail   string // never a value: it may be a secret
	code     int16
}

// changesOf says for each API key that changes users, ACLs, configs, topics or groups what
// a request did.
var changesOf = map[int16]func(kmsg.Request, kmsg.Response) []changed{
	19: changes(func(_ *kmsg.CreateTopicsRequest, r *kmsg.CreateTopicsResponse) (all []changed) {
		for i := range r.Topics {
			all = append(all, changed{topic(r.Topics[i].Topic), "", r.Topics[i].ErrorCode})
		}
		return all
	}),
	20: changes(func(q *kmsg.DeleteTopicsRequest, r *kmsg.DeleteTopicsResponse) (all []changed) {
		if len(q.Topics)+len(q.TopicNames) == 0 {
			return nil // only a check
		}
		for i := range r.Topics {
			name := fmt.Sprintf("topic id %x", r.Topics[i].TopicID)
			if r.Topics[i].Topic != nil {
				name = topic(*r.Topics[i].Topic)
			}
			all = append(all, changed{name, "", r.Topics[i].ErrorCode})
		}
		return all
	}),
	21: changes(func(_ *kmsg.DeleteRecordsRequest, r *kmsg.DeleteRecordsResponse) (all []changed) {
		for i := range r.Topics {
			for _, p := range r.Topics[i].Partitions {
				all = append(all, changed{fmt.Sprintf("%s-%d", topic(r.Topics[i].Topic), p.Partition), fmt.Sprintf("records begin at %d", p.LowWatermark), p.ErrorCode})
			}
		}
		return all
	}),
	30: changes(func(q *kmsg.CreateACLsRequest, r *kmsg.CreateACLsResponse) (all []changed) {
		for i := range min(len(r.Results), len(q.Creations)) {
			n := &q.Creations[i]
			all = append(all, changed{acl.ResourceName(n.ResourceType, n.ResourcePatternType, n.ResourceName),
				ruleText(n.PermissionType, n.Principal, n.Host, n.Operation), r.Results[i].ErrorCode})
		}
		return all
	}),
	31: changes(func(_ *kmsg.DeleteACLsRequest, r *kmsg.DeleteACLsResponse) (all []changed) {
		for i := range r.Results {
			for _, m := range r.Results[i].MatchingACLs {
				all = append(all, changed{acl.ResourceName(m.ResourceType, m.ResourcePatternType, m.ResourceName),
					ruleText(m.PermissionType, m.Principal, m.Host, m.Operation), m.ErrorCode})
			}
		}
		return all
	}),
	33: changes(func(q *kmsg.AlterConfigsRequest, r *kmsg.AlterConfigsResponse) (all []changed) {
		for i := range r.Resources {
			names := namesOf(q.Resources[i].Configs, func(c *kmsg.AlterConfigsRequestResourceConfig) string { return c.Name })
			all = append(all, changed{configured(r.Resources[i].ResourceType, r.Resources[i].ResourceName), names, r.Resources[i].ErrorCode})
		}
		return all
	}),
	37: changes(func(_ *kmsg.CreatePartitionsRequest, r *kmsg.CreatePartitionsResponse) (all []changed) {
		for i := range r.Topics {
			all = append(all, changed{topic(r.Topics[i].Topic), "", r.Topics[i].ErrorCode})
		}
		return all
	}),
	42: changes(func(_ *kmsg.DeleteGroupsRequest, r *kmsg.DeleteGroupsResponse) (all []changed) {
		for i := range r.Groups {
			all = append(all, changed{"group " + r.Groups[i].Group, "", r.Groups[i].ErrorCode})
		}
		return all
	}),
	44: changes(func(q *kmsg.IncrementalAlterConfigsRequest, r *kmsg.IncrementalAlterConfigsResponse) (all []changed) {
		for i := range r.Resources {
			if onlyBeginsOldest(&q.Resources[i]) {
				continue // a worker has started, and the group had its config already
			}
			names := namesOf(q.Resources[i].Configs, func(c *kmsg.IncrementalAlterConfigsRequestResourceConfig) string { return c.Name })
			all = append(all, changed{configured(r.Resources[i].ResourceType, r.Resources[i].ResourceName), names, r.Resources[i].ErrorCode})
		}
		return all
	}),
	47: changes(func(q *kmsg.OffsetDeleteRequest, r *kmsg.OffsetDeleteResponse) []changed {
		topics := namesOf(q.Topics, func(t *kmsg.OffsetDeleteRequestTopic) string { return topic(t.Topic) })
		return []changed{{"group " + q.Group, topics, r.ErrorCode}}
	}),
	49: changes(func(q *kmsg.AlterClientQuotasRequest, r *kmsg.AlterClientQuotasResponse) (all []changed) {
		for i := range r.Entries {
			of := "quota of"
			for _, part := range r.Entries[i].Entity {
				of += " " + part.Type + " " + cmp.Or(orEmpty(part.Name), "by default")
			}
			keys := namesOf(q.Entries[i].Ops, func(op *kmsg.AlterClientQuotasRequestEntryOp) string { return op.Key })
			all = append(all, changed{of, keys, r.Entries[i].ErrorCode})
		}
		return all
	}),
	51: changes(func(q *kmsg.AlterUserSCRAMCredentialsRequest, r *kmsg.AlterUserSCRAMCredentialsResponse) (all []changed) {
		if call, ok := accesskey.CallOf(q); ok {
			return keyChanges(call, r)
		}
		for i := range r.Results {
			all = append(all, changed{"user " + r.Results[i].User, "", r.Results[i].ErrorCode})
		}
		return all
	}),
	57: changes(func(q *kmsg.UpdateFeaturesRequest, r *kmsg.UpdateFeaturesResponse) []changed {
		level, ok := finalizes(q)
		if !ok || q.ValidateOnly {
			return nil
		}
		return []changed{{"cluster", fmt.Sprintf("finalize feature level %d", level), r.ErrorCode}}
	}),
	91: changes(func(q *kmsg.AlterShareGroupOffsetsRequest, r *kmsg.AlterShareGroupOffsetsResponse) (all []changed) {
		for i := range q.Topics {
			code := r.ErrorCode
			if i < len(r.Topics) {
				for _, p := range r.Topics[i].Partitions {
					code = cmp.Or(code, p.ErrorCode)
				}
			}
			all = append(all, changed{"group " + q.GroupID, shareChangeText(&q.Topics[i]), code})
		}
		return all
	}),
	92: changes(func(q *kmsg.DeleteShareGroupOffsetsRequest, r *kmsg.DeleteShareGroupOffsetsResponse) (all []changed) {
		for i := range r.Topics {
			all = append(all, changed{"group " + q.GroupID, topic(r.Topics[i].Topic), r.Topics[i].ErrorCode})
		}
		return all
	}),
}

// shareChangeText says what a request does to the records of a topic, such as
// "topic jobs: purge partition 0 from offset 17 to 17".
func shareChangeText(t *kmsg.AlterShareGroupOffsetsRequestTopic) string {
	const mostListed = 20
	listed := t.Partitions[:min(len(t.Partitions), mostListed)]
	text := topic(t.Topic) + ": " + namesOf(listed, func(p *kmsg.AlterShareGroupOffsetsRequestTopicPartition) string {
		verb, end := "rewind", ""
		how, last := queuewire.ChangeOf(&p.UnknownTags)
		switch how {
		case queuewire.BeginAnew:
			return fmt.Sprintf("%s partition %d to offset %d", verb, p.Partition, p.StartOffset)
		case queuewire.GivesUp:
			verb = "purge"
		case queuewire.BeginsHold, queuewire.EndsHold:
			verb = "hold"
		case queuewire.Replays: // a rewind of some records
		default:
			verb = "redrive"
		}
		if last < math.MaxInt64 {
			end = fmt.Sprintf(" to %d", last)
		}
		return fmt.Sprintf("%s partition %d from offset %d%s", verb, p.Partition, p.StartOffset, end)
	})
	if more := len(t.Partitions) - len(listed); more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}

func changes[Q kmsg.Request, R kmsg.Response](of func(Q, R) []changed) func(kmsg.Request, kmsg.Response) []changed {
	return func(req kmsg.Request, resp kmsg.Response) []changed { return of(req.(Q), resp.(R)) }
}

// namesOf lists what a request sets, without the values.
func namesOf[T any](list []T, name func(*T) string) string {
	names := make([]string, len(list))
	for i := range list {
		names[i] = name(&list[i])
	}
	return strings.Join(names, ", ")
}

func topic(name string) string { return "topic " + name }

func configured(kind kmsg.ConfigResourceType, name string) string {
	return strings.ToLower(kind.String()) + " " + name
}

func ruleText(permission kmsg.ACLPermissionType, principal, host string, op kmsg.ACLOperation) string {
	return fmt.Sprintf("%s %s from %s to %s", strings.ToLower(permission.String()), principal, host, acl.OperationName(op))
}
