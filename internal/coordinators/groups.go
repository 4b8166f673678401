package coordinators

import (
	"crypto/rand"
	"encoding/base64"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/text/units"
)

// OffsetsTopic has the groups.
const OffsetsTopic = node.OffsetsTopic

// Groups has the group coordinators of this node.
type Groups struct {
	*Runner[*GroupMachine]

	// BeginShare is called when a share group has to begin with partitions that its topic got.
	// replica is the one of the group's coordinator. It must not block. The queue sets it before Start.
	BeginShare func(replica shard.Replica, b group.ShareBegin)
	// ShareRead is called when a share group has got a topic, and Began when the coordinator of a partition
	// begins. The same holds for them, and they must not call a coordinator.
	ShareRead func(group.ShareRead)
	Began     func(partition int32)

	metrics     *groupMetrics
	assumed     assumedStarts
	view        atomic.Pointer[topicView] // the newest
	memberBytes atomic.Int64              // bytes of metadata and assignments of all members
	checkWanted chan struct{}             // capacity 1: somebody needs an offset that is unchecked
}

// NewGroups returns the group coordinators, which do nothing before Start.
func NewGroups(cfg Config) *Groups {
	g := &Groups{ShareRead: func(group.ShareRead) {}, Began: func(int32) {}, checkWanted: make(chan struct{}, 1)}
	g.Runner = NewRunner(cfg, Kind[*GroupMachine]{
		Topic: OffsetsTopic, MaxBatchBytes: MaxGroupRecordBytes, Shard: g.shard, Changed: g.showTopics,
		Call: g.call, Began: func(number int32) { g.Began(number) },
		Create: func(set *configs.Settings) cluster.TopicSpec {
			return cluster.TopicSpec{
				Partitions: set.OffsetsTopicPartitions, ReplicationFactor: set.OffsetsTopicReplicationFactor,
				Configs: map[string]string{
					"cleanup.policy": "compact", "compression.type": "producer",
					"segment.bytes": strconv.Itoa(int(set.OffsetsTopicSegmentBytes)),
				},
			}
		},
	})
	g.metrics = newGroupMetrics(cfg.Registerer, g)
	peercall.HandleAsLeader(cfg.Peers, peercall.EpochEnd, answerEpochEnd)
	return g
}

// call carries out what a coordinator has asked for.
func (g *Groups) call(_ int32, replica shard.Replica, call any) {
	switch call := call.(type) {
	case group.ShareBegin:
		g.BeginShare(replica, call)
	case group.ShareRead:
		g.ShareRead(call)
	}
}

// Start runs the coordinators until the host stops.
func (g *Groups) Start() {
	g.host.Go(g.Run)
	g.host.Go(g.runChecks)
}

// showTopics passes new topics to the coordinators.
func (g *Groups) showTopics(image *cluster.Image) {
	view := &topicView{image: image}
	if last := g.view.Load(); last != nil {
		same := slices.EqualFunc(image.Nodes(), last.image.Nodes(), func(a, b *cluster.Node) bool { return a.ID == b.ID && a.Rack == b.Rack })
		view.changes = last.changes
		for was, is := range image.TopicsChangedSince(last.image) {
			if same = false; was != nil && is != nil {
				view.changes++
			}
		}
		if same {
			return
		}
	}
	g.view.Store(view)
	for _, s := range g.Shards.All() {
		s.Tell(func(m *GroupMachine) { m.showTopics(view) })
	}
}

// Limits for groups, besides those that are settings.
const (
	// MaxGroupRecordBytes limits a batch of __consumer_offsets. The record of a classic
	// group has all its members.
	MaxGroupRecordBytes = 16 << 20
	maxGroupBytes       = 8 << 20 // all metadata and assignments of a group
	maxMemberBytes      = 1 << 20 // the same for one member
	maxGroupOffsets     = 200_000 // partitions with a committed offset
	maxGroupRebalance   = 30 * time.Minute
)

// usageLevel is the feature level from which group.Config.RecordsUsage holds.
const usageLevel = 16

// config returns the current configuration of a coordinator.
func (g *Groups) config(memory *groupMemory) group.Config {
	set := g.host.Settings()
	return group.Config{
		MinSessionTimeout:     units.Millis(int64(set.GroupMinSessionTimeoutMillis)),
		MaxSessionTimeout:     units.Millis(int64(set.GroupMaxSessionTimeoutMillis)),
		MaxRebalanceTimeout:   maxGroupRebalance,
		InitialRebalanceDelay: units.Millis(int64(set.GroupInitialRebalanceDelayMillis)),
		MaxSize:               int(set.GroupMaxSize),

		OffsetMetadataMaxBytes: int(set.OffsetMetadataMaxBytes),
		OffsetsRetention:       time.Duration(set.OffsetsRetentionMinutes) * time.Minute,
		KeepOffsets:            func() bool { return g.node.Image().Hold() == cluster.HoldAll || !g.host.Clock().MayDelete() },
		IsMirror:               func(topic string) bool { return g.node.Image().IsMirror(topic) },
		RecordsUsage:           func() bool { return g.node.Image().FeatureLevel() >= usageLevel },
		OffsetsCheckInterval:   units.Millis(set.OffsetsRetentionCheckIntervalMillis),

		ConsumerSessionTimeout:    units.Millis(int64(set.GroupConsumerSessionTimeoutMillis)),
		ConsumerHeartbeatInterval: units.Millis(int64(set.GroupConsumerHeartbeatIntervalMillis)),
		ConsumerMaxSize:           int(set.GroupConsumerMaxSize),
		ConsumerAssignors:         set.GroupConsumerAssignors,
		ConsumerMigration:         migrations[set.GroupConsumerMigrationPolicy],
		RegexRefresh:              units.Millis(int64(set.GroupConsumerRegexRefreshMillis)),

		ConsumerAssignmentInterval: units.Millis(int64(set.GroupConsumerAssignmentMillis)),

		ShareMaxSize: int(set.Share.MaxSize),

		MaxGroups:         int(set.GroupMaxGroups),
		MaxMetadataBytes:  maxMemberBytes,
		MaxGroupBytes:     maxGroupBytes,
		MaxOffsetsOfGroup: maxGroupOffsets,
		Room: func(held, more int, isNew bool) bool {
			return memory.room(held, more, isNew, set.GroupMaxMetadataBytes)
		},

		Group: g.groupConfig,
		NewID: newMemberID,
	}
}

var migrations = map[string]group.Migration{
	"disabled": group.MigrationDisabled, "upgrade": group.MigrationUpgrade,
	"downgrade": group.MigrationDowngrade, "bidirectional": group.MigrationBidirectional,
}

// newMemberID returns 16 random bytes as a text, which makes a member's id unique.
func newMemberID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	return base64.RawURLEncoding.EncodeToString(b[:])
}

// topicView is the part of the metadata that coordinators see.
type topicView struct {
	image   *cluster.Image
	changes int      // how often a topic has changed up to this view; one that comes or goes does not count
	made    sync.Map // group.Topic by *cluster.Topic, for the topics that somebody has asked for
}

// OnlyAdded reports whether no topic of an earlier view has changed, unless it is gone (group.TopicHistory).
func (v *topicView) OnlyAdded(earlier group.Topics) bool {
	before, ok := earlier.(*topicView)
	return ok && before != nil && before.changes == v.changes
}

// racksOf returns the racks of each partition's replicas.
func racksOf(image *cluster.Image, t *cluster.Topic) [][]string {
	racks := make([][]string, len(t.Partitions))
	for i, p := range t.Partitions {
		for _, r := range p.Replicas {
			if n := image.Node(r.Node); n != nil && n.Rack != "" {
				racks[i] = append(racks[i], n.Rack)
			}
		}
	}
	return racks
}

func (v *topicView) Topic(name string) (group.Topic, bool) { return v.of(v.image.Topic(name)) }

func (v *topicView) TopicByID(id [16]byte) (group.Topic, bool) { return v.of(v.image.TopicByID(id)) }

func (v *topicView) of(t *cluster.Topic) (group.Topic, bool) {
	if t == nil {
		return group.Topic{}, false
	}
	made, ok := v.made.Load(t)
	if !ok {
		made, _ = v.made.LoadOrStore(t, TopicOf(v.image, t))
	}
	return made.(group.Topic), true
}

func (v *topicView) Names(yield func(string) bool) {
	for t := range v.image.Topics() {
		if !yield(t.Name) {
			return
		}
	}
}

// groupConfig returns the configs that were set for a group.
func (g *Groups) groupConfig(id string) group.GroupConfig {
	overrides := g.node.Image().AgreedConfigs(id)
	if overrides == nil {
		set := g.host.Settings().Share
		return group.GroupConfig{
			ShareSessionTimeout:     units.Millis(int64(set.SessionMillis)),
			ShareHeartbeatInterval:  units.Millis(int64(set.HeartbeatMillis)),
			ShareAssignmentInterval: units.Millis(int64(set.AssignmentMillis)),
		}
	}
	c, err := configs.EffectiveGroup(g.node.Configs(), overrides)
	if err != nil {
		g.host.Log.Warn("a group has invalid configs; their defaults are used", "group", host.Clip(id), "error", err)
	}
	assignment := units.Millis(int64(c.ConsumerAssignmentMillis))
	return group.GroupConfig{
		ConsumerSessionTimeout:     units.Millis(int64(c.ConsumerSessionTimeoutMillis)),
		ConsumerHeartbeatInterval:  units.Millis(int64(c.ConsumerHeartbeatIntervalMillis)),
		ConsumerAssignmentInterval: &assignment,
		ShareSessionTimeout:        units.Millis(int64(c.Share.SessionMillis)),
		ShareHeartbeatInterval:     units.Millis(int64(c.Share.HeartbeatMillis)),
		ShareAssignmentInterval:    units.Millis(int64(c.Share.AssignmentMillis)),
		SharePaced:                 c.Share.Paced,
	}
}
