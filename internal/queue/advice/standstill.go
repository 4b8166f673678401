package advice

import (
	"time"

	"github.com/fanfold/fanfold/internal/queue/share"
)

// Workers renew the lock of a record that hangs, as they do for one that is slow. Only the times of earlier
// records tell the two apart.

const (
	// holdAfter is how long no record must have been finished, at least, before the advice stops rising.
	holdAfter = 2 * time.Minute
	// A standstill is far longer than records take if it lasts usualTimes their average, and, while locks
	// are renewed, longestTimes the longest one.
	usualTimes, longestTimes = 10, 3
	// longestHalfLife lets the queue forget one record that took very long.
	longestHalfLife = 24 * time.Hour
	// firstRecordWithin is how long records may run in a queue that has finished none yet.
	firstRecordWithin = time.Hour
)

// standstill measures for how long consumers have had records and finished none.
type standstill struct {
	moved   time.Time     // when a record was last finished, or there was none to finish
	longest time.Duration // of the records that were finished; 0: there was none
}

// add takes a complete sample, which covers the time took.
func (d *standstill) add(s *Sample, took time.Duration) {
	d.longest = time.Duration(float64(d.longest) * halved(took, longestHalfLife))
	if s.Done > 0 || took == 0 { // the first sample has the times since the node started
		d.longest = max(d.longest, s.Work.longest())
	}
	snoozed := s.Ended > s.Done+s.Failed
	parked := s.Renewed > 0 && s.Serving.Jobs == 0 && s.Ready == 0 // Celery keeps tasks for a later time
	if s.Done > 0 || snoozed || s.Ready+s.Locked == 0 || s.Consumers == 0 || s.Paused || parked || d.moved.IsZero() {
		d.moved = s.At
	}
}

// longest returns the upper bound of the last bucket that has records, or 0.
func (w *Work) longest() time.Duration {
	for i := len(w.Records) - 1; i >= 0; i-- {
		if w.Records[i] > 0 {
			return seconds(share.WorkBounds[min(i, len(share.WorkBounds)-1)])
		}
	}
	return 0
}

// stoodStill returns for how long no record was finished, if that is far longer than records have taken, or else 0.
func (t *Tracker) stoodStill(s *Sample) time.Duration {
	patience := seconds(usualTimes * t.finished.work)
	switch {
	case s.Renewed == 0:
	case t.still.longest == 0:
		patience = max(patience, firstRecordWithin)
	default:
		patience = max(patience, longestTimes*t.still.longest)
	}
	if still := t.last.Sub(t.still.moved); still >= patience {
		return still
	}
	return 0
}

// holds reports whether the advice must not rise, because the records that run probably hang.
func (t *Tracker) holds(s *Sample) bool {
	if t.finished.work == 0 {
		return t.stoodStill(s) >= firstRecordWithin
	}
	return t.stoodStill(s) >= holdAfter
}

// noteHanging says in a.Limit if some records run for far longer than usual while others finish. Each of them
// takes a consumer away, so the advice goes on rising.
func (t *Tracker) noteHanging(a *Advice, s *Sample) {
	if a.Limit != "" || s.Serving.Jobs == 0 || t.still.longest == 0 || s.Partitions > 0 {
		return
	}
	running := seconds(s.Serving.Seconds / float64(s.Serving.Jobs))
	if running >= max(holdAfter, seconds(usualTimes*t.finished.work), longestTimes*t.still.longest) {
		a.Limit = "The records in progress have taken " + age(running) + " on average, so some may hang: give the queue a maximum running time"
	}
}
