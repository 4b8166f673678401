package console

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/apply"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

var topicChangeRoutes = []route{
	{"GET /topic/create", func(r *request) error { return r.part("topic-create", nil) }},
	{"POST /topic/create", (*request).createTopic},
	{"GET /topic/delete", (*request).deleteTopicDialog},
	{"POST /topic/delete", (*request).deleteTopic},
	{"GET /topic/grow", func(r *request) error { return r.part("topic-grow", r.get("name")) }},
	{"POST /topic/grow", (*request).growTopic},
	{"GET /topic/config", (*request).topicConfigDialog},
	{"POST /topic/config", (*request).changeTopicConfig},
}

// topicSize returns a number of partitions or replicas, or -1 if the parameter is empty.
func (r *request) topicSize(name string, most int64) (int64, error) {
	n, err := r.number(name, -1)
	if err == nil && strings.TrimSpace(r.get(name)) != "" && (n < 1 || n > most) {
		err = invalid("the number of %s must be from 1 to %s", name, units.FormatCount(most))
	}
	return n, err
}

func (r *request) createTopic() error {
	name := strings.TrimSpace(r.get("name"))
	partitions, partitionsErr := r.topicSize("partitions", math.MaxInt32)
	replicas, replicasErr := r.topicSize("replicas", math.MaxInt16)
	if err := cmp.Or(partitionsErr, replicasErr); err != nil {
		return err
	}
	_, failures, err := admin.CreateTopics(r.ctx, r.admin, admin.NewTopics{Names: []string{name}, Partitions: int32(partitions), Replicas: int16(replicas)})
	if err := failures.First(err); err != nil {
		return err
	}
	return r.done("Topic "+name+" was created.", r.url("/topic", "name", name))
}

func (r *request) deleteTopicDialog() error {
	name := r.get("name")
	id, err := admin.TopicIDs(r.ctx, r.admin, name)
	if err != nil {
		return err
	}
	found, failures, err := admin.PreviewDeleteTopics(r.ctx, r.admin, []string{name}, false)
	if err := failures.First(err); err != nil {
		return err
	}
	contents := "all its records"
	if n := found[0].Records; n != nil {
		contents = "its " + units.Plural(*n, "record")
	}
	return r.confirm(confirmation{
		Title: fmt.Sprintf("Delete topic %q?", name), Button: "Delete topic", Action: r.url("/topic/delete", "name", name, "topic-id", id), Danger: true,
		Text: "This deletes the topic with " + contents + ", and the jobs of its queues. It cannot be undone.",
	})
}

func (r *request) deleteTopic() error {
	if err := admin.SameTopics(r.ctx, r.admin, r.get("topic-id"), r.get("name")); err != nil {
		return err
	}
	_, failures, err := admin.DeleteTopics(r.ctx, r.admin, []string{r.get("name")}, false)
	if err := failures.First(err); err != nil {
		return err
	}
	return r.done("Topic "+r.get("name")+" was deleted.", r.url("/topics"))
}

// growTopic adds partitions. It asks once more if that breaks the order of a queue, ends a stream, or removes jobs.
func (r *request) growTopic() error {
	name := r.get("name")
	partitions, err := r.topicSize("partitions", math.MaxInt32)
	if err != nil || partitions < 0 {
		return cmp.Or(err, invalid("enter the new number of partitions"))
	}
	change := admin.TopicChanges{Partitions: int32(partitions)}
	removes, err := r.topicWouldRemove(change, queuewire.Preview{Topic: name, Partitions: change.Partitions})
	if err != nil {
		return err
	}
	harm, warning := "breaks the order", admin.OrderWarning(r.ctx, r.admin, name, change.Partitions)
	if warning == "" {
		harm = "cannot be undone"
		warning = apply.GrowthWarning(r.ctx, r.admin, name, change.Partitions)
	}
	if removes != nil {
		harm = "removes " + removes.Total()
		warning = strings.TrimSuffix("the partitions share a queue's maximum length, so this removes "+removes.String()+"; also, "+warning, "; also, ")
	}
	if warning != "" && !r.isSure() {
		return r.confirm(confirmation{
			Title: "Add partitions, although it " + harm + "?", Text: sentence(warning), Button: "Add partitions", Danger: true,
			Action: r.url("/topic/grow", "name", name, "partitions", partitions), Fields: url.Values{"sure": {"yes"}},
		})
	}
	if _, err := admin.AlterTopic(r.ctx, r.admin, name, change); err != nil {
		return err
	}
	return r.done(fmt.Sprintf("Topic %s has %s.", name, units.Plural(partitions, "partition")), "")
}

// topicConfig is a config of a topic, for templates.
type topicConfig struct{ admin.DescribedConfig }

// Shown returns the value with its meaning.
func (c topicConfig) Shown() string {
	if c.Value == nil {
		return unknown
	}
	return admin.ReadableValue(c.Name, *c.Value)
}

// Doc explains the config.
func (c topicConfig) Doc() string {
	if def := configs.Lookup(configs.Topic, c.Name); def != nil {
		return def.Doc
	}
	return ""
}

func (r *request) topicConfigDialog() error {
	t, err := admin.DescribeTopic(r.ctx, r.admin, r.get("name"))
	if err != nil {
		return err
	}
	i := slices.IndexFunc(t.Configs, func(c admin.DescribedConfig) bool { return c.Name == r.get("config") })
	if i < 0 {
		return notFound("topics have no config %q", r.get("config"))
	}
	return r.part("topic-config", dict("Topic", t.Name, "Config", topicConfig{t.Configs[i]}))
}

func (r *request) changeTopicConfig() error {
	name := r.get("config")
	change := admin.TopicChanges{Deletes: []string{name}}
	preview := queuewire.Preview{Topic: r.get("name"), TopicConfigs: map[string]*string{name: nil}}
	if r.get("reset") == "" {
		value, err := admin.PlainValue(name, strings.TrimSpace(r.get("value")))
		if err != nil {
			return invalid("%s: %v", name, err)
		}
		change = admin.TopicChanges{Set: []admin.Setting{{Name: name, Value: value}}}
		preview.TopicConfigs[name] = &value
	}
	switch removes, err := r.topicWouldRemove(change, preview); {
	case err != nil:
		return err
	case removes != nil:
		return r.confirmSetting(queuewire.Effect{Removes: removes}, r.url("/topic/config", "name", preview.Topic))
	}
	altered, err := admin.AlterTopic(r.ctx, r.admin, r.get("name"), change)
	if err != nil {
		return err
	}
	c := altered.Changes[0]
	return r.done(fmt.Sprintf("%s is now %s. It was %s.", name, admin.ReadableValue(name, c.After), admin.ReadableValue(name, c.Before)), "")
}

// topicWouldRemove returns what to ask the user about, or nil. Nobody is asked about a change that is refused.
func (r *request) topicWouldRemove(change admin.TopicChanges, preview queuewire.Preview) (none *queuewire.Removals, _ error) {
	if r.isSure() {
		return none, nil
	}
	change.ValidateOnly = true
	if _, err := admin.AlterTopic(r.ctx, r.admin, preview.Topic, change); err != nil {
		return nil, err
	}
	return r.queues.Preview(r.ctx, r.caller, preview)
}
