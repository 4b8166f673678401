package queuewire

import (
	"github.com/fanfold/fanfold/internal/queue/setting"
)

// HeaderTTL says how long a job may wait: milliseconds, or a duration such as 90m, as text.
const HeaderTTL = "fanfold.ttl"

// MaxTTL is the longest time to live.
const MaxTTL = setting.MaxTTL
