// Package ticks computes the times of a cron expression or an interval. It has no clock and no goroutine.
package ticks

import "time"

// Series is the times at which a schedule is due.
type Series interface {
	// Next returns the first tick after a time, or zero if there is none.
	Next(after time.Time) time.Time
}

// Interval has a tick at each multiple of Every after Start. Both are whole seconds.
type Interval struct {
	Start time.Time
	Every time.Duration
}

// Next implements Series.
func (i Interval) Next(after time.Time) time.Time {
	return time.Unix(i.Start.Unix()+(i.countUntil(after)+1)*int64(i.Every/time.Second), 0).UTC()
}

func (i Interval) countUntil(t time.Time) int64 {
	return max(0, t.Unix()-i.Start.Unix()) / int64(i.Every/time.Second)
}

// maxCounted bounds the work for a cron expression after a clock has jumped by years.
const maxCounted = 100_000

// Count returns the number of ticks in (after, until]. For a cron expression it stops at 100,000.
func Count(s Series, after, until time.Time) (n int64) {
	if i, ok := s.(Interval); ok {
		return max(0, i.countUntil(until)-i.countUntil(after))
	}
	for t := s.Next(after); !t.IsZero() && !t.After(until) && n < maxCounted; t = s.Next(t) {
		n++
	}
	return n
}

// Last returns the last n ticks in (after, until], in ascending order. It looks back in growing steps, so a long
// outage costs little.
func Last(s Series, after, until time.Time, n int) []time.Time {
	for millis := int64(1000); ; millis *= 2 {
		from := max(after.UnixMilli(), until.UnixMilli()-millis)
		var found []time.Time
		for t := s.Next(time.UnixMilli(from)); !t.IsZero() && !t.After(until); t = s.Next(t) {
			found = append(found, t)
		}
		if len(found) >= n || from == after.UnixMilli() {
			return found[max(0, len(found)-n):]
		}
	}
}
