package broker

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/auth/acl"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// maySeeNamed reports whether a resource names only configs that the client needs for what it may do,
// and would otherwise have to guess. They need no right to describe configs. docs/reference/security-details.md lists them.
func (a *access) maySeeNamed(r *kmsg.DescribeConfigsRequestResource) bool {
	only := func(names ...string) bool {
		return len(r.ConfigNames) > 0 && !slices.ContainsFunc(r.ConfigNames, func(name string) bool { return !slices.Contains(names, name) })
	}
	operator := a.mayCluster(acl.Describe)
	switch r.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		return only("max.message.bytes", "cleanup.policy", "message.timestamp.type") && a.may(acl.Write, acl.Topic, r.ResourceName) ||
			only("min.insync.replicas") && operator
	case kmsg.ConfigResourceTypeGroupConfig:
		return only(setting.Reset) && a.may(acl.Read, acl.Group, r.ResourceName) ||
			only(configDeadLetterTopic) && operator
	case kmsg.ConfigResourceTypeBroker:
		return only("errors.deadletterqueue.topic.name.prefix", "default.replication.factor") ||
			only("node.draining", "super.users", "allow.everyone.if.no.acl.found") && operator ||
			only("cluster.seeds", "leader.replication.throttled.rate", "follower.replication.throttled.rate") && operator
	default:
		return false
	}
}
