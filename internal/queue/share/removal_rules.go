package share

import (
	"time"

	"github.com/fanfold/fanfold/internal/queue/limiter"
)

// RemovalRules is the part of a Config that can remove a job while it waits. Configs with the same
// RemovalRules remove the same jobs. Nodes send it to each other as JSON.
type RemovalRules struct {
	Expiry       Expiry
	Length       Length
	Dedup        limiter.Dedup
	LimitAtTake  int // Config.DeliveryLimit, if a job that has reached it gets no further delivery
	DeadLetters  bool
	Later        bool
	StrictDelays bool
	Committed    bool
	ReplaceFor   time.Duration `json:",omitempty"`
}

// RemovalRules extracts the removal rules from c. Values that have no effect are left zero.
func (c *Config) RemovalRules() RemovalRules {
	r := RemovalRules{Dedup: c.Dedup, DeadLetters: c.DeadLetters, Later: c.Later, StrictDelays: c.StrictDelays, Committed: c.Committed}
	r.ReplaceFor = c.ReplaceFor
	if c.Expiry.On() {
		r.Expiry = c.Expiry
		r.Expiry.Drop = c.Expiry.Drop || !c.DeadLetters
	}
	if c.Length.DropOldest {
		r.Length = c.Length
	}
	if c.LimitAtTake {
		r.LimitAtTake = max(0, c.DeliveryLimit)
	}
	return r
}

// Config returns a Config with only these rules.
func (r RemovalRules) Config() Config {
	return Config{
		Expiry: r.Expiry, Length: r.Length, Dedup: r.Dedup, DeliveryLimit: r.LimitAtTake, LimitAtTake: true,
		DeadLetters: r.DeadLetters, Later: r.Later, EndDelays: !r.Later, StrictDelays: r.StrictDelays, Committed: r.Committed,
		ReplaceFor: r.ReplaceFor, Ordered: r.ReplaceFor > 0,
	}
}

// The causes of removal, as they are shown to users.
const (
	ByExpiry      = "expiry"
	ByLength      = "length limit"
	ByDuplicates  = "deduplication"
	ByReplacement = "replacement"
	ByDeliveries  = "delivery limit"
	ByRunning     = "running time"
	ByUnreadable  = "unreadable header"
)

// Most returns an upper bound for how many of the given unfinished jobs r removes that the rules before would
// keep, and the causes. It replaces a Trial if the jobs cannot be read. It ignores unreadable headers, because
// those jobs become dead letters and are not lost.
func (r RemovalRules) Most(before RemovalRules, jobs int64) (most int64, causes []string) {
	add := func(applies bool, n int64, cause string) {
		if applies && n > 0 {
			most = max(most, n)
			causes = append(causes, cause)
		}
	}
	add(r.expiresMore(before), jobs, ByExpiry)
	add(r.Dedup.FindsMore(before.Dedup), jobs, ByDuplicates)
	add(r.ReplaceFor > before.ReplaceFor, jobs, ByReplacement)
	add(isStricter(r.LimitAtTake, before.LimitAtTake) || r.LimitAtTake > 0 && before.DeadLetters && !r.DeadLetters, jobs, ByDeliveries)
	if now, was := r.Length, before.Length; now.CountsBytes() && (!was.On || now.Bytes < was.Bytes) {
		add(true, jobs, ByLength)
	} else {
		add(now.On && (!was.On || now.Records < was.Records), jobs-now.Records, ByLength)
	}
	return most, causes
}

func (r RemovalRules) expiresMore(before RemovalRules) bool {
	now, was := r.Expiry, before.Expiry
	startsEarlier := now.FromPublished && !was.FromPublished || before.Later && !r.Later
	return now.On() && (isStricter(now.TTL, was.TTL) || now.Headers && !was.Headers || now.Drop && !was.Drop || startsEarlier)
}

// isStricter reports whether the limit now is stricter than was. A limit of 0 means unlimited.
func isStricter[N ~int | ~int64](now, was N) bool { return now > 0 && (was == 0 || now < was) }
