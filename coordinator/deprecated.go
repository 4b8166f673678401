package coordinator

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/coordinator/group"
)

// What was here before it had a package of its own.
type (
	// Answer is a response to a request.
	//
	// Deprecated: use [group.Answer].
	Answer = group.Answer
	// Client is who sent a request.
	//
	// Deprecated: use [group.Client].
	Client = group.Client
	// Config is what a Machine needs.
	//
	// Deprecated: use [group.Config].
	Config = group.Config
	// Effects are what a step asks for.
	//
	// Deprecated: use [group.Effects].
	Effects = group.Effects
	// Event is what a Machine steps on.
	//
	// Deprecated: use [group.Event].
	Event = group.Event
	// GroupConfig are the configs of one group.
	//
	// Deprecated: use [group.GroupConfig].
	GroupConfig = group.GroupConfig
	// GroupInfo describes a group.
	//
	// Deprecated: use [group.GroupInfo].
	GroupInfo = group.GroupInfo
	// Machine is the coordinator.
	//
	// Deprecated: use [group.Machine].
	Machine = group.Machine
	// Migration says which protocols a group may change to.
	//
	// Deprecated: use [group.Migration].
	Migration = group.Migration
	// Note is something to be logged.
	//
	// Deprecated: use [group.Note].
	Note = group.Note
	// OffsetInfo is a committed offset.
	//
	// Deprecated: use [group.OffsetInfo].
	OffsetInfo = group.OffsetInfo
	// Record is one to be appended.
	//
	// Deprecated: use [group.Record].
	Record = group.Record
	// Request is a client's.
	//
	// Deprecated: use [group.Request].
	Request = group.Request
	// Tick is the passing of time.
	//
	// Deprecated: use [group.Tick].
	Tick = group.Tick
	// Topic is what a Machine knows of a topic.
	//
	// Deprecated: use [group.Topic].
	Topic = group.Topic
	// Topics are those that there are.
	//
	// Deprecated: use [group.Topics].
	Topics = group.Topics
	// TopicsChanged says that they are others.
	//
	// Deprecated: use [group.TopicsChanged].
	TopicsChanged = group.TopicsChanged
)

// The migrations.
//
// Deprecated: use those of [group].
const (
	MigrationDisabled      = group.MigrationDisabled
	MigrationUpgrade       = group.MigrationUpgrade
	MigrationDowngrade     = group.MigrationDowngrade
	MigrationBidirectional = group.MigrationBidirectional
)

// New makes a Machine.
//
// Deprecated: use [group.New].
func New(cfg Config, topics Topics) *Machine { return group.New(cfg, topics) }

// RefuseOffsetFetch answers a request with errors.
//
// Deprecated: use [group.RefuseOffsetFetch].
func RefuseOffsetFetch(body *kmsg.OffsetFetchRequest, of, partition int16) *kmsg.OffsetFetchResponse {
	return group.RefuseOffsetFetch(body, of, partition)
}
