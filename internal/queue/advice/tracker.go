package advice

import (
	"math"
	"time"
)

const (
	// DefaultDrain is the default target time to clear a backlog.
	DefaultDrain = 5 * time.Minute
	// headroom is the factor of extra capacity for random variation.
	headroom = 1.05
	// The advice rises after more consumers were needed for raiseAfter. It falls after fewer were
	// enough for lowerAfter.
	raiseAfter = 30 * time.Second
	lowerAfter = 90 * time.Second
	// soon is the time within which the consumers must be able to clear the backlog before the
	// advice may fall.
	soon = 30 * time.Second
	// watchFor is how long a group must be watched before there is advice.
	watchFor = time.Minute
	// waitByChance is the queue length that random arrivals cause when consumers run close to their
	// capacity. It is not counted as a backlog. It does not depend on the processing time.
	waitByChance = 10
	// unsureRecords is the weight, in records, of the initial guess for the variance of processing
	// times. The measured variance takes over as more records finish.
	unsureRecords = 3
)

// Tracker turns a group's samples into advice. The zero value is ready to use. It is not safe for
// concurrent use.
type Tracker struct {
	history history
	recent  recentWork
	began   time.Time
	last    time.Time
	wants   []want
	needed  int

	pace         float64 // seconds that a consumer takes for a record; 0: not known
	work         float64 // average processing time
	atOnce       float64
	came, worked float64 // the sample sizes, in records, of the arrival rate and of pace
	full         struct {
		pace, work, pause float64 // as last measured while the consumers were saturated
	}

	before    Sample
	behind    time.Time // when all consumers were last busy and more records waited
	moved     time.Time // when a record was last finished, or there was none to finish
	now, next verdict
}

// want is one estimate of how many consumers are needed.
type want struct {
	at              time.Time
	low, best, high float64 // low and high are the error margin of best
}

// Add takes a sample and returns the advice.
func (t *Tracker) Add(s Sample) Advice {
	if s.Drain == 0 {
		s.Drain = DefaultDrain
	}
	if s.Missing != "" { // keep showing the last known counts
		before := t.before
		s.Ready, s.Locked, s.Delayed, s.Oldest, s.Partitions = before.Ready, before.Locked, before.Delayed, before.Oldest, before.Partitions
		s.Blocked, s.Renewed, s.Limited = before.Blocked, before.Renewed, before.Limited
	}
	first := t.began.IsZero()
	if first {
		t.began, t.last, t.behind = s.At, s.At, s.At
		t.needed = max(1, s.Consumers)
	}
	if took := s.At.Sub(t.last); s.Missing == "" && (took > 0 || first) {
		t.last = s.At
		full := t.saturated(&s)
		if full > 0 || s.Behind > 0 || s.Consumers == 0 || s.Ready > 0 && s.Busy >= s.Consumers {
			t.behind = s.At
		}
		spent := max(0, s.Work.Seconds+s.Running-t.before.Running)
		t.before = s
		t.history.add(&s, took, full, spent)
		t.recent.add(&s.Work, took)
		t.measure()
	}
	rate := t.rate()
	if s.Missing == "" {
		t.decide(&s, rate)
	}
	a := Advice{
		Consumers: s.Consumers, Needed: t.needed, Partitions: s.Partitions, Drain: s.Drain.Seconds(),
		Arriving: rate, Waiting: s.Ready, InFlight: s.Locked, Delayed: s.Delayed, Blocked: s.Blocked, Limited: s.Limited, Oldest: s.Oldest.Seconds(),
	}
	if s.Consumers == 0 && s.Ready+s.Locked+s.Limited == 0 && rate == 0 && s.Missing == "" {
		a.Needed = 0 // no consumers and no work
	}
	if minute := t.history.last(slotsOfMinute); minute.seconds > 0 {
		a.Processed = minute.done / minute.seconds
	}
	if t.pace > 0 {
		p95 := t.recent.quantile(0.95)
		work, atOnce, each := t.work, t.atOnce, 1/t.pace
		a.Processing, a.Processing95, a.AtOnce, a.Each = &work, &p95, &atOnce, &each
	}
	t.limit(&a, &s)
	t.limitQueue(&a, &s)
	t.judge(&a, &s)
	a.Text = sentence(&a, t.next.state)
	return a
}

// saturated returns the number of a share group's consumers if they had work all the time since the
// previous sample, or else 0. They had if more records waited then than were started since. For
// consumer groups, Sample.Behind serves this purpose.
func (t *Tracker) saturated(s *Sample) int {
	consumers := min(t.before.Consumers, s.Consumers)
	begun := s.Done + s.Failed + max(0, s.Locked-t.before.Locked)
	if s.Partitions > 0 || t.before.Ready <= begun || min(t.before.Ready, s.Ready) < int64(consumers) {
		return 0
	}
	return consumers
}

// rate returns how many records come in a second.
func (t *Tracker) rate() float64 {
	came, seconds := t.history.arrivals()
	t.came = came
	return came / max(1, seconds)
}

// measure estimates pace, the seconds that one consumer needs per record. The best estimate comes
// from saturated consumers, because it includes their parallelism and their pauses between records.
// It is kept for the times when they are not saturated. By Little's law, pace is the processing
// time divided by the average number of records that a consumer holds. That average is known long
// before the first records finish.
func (t *Tracker) measure() {
	minute := t.history.last(slotsOfMinute)
	worked := t.history.sinceChange(minute, func(s *slot) (float64, float64) { return s.worked, s.work })
	if worked.worked == 0 {
		return // keep the previous estimate
	}
	t.worked = worked.worked
	t.work, t.atOnce = worked.work/worked.worked, max(1, worked.locked/max(1, worked.busy))
	t.pace = t.work / t.atOnce
	if minute.fullWork > 0 {
		full := t.history.sinceChange(minute, func(s *slot) (float64, float64) { return s.fullDone, s.fullSeconds })
		tries := max(1, full.ended/max(1, full.done))
		t.full.pace, t.full.work = t.work*tries*full.fullSeconds/full.fullWork, t.work
		t.full.pause = max(0, t.full.pace-t.pace)
		t.pace = t.full.pace
	} else if t.full.pace > 0 {
		t.pace = min(t.pace+t.full.pause, t.full.pace*max(1, t.work/t.full.work))
	}
}

// decide updates the advised number of consumers. The number changes only if it is outside the
// error margin of the estimates, and has been for raiseAfter or lowerAfter.
func (t *Tracker) decide(s *Sample, rate float64) {
	if s.At.Sub(t.began) < watchFor || t.pace == 0 && (rate > 0 || s.Ready+s.Locked > 0) {
		t.needed = max(1, s.Consumers) // too little data to advise a change
		t.wants = t.wants[:0]
		return
	}
	t.wants = append(t.wants, t.want(s, rate))
	for len(t.wants) > 1 && s.At.Sub(t.wants[1].at) >= lowerAfter {
		t.wants = t.wants[1:]
	}
	more := want{low: math.Inf(1), best: math.Inf(1)} // the lowest estimates of the last raiseAfter
	var fewer want                                    // the highest estimates of the last lowerAfter
	for _, w := range t.wants {
		if s.At.Sub(w.at) <= raiseAfter {
			more.low, more.best = min(more.low, w.low), min(more.best, w.best)
		}
		fewer.high, fewer.best = max(fewer.high, w.high), max(fewer.best, w.best)
	}
	drained := float64(s.Ready-s.Standing)*t.pace <= float64(s.Consumers)*soon.Seconds()
	switch {
	case count(more.low, s.Partitions) > t.needed:
		t.needed = count(more.best, s.Partitions)
	case drained && s.At.Sub(t.wants[0].at) >= lowerAfter && count(fewer.high, s.Partitions) < t.needed:
		t.needed = count((fewer.best+fewer.high)/2, s.Partitions)
	}
}

// want returns how many consumers the present work needs.
func (t *Tracker) want(s *Sample, rate float64) want {
	spread := 1.0
	if s.Partitions == 0 { // with few records, the measured variance is unreliable
		spread = (t.recent.spread()*t.worked + unsureRecords) / (t.worked + unsureRecords)
	}
	chance := 2 * math.Sqrt(1/max(t.came, 1)+spread/max(t.worked, 1)) // two standard deviations
	steady := rate * t.pace * headroom
	ready := float64(s.Ready + s.Blocked + s.Limited - s.Standing) // more consumers do not help a partition that stands still
	ready -= min(ready, steady, waitByChance)
	backlog := min(ready*t.pace/s.Drain.Seconds(), ready/max(1, t.atOnce))
	if s.Partitions > 0 {
		backlog = min(backlog, float64(s.Behind)) // at most one consumer for each partition that is behind
	}
	w := want{s.At, steady*max(0, 1-chance) + backlog, steady + backlog, steady*(1+chance) + backlog}
	if ready > 0 {
		w.low = w.best // the queue itself shows that more are needed
	}
	enough := math.Inf(1)
	if s.At.Sub(t.behind) >= watchFor { // consumers that keep up are enough
		enough = float64(s.Consumers)
	}
	if s.Blocked > 0 { // with order by key, more consumers than unblocked records cannot help
		enough = min(enough, float64(s.Ready+s.Locked)/max(1, t.atOnce))
	}
	enough = min(enough, t.usable(s))
	w.low, w.best, w.high = min(w.low, enough), min(w.best, enough), min(w.high, enough)
	return w
}

// count rounds an estimate up to whole consumers. In a consumer group, partitions may divide
// unevenly, so it adds consumers until the one with the most partitions keeps up.
func count(wanted float64, partitions int) int {
	n := max(1, int(math.Ceil(min(wanted, 1e6))))
	for n < partitions && wanted*float64((partitions+n-1)/n) > float64(partitions) {
		n++
	}
	return n
}
