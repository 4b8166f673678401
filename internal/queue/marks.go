package queue

import (
	"context"
	"math"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

const (
	// sweepMarksEvery is how often the marks of deleted queues are checked, and checkMarksEvery the same while the groups
	// with configs are near their limit.
	sweepMarksEvery = time.Hour
	checkMarksEvery = time.Second

	// askRecordsWithin is how long a topic without a leader can delay that check.
	askRecordsWithin = 2 * time.Second
)

// sweepMarks ends the marks of deleted queues, while this node is the first coordinator of groups.
func (s *Service) sweepMarks() {
	var swept time.Time
	var checked *cluster.Image
	for s.host.Sleep(checkMarksEvery) {
		if !s.groups.Leads(0) {
			continue
		}
		image := s.node.Image()
		isUrgent := image != checked && catalog.CountConfigured(image) > catalog.MostMarks
		checked = image
		if !isUrgent && time.Since(swept) < sweepMarksEvery {
			continue
		}
		swept = time.Now()
		sweep := catalog.Sweep{Now: s.host.Clock().Timestamp(), Most: catalog.MostMarks, Retention: s.retentionOf, IsEmptyBefore: s.isEmptyBefore}
		for _, plan := range sweep.Plans(image) {
			if err := s.proposeSweep(plan); err != nil {
				s.host.Log.Debug("some marks of deleted queues stay until the next check", "error", err)
			}
		}
	}
}

func (s *Service) proposeSweep(plan *catalog.Plan) error {
	if plan.Err != nil {
		return plan.Err
	}
	ctx, cancel := context.WithTimeout(s.host.UntilStop(), AdminWait)
	defer cancel()
	_, err := s.node.Propose(ctx, plan.Command())
	return err
}

// retentionOf is catalog.Sweep.Retention. Nothing expires while the time is in doubt.
func (s *Service) retentionOf(t *cluster.Topic) (time.Duration, bool) {
	c, err := configs.EffectiveTopic(s.node.Configs(), node.TopicConfigs(t))
	isLimited := err == nil && c.CleanupDelete && c.RetentionMillis >= 0 && c.RetentionMillis < math.MaxInt64/int64(time.Millisecond)
	return time.Duration(c.RetentionMillis) * time.Millisecond, isLimited && s.host.Clock().MayDelete()
}

// isEmptyBefore is catalog.Sweep.IsEmptyBefore.
func (s *Service) isEmptyBefore(t *cluster.Topic, before time.Time) bool {
	ctx, cancel := context.WithTimeout(s.host.UntilStop(), askRecordsWithin)
	defer cancel()
	_, records, err := s.Offsets(ctx, t, queuewire.Position{Kind: queuewire.AtTime, N: before.UnixMilli()})
	return err == nil && records == 0
}

// isDeleted reports whether a queue or its topic was deleted.
func (s *Service) isDeleted(q sharehub.Queue) bool {
	image := s.node.Image()
	t := image.TopicByID(q.Topic)
	return t == nil || catalog.WasDeleted(image, queuewire.Queue{Topic: t.Name, Group: q.Group})
}
