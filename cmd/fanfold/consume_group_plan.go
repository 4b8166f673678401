package main

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
)

// assignorAuto stands for the assignors that fit most groups.
const assignorAuto = "auto"

// groupPlan is the group that consume is a member of.
type groupPlan struct {
	name      string
	protocol  string // classic or consumer
	balancers []kgo.GroupBalancer
}

// classicBalancers are the assignors of the classic protocol, by name.
var classicBalancers = map[string]func() kgo.GroupBalancer{
	"cooperative-sticky": kgo.CooperativeStickyBalancer,
	"sticky":             kgo.StickyBalancer,
	"range":              kgo.RangeBalancer,
	"roundrobin":         kgo.RoundRobinBalancer,
}

// groupPlan checks the flags of groups; nil means that none is given.
func (f *consumeFlags) groupPlan(changed func(string) bool) (*groupPlan, error) {
	if !changed("group") {
		for _, name := range []string{"group-protocol", "assignor"} {
			if changed(name) {
				return nil, usagef("--%s is for --group", name)
			}
		}
		return nil, nil
	}
	if f.group == "" {
		return nil, usagef("--group must not be empty")
	}
	plan := &groupPlan{name: f.group, protocol: f.protocol.value}
	name := f.assignor.value
	if plan.protocol == "classic" {
		if name == assignorAuto {
			// These are the assignors of Java's consumer, in the same order. So the member fits
			// into most groups, and does not change what they have chosen.
			plan.balancers = []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()}
			return plan, nil
		}
		if classicBalancers[name] == nil {
			return nil, usagef("--assignor %s is for --group-protocol consumer", name)
		}
		plan.balancers = []kgo.GroupBalancer{classicBalancers[name]()}
		return plan, nil
	}
	switch name {
	case assignorAuto, "uniform":
		plan.balancers = []kgo.GroupBalancer{kgo.StickyBalancer()} // asks the broker for uniform
	case "range":
		plan.balancers = []kgo.GroupBalancer{kgo.RangeBalancer()}
	default:
		return nil, usagef("--assignor %s is for --group-protocol classic; consumer has uniform and range", name)
	}
	return plan, nil
}

// served checks that the broker has the protocol: the client library would
// silently use the classic one.
func (p *groupPlan) served(ctx context.Context, c *admin.Client) error {
	if p.protocol != "consumer" {
		return nil
	}
	resp, err := kmsg.NewPtrApiVersionsRequest().RequestWith(ctx, c.Client)
	if err != nil {
		return c.Explain(ctx, "ask which requests are served", err)
	}
	if slices.ContainsFunc(resp.ApiKeys, func(k kmsg.ApiVersionsResponseApiKey) bool {
		return k.ApiKey == int16(kmsg.ConsumerGroupHeartbeat) && k.MaxVersion >= 1
	}) {
		return nil
	}
	return errors.New("the broker does not serve KIP-848's group protocol (Kafka does from 4.0 on); use --group-protocol classic")
}
