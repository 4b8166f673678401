package advice

import (
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

const (
	// lockLimitAfter is the least time for which a queue must deliver nothing at its lock limit to be stuck.
	lockLimitAfter = 30 * time.Second

	hangingRemedy   = "check the workers' logs. If handlers hang, restart the workers and give the queue a --max-running-time"
	lockLimitRemedy = "check whether the workers hang. If they hold jobs for later, as Celery does with countdown tasks, raise " + setting.MaxLocks
)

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
func (t *Tracker) stuckAtLockLimit(s *Sample, q *QueueReading, w *queueWatch) *queuewire.Trouble {
	since := w.lockedUp
	if since.IsZero() || s.At.Sub(since) < max(lockLimitAfter, seconds(usualTimes*t.finished.work), q.JobTime) {
		return nil
	}
	reason := fmt.Sprintf("workers hold %s, and the lock limit has blocked further deliveries for %s", units.Plural(q.Locked, "job"), age(s.At.Sub(since)))
	return &queuewire.Trouble{Topic: q.Topic, Since: since, Reason: reason, Remedy: lockLimitRemedy}
}

// stuckWorkers reports the Stuck state for one queue, or nil if long jobs or a limit can explain that state.
func (t *Tracker) stuckWorkers(s *Sample, q *QueueReading, w *queueWatch) *queuewire.Trouble {
	still := s.At.Sub(w.still.moved)
	deliverable := slices.ContainsFunc(q.Flows, func(f share.Flow) bool { return f.Allowed > 0 && !f.AtLimit })
	switch {
	case still < stuckFor:
		return nil
	case q.Locked == 0 && (!deliverable || t.stoodStill(s) == 0 || s.Locked > 0):
		return nil // a limit holds its jobs back, or the workers are occupied otherwise
	case q.Locked > 0 && still < max(q.JobTime, w.longJobTime()):
		return nil
	}
	reason := fmt.Sprintf("it has jobs and workers, but no job has finished for %s", age(still))
	return &queuewire.Trouble{Topic: q.Topic, Since: w.still.moved, Reason: reason, Remedy: hangingRemedy}
}

// longJobTime returns how long a healthy job may plausibly run, judging by the queue's earlier jobs.
func (w *queueWatch) longJobTime() time.Duration {
	// Locks that expire show that something is wrong. While they hold, the first jobs may just be long.
	if w.still.longest == 0 && !w.timedOut.After(w.still.moved) {
		return firstRecordWithin
	}
	return longestTimes * w.still.longest
}
