package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// groupConfigs are the configs of groups, those too that hold by default.
func groupConfigs(ctx context.Context, c *Client, groups ...string) (map[string]jobs.ConfigList, error) {
	found, denied, err := visibleGroupConfigs(ctx, c, groups)
	for _, group := range groups {
		if denied[group] != nil {
			return nil, denied[group]
		}
	}
	return found, err
}

// inheritedDeliveryConfigs decide how jobs are delivered, and a queue can inherit them from broker-wide configs.
// The other inherited configs time the group protocol, which each cluster tunes for itself.
var inheritedDeliveryConfigs = []string{setting.Visibility, setting.Deliveries, setting.MaxLocks}

// OwnQueueConfigs returns the configs that a queue needs to behave the same in another cluster, as far as Fanfold knows
// them: those that were set for the queue, and the inheritedDeliveryConfigs that differ from Fanfold's defaults.
func OwnQueueConfigs(ctx context.Context, c *Client, q Queue) (map[string]string, error) {
	all, err := queueConfigs(ctx, c, q)
	if err != nil {
		return nil, err
	}
	own := map[string]string{}
	for _, config := range all {
		def := configs.Lookup(configs.Group, config.Name)
		if config.Value == nil || def == nil {
			continue
		}
		inherited := slices.Contains(inheritedDeliveryConfigs, config.Name) && !config.Policy && *config.Value != def.Default
		if inherited || config.Source == int8(configs.DynamicGroup) {
			own[config.Name] = *config.Value
		}
	}
	return own, nil
}

// visibleGroupConfigs is groupConfigs, but it goes on after a group whose configs the client may not see.
// If configs are named, it returns only those.
func visibleGroupConfigs(ctx context.Context, c *Client, groups []string, names ...string) (found map[string]jobs.ConfigList, denied map[string]error, _ error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range groups {
		r := kmsg.NewDescribeConfigsRequestResource()
		r.ResourceType, r.ResourceName, r.ConfigNames = kmsg.ConfigResourceTypeGroupConfig, name, names
		req.Resources = append(req.Resources, r)
	}
	kresp, err := c.askAny(ctx, req)
	if err != nil {
		return nil, nil, c.Explain(ctx, "describe the configs of groups", err)
	}
	found, denied = make(map[string]jobs.ConfigList, len(groups)), map[string]error{}
	for _, r := range kresp.(*kmsg.DescribeConfigsResponse).Resources {
		if err := kerr.ErrorForCode(r.ErrorCode); errors.Is(err, kerr.GroupAuthorizationFailed) {
			denied[r.ResourceName] = GroupError(r.ResourceName, err, orEmpty(r.ErrorMessage))
			continue
		} else if err != nil {
			return nil, nil, GroupError(r.ResourceName, err, orEmpty(r.ErrorMessage))
		}
		list := make(jobs.ConfigList, len(r.Configs))
		for i, config := range r.Configs {
			list[i] = queuewire.Config{Name: config.Name, Value: config.Value, Source: int8(config.Source)}
		}
		found[r.ResourceName] = list
	}
	return found, denied, nil
}

// alterGroupConfigs sets configs of a group, or has the broker judge them alone.
func alterGroupConfigs(ctx context.Context, c *Client, group string, values map[string]string, validateOnly bool) error {
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		config.Name, config.Value = name, kmsg.StringPtr(values[name])
		r.Configs = append(r.Configs, config)
	}
	return changeGroupConfigs(ctx, c, group, r, validateOnly)
}

func changeGroupConfigs(ctx context.Context, c *Client, group string, r kmsg.IncrementalAlterConfigsRequestResource, validateOnly bool) error {
	if len(r.Configs) == 0 {
		return nil
	}
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, group
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources, req.ValidateOnly = append(req.Resources, r), validateOnly
	kresp, err := c.change(ctx, req)
	if err != nil {
		return c.Explain(ctx, fmt.Sprintf("set configs of group %q", group), err)
	}
	for _, r := range kresp.(*kmsg.IncrementalAlterConfigsResponse).Resources {
		if err := kerr.ErrorForCode(r.ErrorCode); err != nil {
			return withCode(err, fmt.Errorf("set configs of group %q: %s", group, ProtocolText(err, orEmpty(r.ErrorMessage))))
		}
	}
	return nil
}
