package queueapi

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// A stream is a topic with one partition that a gateway reads by offset. It has no group. A mark in the
// definitions says whether the topic was made for it, and owns what the gateway defines.

// ownTopic is the value of the mark of a topic that was made for its stream.
const ownTopic = "own"

func streamKey(topic string) string { return catalog.StreamPrefix + topic }

// RetentionOf returns a topic's retention.ms and retention.bytes as they count now.
func (s *Service) RetentionOf(t *cluster.Topic) (millis, bytes int64) { return inner(s).RetentionOf(t) }

// NewStream is a stream to create.
type NewStream struct {
	Topic       string
	Existing    *cluster.Topic    // the topic as the gateway has seen it; nil: there is none
	Configs     map[string]string // of a new topic
	Definitions []Change          // they go with the stream
}

// Need returns the right to create the stream.
func (n NewStream) Need() Need {
	if n.Existing != nil {
		return Need{OpRead, Queue{Topic: n.Topic}}
	}
	return Need{OpCreate, Queue{Topic: n.Topic}}
}

// CreateStream creates a stream in one step. It leaves a topic that exists as it is. The error is [Outdated] if that
// is not the expected one.
func (s *Service) CreateStream(ctx context.Context, c Caller, n NewStream) error {
	return s.changeStream(ctx, c, n.Need(), func(p *catalog.Plan) error {
		mark := Change{Key: streamKey(n.Topic)}
		switch t := p.Image.Topic(n.Topic); {
		case t == nil && n.Existing == nil:
			spec := cluster.TopicSpec{Name: n.Topic, Partitions: 1, ReplicationFactor: -1, Configs: n.Configs}
			step, err := inner(s).NewTopic(p.Image, spec)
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

// DeleteStream deletes a stream with its definitions. The topic goes too if it was made for the stream, and no queue
// uses it. A missing stream is no error.
func (s *Service) DeleteStream(ctx context.Context, c Caller, t *cluster.Topic) error {
	return s.changeStream(ctx, c, Need{OpDelete, Queue{Topic: t.Name}}, func(p *catalog.Plan) error {
		mark, marked := p.Image.Definition(streamKey(t.Name))
		if !marked || p.Image.Topic(t.Name).ID != t.ID {
			return nil
		}
		p.Define(Change{Key: streamKey(t.Name), Remove: true})
		user, _ := catalog.Harm(p.Image, queuewire.Deletion{Topic: t.Name})
		if mark.Value == ownTopic && user == nil && inner(s).Settings().DeleteTopics {
			p.Add(&cluster.DeleteTopic{ID: t.ID, TimeMs: s.Now().UnixMilli()})
		}
		return nil
	})
}

// changeStream commits a plan about the topic that a right names.
func (s *Service) changeStream(ctx context.Context, c Caller, need Need, plan func(*catalog.Plan) error) error {
	ctx, end, err := s.beginChange(ctx, Queue{Topic: need.Topic, Group: need.Topic})
	if err != nil {
		return err
	}
	defer end()
	if err := s.Allow(c, need); err != nil {
		return err
	}
	current := inner(s).CurrentImage
	if need.Op == OpDelete { // also a group that has just joined keeps the topic
		current = inner(s).AllEntries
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

// locateWithin is how long Locate waits for a leader.
const locateWithin = 20 * time.Second

// Locate returns the offset of a position in a stream, within its log, and how many offsets the log has below it.
func (s *Service) Locate(ctx context.Context, c Caller, t *cluster.Topic, at queuewire.Position) (offset, below int64, _ error) {
	if err := s.Allow(c, Need{OpDescribe, Queue{Topic: t.Name}}); err != nil {
		return 0, 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, locateWithin)
	defer cancel()
	offsets, below, err := inner(s).Offsets(ctx, t, at)
	return offsets[0], below, classify(err, Unavailable)
}
