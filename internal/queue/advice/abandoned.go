package advice

import (
	"math"
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// A worker over SQS or HTTP usually fails a job by leaving it alone. Its take then looks busy until the lock runs out.

const (
	// abandonedAfter is how many usual processing times old such takes are, on average.
	abandonedAfter = 10
	// timeOutsCount is for how long a lock that has run out shows that workers abandon jobs.
	timeOutsCount = 10 * time.Minute
)

// mayBeAbandoned reports whether takes are unusually old and not renewed, while most records that come are finished.
func (t *Tracker) mayBeAbandoned(s *Sample) bool {
	minute := t.history.last(slotsOfMinute)
	old := s.Serving.Seconds > abandonedAfter*t.finished.work*float64(s.Serving.Jobs)
	return old && s.Takes == s.Busy && s.Renewed == 0 && 2*minute.done > minute.came
}

// leaveOutAbandoned keeps only as many takes as the finished records explain, once locks do run out.
func (t *Tracker) leaveOutAbandoned(s *Sample) {
	if s.TimedOut > 0 {
		t.timedOut = s.At
	}
	if s.At.Sub(t.timedOut) > timeOutsCount || !t.mayBeAbandoned(s) {
		return
	}
	minute := t.history.last(slotsOfMinute)
	working := min(s.Takes, int(math.Round(minute.service/max(1, minute.seconds))))
	s.Consumers, s.Busy = max(1, s.Consumers-s.Takes+working), working
	s.Serving = share.Serving{Jobs: int64(working)}
}
