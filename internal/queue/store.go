package queue

import (
	"cmp"
	"context"
	"strconv"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/keyhash"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/queue/spill"
)

// StateTopic has the states of share groups.
const StateTopic = node.ShareStateTopic

// Store keeps the state of share partitions in __share_group_state. It finds the node
// that leads the right partition of that topic (sharehub.Store).
type Store struct {
	*coordinators.Runner[*sharestate.Machine]
	srv              *Service
	batches, records prometheus.Counter
	pages            *spill.Store // of large states, and of the share partitions that run them
	replacing        sync.Map     // has the keys of the states that replaceState is writing in parts
}

// pageMemory is how many bytes of such pages stay in memory. The others go to a scratch file.
const pageMemory = 16 << 20

func newStore(s *Service, reg prometheus.Registerer) *Store {
	st := &Store{
		srv: s,
		pages: spill.New(spill.Config{
			MemoryBytes: pageMemory,
			Create:      func() (spill.File, error) { return s.node.ScratchFile() },
			Failed: func(err error) {
				s.host.Log.Warn("the index of waiting jobs cannot be written to disk, and stays in memory", "error", err)
			},
		}),
		batches: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_share_state_batches_total", Help: "Batches of states of share groups that were written.",
		}),
		records: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_share_state_records_total", Help: "States of share groups that were written.",
		}),
	}
	if reg != nil {
		reg.MustRegister(st.batches, st.records)
	}
	st.Runner = coordinators.NewRunner(coordinators.Config{Host: s.host, Node: s.node, Peers: s.peers}, coordinators.Kind[*sharestate.Machine]{
		Topic: StateTopic, MaxBatchBytes: sharestate.MaxBatchBytes, Shard: st.shard,
		Changed: s.followConfigs(),
		Began: func(number int32) {
			s.host.Go(func() { s.wakeLeaders(st.Shards.At(int(number))) })
			s.loader.look()
		},
		Create: func(set *configs.Settings) cluster.TopicSpec {
			return cluster.TopicSpec{
				Partitions: set.Share.TopicPartitions, ReplicationFactor: set.Share.TopicReplication,
				Configs: map[string]string{
					// The machine itself says when records are no longer needed. So nothing
					// else deletes them.
					"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1", "compression.type": "producer",
					"segment.bytes": strconv.Itoa(int(set.Share.TopicSegmentBytes)),
				},
			}
		},
	})
	return st
}

func (s *Store) shard() shard.Config[*sharestate.Machine] {
	return shard.Config[*sharestate.Machine]{
		New: func() *sharestate.Machine { return sharestate.New(s.pages) }, Holds: "states of share groups",
		Batches: s.batches, Records: s.records,
	}
}

// memory returns about how many bytes the states on this node take.
func (s *Store) memory() (bytes int64) {
	bytes, _ = s.pages.Size()
	for _, one := range s.Shards.All() {
		one.View(func(m *sharestate.Machine) { bytes += m.Memory() })
	}
	return bytes
}

// StatePartitionOf returns the partition of the topic that has a share partition's state.
func StatePartitionOf(t *cluster.Topic, k share.Key) int {
	return keyhash.StatePartition(k.Group, cluster.TopicID(k.Topic).String(), k.Partition, len(t.Partitions))
}

// StatePartition is partitionOf for retention.
func (*Service) StatePartition(states *cluster.Topic, k share.Key) int {
	return StatePartitionOf(states, k)
}

func (s *Service) stateIsReplicated() bool {
	t := s.node.Image().Topic(StateTopic)
	return t != nil && len(t.Partitions[0].Replicas) > 1
}

// Load returns the stored state of a share partition.
func (s *Store) Load(ctx context.Context, k share.Key, epoch int32, session uint64) (*share.Stored, bool, error) {
	if _, busy := s.replacing.Load(k); busy {
		return nil, false, sharehub.ErrReset
	}
	return s.loadUnlessDeleted(ctx, k, epoch, session)
}

func (s *Store) loadUnlessDeleted(ctx context.Context, k share.Key, epoch int32, session uint64) (*share.Stored, bool, error) {
	if s.srv.node.Image().DeletedQueue(k.Group, k.Topic) != nil {
		return nil, false, sharehub.ErrReset
	}
	return s.beginSession(ctx, k, epoch, session)
}

// beginSession is Load, also for a deleted queue.
func (s *Store) beginSession(ctx context.Context, k share.Key, epoch int32, session uint64) (*share.Stored, bool, error) {
	t, err := s.EnsureTopic(ctx)
	if err != nil {
		return nil, false, err
	}
	// After a start the coordinator may just be reading its topic. ask would find out with a
	// pause, or does that if this fails.
	_, _ = s.AwaitLeader(ctx, t, StatePartitionOf(t, k))
	l, err := s.askState(ctx, sharestate.Ask{Load: true, Save: share.Save{Key: k, Epoch: epoch, Session: session}})
	return l.State, l.Known, err
}

// askState returns the answer to a load or a peek. Another node sends a large state in parts. It
// does not change between them, because only the session that loads it may save.
func (s *Store) askState(ctx context.Context, ask sharestate.Ask) (sharestate.Loaded, error) {
	type result struct {
		answer any
		err    error
	}
	state, done := &share.Stored{Pages: s.pages}, make(chan result, 1)
	for {
		s.ask(ctx, ask, func(answer any, err error) { done <- result{answer, err} })
		r := <-done
		encoded, ok := r.answer.([]byte)
		if !ok {
			l, _ := r.answer.(sharestate.Loaded)
			return l, cmp.Or(r.err, l.Err)
		}
		l, next, err := sharestate.ParseLoaded(encoded, state)
		if err != nil || next == 0 {
			return l, err
		}
		ask.From = next
	}
}

// Save stores changes.
func (s *Store) Save(ctx context.Context, save share.Save, done func(error)) {
	s.ask(ctx, sharestate.Ask{Save: save}, func(_ any, err error) { done(err) })
}

// saveNow is Save for a caller that waits.
func (s *Store) saveNow(ctx context.Context, save share.Save) error {
	done := make(chan error, 1)
	s.Save(ctx, save, func(err error) { done <- err })
	return <-done
}

// Postpone reports whether the state's partition is led here, and is just being written. Then it
// calls ready when that is over.
func (s *Store) Postpone(k share.Key, ready func()) bool {
	t := s.srv.node.Image().Topic(StateTopic)
	if t == nil {
		return false
	}
	one := s.Shards.At(StatePartitionOf(t, k))
	return one != nil && one.BeforeNext(ready)
}

// Delete removes the stored state of a share partition.
func (s *Store) Delete(ctx context.Context, k share.Key) error {
	if exists, err := s.srv.host.TopicExists(ctx, StateTopic); !exists {
		return err
	}
	done := make(chan error, 1)
	s.ask(ctx, sharestate.Ask{Delete: true, Save: share.Save{Key: k}}, func(_ any, err error) { done <- err })
	return <-done
}

// Peek returns the stored state of a share partition to a node that does not lead it.
func (s *Store) Peek(ctx context.Context, k share.Key) (sharestate.Loaded, error) {
	if exists, err := s.srv.host.TopicExists(ctx, StateTopic); !exists {
		return sharestate.Loaded{}, err // no group has done anything yet
	}
	return s.askState(ctx, sharestate.Ask{Peek: true, Save: share.Save{Key: k}})
}
