package queue

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// A limiter cannot tell by itself whether a silent leader still runs jobs, or whether a partition has
// yet to read a duplicate. So every WakeInterval its node asks the leaders of those partitions.

// mostSweeps is how many groups are swept at a time.
const mostSweeps = 64

func (l *limiters) runSweeps() {
	slots := make(chan struct{}, mostSweeps)
	for l.srv.host.Sleep(WakeInterval) {
		var wg sync.WaitGroup
		for _, one := range l.Shards.All() {
			var groups []string
			one.View(func(m *limiter.Machine) { groups = slices.Collect(m.Groups) })
			if len(groups) == 0 || !l.hasCurrentConfigs() {
				continue
			}
			for _, group := range groups {
				slots <- struct{}{}
				wg.Go(func() {
					defer func() { <-slots }()
					ctx, cancel := context.WithTimeout(l.srv.host.UntilStop(), WakeInterval)
					defer cancel()
					(&sweep{l, one, group}).run(ctx)
				})
			}
		}
		wg.Wait()
	}
}

// hasCurrentConfigs waits for the newest metadata, because what a sweep deletes does not come back.
func (l *limiters) hasCurrentConfigs() bool {
	ctx, cancel := context.WithTimeout(l.srv.host.UntilStop(), WakeInterval)
	defer cancel()
	_, err := l.srv.host.CurrentImage(ctx)
	return err == nil
}

// sweep is one round for a group. What fails is tried again in the next round.
type sweep struct {
	*limiters
	shard *shard.Shard[*limiter.Machine]
	group string
}

// step returns the machine's answer, or nil.
func (s *sweep) step(ctx context.Context, f func(m *limiter.Machine, t machine.Token, out *machine.Effects)) any {
	answer, _ := coordinators.Await(ctx, func(t machine.Token) {
		s.shard.Submit(shard.Request[*limiter.Machine]{Token: t, Step: func(m *limiter.Machine, _ time.Time, out *machine.Effects) { f(m, t, out) }})
	})
	return answer
}

func (s *sweep) run(ctx context.Context) {
	c := s.srv.GroupConfig(s.group)
	limits := limitsOf(&c)
	windowOf := func(topic [16]byte) time.Duration { return s.srv.dedupWindow(s.group, topic) }
	chores, _ := s.step(ctx, func(m *limiter.Machine, t machine.Token, out *machine.Effects) {
		m.Sweep(s.srv.Hub.Wall(), t, s.group, limits, windowOf, out)
	}).(limiter.Chores)
	var wg sync.WaitGroup
	defer wg.Wait()
	for _, who := range chores.Silent {
		wg.Go(func() {
			if limits.On() && !s.isGone(ctx, who) {
				return
			}
			s.step(ctx, func(m *limiter.Machine, t machine.Token, out *machine.Effects) {
				m.Release(s.srv.Hub.Wall(), t, s.group, who, out)
			})
		})
	}
	for _, topic := range chores.OldIDs {
		began, window := s.srv.Hub.Wall(), windowOf(topic)
		if !s.srv.host.Clock().MayDelete() {
			return
		}
		for more := window == 0 || s.allClaimed(ctx, topic); more; {
			more, _ = s.step(ctx, func(m *limiter.Machine, t machine.Token, out *machine.Effects) {
				m.Forget(t, s.group, topic, began, window, out)
			}).(bool)
		}
	}
}

// isGone has the leader of a holder's partition report, and returns true if the topic or the group's
// state of the partition is deleted.
func (s *sweep) isGone(ctx context.Context, who limiter.Holder) bool {
	if deleted, _ := s.srv.host.TopicDeleted(ctx, who.Topic); deleted {
		return true
	}
	key := peercall.Key{Group: s.group, Topic: who.Topic, Partition: who.Partition}
	a, err := peercall.AwaitLeader(ctx, s.srv.peers, peercall.ReportPermits, key)
	return err == nil && a.NotBegun
}

// allClaimed has all records of a topic claim their ids, and reports whether they have.
func (s *sweep) allClaimed(ctx context.Context, topic [16]byte) bool {
	t := s.srv.node.Image().TopicByID(topic)
	if t == nil {
		deleted, _ := s.srv.host.TopicDeleted(ctx, topic)
		return deleted
	}
	var wg sync.WaitGroup
	var failed atomic.Bool
	for number := range t.Partitions {
		wg.Add(1)
		key := peercall.Key{Group: s.group, Topic: topic, Partition: int32(number)}
		peercall.AskLeader(ctx, s.srv.peers, peercall.ClaimAll, key, func(_ peercall.ChoreAnswer, err error) {
			failed.CompareAndSwap(false, err != nil)
			wg.Done()
		})
	}
	wg.Wait()
	return !failed.Load()
}

// chore returns a handler that calls do, if the group has begun to read the partition.
func (s *Service) chore(do func(*sharehub.Partition, context.Context) error) peercall.LeaderHandler[peercall.Key, peercall.ChoreAnswer] {
	return func(key peercall.Key, r node.Replica, done func(peercall.ChoreAnswer, error)) {
		k := share.Key(key)
		s.host.Go(func() {
			ctx, cancel := context.WithTimeout(s.host.UntilStop(), WakeInterval)
			defer cancel()
			p, err := s.Open(ctx, k, r)
			if p != nil {
				err = do(p, ctx)
			}
			done(peercall.ChoreAnswer{NotBegun: p == nil}, err)
		})
	}
}
