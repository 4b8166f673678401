package client

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queuewire"
)

const configReset = queuewire.ConfigReset

// beginOldest has a new group begin with the oldest message. By default it would miss all that is
// published before its first member has joined. A group that has its own config keeps it.
func (m *member) beginOldest(ctx context.Context) error {
	group := kmsg.NewIncrementalAlterConfigsRequestResource()
	group.ResourceType, group.ResourceName = kmsg.ConfigResourceTypeGroupConfig, m.group
	queuewire.BeginOldest(&group.UnknownTags)
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, group)
	resp, err := req.RequestWith(ctx, m.kafka)
	if err != nil {
		return err
	}
	if len(resp.Resources) == 1 && queuewire.BeginsOldest(&resp.Resources[0].UnknownTags) {
		return errorOf(resp.Resources[0].ErrorCode, resp.Resources[0].ErrorMessage)
	}
	return m.setOldest(ctx)
}

// setOldest is beginOldest for brokers that do not know the tagged field. It needs the right to
// alter the group's configs.
func (m *member) setOldest(ctx context.Context) error {
	describe := kmsg.NewPtrDescribeConfigsRequest()
	asked := kmsg.NewDescribeConfigsRequestResource()
	asked.ResourceType, asked.ResourceName, asked.ConfigNames = kmsg.ConfigResourceTypeGroupConfig, m.group, []string{configReset}
	describe.Resources = append(describe.Resources, asked)
	resp, err := describe.RequestWith(ctx, m.kafka)
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		if err := errorOf(r.ErrorCode, r.ErrorMessage); err != nil {
			return fmt.Errorf("read the config %s: %w", configReset, err)
		}
		for _, c := range r.Configs {
			if c.Source == kmsg.ConfigSourceGroupConfig {
				return nil
			}
		}
	}
	alter := kmsg.NewPtrIncrementalAlterConfigsRequest()
	changed := kmsg.NewIncrementalAlterConfigsRequestResource()
	changed.ResourceType, changed.ResourceName = kmsg.ConfigResourceTypeGroupConfig, m.group
	config := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	config.Name, config.Value = configReset, kmsg.StringPtr("earliest")
	changed.Configs = append(changed.Configs, config)
	alter.Resources = append(alter.Resources, changed)
	altered, err := alter.RequestWith(ctx, m.kafka)
	if err != nil {
		return err
	}
	for _, r := range altered.Resources {
		if r.ErrorCode != 0 {
			return fmt.Errorf("set the config %s: %w", configReset, errorOf(r.ErrorCode, r.ErrorMessage))
		}
	}
	return nil
}
