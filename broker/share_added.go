package broker

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// beginPause is how long to wait before another attempt, if leaders did not answer.
const beginPause = time.Second

// beginAdded has a share group begin with the partitions that a topic got, and tells its
// coordinator. It tries as long as this node coordinates the group.
func (g *groups) beginAdded(_ int32, replica shard.Replica, call any) {
	b, epoch := call.(group.ShareBegin), replica.LeaderEpoch()
	g.srv.wg.Go(func() {
		if t := g.srv.node.Image().TopicByID(b.Topic); t != nil && g.srv.shareGroup(b.Group).OrderByKey {
			g.srv.log.Warn("a queue with order by key got more partitions: new jobs of a key may go to another partition, and run before the older ones that still wait",
				"group", clip(b.Group), "topic", t.Name, "partitions", len(t.Partitions))
		}
		for replica.Serving() && replica.LeaderEpoch() == epoch {
			err := g.srv.beginOldest(b)
			if err == nil {
				return
			}
			g.srv.log.Warn("a share group has not begun with the partitions that a topic got; it will be tried again", "group", clip(b.Group), "error", err)
			if !g.srv.sleep(beginPause) {
				return
			}
		}
	})
}

// beginOldest has a share group begin with the first record of partitions, unless it has begun
// there before.
func (s *Server) beginOldest(b group.ShareBegin) error {
	ctx, cancel := context.WithTimeout(s.ctx, shareAdminWait)
	defer cancel()
	began, errs := make([]bool, len(b.Partitions)), make([]error, len(b.Partitions))
	var wg sync.WaitGroup
	for i, p := range b.Partitions {
		wg.Go(func() {
			l, err := s.shareStates.Peek(ctx, share.Key{Group: b.Group, Topic: b.Topic, Partition: p})
			began[i], errs[i] = l.Known, err
		})
	}
	wg.Wait()
	var keys []share.Key
	for i, p := range b.Partitions {
		if errs[i] == nil && !began[i] {
			keys = append(keys, share.Key{Group: b.Group, Topic: b.Topic, Partition: p})
		}
	}
	errs = append(errs, s.restartShares(ctx, keys, func(int) int64 { return 0 })...)
	if err := errors.Join(errs...); err != nil {
		return err
	}
	_, refused := s.shareCoordinator(ctx, b.Group, func(m *groupMachine, now time.Time, out *machine.Effects) any {
		m.step(now, group.ShareBegun(b), out)
		return nil
	})
	if refused != nil {
		return refused
	}
	return nil
}
