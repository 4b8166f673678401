package share

import (
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// awaitsRetry reports whether a delayed record waits because an attempt did not succeed. Records that were scheduled
// or redriven have no deliveries, and a snooze is marked in the cause.
func awaitsRetry(deliveries int16, c Cause) bool { return deliveries > 0 && c&(snoozed|onHold) == 0 }

// isRetrying reports whether the records of a run in memory wait for a retry.
func (r *run) isRetrying() bool { return r.held() && awaitsRetry(r.deliveries, r.cause) }

// Retrying returns how many of the delayed records wait for a retry.
func (p *Partition) Retrying() int64 { return p.retrying }

// RetryNow ends the backoff of a record, and reports whether the record was waiting for a retry. Unlike Reschedule, it
// leaves the time to live in force. Use Stored to wait for the write.
func (p *Partition) RetryNow(now time.Time, offset int64) bool {
	p.Tick(now)
	if r := p.at(offset); r == nil || !r.isRetrying() {
		return false
	}
	p.change(offset, offset, (*run).endDelay)
	return true
}

// mayHaveFailed reports whether any record of a run can have an error. A push failure that does not count is a snooze.
func (r *run) mayHaveFailed() bool {
	if g := r.page; g != nil {
		return g.retries > 0 || g.tried > 0
	}
	return r.deliveries > 0 || r.cause.IsSnoozed()
}

// latestError returns a run's last error as its worker reported it. detail is the history's version of that error
// if it has more information, such as the error's type or the body of a push response. detail is
// queuewire.Ellipsis if the history was abridged.
func (r *run) latestError() (text, detail string) {
	h, _ := r.history.Unpack() // it cannot fail, because this package packed the history
	if len(h.Attempts) == 0 || h.Attempts[len(h.Attempts)-1].Redriven {
		return r.reason, ""
	}
	last := &h.Attempts[len(h.Attempts)-1]
	text = r.reason
	detail = last.Error.String()
	// During an outage the reason is shortened sooner than the history, and only the history describes a lost worker.
	beginning, shortened := strings.CutSuffix(text, queuewire.Ellipsis)
	if at := strings.Index(detail, beginning); at >= 0 && (shortened || text == "" && last.Counted) {
		text = detail[at:]
	}
	switch {
	case detail == "" && last.Trimmed:
		detail = queuewire.Ellipsis
	case detail == text:
		detail = ""
	}
	return text, detail
}

// NewestJobs is about how many of a queue's last jobs decide whether it is failing, in all partitions together.
const NewestJobs = 200

// Newest returns the outcomes of the last records that have been delivered: how many of up to n are finished, and how
// many wait for a retry. Unlike the counters, this follows from the stored state, so it outlasts a restart.
func (p *Partition) Newest(n int64) (finished, retrying int64) {
	if p.retrying == 0 {
		return min(n, p.start), 0
	}
	// Waiting records may follow the delivered ones in any number, so the search has a limit.
	const mostRuns = 1024
	next := p.end - 1
	for runs := 0; next >= p.start && finished+retrying < n && runs < mostRuns; runs++ {
		r := p.runs.at(next)
		switch left := n - finished - retrying; {
		case r.page != nil:
			retrying += min(int64(r.page.retries), left)
		case r.status.finished():
			finished += min(r.size(), left)
		case r.isRetrying():
			retrying += min(r.size(), left)
		}
		next = r.first - 1
	}
	if next < p.start {
		finished += min(p.start, n-finished-retrying)
	}
	return finished, retrying
}
