package setting

// The configs of a queue.
const (
	Reset      = "share.auto.offset.reset"
	Visibility = "share.record.lock.duration.ms"
	Deliveries = "share.delivery.count.limit"
	MaxLocks   = "share.partition.max.record.locks"
	Isolation  = "share.isolation.level"
	Renew      = "share.renew.acknowledge.enable"

	MaxRunningTime = "fanfold.delivery.max.running.ms"
	PushGrace      = "fanfold.push.grace.ms"

	DeadLetters     = "errors.deadletterqueue.topic.name"
	CopyDeadLetters = "errors.deadletterqueue.copy.record.enable"
	DeadLettersTo   = "fanfold.dead.letters.to"

	Name   = "fanfold.queue.name"
	Paused = "fanfold.paused"
	Spare  = "fanfold.retention.spare"

	Order         = "fanfold.delivery.order"
	Priorities    = "fanfold.delivery.priorities"
	Fair          = "fanfold.delivery.fair"
	Delays        = "fanfold.delivery.delays"
	InvalidDelays = "fanfold.delivery.delays.invalid"
	Paced         = "fanfold.delivery.paced"
	LimitAt       = "fanfold.delivery.limit.at"

	ReplaceWaiting = "fanfold.replace.waiting.ms"
	KeepResults    = "fanfold.results.keep.ms"

	TTL        = "fanfold.expiry.ttl.ms"
	TTLFrom    = "fanfold.expiry.from"
	TTLHeaders = "fanfold.expiry.headers"
	OnExpiry   = "fanfold.expiry.action"
	MaxJobs    = "fanfold.length.max.jobs"
	MaxBytes   = "fanfold.length.max.bytes"
	Overflow   = "fanfold.length.overflow"

	Rate           = "fanfold.limit.rate"
	KeyRate        = "fanfold.limit.key.rate"
	Concurrency    = "fanfold.limit.concurrency"
	KeyConcurrency = "fanfold.limit.key.concurrency"
	DedupWindow    = "fanfold.dedup.window.ms"
	DedupScope     = "fanfold.dedup.scope"

	Backoff       = "fanfold.retry.backoff.ms"
	BackoffPolicy = "fanfold.retry.backoff.policy"
	MaxBackoff    = "fanfold.retry.backoff.max.ms"
	BackoffJitter = "fanfold.retry.backoff.jitter"
)

// The configs of a topic that concern its queues.
const (
	TakesDeadLetters = "errors.deadletterqueue.group.enable"
	ResultsOf        = "fanfold.results.of"
	DeleteFinished   = "fanfold.delete.finished"
)

// The values of DeadLettersTo.
const (
	ToTopic  = "topic"
	ToQueue  = "queue"
	ToRouter = "router"
)

// ResetDeleted is the value of Reset that a deleted queue leaves behind if its topic stays. It means
// "begin now", so a worker that comes later does not run finished jobs again.
const ResetDeleted = "by_duration:PT0S"
