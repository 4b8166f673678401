package queue

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/protocol"
)

// ResultsTopic returns the topic that has a queue's results, or nil.
func ResultsTopic(image *cluster.Image, q queuewire.Queue) *cluster.Topic {
	t := image.Topic(setting.ResultsTopic(q.Topic, q.Group))
	if t == nil || t.Configs[setting.ResultsOf] != setting.ResultsOwner(q.Topic, q.Group) {
		return nil
	}
	return t
}

// resultsTopicConfigs returns the configs that a results topic needs, whatever the cluster's defaults are.
// Retention deletes whole segments, so these are short in relation to a result's life.
func resultsTopicConfigs(q queuewire.Queue, keepMillis int64) map[string]string {
	return map[string]string{
		setting.ResultsOf:   setting.ResultsOwner(q.Topic, q.Group),
		"cleanup.policy":    "delete",
		"retention.ms":      strconv.FormatInt(keepMillis, 10),
		"retention.bytes":   "-1",
		"segment.ms":        strconv.FormatInt(max(keepMillis/10, time.Minute.Milliseconds()), 10),
		"max.message.bytes": strconv.Itoa(2 * results.BatchBytes),
	}
}

// CheckResultsTopicChange refuses new configs for a topic if the broker would revert them.
func CheckResultsTopicChange(image *cluster.Image, t *cluster.Topic, configs map[string]string) error {
	topic, group, _ := strings.Cut(t.Configs[setting.ResultsOf], "/")
	q := queuewire.Queue{Topic: topic, Group: group}
	if !setting.IsResultsTopic(t.Name, t.Configs) || image.IsMirror(t.Name) || image.IsMirror(topic) {
		return nil
	}
	keepMillis := setting.KeepResultsMillis(catalog.Configs(image, q))
	if keepMillis == 0 {
		return nil
	}
	wanted := resultsTopicConfigs(q, keepMillis)
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if configs[name] != t.Configs[name] && configs[name] != wanted[name] {
			return protocol.Errorf(kerr.InvalidConfig, "topic %s has the results of %s, and the broker manages its %s; change the queue's --keep-results instead", t.Name, q, name)
		}
	}
	return nil
}

// PlanResultsTopic adds the steps that create a queue's results topic, or make it fit the queue. Each write of results
// does the same, because partitions can be added and topics deleted without changing the queue.
func (s *Service) PlanResultsTopic(p *catalog.Plan, q queuewire.Queue) error {
	keepMillis := setting.KeepResultsMillis(catalog.Configs(p.Image, q))
	jobs := p.Image.Topic(q.Topic)
	if keepMillis == 0 || jobs == nil {
		return nil
	}
	name := setting.ResultsTopic(q.Topic, q.Group)
	wanted := resultsTopicConfigs(q, keepMillis)
	t := ResultsTopic(p.Image, q)
	switch {
	case t == nil && p.Image.Topic(name) != nil:
		return protocol.Errorf(kerr.PolicyViolation, "%s", setting.ForeignResultsTopic(q.Topic, q.Group))
	case p.Image.IsMirror(q.Topic) || p.Image.IsMirror(name): // the mirror creates and configures the copy
		return nil
	case t == nil:
		step, err := s.NewTopic(p.Image, cluster.TopicSpec{
			Name: name, Partitions: int32(len(jobs.Partitions)), ReplicationFactor: int16(len(jobs.Partitions[0].Wanted())), Configs: wanted,
		})
		if err != nil {
			return err
		}
		p.RestsOnTopic(name)
		p.Add(step)
		return p.Err
	case len(t.Partitions) < len(jobs.Partitions):
		step, err := cluster.NewCreatePartitions(p.Image, t, int32(len(jobs.Partitions)), nil, s.host.Defaults())
		if err != nil {
			return err
		}
		p.Add(step)
	}
	change := &cluster.AlterTopicConfigs{ID: t.ID}
	for _, config := range slices.Sorted(maps.Keys(wanted)) {
		if t.Configs[config] != wanted[config] {
			change.Ops = append(change.Ops, cluster.ConfigOp{Name: config, Value: wanted[config]})
		}
	}
	if len(change.Ops) > 0 {
		p.Add(change)
	}
	return p.Err
}

// fitResultsTopic returns metadata in which a queue has a suitable results topic, or keeps no results.
func (s *Service) fitResultsTopic(ctx context.Context, q queuewire.Queue) (*cluster.Image, error) {
	p := catalog.NewPlan(s.node.Image())
	if err := s.PlanResultsTopic(p, q); err != nil || len(p.Steps()) == 0 {
		return p.Image, err
	}
	ctx, cancel := context.WithTimeout(ctx, publishWithin)
	defer cancel()
	p.RestsOnGroup(q.Group)
	if err := s.Commit(ctx, p); err != nil {
		return nil, err
	}
	s.host.Log.Info("a results topic was created or changed to fit its queue's partitions and keep-results setting", "topic", q.Topic, "group", q.Group)
	return p.Image, nil
}
