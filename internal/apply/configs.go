package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/files/declared"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// configResource is a resource that consists only of configs: the cluster, a node, a group or a client metrics
// subscription.
type configResource struct {
	kind     configs.Kind
	resource kmsg.ConfigResourceType
	// layer is the source that brokers report for configs set directly on this resource.
	layer configs.Source
	name  string
}

var allNodes = configResource{configs.Broker, kmsg.ConfigResourceTypeBroker, configs.DynamicDefaultBroker, ""}

func clientMetrics(name string) configResource {
	return configResource{configs.ClientMetrics, kmsg.ConfigResourceTypeClientMetrics, configs.DynamicClientMetrics, name}
}

// configsOf returns what an entry configures, and its checked values.
func configsOf(thing declared.Thing) (of configResource, plain declared.Texts, err error) {
	var given declared.Texts
	switch t := thing.(type) {
	case *declared.Cluster:
		of = allNodes
		given = t.Configs
	case *declared.Group:
		of = configResource{configs.Group, kmsg.ConfigResourceTypeGroupConfig, configs.DynamicGroup, t.Name}
		given = t.Configs
	case *declared.ClientMetrics:
		of = clientMetrics(t.Name)
		given = t.Configs
	}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		d, err := configs.Find(of.kind, name)
		if err == nil {
			err = d.CanSet(true)
		}
		if err != nil {
			return of, nil, err
		}
	}
	if declared.EntryOf(thing).Absent { // only the names count
		return of, given, nil
	}
	plain, err = plainConfigs(of.kind, given)
	return of, plain, cmp.Or(err, configs.ValidateAll(of.kind, plain))
}

func declareConfigs(ctx context.Context, c *admin.Client, thing declared.Thing, m declared.Mode) (o declared.Outcome, _ error) {
	of, wanted, err := configsOf(thing)
	if err != nil {
		return o, err
	}
	has, err := of.describe(ctx, c)
	if err != nil {
		return o, err
	}
	e := declared.EntryOf(thing)
	var changes []kmsg.IncrementalAlterConfigsRequestResourceConfig
	o = e.Outcome(len(has) > 0)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		before, set := has[name]
		change := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: name}
		after := ""
		switch {
		case e.Absent && set:
			change.Op = kmsg.IncrementalAlterConfigOpDelete
		case e.Absent, set && admin.SameValue(configs.Lookup(of.kind, name), before, wanted[name]):
			continue
		default:
			change.Value = new(wanted[name])
			after = cmp.Or(wanted[name], `""`)
		}
		o.Compare(name, before, after)
		// The broker would reject a dead-letter topic that the plan has not created yet.
		if name != setting.DeadLetters || !m.Plans(declared.KindTopic) {
			changes = append(changes, change)
		}
	}
	if len(changes)+len(o.Changes) == 0 {
		return e.Outcome(!e.Absent), nil
	}
	return o, of.alter(ctx, c, changes, m.DryRun)
}

// describe returns the configs that are set, without secret ones.
func (of configResource) describe(ctx context.Context, c *admin.Client) (declared.Texts, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: of.resource, ResourceName: of.name}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, c.Explain(ctx, "describe configs", err)
	}
	has := declared.Texts{}
	for _, r := range resp.Resources {
		err = cmp.Or(err, of.responseError("describe-configs", r.ErrorCode, r.ErrorMessage))
		for _, config := range r.Configs {
			if configs.Source(config.Source) == of.layer && config.Value != nil {
				has[config.Name] = *config.Value
			}
		}
	}
	return has, err
}

func (of configResource) alter(ctx context.Context, c *admin.Client, changes []kmsg.IncrementalAlterConfigsRequestResourceConfig, dryRun bool) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = dryRun
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: of.resource, ResourceName: of.name, Configs: changes}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return c.Explain(ctx, "change configs", err)
	}
	for _, r := range resp.Resources {
		err = cmp.Or(err, of.responseError("alter-configs", r.ErrorCode, r.ErrorMessage))
	}
	return err
}

// responseError converts the error code of a response to an error, or to nil.
func (of configResource) responseError(permission string, code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	on := "cluster"
	if of.kind == configs.Group {
		on = "group " + of.name
	}
	return cmp.Or(admin.Denied(err, fmt.Sprint(permission, " ", on)), errors.New(admin.ProtocolText(err, *cmp.Or(message, new("")))))
}

// useExplicitConfigs prepares the configs of a queue's topic for comparison with its entry. It replaces values that come from
// a policy with the topic's own. It marks defaults as explicitly set, because an export lists the default in place
// of a removed config.
func useExplicitConfigs(ctx context.Context, c *admin.Client, topic string, has map[string]kadm.Config) error {
	a, err := callFile(ctx, c, FileCall{Covered: topic})
	if err != nil {
		return err
	}
	for name, config := range has {
		config.Source = kmsg.ConfigSourceDynamicTopicConfig
		if own, covered := a.Covered[name]; covered {
			config.Value = &own
		}
		has[name] = config
	}
	return nil
}
