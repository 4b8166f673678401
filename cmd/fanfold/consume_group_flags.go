package main

import (
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin/records"
)

// assignorAuto stands for the assignors that fit most groups.
const assignorAuto = "auto"

// classicBalancers are the assignors of the classic protocol, by name.
var classicBalancers = map[string]func() kgo.GroupBalancer{
	"cooperative-sticky": kgo.CooperativeStickyBalancer,
	"sticky":             kgo.StickyBalancer,
	"range":              kgo.RangeBalancer,
	"roundrobin":         kgo.RoundRobinBalancer,
}

// groupPlan checks the flags of groups; nil means that none is given.
func (f *consumeFlags) groupPlan(changed func(string) bool) (*records.Group, error) {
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
	plan := &records.Group{Name: f.group, ServerSide: f.protocol.value == "consumer"}
	name := f.assignor.value
	if !plan.ServerSide {
		if name == assignorAuto {
			// These are the assignors of Java's consumer, in the same order. So the member fits
			// into most groups, and does not change what they have chosen.
			plan.Balancers = []kgo.GroupBalancer{kgo.RangeBalancer(), kgo.CooperativeStickyBalancer()}
			return plan, nil
		}
		if classicBalancers[name] == nil {
			return nil, usagef("--assignor %s is for --group-protocol consumer", name)
		}
		plan.Balancers = []kgo.GroupBalancer{classicBalancers[name]()}
		return plan, nil
	}
	switch name {
	case assignorAuto, "uniform":
		plan.Balancers = []kgo.GroupBalancer{kgo.StickyBalancer()} // asks the broker for uniform
	case "range":
		plan.Balancers = []kgo.GroupBalancer{kgo.RangeBalancer()}
	default:
		return nil, usagef("--assignor %s is for --group-protocol classic; consumer has uniform and range", name)
	}
	return plan, nil
}

// sharePlan checks the flags of share groups; nil means that none is given.
func (f *consumeFlags) sharePlan(changed func(string) bool) (*records.ShareGroup, error) {
	if !changed("share-group") {
		return nil, nil
	}
	if f.shareGroup == "" {
		return nil, usagef("--share-group must not be empty")
	}
	for _, name := range []string{"group", "group-protocol", "assignor", "partition", "from", "to", "rebuild", "isolation"} {
		if changed(name) {
			return nil, usagef("--share-group and --%s cannot be used together", name)
		}
	}
	return &records.ShareGroup{Name: f.shareGroup, ExitWhenEmpty: f.exit}, nil
}
