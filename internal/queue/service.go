package queue

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/inflight"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/adviser"
	"github.com/fanfold/fanfold/internal/queue/deadletter"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/queue/retention"
	"github.com/fanfold/fanfold/internal/queue/schedule"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/vfs"
)

// MaxPartitions is the largest number of share partitions of a node.
const MaxPartitions = 100_000

// Node is what the queue needs from the process as a member of the cluster. [node.Node]
// documents the methods.
type Node interface {
	coordinators.Node
	Alive(node int32) bool
	HearsMajority() bool
	Full() error
	WaitReady(ctx context.Context, topic [16]byte, from int32) error
	Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error)
	ScratchFile() (vfs.File, error)
	SetLeases(node.Leases)
	SetRetainer(node.Retainer)
	Compacting(topic [16]byte, partition int32) bool
}

// Config is what a Service is built on.
type Config struct {
	Host         *host.Host
	Node         Node
	Peers        *peercall.Peers
	Groups       *coordinators.Groups
	Transactions *coordinators.Transactions
	Rights       Rights
	Registerer   prometheus.Registerer // nil: metrics are not shown
}

// Internal is the argument of exported methods that hand out a Service. Programs outside this
// module cannot name it, so the Service does not become public API.
type Internal struct{ _ struct{} }

// Service is the queue on one node. All methods may be called from any goroutine, after Start.
type Service struct {
	Hub       *sharehub.Hub // runs the share partitions that this node leads
	Store     *Store
	Retention *retention.Retention
	Adviser   *adviser.Adviser
	Schedules *schedule.Scheduler
	Leases    *lease.Leases      // hands out jobs to callers without a connection
	Register  *register.Register // has the workers that this node sees
	Presence  register.Presence
	// DeadLetters writes them. A gateway that has routes gives it its router.
	DeadLetters *deadletter.Writer

	host         *host.Host
	node         Node
	peers        *peercall.Peers
	groups       *coordinators.Groups
	transactions *coordinators.Transactions
	rights       Rights
	registerer   prometheus.Registerer
	loader       *loader
	limiters     *limiters
	keeper       *keeper
	results      *results.Index
	caughtUp     sync.Map // by partition of __consumer_offsets: the leader epoch in which this node has caught up with the metadata
	recency      recency
	gateway      atomic.Pointer[peercall.Handler]
	pusher       atomic.Pointer[func(queuewire.PushQuestion) queuewire.PushStatus]
	consumers    atomic.Pointer[Consumers]
	keepsPlace   atomic.Pointer[func(queuewire.Queue) bool]
	console      atomic.Pointer[func([]byte) ([]byte, error)]
	groupConfigs atomic.Pointer[groupConfigs]

	publishing inflight.Gates[peercall.Key] // of Publish
}

// New returns a Service, and registers its calls with the peers and the coordinators. It does not
// use the node before Start.
func New(cfg Config) *Service {
	s := &Service{host: cfg.Host, node: cfg.Node, peers: cfg.Peers, groups: cfg.Groups, transactions: cfg.Transactions, rights: cfg.Rights, registerer: cfg.Registerer}
	s.Register = register.New(s.Clock())
	s.limiters = newLimiters(s, cfg.Registerer)
	s.Store = newStore(s, cfg.Registerer)
	s.Retention = retention.New(retention.Config{Host: s.host, Node: s.node, Peers: s.peers, Groups: s.groups.Shards, States: s.Store.Shards, Queues: s})
	s.loader = newLoader(s)
	s.keeper = newKeeper(s)
	s.results = results.NewIndex(results.MaxDetailedBlocks)
	s.DeadLetters = deadletter.New(s.host, s.node, s.peers, s.configOf)
	s.Hub = sharehub.New(sharehub.Config{
		Replicated: s.stateIsReplicated,
		Clock:      s.host.Clock,
		Store:      s.Store, Pages: s.Store.pages, MaxPartitions: MaxPartitions, Logger: s.host.Log,
		Rules: s.Rules, Begin: s.Begin, TransactionOpen: s.transactionOpen, TopicName: s.topicName, Partitions: s.partitions,
		DeadLetters: s.DeadLetters, Limiter: s.limiters, Stalls: s.Clock(), CheckRetention: s.Retention.CheckDelay, KeptLocal: s.Retention.KeptLocal,
		StoreResults: s.storeResults,
		Doubt:        s.node.Doubt,
		Deletable:    s.Retention.Deletable,
		QueueDeleted: s.isDeleted,
	})
	s.Retention.SetHub(s.Hub)
	s.Adviser = adviser.New(adviser.Config{Host: s.host, Node: s.node, Peers: s.peers, Groups: s.groups, Hub: s.Hub, Service: s, Registerer: cfg.Registerer})
	s.Leases = lease.New(lease.Config{Host: s.host, Node: s.node, Peers: s.peers, Hub: s.Hub, Begun: s.begun})
	s.Schedules = newScheduler(s, cfg.Registerer)
	s.groups.BeginShare, s.groups.ShareRead, s.groups.Began = s.beginAdded, s.keeper.joined, s.keeper.lookAtPartition
	s.transactions.HandleMarkers(StateTopic, s.writeMarker)
	s.peers.Handle(s.Store.answerPeer, peercall.SaveState, peercall.DeleteState, peercall.LoadStatePart, peercall.StateSummary)
	s.peers.Handle(s.answerAwaitMetadata, peercall.AwaitMetadata)
	s.peers.Handle(s.answerWorkers, peercall.Workers)
	s.peers.Handle(s.answerGateway, peercall.PublishNumbered, peercall.ReadersBehind, peercall.QueueUse, peercall.Connections)
	s.peers.Handle(s.answerPushStatus, peercall.PushStatus)
	s.peers.Handle(s.answerConsole, peercall.ConsoleTasks)
	s.peers.Handle(s.keeper.answerSyncPending, peercall.SyncPending)
	peercall.HandleAsLeader(s.peers, peercall.SyncGroup, waiting(s, s.answerSyncGroup))
	peercall.HandleAsLeader(s.peers, peercall.RemoveState, waiting(s, s.answerRemoveState))
	peercall.HandleAsLeader(s.peers, peercall.OffsetAt, waiting(s, s.answerOffset))
	peercall.HandleAsLeader(s.peers, peercall.Seal, waiting(s, s.answerSeal))
	peercall.HandleAsLeader(s.peers, peercall.HighWatermark, answerHighWatermark)
	peercall.HandleAsLeader(s.peers, peercall.Wake, s.answerWake)
	peercall.HandleAsLeader(s.peers, peercall.Load, s.answerLoad)
	peercall.HandleAsLeader(s.peers, peercall.Rewind, waiting(s, s.answerRewind))
	peercall.HandleAsLeader(s.peers, peercall.MirrorOp, waiting(s, s.answerMirrorOp))
	peercall.HandleAsLeader(s.peers, peercall.AdoptCopy, waiting(s, s.answerAdoptCopy))
	peercall.HandleAsLeader(s.peers, peercall.Jobs, waiting(s, s.answerJobs))
	peercall.HandleAsLeader(s.peers, peercall.ChangeJob, waiting(s, s.answerChangeJob))
	peercall.HandleAsLeader(s.peers, peercall.RestoreHistories, waiting(s, s.answerRestoreHistories))
	peercall.HandleAsLeader(s.peers, peercall.RetryNow, waiting(s, s.answerRetryNow))
	peercall.HandleAsLeader(s.peers, peercall.AwaitJobEnd, waiting(s, s.answerAwaitJobEnd))
	peercall.HandleAsLeader(s.peers, peercall.FindResult, waiting(s, s.answerFindResult))
	peercall.HandleAsLeader(s.peers, peercall.EndedJobs, waiting(s, s.answerEndedJobs))
	peercall.HandleAsLeader(s.peers, peercall.Due, waiting(s, s.answerDue))
	peercall.HandleAsLeader(s.peers, peercall.Members, waiting(s, s.answerMembers))
	peercall.HandleAsLeader(s.peers, peercall.WouldRemove, waiting(s, s.removals().Answer))
	peercall.HandleAsLeader(s.peers, peercall.View, waiting(s, s.answerView))
	peercall.HandleAsLeader(s.peers, peercall.Purge, waiting(s, s.answerPurge))
	peercall.HandleAsLeader(s.peers, peercall.Redrive, waiting(s, s.answerRedrive))
	peercall.HandleAsLeader(s.peers, peercall.Replay, waiting(s, s.answerReplay))
	peercall.HandleAsLeader(s.peers, peercall.DeadLetterSources, waiting(s, s.answerDeadLetterSources))
	peercall.HandleAsLeader(s.peers, peercall.MoveAhead, waiting(s, s.answerMoveAhead))
	s.peers.Handle(s.answerHasRecords, peercall.HasRecords)
	peercall.HandleAsLeader(s.peers, peercall.EndTransaction, waiting(s, s.answerEndTransaction))
	peercall.HandleAsLeader(s.peers, peercall.Publish, s.answerPublish)
	registerShareMetrics(cfg.Registerer, s)
	return s
}

// Start runs the queue until the host stops.
func (s *Service) Start() {
	s.node.SetLeases(s.Hub)
	s.node.SetRetainer(s.Retention)
	s.host.Go(s.runWake)
	s.host.Go(func() { s.Hub.FollowClock(s.host.UntilStop()) })
	s.host.Go(s.Retention.Run)
	s.host.Go(s.runRegister)
	s.host.Go(s.sweepResults)
	s.host.Go(s.sweepMarks)
	s.host.Go(s.Adviser.Run)
	s.Schedules.Start()
	if s.registerer != nil { // only now there is metadata to count in
		s.registerer.MustRegister(stoppedWork{s})
	}
	s.host.Go(func() {
		defer s.Store.pages.Close()
		defer s.Hub.Close()
		s.Store.Run()
	})
}

// Partition returns a group's share partition, if this node leads the partition or may soon.
func (s *Service) Partition(group string, t *cluster.Topic, number int32) (*sharehub.Partition, error) {
	r, err := s.host.ReplicaOf(t, number)
	if err == nil {
		err = s.host.FollowerError(t, number, r)
	}
	if err != nil {
		return nil, err
	}
	return s.Hub.Partition(share.Key{Group: group, Topic: t.ID, Partition: number}, r)
}

// Image returns the newest metadata that this node has.
func (s *Service) Image() *cluster.Image { return s.node.Image() }

// Topic returns a topic, or nil. If this node knows none of that name, it catches up first, because
// another node may just have created it.
func (s *Service) Topic(ctx context.Context, name string) (*cluster.Topic, error) {
	if t := s.node.Image().Topic(name); t != nil {
		return t, nil
	}
	image, err := s.CurrentImage(ctx)
	if err != nil {
		return nil, err
	}
	return image.Topic(name), nil
}

// Leader returns the node that leads a partition, or a negative number.
func (s *Service) Leader(topic [16]byte, partition int32) int32 {
	return s.node.Leader(topic, partition).Node
}

// HasLeader reports whether a node that is heard from leads a partition.
func (s *Service) HasLeader(topic [16]byte, partition int32) bool {
	leader := s.node.Leader(topic, partition).Node
	return leader >= 0 && s.node.Alive(leader)
}

// Memory returns about how many bytes share groups take for records that they have not finished with.
func (s *Service) Memory() int64 { return s.Hub.Memory() + s.Store.memory() + s.limiters.memory() }

// partitions returns how many partitions a topic has, or 0 if it is deleted.
func (s *Service) partitions(id [16]byte) int {
	if t := s.node.Image().TopicByID(id); t != nil {
		return len(t.Partitions)
	}
	return 0
}

func (s *Service) topicName(id [16]byte) string {
	if t := s.node.Image().TopicByID(id); t != nil {
		return t.Name
	}
	return cluster.TopicID(id).String()
}
