package queuewire

import "time"

// HeaderTTL says how long a job may wait: milliseconds, or a duration such as 90m, as text.
const HeaderTTL = "fanfold.ttl"

// MaxTTL is the longest time to live.
const MaxTTL = 3653 * 24 * time.Hour

// The configs of a group that remove jobs.
const (
	ConfigTTL        = "fanfold.expiry.ttl.ms"
	ConfigTTLHeaders = "fanfold.expiry.headers"
	ConfigOnExpiry   = "fanfold.expiry.action"
	ConfigMaxJobs    = "fanfold.length.max.jobs"
	ConfigMaxBytes   = "fanfold.length.max.bytes"
	ConfigOverflow   = "fanfold.length.overflow"
)
