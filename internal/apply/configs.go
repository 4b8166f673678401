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
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// configured is a thing that consists of its configs: the cluster, a node, a group or a subscription to metrics.
type configured struct {
	kind     configs.Kind
	resource kmsg.ConfigResourceType
	layer    configs.Source // of the configs that are set for it
	name     string
}

var allNodes = configured{configs.Broker, kmsg.ConfigResourceTypeBroker, configs.DynamicDefaultBroker, ""}

func clientMetrics(name string) configured {
	return configured{configs.ClientMetrics, kmsg.ConfigResourceTypeClientMetrics, configs.DynamicClientMetrics, name}
}

// configsOf returns what an entry configures, and its checked values.
func configsOf(thing declared.Thing) (of configured, plain declared.Texts, err error) {
	var given declared.Texts
	switch t := thing.(type) {
	case *declared.Cluster:
		of = allNodes
		given = t.Configs
	case *declared.Group:
		of = configured{configs.Group, kmsg.ConfigResourceTypeGroupConfig, configs.DynamicGroup, t.Name}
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
		if name != setting.DeadLetters || !m.Plans(declared.KindTopic) { // the broker would miss that topic
			changes = append(changes, change)
		}
	}
	if len(changes)+len(o.Changes) == 0 {
		return e.Outcome(!e.Absent), nil
	}
	return o, of.alter(ctx, c, changes, m.DryRun)
}

// describe returns the configs that are set, without secret ones.
func (of configured) describe(ctx context.Context, c *admin.Client) (declared.Texts, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: of.resource, ResourceName: of.name}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, c.Explain(ctx, "describe configs", err)
	}
	has := declared.Texts{}
	for _, r := range resp.Resources {
		err = cmp.Or(err, of.refusal("describe-configs", r.ErrorCode, r.ErrorMessage))
		for _, config := range r.Configs {
			if configs.Source(config.Source) == of.layer && config.Value != nil {
				has[config.Name] = *config.Value
			}
		}
	}
	return has, err
}

func (of configured) alter(ctx context.Context, c *admin.Client, changes []kmsg.IncrementalAlterConfigsRequestResourceConfig, dryRun bool) error {
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.ValidateOnly = dryRun
	req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: of.resource, ResourceName: of.name, Configs: changes}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return c.Explain(ctx, "change configs", err)
	}
	for _, r := range resp.Resources {
		err = cmp.Or(err, of.refusal("alter-configs", r.ErrorCode, r.ErrorMessage))
	}
	return err
}

// refusal returns the error in an answer, or nil.
func (of configured) refusal(right string, code int16, message *string) error {
	err := kerr.ErrorForCode(code)
	if err == nil {
		return nil
	}
	on := "cluster"
	if of.kind == configs.Group {
		on = "group " + of.name
	}
	return cmp.Or(admin.Denied(err, fmt.Sprint(right, " ", on)), errors.New(admin.ProtocolText(err, *cmp.Or(message, new("")))))
}

// uncover turns the configs of a topic that a queue has made into those that its entry is compared with. What a policy
// gives to a stream is not its own. A default counts as set, because an export names it in place of a removed config.
func uncover(ctx context.Context, c *admin.Client, topic string, has map[string]kadm.Config) error {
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
