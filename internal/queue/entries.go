package queue

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// How this node reads and changes the entries of queues. Package queueapi decides what to change.

// Find returns a queue as it is now, with the metadata that says so. The Entry is zero if there is none.
func (s *Service) Find(ctx context.Context, q queuewire.Queue) (catalog.Entry, *cluster.Image, error) {
	image, err := s.CurrentImage(ctx)
	if err != nil {
		return catalog.Entry{}, nil, err
	}
	mayHaveJoined := image.Topic(coordinators.OffsetsTopic) != nil && (image.Topic(q.Topic) != nil || catalog.AwaitsBackfill(image, q.Group))
	if image.Queue(cluster.QueueKey(q)) == nil && mayHaveJoined {
		if _, err := s.SyncGroup(ctx, q.Group); err != nil {
			return catalog.Entry{}, nil, err
		}
		image = s.node.Image()
	}
	return catalog.LookUp(image, q), image, nil
}

// Commit proposes a plan that has steps, and returns when the change has spread.
func (s *Service) Commit(ctx context.Context, p *catalog.Plan) error {
	if p.Err != nil || len(p.Steps()) == 0 {
		return p.Err
	}
	_, err := s.node.Propose(ctx, p.Command())
	if errors.Is(err, kerr.ResourceNotFound) {
		// The plan has checked that the owners of its definitions exist, so one of them was deleted since then.
		return cluster.ErrChangedMeanwhile
	}
	if err != nil {
		return err
	}
	s.Spread(context.WithoutCancel(ctx))
	return nil
}

// Replan calls attempt again while it fails because another call has changed the same queue first.
func Replan(ctx context.Context, attempt func() error) error {
	for failures := 0; ; failures++ {
		err := attempt()
		if !errors.Is(err, cluster.ErrChangedMeanwhile) {
			return err
		}
		if !wait.For(ctx, rand.N(time.Duration(1+min(failures, 50))*time.Millisecond)) {
			return protocol.Errorf(kerr.RequestTimedOut, "other calls keep changing the queue; try again")
		}
	}
}

// AwaitImage waits until this node's metadata passes a test. It reports whether that was before ctx ended.
func (s *Service) AwaitImage(ctx context.Context, passes func(*cluster.Image) bool) bool {
	for changed := s.node.Changed(); !passes(s.node.Image()); changed = s.node.Changed() {
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-s.host.Stopping():
			return false
		}
	}
	return true
}

func (s *Service) awaitIndex(ctx context.Context, index uint64) error {
	if !s.AwaitImage(ctx, func(image *cluster.Image) bool { return image.Index() >= index }) {
		return protocol.Errorf(kerr.RequestTimedOut, "the metadata of node %d lags", s.node.NodeID())
	}
	return nil
}

// Settings returns this node's configs.
func (s *Service) Settings() *configs.Settings { return s.host.Settings() }

// Log returns the node's log.
func (s *Service) Log() *slog.Logger { return s.host.Log }

// UsualReplicas returns how many replicas a new topic gets if its creator does not say.
func (s *Service) UsualReplicas(image *cluster.Image) int32 {
	return int32(s.host.DefaultReplicas(image))
}

// NewTopic returns the command that creates a topic.
func (s *Service) NewTopic(image *cluster.Image, spec cluster.TopicSpec) (*cluster.CreateTopic, error) {
	return s.host.NewCreateTopic(image, spec)
}

// Offsets returns where a position is in each partition of a topic, and how many offsets are below.
func (s *Service) Offsets(ctx context.Context, t *cluster.Topic, at queuewire.Position) (offsets []int64, below int64, _ error) {
	offsets = make([]int64, len(t.Partitions))
	var sum atomic.Int64
	err := eachPartition(t, "", func(k peercall.Key) error {
		offset, below, err := s.Offset(ctx, k.Topic, k.Partition, at)
		offsets[k.Partition] = offset
		sum.Add(below)
		return err
	})
	return offsets, sum.Load(), err
}

// Offset is Offsets for one partition.
func (s *Service) Offset(ctx context.Context, topic [16]byte, partition int32, at queuewire.Position) (offset, below int64, _ error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.OffsetAt, peercall.OffsetRequest{Key: peercall.Key{Topic: topic, Partition: partition}, Position: at})
	return a.Offset, a.Below, err
}

func (s *Service) answerOffset(ctx context.Context, req peercall.OffsetRequest, r node.Replica) (peercall.OffsetAnswer, error) {
	if err := s.confirmLeading(req.Key); err != nil {
		return peercall.OffsetAnswer{}, err
	}
	offset, err := offsetAt(ctx, r, req.Position)
	return peercall.OffsetAnswer{Offset: offset, Below: max(0, offset-r.LogStartOffset())}, err
}

// offsetAt returns the offset of a position, within the log.
func offsetAt(ctx context.Context, r node.Replica, at queuewire.Position) (offset int64, err error) {
	end := r.HighWatermark()
	switch at.Kind {
	case queuewire.AtBeginning:
	case queuewire.AtOffset:
		offset = at.N
	case queuewire.AtTime:
		first, err := r.OffsetForTimestamp(ctx, -1, max(0, at.N))
		if err != nil || first.Offset < 0 {
			return end, err
		}
		offset = first.Offset
	default:
		offset = end - at.N
	}
	return min(max(offset, r.LogStartOffset()), end), nil
}

func (s *Service) confirmLeading(k peercall.Key) error {
	if !s.host.ConfirmLeading([]replication.GroupID{{Topic: k.Topic, Partition: k.Partition}})[0] {
		return host.ErrOutdated
	}
	return nil
}

// askedTogether is how many partitions or groups one call asks about at a time.
const askedTogether = 64

// eachPartition calls do for all partitions of a topic side by side, and returns the first error.
func eachPartition(t *cluster.Topic, group string, do func(peercall.Key) error) error {
	keys := make([]peercall.Key, len(t.Partitions))
	for i := range keys {
		keys[i] = peercall.Key{Group: group, Topic: t.ID, Partition: int32(i)}
	}
	return cmp.Or(wait.Each(keys, askedTogether, do)...)
}

// followWithin is how long an answer waits for what follows from a change of entries. The change holds
// either way.
const followWithin = 5 * time.Second

// AwaitEffects waits until a plan that is committed shows everywhere: new topics have leaders, groups
// have followed, and the limits of a length hold.
func (s *Service) AwaitEffects(ctx context.Context, p *catalog.Plan) {
	ctx, cancel := context.WithTimeout(ctx, followWithin)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	for was, is := range p.Image.QueuesChangedSince(p.Before) {
		if was == nil || is == nil {
			wg.Go(func() { _, _ = s.SyncGroup(ctx, cmp.Or(was, is).Group) })
		}
		if is != nil {
			wg.Go(func() { s.awaitWorking(ctx, catalog.Of(p.Image, is), was) })
		} else if t := p.Image.Topic(was.Topic); t != nil {
			wg.Go(func() { _ = s.AwaitPurged(ctx, was.Group, t) })
		}
	}
}

func limitsLength(q *cluster.Queue) bool {
	return setting.Of(setting.MaxJobs).On(q.Configs) || setting.Of(setting.MaxBytes).On(q.Configs)
}

// awaitWorking also waits until the leaders have the settings without which the caller's next job might be lost. was is
// nil for a new queue.
func (s *Service) awaitWorking(ctx context.Context, e catalog.Entry, was *cluster.Queue) {
	if !e.Works() {
		return
	}
	ctx, cancel := s.WhileExists(ctx, e)
	defer cancel()
	loads := e.Start != nil
	if was != nil {
		loads = limitsLength(was) || was.DeadLetterTarget() != e.DeadLetterTarget()
	} else {
		_ = s.node.WaitReady(ctx, e.Log.ID, 0)
	}
	if loads || limitsLength(e.Queue) {
		_ = eachPartition(e.Log, e.Group, func(k peercall.Key) error {
			_, err := peercall.AwaitLeader(ctx, s.peers, peercall.Load, k)
			return err
		})
	}
}

// WhileExists returns a context that also ends when a queue or its topic is deleted. Calls to the leaders of
// its partitions would go on until their time is over.
func (s *Service) WhileExists(ctx context.Context, e catalog.Entry) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	s.host.Go(func() {
		defer cancel()
		s.AwaitImage(ctx, func(image *cluster.Image) bool {
			return e.Queue != nil && e.Version > 0 && image.QueueByID(e.ID) == nil || image.TopicByID(e.Log.ID) == nil
		})
	})
	return ctx, cancel
}

// AwaitPurged waits until no deleted queue of a group has states on a topic.
func (s *Service) AwaitPurged(ctx context.Context, group string, t *cluster.Topic) error {
	if !s.AwaitImage(ctx, func(image *cluster.Image) bool { return image.DeletedQueue(group, t.ID) == nil }) {
		return protocol.Errorf(kerr.RequestTimedOut, "an earlier %s is deleted, but its state is not removed yet; start the nodes that are down, and try again",
			queuewire.Queue{Topic: t.Name, Group: group})
	}
	return nil
}

// DeleteOfGroup deletes a share group without members and all its queues, or with a topic only that queue.
// It reports whether there was a queue.
func (s *Service) DeleteOfGroup(ctx context.Context, group, topic string) (found bool, _ error) {
	var p *catalog.Plan
	err := Replan(ctx, func() error {
		g, err := s.SyncGroup(ctx, group)
		if err != nil {
			return err
		}
		if g.HasMembers {
			return kerr.NonEmptyGroup
		}
		image, err := s.CurrentImage(ctx)
		if err != nil {
			return err
		}
		p = catalog.NewPlan(image)
		p.DeleteOfGroup(group, topic)
		return s.Commit(ctx, p)
	})
	if err != nil {
		return false, err
	}
	s.AwaitEffects(ctx, p)
	return len(p.Steps()) > 0, nil
}
