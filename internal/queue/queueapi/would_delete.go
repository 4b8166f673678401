package queueapi

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// deletionCountTimeout is how long WouldDelete waits for leaders. After that, a count is unknown.
	deletionCountTimeout = 6 * time.Second
	// maxParallelCounts is how many queues and topics WouldDelete counts concurrently.
	maxParallelCounts = 8
)

// WouldDelete counts what EffectOf leaves out: the unfinished jobs of the queues that a change deletes or leaves without
// a topic, and the records of the topics that it deletes. It returns nil for none. Call it only for a caller who may make the change.
func (s *Service) WouldDelete(ctx context.Context, c Caller, before, after Definitions) *queuewire.Removals {
	ctx, cancel := context.WithTimeout(ctx, deletionCountTimeout)
	defer cancel()
	var gone []*queuewire.Removal
	for was := range after.image.TopicsChangedSince(before.image) {
		if was != nil && after.image.TopicByID(was.ID) == nil {
			gone = append(gone, &queuewire.Removal{Topic: was.Name})
		}
	}
	for _, e := range after.GoneSince(before) {
		gone = append(gone, &queuewire.Removal{Topic: e.Topic, Group: e.Group})
	}
	wait.Each(gone, maxParallelCounts, func(r *queuewire.Removal) error {
		s.countContents(ctx, before, r)
		return nil
	})
	var all []queuewire.Removal
	for _, r := range gone {
		if r.Count > 0 || r.Unknown {
			all = append(all, *r)
		}
	}
	return s.sumRemovals(c, all)
}

// countContents fills in the count of the queue or topic that r names.
func (s *Service) countContents(ctx context.Context, d Definitions, r *queuewire.Removal) {
	if r.Group != "" {
		n, err := s.Count(ctx, Itself(""), Queue{Topic: r.Topic, Group: r.Group})
		r.Count = n.Ready + n.Delayed + n.Blocked + n.Locked
		r.Unknown = err != nil
		return
	}
	_, offsets, err := s.queues.Offsets(ctx, d.Topic(r.Topic), queuewire.Position{Kind: queuewire.AtEnd})
	r.Count = offsets
	r.Unknown = err != nil
}
