package advice

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

// attempts counts the attempts that ended in the period up to a time.
type attempts struct {
	at            time.Time
	ended, failed int64
}

// failures decides whether a queue is failing. It looks at the last minutes, which show jobs that fail again and again,
// and at the last jobs, because nothing happens in a queue whose jobs all wait in a long backoff.
type failures struct {
	periods []attempts // of the last failureMinutes
	// Of the last jobs, succeeded have not failed, and retrying still wait for a retry.
	succeeded, retrying float64
	since               time.Time // zero: the queue is not failing
}

// tooMany reports whether failures are too many to be normal.
func tooMany(failed, all float64) bool { return failed >= manyFailures && failed >= failureShare*all }

// recall takes the outcomes of the last jobs from the leaders' stored state, and reports whether they have told any.
// It is for the first reading of a queue, as after a restart.
func (f *failures) recall(leaders []LeaderReading) bool {
	for i := range leaders {
		f.succeeded += float64(leaders[i].NewestFinished)
		f.retrying += float64(leaders[i].NewestRetrying)
	}
	return f.succeeded+f.retrying > 0
}

// add takes a queue's sample, and further attempts whose time is unknown.
func (f *failures) add(s *Sample, earlier attempts) {
	f.periods = slices.DeleteFunc(f.periods, func(p attempts) bool { return s.At.Sub(p.at) >= failureMinutes*time.Minute })
	if s.Ended > 0 {
		f.periods = append(f.periods, attempts{s.At, s.Ended, s.Failed})
	}

	failed := float64(s.Failed + earlier.failed)
	succeeded := max(0, float64(s.Ended+earlier.ended)-failed)
	// A few jobs that fail many times must not displace the successes, so failures count only up to the retrying jobs.
	f.retrying = min(f.retrying, float64(s.Retrying))
	failed = min(failed, float64(s.Retrying)-f.retrying)
	if f.succeeded+succeeded == 0 { // nothing has ever succeeded, or older nodes do not tell
		f.retrying = min(float64(s.Retrying), share.NewestJobs)
		return
	}
	if succeeded+failed == 0 {
		return
	}
	kept := min(1, max(0, share.NewestJobs-succeeded-failed)/max(1, f.succeeded+f.retrying))
	f.succeeded = f.succeeded*kept + succeeded
	f.retrying = f.retrying*kept + failed
}

// recent returns the attempts of the last failureMinutes, and how many of those minutes had a failure.
func (f *failures) recent(now time.Time) (sum attempts, minutes int) {
	var withFailure uint
	for _, p := range f.periods {
		sum.ended += p.ended
		sum.failed += p.failed
		if p.failed > 0 {
			withFailure |= 1 << max(0, now.Sub(p.at)/time.Minute)
		}
	}
	return sum, bits.OnesCount(withFailure)
}

// persist applies the test for a group's Poison state to one queue.
func (f *failures) persist(now time.Time) bool {
	sum, minutes := f.recent(now)
	return tooMany(float64(sum.failed), float64(sum.ended)) && minutes > failureMinutes/2
}

// verdict returns why the queue is failing, or nil.
func (f *failures) verdict(topic string, s *Sample) *queuewire.Trouble {
	sum, _ := f.recent(s.At)
	heldUp := f.retrying
	halted := s.Ready+s.Locked == 0 || !f.since.IsZero() // a running retry is no recovery

	if f.retrying > 0 && halted && sum.failed == sum.ended { // a few failed jobs can block a whole ordered queue
		heldUp += float64(s.Blocked)
	}
	var reason string
	switch {
	case f.persist(s.At):
		reason = fmt.Sprintf("%s of the last %s deliveries failed", units.FormatCount(sum.failed), units.FormatCount(sum.ended))
	case tooMany(heldUp, heldUp+f.succeeded):
		reason = waits(s.Retrying) + " for a retry"
	default:
		f.since = time.Time{}
		return nil
	}
	f.since = cmp.Or(f.since, s.At)
	return &queuewire.Trouble{Topic: topic, Since: f.since, Reason: reason, Remedy: "check the workers' logs for errors"}
}

func describeFailing(f *queuewire.Trouble) string {
	return fmt.Sprintf("queue %s is failing: %s", f.Topic, f.Reason)
}
