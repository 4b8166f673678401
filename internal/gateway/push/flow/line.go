package flow

import "time"

const (
	// The bounds of the delays that the endpoint has not asked for.
	leastDelay = 50 * time.Millisecond
	mostDelay  = 5 * time.Minute
	// wasteShare: jobs that keep failing get one part in so many of the queue's concurrency and rate.
	wasteShare = 25
	// skipCost keeps the skipping of jobs to about 1,000 a second, and to skipBytes for each of these.
	skipCost  = time.Millisecond
	skipBytes = 10_000
)

// line spreads the times at which jobs come back, so that many of them cost no more in a second than a few do.
type line struct {
	began, end time.Time
	counted    time.Time // see lines.count
}

// lines counts the lines that are in use, because together they must cost no more than one.
type lines struct {
	period      time.Time // its start
	now, before int
}

// count notes the use of a line, and returns how many were used lately.
func (n *lines) count(now time.Time, l *line) int {
	if now.Sub(n.period) > time.Second {
		*n = lines{period: now, before: n.now}
	}
	if !l.counted.Equal(n.period) {
		l.counted = n.period
		n.now++
	}
	return max(n.now, n.before)
}

// join returns the delay of a job, which is at least least. A short trouble gives only short delays.
func (l *line) join(now time.Time, least, cost time.Duration) time.Duration {
	if now.Sub(l.end) > 2*pauses.Max {
		l.began = now
	}
	longest := min(max(now.Sub(l.began), pauses.Max), mostDelay)
	delay := min(max(l.end.Sub(now), 0)+cost, longest)
	l.end = now.Add(delay)
	return max(delay, least)
}

// costOfSkip is for a job that goes back without a request.
func costOfSkip(j Job) time.Duration { return skipCost * time.Duration(1+j.Bytes/skipBytes) }

// costOfFailure is for a request that has taken so long.
func (c *Config) costOfFailure(took time.Duration) time.Duration {
	return min(wasteShare*max(took/time.Duration(c.Most), c.Spacing), mostDelay)
}
