package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Event is what a step takes: *Request, Tick, TopicsChanged, ShareStates, ShareBegun or Marker.
type Event interface{ event() }

// Request is a client's request, about one group.
type Request struct {
	// Body is one of kmsg's requests JoinGroup, SyncGroup, Heartbeat, LeaveGroup,
	// OffsetCommit, OffsetFetch (of one group), ListGroups, DescribeGroups (of one
	// group), DeleteGroups (of one group), OffsetDelete, TxnOffsetCommit, ConsumerGroupHeartbeat,
	// ConsumerGroupDescribe (of one group), ShareGroupHeartbeat, ShareGroupDescribe (of
	// one group), with its version.
	//
	// The machine may change it. It keeps no byte slices of it, because what it keeps is
	// bounded, and a request is not.
	Body   kmsg.Request
	Client Client
	Token  any // comes back with the answer
	// Verified is needed for a TxnOffsetCommit whose transaction was verified. nil: it was
	// not.
	Verified *Verification
}

// Client is who sent a request, as DescribeGroups shows it.
type Client struct {
	ID   string // of the request's header
	Host string // "/127.0.0.1"
}

// Tick says that the time of Deadline has come. It may also come earlier.
type Tick struct{}

// TopicsChanged brings the newest topics.
type TopicsChanged struct{ Topics Topics }

// ShareStates says for which topics a share group may have a state from now on. A missing
// group is created. A group with members keeps what it has.
type ShareStates struct {
	Group   string
	Made    []Topic
	Deleted [][16]byte // ids of topics
}

func (*Request) event()      {}
func (ShareStates) event()   {}
func (Tick) event()          {}
func (TopicsChanged) event() {}

// Topics is an immutable view of the cluster's topics.
type Topics interface {
	// Topic finds a topic by its name.
	Topic(name string) (Topic, bool)
	// TopicByID finds a topic by its id.
	TopicByID(id [16]byte) (Topic, bool)
	// Names yields the names of all topics, internal ones too, in any order.
	Names(yield func(name string) bool)
}

// TopicHistory is what [Topics] may implement too. A new or deleted topic then costs a machine nothing for its
// idle share groups.
type TopicHistory interface {
	// OnlyAdded reports whether all topics of an earlier view are unchanged. Those that are gone need not count.
	OnlyAdded(earlier Topics) bool
}

// Topic is what a group needs to know of a topic.
type Topic struct {
	ID   [16]byte
	Name string
	// Deprecated: groups take internal topics as any others.
	Internal bool
	// Racks are the racks of each partition's replicas, by partition number. There is one
	// entry for each partition. It is nil if the partition's nodes have no racks.
	Racks [][]string
}

// Partitions is the topic's count of partitions.
func (t Topic) Partitions() int32 { return int32(len(t.Racks)) }

// Effects are what a step asks for, in this order.
type Effects struct {
	// Records are to be appended, in their order and in one batch.
	Records []Record
	// Answers may be sent once all records up to here are committed.
	Answers []Answer
	// Notes say what happened to groups, for the log.
	Notes []Note
	// Begin is to be carried out when all records up to here are committed.
	Begin []ShareBegin
	// Read is to be reported then too.
	Read []ShareRead
}

// Note says in words what happened to a group, for example why it rebalances.
type Note struct{ Group, Text string }

// Record is one for __consumer_offsets. A nil value is a tombstone.
type Record struct {
	Key, Value []byte
	Producer   *Producer // whose transaction the record is a part of; nil: none
	Marker     *Marker   // if set, the record ends that transaction, and has nothing else
}

// Answer is the answer to the request of that token.
type Answer struct {
	Token    any
	Response kmsg.Response
	// Refused is set if there is no response. Then it is the error for all that was
	// asked.
	Refused *kerr.Error
}

// Config are the broker's settings for groups. All must be set. The names in
// the comments are Kafka's.
type Config struct {
	MinSessionTimeout     time.Duration // group.min.session.timeout.ms
	MaxSessionTimeout     time.Duration // group.max.session.timeout.ms
	MaxRebalanceTimeout   time.Duration // of classic groups; Kafka has no limit
	InitialRebalanceDelay time.Duration // group.initial.rebalance.delay.ms
	MaxSize               int           // group.max.size, of classic groups

	OffsetMetadataMaxBytes int           // offset.metadata.max.bytes
	OffsetsRetention       time.Duration // offsets.retention.minutes
	OffsetsCheckInterval   time.Duration // offsets.retention.check.interval.ms

	ConsumerSessionTimeout    time.Duration // group.consumer.session.timeout.ms
	ConsumerHeartbeatInterval time.Duration // group.consumer.heartbeat.interval.ms
	ConsumerMaxSize           int           // group.consumer.max.size
	ConsumerAssignors         []string      // group.consumer.assignors; the first is the default
	ConsumerMigration         Migration     // group.consumer.migration.policy
	RegexRefresh              time.Duration // group.consumer.regex.refresh.interval.ms
	// ConsumerAssignmentInterval is group.consumer.assignment.interval.ms (KIP-1263). A
	// group's target assignment is calculated at most once in this time. It is meant for
	// large groups; small ones wait far less. 0 means always at once.
	ConsumerAssignmentInterval time.Duration

	ShareMaxSize int // group.share.max.size

	MaxGroups         int // of this machine
	MaxMetadataBytes  int // of one member: its subscription or its assignment
	MaxGroupBytes     int // of all members' metadata and assignments of one group
	MaxOffsetsOfGroup int // partitions with a committed offset

	// Room reports whether more bytes of members' metadata and assignments may be kept.
	// held is what the machine has already. It is for limits that several machines share;
	// nil means that there is no limit. isNew says that the bytes are a new member's. If
	// it is refused, it does not get in. Other members are told to try again.
	Room func(held, more int, isNew bool) bool

	// Group returns the configs of a group as IncrementalAlterConfigs set them (resource
	// type GROUP). nil and zero values mean the broker's.
	Group func(id string) GroupConfig
	// Logs tells about the logs that offsets belong to. nil: offsets are not checked.
	Logs Logs
	// NewID returns text that makes a member id unique.
	NewID func() string

	// KeepOffsets reports whether offsets must not expire for now. It may be nil.
	KeepOffsets func() bool
	// IsMirror reports whether a topic is a mirror. Its offsets do not expire, so that a group which has moved here
	// stays known. It may be nil.
	IsMirror func(topic string) bool
	// RecordsUsage reports whether the log may hold the topics of a group, and mark an offset as an operator's reset.
	// Kafka stores neither. nil means that it may not.
	RecordsUsage func() bool
}

// GroupConfig are a group's own configs.
type GroupConfig struct {
	ConsumerSessionTimeout    time.Duration // consumer.session.timeout.ms; 0: the broker's
	ConsumerHeartbeatInterval time.Duration // consumer.heartbeat.interval.ms; 0: the broker's
	// ConsumerAssignmentInterval is consumer.assignment.interval.ms; nil: the
	// broker's.
	ConsumerAssignmentInterval *time.Duration

	// Those of share groups are always set: to the broker's where the group has none.

	ShareSessionTimeout     time.Duration // share.session.timeout.ms
	ShareHeartbeatInterval  time.Duration // share.heartbeat.interval.ms
	ShareAssignmentInterval time.Duration // share.assignment.interval.ms
	SharePaced              bool          // fanfold.delivery.paced
}

// Migration is group.consumer.migration.policy. It says in which direction a group with
// members may change between the classic and the consumer protocol.
type Migration uint8

// The policies; Bidirectional is the default.
const (
	MigrationDisabled Migration = iota
	MigrationUpgrade
	MigrationDowngrade
	MigrationBidirectional
)
