package queue

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// beginPause is how long to wait before another attempt, if leaders did not answer.
const beginPause = time.Second

// beginAdded has a share group begin with the partitions that a topic got, and tells its
// coordinator. It tries as long as this node coordinates the group.
func (s *Service) beginAdded(replica shard.Replica, b group.ShareBegin) {
	epoch := replica.LeaderEpoch()
	s.host.Go(func() {
		if t := s.node.Image().TopicByID(b.Topic); t != nil && s.configOf(share.Key{Group: b.Group, Topic: b.Topic}).OrderByKey {
			s.host.Log.Warn("a queue with order by key got more partitions: new jobs of a key may go to another partition, and run before the older ones that still wait",
				"group", host.Clip(b.Group), "topic", t.Name, "partitions", len(t.Partitions))
		}
		for replica.Serving() && replica.LeaderEpoch() == epoch {
			err := s.beginOldest(b)
			if err == nil {
				return
			}
			s.host.Log.Warn("a share group has not begun with the partitions that a topic got; it will be tried again", "group", host.Clip(b.Group), "error", err)
			if !s.host.Sleep(beginPause) {
				return
			}
		}
	})
}

// beginOldest has a share group begin with the first record of partitions, unless it has begun
// there before.
func (s *Service) beginOldest(b group.ShareBegin) error {
	ctx, cancel := context.WithTimeout(s.host.Context(), AdminWait)
	defer cancel()
	if _, refused := s.groups.ShareTopics(ctx, b.Group); errors.Is(coordinators.AsError(refused), kerr.GroupIDNotFound) {
		return nil // it was deleted meanwhile
	}
	began, errs := make([]bool, len(b.Partitions)), make([]error, len(b.Partitions))
	var wg sync.WaitGroup
	for i, p := range b.Partitions {
		wg.Go(func() {
			began[i], errs[i] = s.begun(ctx, share.Key{Group: b.Group, Topic: b.Topic, Partition: p})
		})
	}
	wg.Wait()
	var keys []share.Key
	for i, p := range b.Partitions {
		if errs[i] == nil && !began[i] {
			keys = append(keys, share.Key{Group: b.Group, Topic: b.Topic, Partition: p})
		}
	}
	failed := s.Rewind(ctx, keys, func(int) int64 { return 0 })
	if err := errors.Join(slices.Concat(errs, failed)...); err != nil {
		return err
	}
	return coordinators.AsError(s.groups.Tell(ctx, b.Group, group.ShareBegun(b)))
}

// growthLevel is the feature level from which the metadata records when a topic last got more partitions.
const growthLevel = 16

func growthKey(t *cluster.Topic) string { return catalog.GrownPrefix + t.Name }

// WithGrowthRecord returns a command that also records the time, so that every image with the new partitions has it.
// Call it just before the proposal.
func (s *Service) WithGrowthRecord(growth *cluster.CreatePartitions) cluster.Command {
	image := s.node.Image()
	t := image.TopicByID(growth.ID)
	if t == nil || image.FeatureLevel() < growthLevel {
		return growth
	}
	record := cluster.DefinitionChange{
		Key: growthKey(t), Value: strconv.FormatInt(s.host.Now().UnixMilli(), 10), Owners: []cluster.Owner{cluster.TopicOwner(t.ID)},
	}
	define := &cluster.Define{ID: catalog.NewID(), Changes: []cluster.DefinitionChange{record}}
	return &cluster.Together{ID: catalog.NewID(), Steps: []cluster.Command{growth, define}}
}

// HasGrown reports whether the topic has got more partitions within the given time.
func (s *Service) HasGrown(t *cluster.Topic, within time.Duration) bool {
	recorded, _ := s.node.Image().Definition(growthKey(t))
	millis, err := strconv.ParseInt(recorded.Value, 10, 64)
	return err == nil && s.host.Now().Sub(time.UnixMilli(millis)) <= within
}
