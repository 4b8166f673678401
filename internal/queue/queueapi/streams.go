package queueapi

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// A stream is a single-partition topic that a gateway reads by offset, without a group. Each stream has a marker
// definition, which records whether the topic was created for the stream, and which owns the gateway's other
// definitions for it.

// ownTopic is the marker's value if the topic was created for the stream.
const ownTopic = "own"

func streamKey(topic string) string { return catalog.StreamPrefix + topic }

// RetentionOf returns a topic's effective retention.ms and retention.bytes.
func (s *Service) RetentionOf(t *cluster.Topic) (millis, bytes int64) { return s.queues.RetentionOf(t) }

// NewStream is a stream to create.
type NewStream struct {
	Topic       string
	Existing    *cluster.Topic    // the topic as the gateway has seen it; nil: there is none
	Configs     map[string]string // of a new topic
	Definitions []Change          // they are deleted with the stream
}

// Need returns the permission that is required to create the stream.
func (n NewStream) Need() Need {
	if n.Existing != nil {
		return Need{OpRead, Queue{Topic: n.Topic}}
	}
	return Need{OpCreate, Queue{Topic: n.Topic}}
}

// CreateStream creates a stream atomically, and leaves an existing topic unchanged. The error is [Outdated] if the
// topic does not match n.Existing.
func (s *Service) CreateStream(ctx context.Context, c Caller, n NewStream) error {
	return s.changeStream(ctx, c, n.Need(), func(p *catalog.Plan) error {
		mark := Change{Key: streamKey(n.Topic)}
		switch t := p.Image.Topic(n.Topic); {
		case t == nil && n.Existing == nil:
			spec := cluster.TopicSpec{Name: n.Topic, Partitions: 1, ReplicationFactor: -1, Configs: n.Configs}
			step, err := s.queues.NewTopic(p.Image, spec)
			if err != nil {
				return ErrorOf(err, Invalid)
			}
			p.Add(step)
			mark.Value = ownTopic
		case t == nil || n.Existing == nil || t.ID != n.Existing.ID:
			return errorf(Outdated, "topic %q was just created or deleted; try again", n.Topic)
		}
		if p.Err != nil {
			return p.Err
		}
		mark.Owners = []Owner{cluster.TopicOwner(p.Image.Topic(n.Topic).ID)}
		p.Define(mark)
		for _, d := range s.Charged(c, n.Definitions...) {
			if !d.Remove {
				d.Owners = append(slices.Clip(d.Owners), cluster.DefinitionOwner(mark.Key))
			}
			p.Define(d)
		}
		return nil
	})
}

// DeleteStream deletes a stream with its definitions. It also deletes the topic if that was created for the stream
// and no queue uses it. It returns nil if the stream does not exist.
func (s *Service) DeleteStream(ctx context.Context, c Caller, t *cluster.Topic) error {
	return s.changeStream(ctx, c, Need{OpDelete, Queue{Topic: t.Name}}, func(p *catalog.Plan) error {
		mark, marked := p.Image.Definition(streamKey(t.Name))
		if !marked || p.Image.Topic(t.Name).ID != t.ID {
			return nil
		}
		p.Define(Change{Key: streamKey(t.Name), Remove: true})
		user, _ := catalog.Harm(p.Image, queuewire.Deletion{Topic: t.Name})
		if mark.Value == ownTopic && user == nil && s.queues.Settings().DeleteTopics {
			p.Add(&cluster.DeleteTopic{ID: t.ID, TimeMs: s.Now().UnixMilli()})
		}
		return nil
	})
}

// changeStream authorizes need, and then plans and commits a change of need.Topic.
func (s *Service) changeStream(ctx context.Context, c Caller, need Need, plan func(*catalog.Plan) error) error {
	ctx, end, err := s.beginChange(ctx, Queue{Topic: need.Topic, Group: need.Topic})
	if err != nil {
		return err
	}
	defer end()
	if err := s.Allow(c, need); err != nil {
		return err
	}
	current := s.queues.CurrentImage
	if need.Op == OpDelete { // even a group that has only just joined must prevent the topic's deletion
		current = s.queues.AllEntries
	}
	return classify(queue.Replan(ctx, func() error {
		image, err := current(ctx)
		if err != nil {
			return err
		}
		p := catalog.NewPlan(image)
		p.RestsOnTopic(need.Topic)
		if err := plan(p); err != nil {
			return err
		}
		return s.commit(ctx, c, p)
	}), Unavailable)
}

// locateTimeout is how long Locate waits for a leader.
const locateTimeout = 20 * time.Second

// Locate returns the offset of a position in a stream, clamped to the log's range, and its distance from the start of the log.
func (s *Service) Locate(ctx context.Context, c Caller, t *cluster.Topic, at queuewire.Position) (offset, below int64, _ error) {
	if err := s.Allow(c, Need{OpDescribe, Queue{Topic: t.Name}}); err != nil {
		return 0, 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, locateTimeout)
	defer cancel()
	offsets, below, err := s.queues.Offsets(ctx, t, at)
	return offsets[0], below, classify(err, Unavailable)
}
