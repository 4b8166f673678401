package queue

import (
	"context"
	"math/rand/v2"
	"slices"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/retention"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication"
)

// The state of a share partition follows from its queue's entry: it begins where the entry says, and it is
// removed when there is a tombstone.

// begun reports whether a group has begun with a partition, or begins there without a member.
func (s *Service) begun(ctx context.Context, k share.Key) (bool, error) {
	image := s.node.Image()
	if _, known := catalog.OnTopic(image, k.Topic, k.Group).Begins(k.Partition); known {
		return true, nil
	}
	l, err := s.Store.Peek(ctx, k)
	if err != nil || l.Known && image.DeletedQueue(k.Group, k.Topic) == nil {
		return l.Known, err
	}
	if image, err = s.host.CurrentImage(ctx); err != nil { // another node may just have created the queue
		return false, err
	}
	_, known := catalog.OnTopic(image, k.Topic, k.Group).Begins(k.Partition)
	return known || l.Known && image.DeletedQueue(k.Group, k.Topic) == nil, nil
}

// Open returns a share partition that this node leads, for a caller that is no member of the group. It is
// nil if there is no such queue.
func (s *Service) Open(ctx context.Context, k share.Key, r node.Replica) (*sharehub.Partition, error) {
	if s.Hub.Find(k) == nil {
		if begun, err := s.begun(ctx, k); !begun {
			return nil, err
		}
	}
	return s.Hub.Existing(k, r)
}

// LeaderEpochs returns the leader epochs of a topic's partitions, as far as this node knows them.
func (s *Service) LeaderEpochs(t *cluster.Topic) []int32 {
	epochs := make([]int32, len(t.Partitions))
	for i := range epochs {
		epochs[i] = s.node.Leader(t.ID, int32(i)).Epoch
	}
	return epochs
}

// beforeRestore moves an offset that was read in an epoch back to the end of the copy, if the log has been restored
// since. The offsets beyond that belong to new records.
func beforeRestore(l sharehub.Log, offset int64, epoch int32) (int64, error) {
	if epoch < 0 || l.LeaderEpoch()-epoch < machine.EpochJump {
		return offset, nil
	}
	_, end, err := l.EpochEndOffset(l.LeaderEpoch(), epoch)
	return min(offset, end), err
}

// Begin returns where a group begins in a partition of which it has no state (sharehub.Config.Begin). Unless
// the entry says it, the config share.auto.offset.reset does, and only for a member.
func (s *Service) Begin(ctx context.Context, k share.Key, l sharehub.Log, member bool) (int64, error) {
	end := l.HighWatermark() // records that arrive during the wait are the group's
	s.Retention.StopFreeing(replication.GroupID{Topic: k.Topic, Partition: k.Partition})
	image, err := s.host.CurrentImage(ctx)
	if err != nil {
		return 0, err
	}
	e := catalog.OnTopic(image, k.Topic, k.Group)
	if offset, known := e.Begins(k.Partition); known {
		if int(k.Partition) < len(e.StartEpochs) {
			offset, err = beforeRestore(l, offset, e.StartEpochs[k.Partition])
		}
		return min(max(offset, l.LogStartOffset()), l.HighWatermark()), err
	}
	if !member || image.DeletedQueue(k.Group, k.Topic) != nil {
		return 0, sharehub.ErrReset
	}
	config := s.configOf(k)
	if config.Earliest {
		return l.LogStartOffset(), nil
	}
	if r, ok := l.(node.Replica); ok && config.RecentMillis > 0 {
		offset, err := offsetAt(ctx, r, queuewire.Position{Kind: queuewire.AtTime, N: s.host.Now().UnixMilli() - config.RecentMillis})
		return min(offset, end), err
	}
	return end, nil
}

// removeStates removes what a deleted queue has left on a topic that still exists. The states of a deleted
// topic are in nobody's way, and go with CheckStates.
func (s *Service) removeStates(ctx context.Context, gone *cluster.DeletedQueue) error {
	t := s.node.Image().TopicByID(gone.TopicID)
	if t == nil {
		return nil
	}
	return eachPartition(t, gone.Group, func(k peercall.Key) error {
		_, err := peercall.AwaitLeaderOnce(ctx, s.peers, peercall.RemoveState, AdminWait/6, peercall.RemoveStateRequest{Key: k, QueueID: gone.ID}, nil)
		return err
	})
}

// answerRemoveState may be delayed at any point, until a later queue has the same key. So it begins a session,
// then makes sure that the tombstone is still there, and removes the state only within that session.
func (s *Service) answerRemoveState(ctx context.Context, req peercall.RemoveStateRequest, r node.Replica) (done peercall.Done, _ error) {
	stillDue := func() (bool, error) {
		image, err := s.host.CurrentImage(ctx)
		if err != nil {
			return false, err
		}
		gone := image.DeletedQueue(req.Group, req.Topic)
		return gone != nil && gone.ID == req.QueueID, nil
	}
	if due, err := stillDue(); !due {
		return done, err
	}
	k, epoch, session := share.Key(req.Key), r.LeaderEpoch(), rand.Uint64()|1
	s.Hub.Reset(k)
	if _, _, err := s.Store.beginSession(ctx, k, epoch, session); err != nil {
		return done, err
	}
	if due, err := stillDue(); !due {
		return done, err
	}
	copiedIDs := s.node.Image().IsMirror(s.topicName(k.Topic))  // they belong to the source's queue
	if s.node.Image().Topic(LimitsTopic) != nil && !copiedIDs { // a repeated claim with this number does nothing
		lost := limiter.Lost(limiter.Place{Partition: k.Partition}, 1<<30|int32(req.QueueID>>34))
		if _, err := s.limiters.Claim(ctx, &limiter.Claims{Group: k.Group, Topic: k.Topic, Claims: []limiter.Claim{lost}}); err != nil {
			return done, err
		}
	}
	if err := s.Store.saveNow(ctx, share.Removal(k, epoch, session)); err != nil {
		return done, err
	}
	return done, s.confirmEpoch(req.Key, epoch) // or a later leader may still have the state in memory
}

// CheckStates goes through the states that this node's coordinators have. It deletes those of deleted topics.
// A state without an entry gets one, because restored metadata may be older than the states. If it has never
// begun, it is removed: a load that meets the deletion of its queue leaves such a state.
func (s *Service) CheckStates() {
	var orphans, strays []share.Key
	var removals []share.Save
	image := s.node.Image()
	for _, one := range s.Store.Shards.All() {
		one.View(func(m *sharestate.Machine) {
			for k := range m.Starts {
				if t := image.TopicByID(k.Topic); t == nil {
					orphans = append(orphans, k)
				} else if image.QueuesComplete() && image.Queue(cluster.QueueKey{Topic: t.Name, Group: k.Group}) == nil {
					if removal, abandoned := m.Abandoned(k, s.host.Now().Add(-AdminWait)); abandoned {
						removals = append(removals, removal)
					} else {
						strays = append(strays, k)
					}
				}
			}
		})
	}
	ctx, cancel := context.WithTimeout(s.host.UntilStop(), retention.Interval)
	defer cancel()
	s.removeCopies(ctx)
	for _, k := range strays {
		_ = s.adoptState(ctx, k) // after an error the next round goes on
	}
	wait.Each(removals, askedTogether, func(removal share.Save) error { return s.Store.saveNow(ctx, removal) })
	if len(orphans) == 0 {
		return
	}
	if image, err := s.host.CurrentImage(ctx); err == nil { // a topic may be new, and not known here yet
		orphans = slices.DeleteFunc(orphans, func(k share.Key) bool { return image.TopicByID(k.Topic) != nil })
		wait.Each(orphans, askedTogether, func(k share.Key) error { return s.Store.Delete(ctx, k) })
	}
}

func (s *Service) adoptState(ctx context.Context, k share.Key) error {
	p := catalog.NewPlan(s.node.Image())
	t, states := p.Image.TopicByID(k.Topic), p.Image.Topic(StateTopic)
	if t == nil || states == nil {
		return nil
	}
	at := peercall.Key{Topic: states.ID, Partition: int32(StatePartitionOf(states, k))}
	epoch := s.node.Leader(at.Topic, at.Partition).Epoch
	if l, err := s.Store.Peek(ctx, k); !l.Known {
		return err
	}
	if err := s.confirmEpoch(at, epoch); err != nil {
		return err
	}
	p.Adopt(k.Group, []string{t.Name})
	return s.Commit(ctx, p)
}
