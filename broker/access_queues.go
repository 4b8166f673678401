package broker

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/protocol"
)

// The rights that queues need beyond Kafka's.

// purgeNeeds asks for the right to delete a share group before its records are purged, rewound or
// redriven, if the cluster is set to.
func purgeNeeds(a *asking, req *kmsg.AlterShareGroupOffsetsRequest) kmsg.Response {
	if !a.srv.node.Configs().PurgeRequiresDelete() {
		return nil
	}
	return onOne("GroupID", acl.Delete, acl.Group).check(a, req)
}

// onlyBeginsOldest reports whether a resource asks for nothing but that a group without a config
// of its own begins with the oldest record. Whoever may read the group may ask for that.
func onlyBeginsOldest(r *kmsg.IncrementalAlterConfigsRequestResource) bool {
	return r.ResourceType == kmsg.ConfigResourceTypeGroupConfig && len(r.Configs) == 0 && queuewire.BeginsOldest(&r.UnknownTags)
}

const configDeadLetterTopic = setting.DeadLetters

// checkDeadLetterTopic refuses to give a group another dead-letter topic, unless the client could
// copy the records itself: the broker writes dead letters without asking for rights.
func (a *access) checkDeadLetterTopic(ctx context.Context, group string, ops []cluster.ConfigOp) error {
	s := a.srv
	targets, err := s.newDeadLetterTargets(group, ops)
	if err != nil || a.open || len(targets) == 0 || s.cfg.Authorizer.SuperUsers[a.who.Principal] {
		return err
	}
	for _, target := range targets {
		if err := a.check(acl.Write, acl.Topic, target); err != nil {
			return err
		}
	}
	sources, err := s.topicsOfGroup(ctx, group)
	if err != nil {
		return err
	}
	for _, source := range sources {
		if err := a.check(acl.Read, acl.Topic, source); err != nil && a.may(acl.Describe, acl.Topic, source) {
			return err
		} else if err != nil {
			return protocol.Errorf(kerr.TopicAuthorizationFailed, "to set a dead-letter topic, %s needs permission to read all topics of group %s", host.Clip(a.who.Principal.String()), host.Clip(group))
		}
	}
	return nil
}

// newDeadLetterTargets returns where dead letters of a group's queues would go, and do not go now.
func (s *Server) newDeadLetterTargets(group string, ops []cluster.ConfigOp) (targets []string, _ error) {
	all := []configs.ShareGroupConfig{s.queues.GroupConfig(group)}
	for q := range s.node.Image().QueuesOfGroup(group) {
		all = append(all, s.queues.QueueConfig(queuewire.Queue(q.QueueKey)))
		if layers := catalog.Layers(s.node.Image(), queuewire.Queue(q.QueueKey)); len(layers.Covered) > 0 { // the own target counts when the policy is gone
			own := layers.Own(q.Configs)
			all = append(all, configs.ShareGroupConfig{DeadLetterTopic: own[setting.DeadLetters], DeadLettersTo: cmp.Or(own[setting.DeadLettersTo], setting.ToTopic)})
		}
	}
	for i := range all {
		has := &all[i]
		target, to := setValue(ops, setting.DeadLetters, has.DeadLetterTopic), setValue(ops, setting.DeadLettersTo, has.DeadLettersTo)
		if to == setting.ToRouter && has.DeadLettersTo != to && !s.queues.DeadLetters.HasRouter() {
			return nil, protocol.Errorf(kerr.InvalidConfig, "%s cannot be router, because no gateway of this node has one; choose queue or topic", setting.DeadLettersTo)
		}
		// With another kind, the same name reaches topics that it could not reach before.
		if target != "" && (target != has.DeadLetterTopic || to != has.DeadLettersTo) {
			targets = append(targets, target)
		}
	}
	return targets, nil
}

// setValue returns the value to which ops set a config, as it is read. If they do not, it returns otherwise.
func setValue(ops []cluster.ConfigOp, name, otherwise string) string {
	for _, op := range ops {
		if op.Kind == cluster.ConfigSet && op.Name == name {
			return strings.TrimSpace(op.Value)
		}
	}
	return otherwise
}

// hideAdvice takes the advice out of an answer if the group reads a topic that the client may not
// know of. Its texts name topics too, and its numbers are sums over all of them.
func (a *access) hideAdvice(g *kmsg.DescribeShareGroupOffsetsResponseGroup) {
	text := queuewire.AdviceOf(&g.UnknownTags)
	if text == nil {
		return
	}
	var given advice.Advice
	if json.Unmarshal(text, &given) == nil && !slices.ContainsFunc(given.Topics, func(t string) bool { return !a.may(acl.Describe, acl.Topic, t) }) {
		return
	}
	g.UnknownTags = kmsg.Tags{}
	fillError(&g.ErrorCode, &g.ErrorMessage, protocol.Errorf(kerr.TopicAuthorizationFailed,
		"to get scaling advice, %s needs permission to describe all topics of the group", host.Clip(a.who.Principal.String())))
}
