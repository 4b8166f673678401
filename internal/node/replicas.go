package node

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/tier"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// TransactionsTopic has the state of transactions. Each waits for two syncs of it, and for two of its own
// partitions, one after the other.
const TransactionsTopic = "__transaction_state"

// Limits for what one partition keeps and decodes.
const (
	maxProducersPerPartition = 50_000
	maxDecompressedBytes     = 64 << 20
)

// localTopic has this node's replicas of a topic, by partition number. An entry is nil if
// the node has no replica of that partition.
type localTopic struct {
	topic    *cluster.Topic // as it was when the configs were last applied
	replicas []*localReplica
}

// localReplica is a partition replica of this node.
type localReplica struct {
	topic       cluster.TopicID
	number      int32
	incarnation uint64
	dir         string
	part        *partition.Partition
	tier        *tier.Replica
	group       *replication.Group    // nil: it could not be opened
	failed      atomic.Pointer[error] // why the replica could not be opened
	damaged     atomic.Pointer[error] // damage that was found since it was opened
	scrubbed    scrubbed              // runScrub owns it
	reported    atomic.Int64          // when another node last said that data from this replica was damaged, in Unix nanoseconds
}

// isOf reports whether the metadata places exactly this replica on the node.
func (r *localReplica) isOf(p *cluster.PartitionMeta, node int32) bool {
	meta, here := p.On(node)
	return here && meta.Incarnation == r.incarnation
}

// offline reports whether the replica takes no writes because of an error.
func (r *localReplica) offline() bool { return r.failed.Load() != nil || r.part.Offline() != nil }

// Replica returns this node's replica of a partition.
func (n *Node) Replica(topic [16]byte, number int32) (Replica, error) {
	t := n.replicas.get(topic)
	if t != nil && number >= 0 && int(number) < len(t.replicas) && t.replicas[number] != nil {
		r := t.replicas[number]
		if err := r.failed.Load(); err != nil {
			return nil, protocol.Errorf(kerr.KafkaStorageError, "%v", *err)
		}
		return r.part, nil
	}
	meta := n.machine.Image().TopicByID(topic)
	switch {
	case meta == nil:
		return nil, protocol.Errorf(kerr.UnknownTopicID, "there is no topic of that id")
	case number < 0 || int(number) >= len(meta.Partitions):
		return nil, protocol.Errorf(kerr.UnknownTopicOrPartition, "topic %s has %d partitions, %d is not one of them", meta.Name, len(meta.Partitions), number)
	}
	return nil, protocol.Errorf(kerr.NotLeaderForPartition, "this node does not lead %s-%d", meta.Name, number)
}

// replicaDir returns the directory of a replica. Each incarnation has a directory of its
// own, so that it never takes an earlier one's files for its own.
func (n *Node) replicaDir(topic cluster.TopicID, number int32, incarnation uint64) string {
	return filepath.Join(n.topicDir(topic), replicaDirName(number, incarnation))
}

func replicaDirName(number int32, incarnation uint64) string {
	if incarnation == 1 {
		return fmt.Sprint(number)
	}
	return fmt.Sprintf("%d.%d", number, incarnation)
}

func (n *Node) topicDir(topic cluster.TopicID) string {
	return filepath.Join(n.topicsDir(), fmt.Sprintf("%x", topic[:]))
}

// openReplica starts a replica. If it cannot be opened, it is put into the table with its
// error, and the others work on.
func (n *Node) openReplica(ctx context.Context, t *cluster.Topic, number int32, meta cluster.Replica, s topicSettings) *localReplica {
	r := &localReplica{topic: t.ID, number: number, incarnation: meta.Incarnation, dir: n.replicaDir(t.ID, number, meta.Incarnation)}
	identity := meta.Server()
	p := &t.Partitions[number]
	cannot := func(err error) {
		r.failed.Store(&err)
		if ctx.Err() == nil { // otherwise the node is stopping
			n.opts.Logger.Error("replica cannot be opened", "topic", t.Name, "partition", number, "error", err)
		}
	}
	if err := n.beforeOpen(ctx, p, meta, r, s); err != nil {
		cannot(err)
	}
	r.part = partition.New(identity, s.partition, n.Clock().Timestamp, func() {
		n.suspects.add(r)
		n.replicaChanged()
	})
	logger := n.opts.Logger.With("topic", t.Name, "partition", number)
	r.tier = n.tiering.NewReplica(tier.ReplicaConfig{Topic: t.ID, Partition: number, Part: r.part, Owner: tierOwner{n, r}, Logger: logger}, s.tier)
	r.part.AddAdmission(&seal{machine: n.machine, topic: t.ID})
	if !t.Internal {
		r.part.SetMirror((&mirrorCheck{machine: n.machine, topic: t.Name}).isMirror)
	}
	r.part.SetReplicas(p.ReplicationFactor())
	r.part.SetInSync(len(p.Servers())/2 + 1) // a new leader always has a majority
	if r.failed.Load() != nil {
		return r
	}
	group, err := n.raft.OpenGroup(ctx, replication.GroupConfig{
		ID:       replication.GroupID{Topic: t.ID, Partition: number},
		Dir:      r.dir,
		Prepare:  func() error { return n.makeTopicDir(t) },
		ServerID: identity,
		Founders: p.FounderServers(),
		Join:     meta.Incarnation != 1, // the first replicas make the first configuration
		InSync:   func(nodes []int32) { r.part.SetInSync(len(nodes)) },
		Machine:  r.part,
		Limits:   s.log,
		Urgent:   t.Internal, // without groups nobody reads an internal topic
		Results:  setting.IsResultsTopic(t.Name, t.Configs),
		Flush:    s.flush,
		Logger:   logger,

		Yielding: func(ctx context.Context) func() { return n.keepLeases(ctx, t.ID, number) },
	})
	if err != nil {
		cannot(err)
		return r
	}
	group.SetMinInSync(r.part.MinInSync())
	r.group = group
	r.part.Bind(group)
	group.SetReplicas(p.Servers())
	return r
}

// beforeOpen takes over the files of the replica from which this one was made, and forgets
// how earlier ones have voted.
func (n *Node) beforeOpen(ctx context.Context, p *cluster.PartitionMeta, meta cluster.Replica, r *localReplica, s topicSettings) error {
	id := replication.GroupID{Topic: r.topic, Partition: r.number}
	if p.Survivor != (cluster.Replica{}) && p.Survivor.Node == meta.Node && meta == p.Founders[0] {
		if err := n.raft.ForceReplica(ctx, replication.ForceConfig{
			ID: id, ToDir: r.dir, ToServerID: meta.Server(), Limits: s.log,
			FromDir: n.replicaDir(r.topic, r.number, p.Survivor.Incarnation),
		}); err != nil {
			return err
		}
	}
	if meta.Incarnation == 1 {
		return nil
	}
	return n.raft.Votes().Forget(id, meta.Incarnation-1)
}

// topicSettings is a topic's configuration in the form that each layer needs.
type topicSettings struct {
	partition partition.Config
	log       log.Limits
	flush     replication.FlushPolicy
	tier      tier.Policy
}

// settings computes a topic's configuration. If a stored value is no longer valid, it logs
// that and uses the default.
func (n *Node) settings(t *cluster.Topic, layers configs.BrokerConfig, node *configs.Settings) topicSettings {
	c, err := configs.EffectiveTopic(layers, TopicConfigs(t))
	if err != nil {
		n.opts.Logger.Warn("a topic has invalid configs; their defaults are used", "topic", t.Name, "error", err)
	}
	s := topicSettings{
		partition: partition.Config{
			MaxMessageBytes:          min(int(c.MaxMessageBytes), record.MaxBytes),
			LogAppendTime:            c.LogAppendTime,
			TimestampBeforeMaxMillis: c.TimestampBeforeMaxMillis,
			TimestampAfterMaxMillis:  c.TimestampAfterMaxMillis,
			MinInsyncReplicas:        int(c.MinInsyncReplicas),
			RetentionMillis:          c.RetentionMillis,
			RetentionBytes:           c.RetentionBytes,
			Compact:                  c.CleanupCompact,
			Tiered:                   c.RemoteStorage,
			MinCleanableDirtyRatio:   c.MinCleanableDirtyRatio,
			MinCompactionLagMillis:   c.MinCompactionLagMillis,
			MaxCompactionLagMillis:   c.MaxCompactionLagMillis,
			DeleteRetentionMillis:    c.DeleteRetentionMillis,
			ProducerExpiration:       time.Duration(node.ProducerIDExpirationMillis) * time.Millisecond,
			MaxProducers:             maxProducersPerPartition,
			MaxDecompressedBytes:     maxDecompressedBytes,
		},
		log: log.Limits{
			SegmentBytes:        int64(c.SegmentBytes),
			SegmentMillis:       c.SegmentMillis,
			SegmentJitterMillis: c.SegmentJitterMillis,
			IndexIntervalBytes:  max(1, c.IndexIntervalBytes),
			FileDeleteDelay:     units.Millis(c.FileDeleteDelayMillis),
		},
		tier:  tier.PolicyOf(&c),
		flush: replication.FlushPolicy{Messages: c.FlushMessages, Interval: units.Millis(c.FlushMillis)},
	}
	if !c.CleanupDelete {
		s.partition.KeepRecords = true
		s.partition.RetentionMillis, s.partition.RetentionBytes = -1, -1
	}
	if c.CleanupCompact {
		// A segment that is being written is never compacted, so it must end in time
		// (KIP-354).
		s.log.SegmentMillis = min(c.SegmentMillis, c.MaxCompactionLagMillis)
	}
	if c.Compression != configs.CompressionProducer {
		s.partition.Recompress = true
		s.partition.Codec = record.Codec(c.Compression)
		s.partition.CodecLevel = int(codecLevel(c))
	}
	return s
}

func codecLevel(c configs.TopicConfig) int32 {
	switch c.Compression {
	case configs.CompressionGzip:
		return c.GzipLevel
	case configs.CompressionLZ4:
		return c.LZ4Level
	case configs.CompressionZstd:
		return c.ZstdLevel
	}
	return 0
}

// replicaChanged wakes everybody who waits for a replica to serve.
func (n *Node) replicaChanged() {
	n.ready.Lock()
	defer n.ready.Unlock()
	close(n.ready.wake)
	n.ready.wake = make(chan struct{})
}

// Changed returns a channel that is closed at the next change of the metadata or of this
// node's replicas.
func (n *Node) Changed() <-chan struct{} {
	n.ready.Lock()
	defer n.ready.Unlock()
	return n.ready.wake
}

// replicaStarted reports whether a replica has finished starting: it serves, follows, or is known
// to be offline.
func (n *Node) replicaStarted(r *localReplica) bool {
	if r.offline() || r.part.Serving() {
		return true
	}
	l := n.Leader(r.topic, r.number).Node
	return l >= 0 && l != n.opts.NodeID
}

// await waits until done returns true. It calls done again after each change of the
// replicas. It returns an error if the cluster no longer accepts this node, because then
// nothing will change.
func (n *Node) await(ctx context.Context, done func() bool) error {
	for {
		n.ready.Lock()
		wake := n.ready.wake
		n.ready.Unlock()
		if done() {
			return nil
		}
		select {
		case <-wake:
		case <-ctx.Done():
			return ctx.Err()
		case <-n.membership.Done():
			return context.Cause(n.membership)
		}
	}
}

// WaitReady waits until all partitions of the topic from that number on have leaders, and
// until this node's replicas of them serve, follow, or are known to be offline. It also
// returns if the topic is deleted meanwhile.
func (n *Node) WaitReady(ctx context.Context, topic [16]byte, from int32) error {
	return n.await(ctx, func() bool {
		meta := n.machine.Image().TopicByID(topic)
		return meta == nil || n.topicStarted(meta, from) && n.topicLed(meta, from)
	})
}

// topicLed reports whether the leaders of a topic's partitions that are on other nodes are
// known, from that partition number on.
func (n *Node) topicLed(meta *cluster.Topic, from int32) bool {
	for number := from; int(number) < len(meta.Partitions); number++ {
		if _, here := meta.Partitions[number].On(n.opts.NodeID); here {
			continue
		}
		if l := n.Leader(meta.ID, number); l.Node < 0 || !n.Alive(l.Node) {
			return false
		}
	}
	return true
}

// WaitAllReady waits until this node's replicas of all topics serve, follow, or are known
// to be offline.
func (n *Node) WaitAllReady(ctx context.Context) error {
	waiting := "" // the search goes on at this topic, or a start would take quadratic time
	startedFrom := func(name string) bool {
		for meta := range n.machine.Image().TopicsFrom(name) {
			if waiting = meta.Name; !n.topicStarted(meta, 0) {
				return false
			}
		}
		return true
	}
	return n.await(ctx, func() bool { return startedFrom(waiting) && startedFrom("") })
}

func (n *Node) topicStarted(meta *cluster.Topic, from int32) bool {
	t := n.replicas.get(meta.ID)
	for number := int(from); number < len(meta.Partitions); number++ {
		if _, here := meta.Partitions[number].On(n.opts.NodeID); !here {
			continue
		}
		if t == nil || number >= len(t.replicas) || t.replicas[number] == nil || !n.replicaStarted(t.replicas[number]) {
			return false
		}
	}
	return true
}

// missed returns an error if there is a partition that another node leads and that could
// not lose a further replica: this node's replica is offline or, if behind is set, has to
// catch up.
func (n *Node) missed(behind bool) error {
	self := n.opts.NodeID
	for meta := range n.machine.Image().Topics() {
		for number, p := range meta.Partitions {
			r := n.replica(replication.GroupID{Topic: meta.ID, Partition: int32(number)})
			l := n.Leader(meta.ID, int32(number))
			if r == nil || l.Node < 0 || l.Node == self || !n.Alive(l.Node) {
				continue
			}
			if r.offline() {
				return fmt.Errorf("the replica of %s-%d is offline", meta.Name, number)
			}
			if behind && !slices.Contains(l.InSync, self) && !slices.Contains(p.Adding(), self) {
				return fmt.Errorf("the replica of %s-%d is catching up", meta.Name, number)
			}
		}
	}
	return nil
}

// servesAny reports whether any replica of this node has finished starting.
func (n *Node) servesAny() bool {
	for t := range n.replicas.all {
		if slices.ContainsFunc(t.replicas, func(r *localReplica) bool { return r != nil && n.replicaStarted(r) }) {
			return true
		}
	}
	return false
}
