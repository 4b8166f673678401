package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

const configReset = queuewire.ConfigReset

// makeGroup makes the member's group a whole queue, if it is new. If the user may not do that, or
// the brokers cannot, it logs what the group lacks.
func (m *member) makeGroup(ctx context.Context) error {
	for try := 0; ; try++ {
		err := m.client.makeQueue(ctx, m.kafka, queuemake.Spec{Topic: m.queue, Group: m.group, ForWorker: true})
		code, _ := errors.AsType[*kerr.Error](err)
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, queuemake.ErrDeleted):
			return fmt.Errorf("group %s of topic %s: %w; to work on the topic again, make the queue with: %s", m.group, m.queue, err, m.createCommand())
		case errors.As(err, new(*queuemake.NotShareError)):
			return fmt.Errorf("%w; choose another with Options.Group", err)
		case err != nil && try < 5 && (code == nil || code.Retriable):
			wait.For(ctx, retries.Pause(try))
			continue
		case err != nil:
			m.log.Warn("if the group is new, it is no whole queue: it has no dead letters, ignores delays, and retention may delete its jobs",
				"queue", m.queue, "group", m.group, "cause", err, "remedy", m.createCommand())
		}
		if err := m.beginOldest(ctx); err != nil && ctx.Err() == nil {
			m.log.Warn("if the group is new, it may miss the messages that are published before it begins", "queue", m.queue, "group", m.group, "cause", err)
		}
		return nil
	}
}

func (m *member) createCommand() string {
	if m.group == m.queue {
		return "fanfold queue create " + m.queue
	}
	return "fanfold queue create " + m.queue + " --group " + m.group
}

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
