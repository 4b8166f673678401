package configs

import (
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// Bounds of share groups. They are wider than Kafka's: see docs/reference/queue-settings.md.
const (
	maxLockMillis    = 12 * 60 * 60 * 1000
	maxAcquiredCount = 120_000
	maxBackoffMillis = 7 * day
	maxTTLMillis     = 3653 * day
	maxDeliveries    = 32767 // Kafka's protocol counts them in 16 bits
)

// shareDefinitions are the configs of a node that govern share groups. Those of groups
// themselves can change them ([shareGroupDefinitions]). A row without a Doc gets that of the group's config.
var shareDefinitions = []Definition{
	{Name: "group.share.session.timeout.ms", Type: Int, Unit: Milliseconds, Default: "45000", Valid: atLeast(1), Group: groupShare},
	{Name: "group.share.heartbeat.interval.ms", Type: Int, Unit: Milliseconds, Default: "5000", Valid: atLeast(1), Group: groupShare},
	{Name: "group.share.max.size", Type: Int, Default: "1000", Valid: between(1, 1000), Group: groupShare,
		Doc: "How many members a share group may have. Kafka's default is 200."},
	{Name: "group.share.assignment.interval.ms", Type: Int, Unit: Milliseconds, Default: "1000", Valid: between(0, 15_000), Group: groupShare},
	{Name: "group.share.max.share.sessions", Type: Int, Default: "10000", Valid: atLeast(1), Group: groupShare,
		Doc: "How many members of share groups may read from a node at a time. Kafka's default is 2000."},
	{Name: "group.share.record.lock.duration.ms", Type: Int, Unit: Milliseconds, Default: "30000", Valid: between(1000, maxLockMillis), Group: groupShare},
	{Name: "group.share.min.record.lock.duration.ms", Type: Int, Unit: Milliseconds, Default: "1000", Valid: between(1000, maxLockMillis), Group: groupShare,
		Doc: "The shortest lock duration that a group may set for itself. A shorter duration is raised to this value."},
	{Name: "group.share.max.record.lock.duration.ms", Type: Int, Unit: Milliseconds, Default: "43200000", Valid: between(1000, maxLockMillis), Group: groupShare,
		Doc: "The longest lock duration that a group may set for itself. A longer duration is reduced to this value."},
	{Name: "group.share.delivery.count.limit", Type: Int, Default: "5", Valid: between(1, maxDeliveries), Group: groupShare},
	{Name: "group.share.min.delivery.count.limit", Type: Int, Default: "1", Valid: between(1, 1000), Group: groupShare,
		Doc: "The lowest limit of deliveries that a group may set for itself. A lower limit is raised to this value."},
	{Name: "group.share.max.delivery.count.limit", Type: Int, Default: "32767", Valid: between(1, maxDeliveries), Group: groupShare,
		Doc: "The highest limit of deliveries that a group may set for itself. A higher limit is reduced to this value. A value below 1000 also applies to groups without a limit."},
	{Name: "group.share.partition.max.record.locks", Type: Int, Default: "2000", Valid: between(1, maxAcquiredCount), Group: groupShare},
	{Name: "errors.deadletterqueue.topic.name.prefix", Type: String, Default: "dlq.", Mode: ClusterWide, Group: groupShare,
		Doc: "Share groups may write dead letters only to topics whose names begin with this. If empty, to any topic."},
	{Name: "errors.deadletterqueue.auto.create.topics.enable", Type: Boolean, Default: "false", Mode: ClusterWide, Group: groupShare,
		Doc: "Whether a missing dead-letter topic is created when a share group names it."},

	{Name: "share.coordinator.state.topic.num.partitions", Type: Int, Default: "-1", Valid: atLeastOrNone(1, "one for each node"), Group: groupShare,
		Doc: "How many partitions __share_group_state gets when it is created. Few partitions need few syncs. The number cannot change later: set it if the cluster will grow much. Kafka's default is 50."},
	{Name: "share.coordinator.state.topic.replication.factor", Type: Short, Default: "3", Valid: atLeast(1), Group: groupShare,
		Doc: "How many replicas __share_group_state and __share_group_limits get. If there are fewer nodes, each gets one. From three nodes on, missing replicas are added automatically, unless this is 1 or 2."},
	{Name: "share.coordinator.state.topic.segment.bytes", Type: Int, Unit: Bytes, Default: "104857600", Valid: atLeast(1 << 20), Group: groupShare,
		Doc: "The segment size that __share_group_state gets when it is created."},
}

// shareGroupDefinitions are the configs that a share group can have of its own. The first sentence of a Doc is also
// the help of the setting's flag and field (setting.Setting.Help).
var shareGroupDefinitions = []Definition{
	{Name: "share.session.timeout.ms", Type: Int, Unit: Milliseconds, Default: "45000", Valid: atLeast(1), Group: groupShare,
		Synonyms: []string{"group.share.session.timeout.ms"},
		Doc:      "A member of a share group is removed after this time without a heartbeat."},
	{Name: "share.heartbeat.interval.ms", Type: Int, Unit: Milliseconds, Default: "5000", Valid: atLeast(1), Group: groupShare,
		Synonyms: []string{"group.share.heartbeat.interval.ms"},
		Doc:      "The interval at which the members of a share group send heartbeats."},
	{Name: "share.assignment.interval.ms", Type: Int, Unit: Milliseconds, Default: "1000", Valid: between(0, 15_000), Group: groupShare,
		Synonyms: []string{"group.share.assignment.interval.ms"},
		Doc:      "If a share group is large, the shortest time between two calculations of its assignment while members join and leave. With 0 there is no delay."},
	{Name: setting.Visibility, Type: Int, Unit: Milliseconds, Default: "30000", Valid: between(1000, maxLockMillis), Group: groupShare,
		Synonyms: []string{"group.share.record.lock.duration.ms"},
		Doc:      "The visibility timeout: a job is redelivered if its worker does not respond for this long. Kafka calls it the lock duration of a record."},
	{Name: setting.Deliveries, Type: Int, Default: "5", Valid: orNone(between(1, maxDeliveries), "no limit"), Group: groupShare,
		Synonyms: []string{"group.share.delivery.count.limit"},
		Doc:      "The number of deliveries that may fail before a job becomes a dead letter. Without dead letters, the job is dropped."},
	{Name: setting.MaxLocks, Type: Int, Default: "2000", Valid: between(1, maxAcquiredCount), Group: groupShare,
		Synonyms: []string{"group.share.partition.max.record.locks"},
		Doc:      "The maximum number of locked jobs in each partition of a queue."},
	{Name: setting.Reset, Type: String, Default: "latest", Valid: offsetReset, Group: groupShare,
		Doc: "Where the group begins in a partition that it has not read yet: at the oldest record (earliest), with new records only (latest), or with those of the last hour (by_duration:PT1H)."},
	{Name: setting.Isolation, Type: String, Default: "read_uncommitted", Valid: oneOf("read_uncommitted", "read_committed"), Group: groupShare,
		Doc: "Whether records of a transaction are delivered before it is committed (read_uncommitted) or only after that (read_committed)."},
	{Name: setting.Renew, Type: Boolean, Default: "true", Group: groupShare,
		Doc: "Whether workers may extend the visibility timeout of a job."},
	{Name: setting.DeadLetters, Type: String, Default: "", Valid: deadLetterTopic, Group: groupShare,
		Doc: "The topic for records that were rejected or failed too often. A record stays in the queue until it is stored there. If empty, such records are dropped from the queue."},
	{Name: setting.CopyDeadLetters, Type: Boolean, Default: "true", Group: groupShare,
		Doc: "Whether a dead letter has the record's key, value and headers. The headers that identify the original record are always included. Kafka's default is false."},
	{Name: setting.DeadLettersTo, Type: String, Default: "topic", Valid: oneOf("topic", "queue", "router"), Group: groupShare, Own: true,
		Doc: "Where dead letters go. errors.deadletterqueue.topic.name is a dead-letter topic, as in Kafka (topic), the topic of any queue, where they become jobs (queue), or a route of a gateway, such as an AMQP dead-letter exchange (router)."},
	{Name: setting.Name, Type: String, Default: "", Group: groupShare, Own: true,
		Doc: "The name that another protocol has given the queue, if that is too long for a topic. The broker sets it."},
	{Name: setting.Paused, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Whether the group is paused. A paused group gets no records. Records that were delivered before can still be acknowledged."},
	{Name: setting.Spare, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Whether retention keeps the unfinished jobs of the group. If the group has no workers, those jobs can fill the disk."},
	{Name: setting.Order, Type: String, Default: "none", Valid: oneOf("none", "key"), Group: groupShare, Own: true,
		Doc: "Jobs with the same key run one at a time, in their order. The value key turns this on. The broker then has to read all records, compressed ones too."},
	{Name: setting.Priorities, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Jobs with a higher number in the header fanfold.priority (0 to 255) come first. The broker then reads all records as they arrive, compressed ones too."},
	{Name: setting.Fair, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Keys take turns, so that many jobs with one key do not hold up the others. The broker then reads all records as they arrive, compressed ones too."},
	{Name: setting.Delays, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Jobs can be delayed with the fanfold.deliver.after or fanfold.deliver.at header. The broker then has to read all records, compressed ones too."},
	{Name: setting.InvalidDelays, Type: String, Default: "deliver", Valid: oneOf("deliver", "reject"), Group: groupShare, Own: true,
		Doc: "What happens to a job with an invalid delay: it is delivered at once, with a warning in the log (deliver), or it becomes a dead letter, if the group has a dead-letter topic (reject)."},
	{Name: setting.Paced, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Whether the broker paces the members. A member then begins with one record. Later it holds at most as many as it can finish in half the visibility timeout, at its measured speed. It never gets more than its share of the ready records."},
	{Name: setting.LimitAt, Type: String, Default: "failure", Valid: oneOf("failure", "take"), Group: groupShare, Own: true,
		Doc: "When a job that has reached the delivery limit leaves the queue: as soon as its last delivery fails (failure), or when it would be delivered again (take), as in SQS."},
	{Name: setting.MaxRunningTime, Type: Long, Unit: Milliseconds, Default: "0", Valid: between(0, 366*day), Group: groupShare, Own: true,
		Doc: "How long an attempt may run before it fails, even if its worker extends the lock. With 0 there is no limit."},
	{Name: setting.PushGrace, Type: Long, Unit: Milliseconds, Default: "3600000", Valid: between(0, 366*day), Group: groupShare, Own: true,
		Doc: "How long an endpoint outage (timeouts, status 502 or higher) may last before failures count as attempts."},
	{Name: setting.TTLFrom, Type: String, Default: "ready", Valid: oneOf("ready", "published"), Group: groupShare, Own: true,
		Doc: "When the time to live begins. With ready, it begins when a record may first be delivered in this queue. With published, it begins when the record was first published, even if it is delayed or is a dead letter of another queue. If the record would then expire before it is due, it begins when the delay ends."},
	{Name: setting.TTL, Type: Long, Unit: Milliseconds, Default: "0", Valid: between(0, maxTTLMillis), Group: groupShare, Own: true,
		Doc: "How long a job may wait for a worker before it expires. The time counts from its timestamp, or from the end of its delay. With 0 there is no limit."},
	{Name: setting.TTLHeaders, Type: Boolean, Default: "false", Group: groupShare, Own: true,
		Doc: "Jobs can set a shorter time to live with the fanfold.ttl header. If the queue has a time to live too, the shorter one counts."},
	{Name: setting.OnExpiry, Type: String, Default: "dead-letter", Valid: oneOf("dead-letter", "drop"), Group: groupShare, Own: true,
		Doc: "The action for an expired job: dead-letter or drop. A dropped job is only counted, and so is any expired job of a queue without dead letters."},
	{Name: setting.MaxJobs, Type: Long, Default: "-1", Valid: atLeastOrNone(0, "no limit"), Group: groupShare, Own: true,
		Doc: "The limit for the jobs that wait. It counts ready, delayed and blocked ones. Each partition gets an equal part of it."},
	{Name: setting.MaxBytes, Type: Long, Unit: Bytes, Default: "-1", Valid: atLeastOrNone(0, "no limit"), Group: groupShare, Own: true,
		Doc: "How many bytes the values of the waiting records may have, without compression. Each partition gets an equal part of it."},
	{Name: setting.Overflow, Type: String, Default: "refuse", Valid: oneOf("refuse", "drop-oldest"), Group: groupShare, Own: true,
		Doc: "The action of a full queue: refuse the publisher, or drop-oldest. With refuse, all producers of the topic get POLICY_VIOLATION. With drop-oldest, the oldest waiting job is removed, and becomes a dead letter if the queue has them."},
	{Name: setting.Rate, Type: String, Default: "none", Valid: rate, Group: groupShare, Own: true,
		Doc: "The maximum jobs/period delivered to all workers combined, such as 100/1m. It holds for any period of that length, and for all partitions together. Repeated deliveries count too."},
	{Name: setting.Concurrency, Type: Int, Default: "0", Valid: atLeast(0), Group: groupShare, Own: true,
		Doc: "The maximum number of running jobs across all workers. With 0 there is no limit."},
	{Name: setting.KeyRate, Type: String, Default: "none", Valid: rate, Group: groupShare, Own: true,
		Doc: "The maximum jobs/period delivered per key. Jobs without a key have no such limit."},
	{Name: setting.KeyConcurrency, Type: Int, Default: "0", Valid: atLeast(0), Group: groupShare, Own: true,
		Doc: "The maximum number of running jobs per key. Jobs without a key have no such limit."},
	{Name: setting.ReplaceWaiting, Type: Long, Unit: Milliseconds, Default: "0", Valid: between(0, 366*day), Group: groupShare, Own: true,
		Doc: "A new job replaces the waiting job with the same key, until the key has waited this long. This turns on order by key. With 0 no job is replaced."},
	{Name: setting.KeepResults, Type: Long, Unit: Milliseconds, Default: "0", Valid: between(0, 366*day), Group: groupShare, Own: true,
		Doc: "How long the result of a successful job is kept, in the topic results.NAME. With 0 no results are stored."},
	{Name: setting.DedupWindow, Type: Long, Unit: Milliseconds, Default: "0", Valid: between(0, 31*day), Group: groupShare, Own: true,
		Doc: "How long job ids are remembered, so that a job with a repeated id is skipped. The id is the header fanfold.id, or else ce_id, and the records' timestamps count. The queue then reads only committed records. With 0 all are delivered."},
	{Name: setting.DedupScope, Type: String, Default: "queue", Valid: oneOf("queue", "key"), Group: groupShare, Own: true,
		Doc: "Whether an id counts for the whole topic (queue), or only among the records with the same key (key)."},
	{Name: setting.Backoff, Type: Long, Unit: Milliseconds, Default: "0", Valid: between(0, maxBackoffMillis), Group: groupShare, Own: true,
		Doc: "How long a job waits after its first failure; by default, twice as long after each further one. With 0 it is delivered again at once."},
	{Name: setting.BackoffPolicy, Type: String, Default: "exponential", Valid: oneOf("fixed", "linear", "exponential"), Group: groupShare, Own: true,
		Doc: "How the wait grows with each further delivery that fails: it stays the same (fixed), grows by the first wait each time (linear), or doubles (exponential)."},
	{Name: setting.MaxBackoff, Type: Long, Unit: Milliseconds, Default: "3600000", Valid: between(1, maxBackoffMillis), Group: groupShare, Own: true,
		Doc: "The maximum delay before a retry."},
	{Name: setting.BackoffJitter, Type: Double, Default: "0.2", Valid: between(0, 1), Group: groupShare, Own: true,
		Doc: "The largest fraction by which a backoff is randomly shortened, so that jobs that failed together are not all retried together."},
}

// ShareSettings is every config of a node that governs share groups, typed.
type ShareSettings struct {
	MaxSize            int32
	MaxSessions        int32
	MinLockMillis      int32
	MaxLockMillis      int32
	MinDeliveries      int32
	MaxDeliveries      int32
	TopicPartitions    int32 // -1: one for each node
	TopicReplication   int16
	TopicSegmentBytes  int32
	SessionMillis      int32
	HeartbeatMillis    int32
	AssignmentMillis   int32
	LockMillis         int32
	DeliveryCountLimit int32
	MaxAcquired        int32
	DeadLetterPrefix   string
	CreateDeadLetters  bool // topics for them
}

func (v values) shareSettings() ShareSettings {
	return ShareSettings{
		MaxSize:            get[int32](v, "group.share.max.size"),
		MaxSessions:        get[int32](v, "group.share.max.share.sessions"),
		MinLockMillis:      get[int32](v, "group.share.min.record.lock.duration.ms"),
		MaxLockMillis:      get[int32](v, "group.share.max.record.lock.duration.ms"),
		MinDeliveries:      get[int32](v, "group.share.min.delivery.count.limit"),
		MaxDeliveries:      get[int32](v, "group.share.max.delivery.count.limit"),
		TopicPartitions:    get[int32](v, "share.coordinator.state.topic.num.partitions"),
		TopicReplication:   get[int16](v, "share.coordinator.state.topic.replication.factor"),
		TopicSegmentBytes:  get[int32](v, "share.coordinator.state.topic.segment.bytes"),
		SessionMillis:      get[int32](v, "group.share.session.timeout.ms"),
		HeartbeatMillis:    get[int32](v, "group.share.heartbeat.interval.ms"),
		AssignmentMillis:   get[int32](v, "group.share.assignment.interval.ms"),
		LockMillis:         get[int32](v, "group.share.record.lock.duration.ms"),
		DeliveryCountLimit: get[int32](v, "group.share.delivery.count.limit"),
		MaxAcquired:        get[int32](v, "group.share.partition.max.record.locks"),
		DeadLetterPrefix:   get[string](v, "errors.deadletterqueue.topic.name.prefix"),
		CreateDeadLetters:  get[bool](v, "errors.deadletterqueue.auto.create.topics.enable"),
	}
}

// ShareGroupConfig is every config of a share group, typed.
type ShareGroupConfig struct {
	SessionMillis      int32
	HeartbeatMillis    int32
	AssignmentMillis   int32
	LockMillis         int32
	DeliveryCountLimit int32
	MaxAcquired        int32
	Earliest           bool // it begins at the start of a partition
	// RecentMillis is for a group that begins with the records of this last time. 0 means that
	// it does not.
	RecentMillis     int64
	ReadCommitted    bool
	Renew            bool
	DeadLetterTopic  string // empty: none
	CopyDeadLetters  bool   // with key, value and headers
	Paused           bool
	Delays           bool // records may say when they are to be delivered
	SpareRecords     bool // from retention
	OrderByKey       bool
	Priorities       bool
	Fair             bool // keys take turns
	BackoffMillis    int64
	BackoffPolicy    string // fixed, linear or exponential
	MaxBackoffMillis int64
	BackoffJitter    float64

	DeadLettersTo string // what DeadLetterTopic names: topic, queue or router

	TTLMillis                   int64 // 0: records wait without limit
	TTLHeaders                  bool  // a record may say how long it waits
	DropExpired                 bool  // an expired record gets no dead letter
	MaxJobs                     int64 // that may wait; -1: no limit
	MaxBytes                    int64 // of their values; -1: no limit
	DropOldest                  bool  // at these limits; otherwise producers are refused
	Rate, KeyRate               Rate
	Concurrency, KeyConcurrency int32 // 0: no limit
	DedupMillis                 int64 // 0: no deduplication
	DedupByKey                  bool

	LimitAtTake      bool // a record is given up when it would be delivered once too often
	TTLFromPublished bool // the time to live counts from when a record was first published

	Paced               bool // members get no more than they can finish in time
	RejectInvalidDelays bool // a record whose delay cannot be read becomes a dead letter

	ReplaceMillis    int64 // how long the newer jobs of a key replace the waiting one; 0: they do not
	MaxRunningMillis int64 // of one delivery; 0: no limit
	PushGraceMillis  int64 // how long failures of a pushed job are taken for an outage
}

func (v values) shareGroup() ShareGroupConfig {
	return ShareGroupConfig{
		SessionMillis:      get[int32](v, "share.session.timeout.ms"),
		HeartbeatMillis:    get[int32](v, "share.heartbeat.interval.ms"),
		AssignmentMillis:   get[int32](v, "share.assignment.interval.ms"),
		LockMillis:         get[int32](v, setting.Visibility),
		DeliveryCountLimit: get[int32](v, setting.Deliveries),
		MaxAcquired:        get[int32](v, setting.MaxLocks),
		Earliest:           get[string](v, setting.Reset) == "earliest",
		RecentMillis:       recentMillis(get[string](v, setting.Reset)),
		ReadCommitted:      get[string](v, setting.Isolation) == "read_committed",
		Renew:              get[bool](v, setting.Renew),
		DeadLetterTopic:    get[string](v, setting.DeadLetters),
		CopyDeadLetters:    get[bool](v, setting.CopyDeadLetters),
		Paused:             get[bool](v, setting.Paused),
		Delays:             get[bool](v, setting.Delays),
		SpareRecords:       get[bool](v, setting.Spare),
		OrderByKey:         get[string](v, setting.Order) == "key" || get[int64](v, setting.ReplaceWaiting) > 0,
		Priorities:         get[bool](v, setting.Priorities),
		Fair:               get[bool](v, setting.Fair),
		BackoffMillis:      get[int64](v, setting.Backoff),
		BackoffPolicy:      get[string](v, setting.BackoffPolicy),
		MaxBackoffMillis:   get[int64](v, setting.MaxBackoff),
		BackoffJitter:      get[float64](v, setting.BackoffJitter),

		DeadLettersTo: get[string](v, setting.DeadLettersTo),

		TTLMillis:      get[int64](v, setting.TTL),
		TTLHeaders:     get[bool](v, setting.TTLHeaders),
		DropExpired:    get[string](v, setting.OnExpiry) == "drop",
		MaxJobs:        get[int64](v, setting.MaxJobs),
		MaxBytes:       get[int64](v, setting.MaxBytes),
		DropOldest:     get[string](v, setting.Overflow) == "drop-oldest",
		Rate:           v.rate(setting.Rate),
		KeyRate:        v.rate(setting.KeyRate),
		Concurrency:    get[int32](v, setting.Concurrency),
		KeyConcurrency: get[int32](v, setting.KeyConcurrency),
		DedupMillis:    get[int64](v, setting.DedupWindow),
		DedupByKey:     get[string](v, setting.DedupScope) == "key",

		LimitAtTake:      get[string](v, setting.LimitAt) == "take",
		TTLFromPublished: get[string](v, setting.TTLFrom) == "published",

		Paced:               get[bool](v, setting.Paced),
		RejectInvalidDelays: get[string](v, setting.InvalidDelays) == "reject",

		ReplaceMillis:    get[int64](v, setting.ReplaceWaiting),
		MaxRunningMillis: get[int64](v, setting.MaxRunningTime),
		PushGraceMillis:  get[int64](v, setting.PushGrace),
	}
}
