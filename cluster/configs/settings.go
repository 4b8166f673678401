package configs

import (
	"errors"
	"strings"
)

// Settings has all configs of a node, typed, but not those that only govern the default
// of a topic config. Names, units and meanings are those of the table.
type Settings struct {
	NodeID              int32 // node.id or broker.id
	Rack                string
	Listeners           []string // host:port
	AdvertisedListeners []string // host:port; the listeners where not set
	ClientListeners     []Listener
	PeerListener        string // host:port, empty: off, the node is a cluster of its own
	AdvertisedPeer      string // host:port; the peer listener where not set
	PeerTLSDirectory    string // empty: connections between nodes are not encrypted
	PeerTLSRequired     bool
	ClusterSeeds        []string // host:port of peer listeners
	HTTPListen          string   // host:port, empty: off
	MetricsDetailLimit  int32
	DataDir             string // log.dirs or log.dir
	MemoryLimitBytes    int64  // -1: none

	SocketRequestMaxBytes      int32
	SocketSendBufferBytes      int32 // -1: the operating system's choice
	TLSSendBufferBytes         int32 // the same for connections with TLS
	QueuedMaxRequestBytes      int64
	MaxConnections             int32
	MaxConnectionsPerIP        int32
	ConnectionsMaxIdleMillis   int64 // -1: never
	FetchMaxBytes              int32
	FetchSessionCacheSlots     int32
	TelemetryMaxBytes          int32
	ProducerIDExpirationMillis int32

	NumPartitions            int32
	DefaultReplicationFactor int16
	AutoCreateTopics         bool
	DeleteTopics             bool
	MaxTopics                int64
	MaxPartitions            int64

	ReplicaLagMillis             int64
	AutoLeaderRebalance          bool
	LeaderRebalanceSeconds       int64
	CatchUpSendBytesPerSecond    int64 // -1: no limit
	CatchUpReceiveBytesPerSecond int64 // -1: no limit

	GroupMinSessionTimeoutMillis         int32
	GroupMaxSessionTimeoutMillis         int32
	GroupInitialRebalanceDelayMillis     int32
	GroupMaxSize                         int32
	GroupMaxGroups                       int32
	GroupMaxMetadataBytes                int64
	GroupConsumerSessionTimeoutMillis    int32
	GroupConsumerHeartbeatIntervalMillis int32
	GroupConsumerMaxSize                 int32
	GroupConsumerAssignors               []string
	GroupConsumerAssignmentMillis        int32
	GroupConsumerMigrationPolicy         string
	GroupConsumerRegexRefreshMillis      int32
	OffsetMetadataMaxBytes               int32
	OffsetsRetentionMinutes              int32
	OffsetsRetentionCheckIntervalMillis  int64
	OffsetsTopicPartitions               int32
	OffsetsTopicReplicationFactor        int16
	OffsetsTopicSegmentBytes             int32
	Share                                ShareSettings
	Transactions                         TransactionSettings

	RetentionCheckIntervalMillis int64
	ScrubDays                    int32 // 0: never
	ZeroFill                     bool  // has no effect
	WALBytes                     int64
	Cleaner                      CleanerSettings
	Tiering                      TieringSettings

	Access   AccessSettings
	Gateways GatewaySettings
	Console  ConsoleSettings
}

// EffectiveBroker computes a node's settings. Values of unknown configs and values that
// are not valid count as not set. The error joins one for each layer that has some.
func EffectiveBroker(b BrokerConfig) (Settings, error) {
	v := make(values, len(brokerDefinitions))
	for _, table := range [][]Definition{nodeDefinitions, securityDefinitions, accessDefinitions, consoleDefinitions, gatewayDefinitions, replicationDefinitions, coordinatorDefinitions, shareDefinitions, transactionDefinitions, cleanerDefinitions} {
		for i := range table {
			v[table[i].Name] = b.governingValue(brokerByName[table[i].Name])
		}
	}
	s := v.settings()
	if len(s.AdvertisedListeners) == 0 {
		s.AdvertisedListeners = s.Listeners
	}
	if s.AdvertisedPeer == "" {
		s.AdvertisedPeer = s.PeerListener
	}
	s.TLSSendBufferBytes = -1
	if _, set := b.Static["socket.send.buffer.bytes"]; set {
		s.TLSSendBufferBytes = s.SocketSendBufferBytes
	}
	errs := []error{ValidateAll(Broker, b.Static), ValidateAll(Broker, b.DynamicDefault), ValidateAll(Broker, b.Dynamic), s.Tiering.check(b)}
	var err error
	if s.ClientListeners, err = b.listeners(); errors.Join(errs...) == nil {
		errs = append(errs, err)
	}
	return s, errors.Join(errs...)
}

func (v values) settings() Settings {
	return Settings{
		NodeID:              get[int32](v, "node.id"),
		Rack:                get[string](v, "broker.rack"),
		Listeners:           hostPorts(get[[]string](v, "listeners")),
		AdvertisedListeners: hostPorts(get[[]string](v, "advertised.listeners")),
		PeerListener:        addressOrOff(get[string](v, "peer.listener")),
		AdvertisedPeer:      get[string](v, "advertised.peer.listener"),
		PeerTLSDirectory:    get[string](v, "peer.tls.directory"),
		PeerTLSRequired:     get[bool](v, "peer.tls.required"),
		ClusterSeeds:        get[[]string](v, "cluster.seeds"),
		HTTPListen:          addressOrOff(get[string](v, "http.listen")),
		MetricsDetailLimit:  get[int32](v, "metrics.detail.limit"),
		DataDir:             get[string](v, "log.dirs"),
		MemoryLimitBytes:    get[int64](v, "memory.limit.bytes"),

		SocketRequestMaxBytes:      get[int32](v, "socket.request.max.bytes"),
		SocketSendBufferBytes:      get[int32](v, "socket.send.buffer.bytes"),
		QueuedMaxRequestBytes:      get[int64](v, "queued.max.request.bytes"),
		MaxConnections:             get[int32](v, "max.connections"),
		MaxConnectionsPerIP:        get[int32](v, "max.connections.per.ip"),
		ConnectionsMaxIdleMillis:   get[int64](v, "connections.max.idle.ms"),
		FetchMaxBytes:              get[int32](v, "fetch.max.bytes"),
		FetchSessionCacheSlots:     get[int32](v, "max.incremental.fetch.session.cache.slots"),
		TelemetryMaxBytes:          get[int32](v, "telemetry.max.bytes"),
		ProducerIDExpirationMillis: get[int32](v, "producer.id.expiration.ms"),

		NumPartitions:            get[int32](v, "num.partitions"),
		DefaultReplicationFactor: int16(get[int32](v, "default.replication.factor")),
		AutoCreateTopics:         get[bool](v, "auto.create.topics.enable"),
		DeleteTopics:             get[bool](v, "delete.topic.enable"),
		MaxTopics:                get[int64](v, "max.topics"),
		MaxPartitions:            get[int64](v, "max.partitions"),

		ReplicaLagMillis:             get[int64](v, "replica.lag.time.max.ms"),
		AutoLeaderRebalance:          get[bool](v, "auto.leader.rebalance.enable"),
		LeaderRebalanceSeconds:       get[int64](v, "leader.imbalance.check.interval.seconds"),
		CatchUpSendBytesPerSecond:    get[int64](v, "leader.replication.throttled.rate"),
		CatchUpReceiveBytesPerSecond: get[int64](v, "follower.replication.throttled.rate"),

		GroupMinSessionTimeoutMillis:         get[int32](v, "group.min.session.timeout.ms"),
		GroupMaxSessionTimeoutMillis:         get[int32](v, "group.max.session.timeout.ms"),
		GroupInitialRebalanceDelayMillis:     get[int32](v, "group.initial.rebalance.delay.ms"),
		GroupMaxSize:                         get[int32](v, "group.max.size"),
		GroupMaxMetadataBytes:                get[int64](v, "group.max.metadata.bytes"),
		GroupMaxGroups:                       get[int32](v, "group.max.groups"),
		GroupConsumerSessionTimeoutMillis:    get[int32](v, "group.consumer.session.timeout.ms"),
		GroupConsumerHeartbeatIntervalMillis: get[int32](v, "group.consumer.heartbeat.interval.ms"),
		GroupConsumerMaxSize:                 get[int32](v, "group.consumer.max.size"),
		GroupConsumerAssignors:               get[[]string](v, "group.consumer.assignors"),
		GroupConsumerAssignmentMillis:        get[int32](v, "group.consumer.assignment.interval.ms"),
		GroupConsumerMigrationPolicy:         get[string](v, "group.consumer.migration.policy"),
		GroupConsumerRegexRefreshMillis:      get[int32](v, "group.consumer.regex.refresh.interval.ms"),
		OffsetMetadataMaxBytes:               get[int32](v, "offset.metadata.max.bytes"),
		OffsetsRetentionMinutes:              get[int32](v, "offsets.retention.minutes"),
		OffsetsRetentionCheckIntervalMillis:  get[int64](v, "offsets.retention.check.interval.ms"),
		OffsetsTopicPartitions:               get[int32](v, "offsets.topic.num.partitions"),
		OffsetsTopicReplicationFactor:        get[int16](v, "offsets.topic.replication.factor"),
		OffsetsTopicSegmentBytes:             get[int32](v, "offsets.topic.segment.bytes"),
		Share:                                v.shareSettings(),
		Transactions:                         v.transactionSettings(),

		RetentionCheckIntervalMillis: get[int64](v, "log.retention.check.interval.ms"),
		ScrubDays:                    get[int32](v, "log.scrub.days"),
		ZeroFill:                     get[bool](v, "log.zero.fill.enable"),
		WALBytes:                     get[int64](v, "log.wal.bytes"),
		Cleaner:                      v.cleanerSettings(),
		Tiering:                      v.tieringSettings(),

		Access:   v.accessSettings(),
		Gateways: v.gatewaySettings(),
		Console:  v.consoleSettings(),
	}
}

// hostPorts takes the names off listeners such as PLAINTEXT://host:port.
func hostPorts(listeners []string) []string {
	addresses := make([]string, len(listeners))
	for i, l := range listeners {
		addresses[i] = hostPort(l)
	}
	return addresses
}

func hostPort(listener string) string {
	if _, address, named := strings.Cut(listener, "://"); named {
		return address
	}
	return listener
}

// addressOrOff is an address, empty where none is to be listened at.
func addressOrOff(value string) string {
	if value == "off" {
		return ""
	}
	return value
}
