package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/wait"
)

// slowSetUp is when a worker says that it still waits. franz-go repeats a request for 30 seconds in silence.
const slowSetUp = 10 * time.Second

// makeGroup makes the member's group a whole queue, if it is new. It tries again after errors that
// waiting can cure, and returns the others.
func (m *member) makeGroup(ctx context.Context) error {
	slow := time.AfterFunc(slowSetUp, func() {
		m.log.Warn("the worker takes no messages yet, because the brokers have not set up its group", "queue", m.queue, "group", m.group, "remedy", m.createCommand())
	})
	defer slow.Stop()
	for try := 0; ; try++ {
		err := m.client.checkVersion(ctx, m.groups)
		if err == nil {
			err = m.setUpGroup(ctx)
		}
		switch {
		case err == nil || ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, ErrBrokerTooOld):
			return err
		case queuewire.CauseOf(err) == queuewire.WasDeleted:
			return fmt.Errorf("group %s of topic %s: %w; to work on the topic again, make the queue with: %s", m.group, m.queue, err, m.createCommand())
		case errors.Is(err, ErrNoQueue):
			return fmt.Errorf("%w: group %s does not work on topic %s; check Options.Group, or make the queue with: %s", err, m.group, m.queue, m.createCommand())
		case queuewire.CauseOf(err) == queuewire.NotShareGroup:
			return fmt.Errorf("%w; choose another with Options.Group", err)
		case !passes(err) && !m.client.rotation.awaits(err):
			return fmt.Errorf("set up the new group %s: %w; check Options.Group, or make the queue first, with: %s", m.group, err, m.createCommand())
		case try == 1:
			m.log.Warn("the queue cannot be set up yet; trying again", "queue", m.queue, "group", m.group, "cause", err)
		}
		wait.For(ctx, retries.Pause(try))
		_, _ = describeTopic(ctx, m.kafka, m.queue) // franz-go keeps a dead broker until a list of the brokers lacks it
	}
}

// passes reports whether an error of a request may go away by itself.
func passes(err error) bool {
	if code, fromBroker := errors.AsType[*kerr.Error](err); fromBroker {
		return code.Retriable
	}
	return kgo.IsRetryableBrokerErr(err) || errors.As(err, new(net.Error)) || errors.As(err, new(*kgo.ErrFirstReadEOF))
}

// setUpGroup is one attempt of makeGroup. A user who may not configure the group joins it as Kafka's own
// clients do, and is told what it lacks.
func (m *member) setUpGroup(ctx context.Context) error {
	spec := queuewire.Spec{Queue: queuewire.Queue{Topic: m.queue, Group: m.group}, Mode: queuewire.ForWorker}
	if m.mustExist {
		if err := m.requireQueue(ctx); err != nil {
			return err
		}
	}
	made, err := m.client.makeQueue(ctx, m.groups, spec)
	if m.onlyWorker(err) {
		made = &queuewire.Made{}
		m.log.Warn("if the group is new, it is not set up as a queue: it has no dead letters, ignores delays, and retention may delete its jobs",
			"queue", m.queue, "group", m.group, "cause", err, "remedy", m.createCommand())
	} else if err != nil {
		return err
	}
	if !made.Existed {
		m.warnOfOldJobs(ctx, made)
	}
	err = m.beginOldest(ctx)
	if err == nil || passes(err) || ctx.Err() != nil {
		return err
	}
	m.log.Warn("if the group is new, it may miss the messages that are published before it begins", "queue", m.queue, "group", m.group, "cause", err)
	return nil
}

// onlyWorker reports whether an error says that the group is new, and that the user may not configure it.
func (m *member) onlyWorker(err error) bool {
	r, inSteps := errors.AsType[*queuemake.Refusal](err)
	return queuewire.CauseOf(err) == queuewire.OnlyWorker || inSteps && r.Group == m.group && errors.Is(r, kerr.GroupAuthorizationFailed)
}

// ErrNoQueue is the error of [Options.RequireQueue].
var ErrNoQueue = errors.New("there is no such queue")

// requireQueue returns ErrNoQueue if joining would make a new queue. The broker decides with current metadata.
func (m *member) requireQueue(ctx context.Context) error {
	spec := queuewire.Spec{Queue: queuewire.Queue{Topic: m.queue, Group: m.group}, Mode: queuewire.ForWorker, DryRun: true}
	made, err := queuemake.Make(ctx, m.groups, spec)
	if m.onlyWorker(err) || err == nil && !made.Existed {
		return ErrNoQueue
	}
	if queuewire.CauseOf(err) == queuewire.WasDeleted {
		return fmt.Errorf("%w: %w", ErrNoQueue, err)
	}
	return err
}

// warnOfOldJobs logs how many jobs a new queue begins with. They may all have run before.
func (m *member) warnOfOldJobs(ctx context.Context, made *queuewire.Made) {
	const text = "the queue is new, so the old jobs of its topic run again; if that is not wanted, check Options.Group, and set Options.RequireQueue"
	if made.Jobs != nil {
		if *made.Jobs > 0 {
			m.log.Warn(text, "queue", m.queue, "group", m.group, "jobs", *made.Jobs)
		}
		return
	}
	if n := queuemake.CountRecords(ctx, m.groups, m.queue); n > 0 {
		m.log.Warn(text, "queue", m.queue, "group", m.group, "jobs_at_most", n)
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
	return m.beginOldestOnKafka(ctx)
}

// beginOldestOnKafka is beginOldest for Apache Kafka, which ignores the tagged field. It needs the right to
// alter the group's configs.
func (m *member) beginOldestOnKafka(ctx context.Context) error {
	describe := kmsg.NewPtrDescribeConfigsRequest()
	asked := kmsg.NewDescribeConfigsRequestResource()
	asked.ResourceType, asked.ResourceName, asked.ConfigNames = kmsg.ConfigResourceTypeGroupConfig, m.group, []string{setting.Reset}
	describe.Resources = append(describe.Resources, asked)
	resp, err := describe.RequestWith(ctx, m.kafka)
	if err != nil {
		return err
	}
	for _, r := range resp.Resources {
		if err := errorOf(r.ErrorCode, r.ErrorMessage); err != nil {
			return fmt.Errorf("read the config %s: %w", setting.Reset, err)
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
	config.Name, config.Value = setting.Reset, kmsg.StringPtr("earliest")
	changed.Configs = append(changed.Configs, config)
	alter.Resources = append(alter.Resources, changed)
	altered, err := alter.RequestWith(ctx, m.kafka)
	if err != nil {
		return err
	}
	for _, r := range altered.Resources {
		if r.ErrorCode != 0 {
			return fmt.Errorf("set the config %s: %w", setting.Reset, errorOf(r.ErrorCode, r.ErrorMessage))
		}
	}
	return nil
}
