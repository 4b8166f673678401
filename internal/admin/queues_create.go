package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// MadeQueue is what `queue create` tells.
type MadeQueue struct {
	Topic     string         `json:"topic"`
	Group     string         `json:"group"`
	DeadTopic string         `json:"dead_letter_topic"` // "": none
	Created   []CreatedTopic `json:"created_topics"`
	Existed   bool           `json:"existed"`        // the group had begun with the topic before
	Jobs      *int64         `json:"jobs,omitempty"` // that a new queue has from the records of its topic
	Changes   []TopicChanged `json:"changes"`        // of configs
	Notes     []string       `json:"notes"`          // where it differs from what was asked for
	DryRun    bool           `json:"dry_run,omitempty"`

	queuewire.Effect

	PushSecret string `json:"push_secret,omitempty"` // if it was just made
	WasDeleted bool   `json:"was_deleted,omitempty"` // a deleted queue is made again, and its finished jobs run again

	Retries *queuewire.Retries `json:"retries,omitempty"`
}

// MadeQueueOf returns what to tell of the result of a spec.
func MadeQueueOf(spec queuewire.Spec, made *queuewire.Made) *MadeQueue {
	m := &MadeQueue{
		Topic: spec.Topic, Group: spec.Group, DeadTopic: made.DeadTopic, Existed: made.Existed, Jobs: made.Jobs, DryRun: spec.DryRun,
		Created: []CreatedTopic{}, Changes: []TopicChanged{}, Notes: append([]string{}, made.Notes...), PushSecret: made.PushSecret,
		Effect: made.Effect, WasDeleted: made.WasDeleted, Retries: made.Retries,
	}
	for _, t := range made.Created {
		created := CreatedTopic{Name: t.Name, Result: "would be created", Partitions: t.Partitions, Replicas: int16(t.Replicas)}
		if !spec.DryRun {
			created.Result, created.ID = "created", topicID(t.ID)
		}
		m.Created = append(m.Created, created)
	}
	for _, change := range made.Changes {
		m.Changes = append(m.Changes, TopicChanged{change.Name, change.Before, change.After})
	}
	return m
}

// CreateQueue makes a queue, or changes what the spec names in one that exists.
func CreateQueue(ctx context.Context, c *Client, spec queuewire.Spec) (*queuewire.Made, error) {
	switch a, err := c.call(ctx, spec.Queue, queuewire.Call{Create: &spec}); {
	case err != nil:
		return nil, err
	case a != nil:
		return &a.Made, nil
	}
	return createWithKafkaRequests(ctx, c, spec)
}

// AddConfig adds a config to a spec, unless that has it from a flag or a field of its own.
func AddConfig(s *queuewire.Spec, name, value string) error {
	if _, twice := s.Configs[name]; twice || name == setting.DeadLetters && (s.DeadLetters != "" || s.NoDeadLetters || s.DeadLetterQueue != "") {
		return hinted(fmt.Errorf("the config %s is given twice", name), ": by its own flag and by --config", ": by its own field and among the configs")
	}
	s.Configs[name] = value
	return nil
}

// ParseFrom reads where a new queue begins. name is that of the flag or the field.
func ParseFrom(name, text string, now time.Time) (*Position, error) {
	at, err := queuewire.ParsePosition(text, now)
	if at.Kind == AtTime && at.N > now.UnixMilli() {
		err = fmt.Errorf("%s %s is in the future, and a queue gets all records from now on; write end, or a time that has passed, such as -1h", name, text)
	}
	return &at, err
}
