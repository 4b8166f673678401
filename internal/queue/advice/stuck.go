package advice

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// lockLimitAfter is the least time for which a queue must deliver nothing at its lock limit to be stuck.
	lockLimitAfter = 30 * time.Second

	hangingRemedy   = "check the workers' logs. If handlers hang, restart the workers and give the queue a --max-running-time"
	lockLimitRemedy = "check whether the workers hang. If they hold jobs for later, as Celery does with countdown tasks, raise " + setting.MaxLocks
)

// stuckQueues is what a Tracker remembers to find the stuck queues of a share group.
type stuckQueues struct {
	// lockedUp has, by topic, since when the lock limit has prevented all deliveries.
	lockedUp map[string]time.Time
	found    []queuewire.Standstill // in the last complete sample
}

// findStuck returns the queues that have stopped, except the stalled ones. These become warnings, so the
// test is stricter than that for the Stuck state.
func (t *Tracker) findStuck(s *Sample) []queuewire.Standstill {
	if s.Missing != "" && s.At.Sub(t.last) < stateAfter { // one missing report does not show a recovery
		return t.stuck.found
	}
	before := t.stuck.lockedUp
	t.stuck = stuckQueues{}
	if s.Missing != "" || s.DeadLetters || s.AtSource != "" {
		return nil
	}
	t.stuck.lockedUp = map[string]time.Time{}
	for i := range s.Queues { // paused queues are not among them
		q := &s.Queues[i]
		if q.isLockedUp() {
			t.stuck.lockedUp[q.Topic] = cmp.Or(before[q.Topic], s.At)
		}
		if slices.ContainsFunc(s.Stalls, func(stall queuewire.Stall) bool { return stall.Topic == q.Topic }) {
			continue
		}
		if found := cmp.Or(t.stuckAtLockLimit(s, q), t.stuckWorkers(s, q)); found != nil {
			t.stuck.found = append(t.stuck.found, *found)
		}
	}
	return t.stuck.found
}

// isLockedUp reports whether some partitions are at their lock limit, and none of those has delivered a job. It is
// false if the queue's rate or concurrency limit would hold the jobs back anyway.
func (q *QueueReading) isLockedUp() bool {
	atLockLimit := false
	for _, f := range q.Flows {
		if f.AtLimit || f.AtLockLimit && f.Delivered > 0 {
			return false
		}
		atLockLimit = atLockLimit || f.AtLockLimit
	}
	return atLockLimit
}

// stuckAtLockLimit reports a lock limit that has prevented deliveries for much longer than a job takes, or nil.
func (t *Tracker) stuckAtLockLimit(s *Sample, q *QueueReading) *queuewire.Standstill {
	since, lockedUp := t.stuck.lockedUp[q.Topic]
	patience := cmp.Or(seconds(usualTimes*t.finished.work), q.JobTime)
	if !lockedUp || s.At.Sub(since) < max(lockLimitAfter, patience) {
		return nil
	}
	reason := fmt.Sprintf("workers hold %s, and the lock limit has blocked further deliveries for %s", units.Plural(q.Locked, "job"), age(s.At.Sub(since)))
	return &queuewire.Standstill{Topic: q.Topic, Since: since, Reason: reason, Remedy: lockLimitRemedy}
}

// stuckWorkers reports the Stuck state for one queue, or nil if long jobs or a limit can explain that state.
func (t *Tracker) stuckWorkers(s *Sample, q *QueueReading) *queuewire.Standstill {
	still := t.stoodStill(s)
	deliverable := slices.ContainsFunc(q.Flows, func(f share.Flow) bool { return f.Allowed > 0 && !f.AtLimit })
	if still < stuckFor || q.Locked == 0 && !deliverable {
		return nil
	}
	// Locks that expire show that something is wrong. While they hold, the jobs may just be long.
	if s.Locked > 0 && !t.timedOut.After(t.still.moved) && still < t.longJobTime(s) {
		return nil
	}
	reason := fmt.Sprintf("it has jobs and workers, but no job has finished for %s", age(still))
	return &queuewire.Standstill{Topic: q.Topic, Since: t.still.moved, Reason: reason, Remedy: hangingRemedy}
}

// longJobTime returns how long a healthy job may plausibly run. The settings decide until a job has finished.
func (t *Tracker) longJobTime(s *Sample) time.Duration {
	if t.still.longest > 0 {
		return longestTimes * t.still.longest
	}
	longest := firstRecordWithin
	for i := range s.Queues {
		longest = max(longest, s.Queues[i].JobTime)
	}
	return longest
}
