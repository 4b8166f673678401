package queue

import (
	"context"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
)

// WakeInterval is how often to look for share partitions that must act without a client's
// request.
const WakeInterval = 5 * time.Second

func (s *Service) runWake() {
	for s.host.Sleep(WakeInterval) {
		s.Store.pages.Trim()
		for _, one := range s.Store.Shards.All() {
			s.wakeLeaders(one)
		}
	}
}

// wakeLeaders tells the leaders of partitions when they must act without a client's request.
// A new leader does not know that by itself. The coordinator that has the states does, and
// calls this as soon as it has read them.
func (s *Service) wakeLeaders(of *shard.Shard[*sharestate.Machine]) {
	if of == nil {
		return // it was stopped meanwhile
	}
	var keys []share.Key
	of.View(func(m *sharestate.Machine) {
		keys = slices.Collect(m.Waiting)
		for k := range m.Starts {
			if s.node.Leader(k.Topic, k.Partition).Epoch-m.Epoch(k) >= machine.EpochJump {
				keys = append(keys, k) // its leader has to check it against the log
			}
		}
	})
	ctx, cancel := context.WithCancel(s.host.Context())
	time.AfterFunc(WakeInterval, cancel) // then the next round begins
	for _, k := range keys {
		if s.node.Image().TopicByID(k.Topic) != nil {
			peercall.AskLeader(ctx, s.peers, peercall.Wake, peercall.Key(k), func(peercall.Watermark, error) {})
		}
	}
}

// answerWake loads a share partition, so that its timers run, and has it check its transactions.
func (s *Service) answerWake(k peercall.Key, r node.Replica, done func(peercall.Watermark, error)) {
	p, err := s.Hub.Existing(share.Key(k), r)
	if err == nil {
		p.CheckTransactions()
		p.ReadAhead()
	}
	done(watermark(r), err)
}
