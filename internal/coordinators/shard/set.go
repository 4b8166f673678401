package shard

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/keyhash"
)

// Set holds the shards of one topic on this node. Place and Close must not be called concurrently.
// Everything else is safe for concurrent use.
type Set[M Machine] struct {
	config func(topic [16]byte, number int32, replica Replica) Config[M]
	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup
	table  atomic.Pointer[table[M]]
}

// table maps partitions to shards. It is immutable, so that Submit needs no lock; Place replaces
// it.
type table[M Machine] struct {
	topic  [16]byte
	shards []*running[M] // by partition; nil if this node has no replica
}

// running is a shard with its goroutine.
type running[M Machine] struct {
	shard *Shard[M]
	stop  context.CancelFunc
}

// NewSet makes a set without shards. config returns the Config for the shard of a replica.
func NewSet[M Machine](config func(topic [16]byte, number int32, replica Replica) Config[M]) *Set[M] {
	s := &Set[M]{config: config}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.table.Store(&table[M]{})
	return s
}

// Place says which replicas of the topic's partitions are on this node. An entry is nil if
// there is none. Shards are started for new replicas, and stopped for removed ones.
func (s *Set[M]) Place(topic [16]byte, replicas []Replica) {
	old := s.table.Load()
	next := &table[M]{topic: topic, shards: make([]*running[M], len(replicas))}
	changed := topic != old.topic || len(replicas) != len(old.shards)
	var started []func()
	for i, replica := range replicas {
		var have *running[M]
		if topic == old.topic && i < len(old.shards) {
			have = old.shards[i]
		}
		switch {
		case replica == nil:
		case have != nil && have.shard.core.cfg.Replica == replica:
			next.shards[i] = have
		default:
			ctx, stop := context.WithCancel(s.ctx)
			r := &running[M]{New(s.config(topic, int32(i), replica)), stop}
			next.shards[i], started = r, append(started, func() { r.shard.Run(ctx) })
		}
		changed = changed || next.shards[i] != have
	}
	if !changed {
		return
	}
	s.table.Store(next)
	for _, run := range started { // only after the table is stored, because Config.Began may look them up
		s.wg.Go(run)
	}
	for i, r := range old.shards {
		if r != nil && (i >= len(next.shards) || next.shards[i] != r) {
			r.stop()
		}
	}
}

// Close stops all shards and waits for them.
func (s *Set[M]) Close() {
	s.cancel()
	s.wg.Wait()
}

// All returns the shards of this node.
func (s *Set[M]) All() []*Shard[M] {
	t := s.table.Load()
	all := make([]*Shard[M], 0, len(t.shards))
	for _, r := range t.shards {
		if r != nil {
			all = append(all, r.shard)
		}
	}
	return all
}

// At returns the shard of a partition, or nil if it is not on this node.
func (s *Set[M]) At(number int) *Shard[M] {
	t := s.table.Load()
	if number >= len(t.shards) || t.shards[number] == nil {
		return nil
	}
	return t.shards[number].shard
}

// Submit passes a request to the shard to which a key belongs.
func (s *Set[M]) Submit(key string, r Request[M]) {
	t := s.table.Load()
	if n := len(t.shards); n > 0 {
		if one := t.shards[PartitionOf(key, n)]; one != nil {
			one.shard.Submit(r)
			return
		}
	}
	if r.Token != nil {
		r.Token.Refused(kerr.NotCoordinator)
	}
}

// PartitionOf returns the partition of a coordinator's topic to which a key belongs. As in
// Kafka, it is calculated from the absolute value of Java's hash of the key.
func PartitionOf(key string, partitions int) int { return keyhash.Partition(key, partitions) }
