package advice

import (
	"cmp"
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
	// guessGrowth is how many times the busy consumers the advice may be because of records that still run.
	// They may hang, and then no number of consumers helps.
	guessGrowth = 2
	// mostSurplus limits the error margin above the estimate. With long records the samples never become
	// many, and a number that was too high once would stay.
	mostSurplus = 0.3
)

// Tracker turns a group's samples into advice. The zero value is ready to use. It is not safe for
// concurrent use.
type Tracker struct {
	history history
	began   time.Time
	last    time.Time // of the newest complete sample
	wants   []want
	needed  int

	finished gauge
	speed            // that of finished, or slower if the running records show that
	came     float64 // the sample size, in records, of the arrival rate

	before    Sample
	behind    time.Time // when all consumers were last busy and more records waited
	timedOut  time.Time // when a lock last ran out
	still     standstill
	health    health
	now, next verdict
}

// want is one estimate of how many consumers are needed.
type want struct {
	at              time.Time
	low, best, high float64 // low and high are the error margin of best
	ready           int64   // the backlog at that time
}

// Add takes a sample and returns the advice.
func (t *Tracker) Add(s Sample) Advice {
	if s.Drain == 0 {
		s.Drain = DefaultDrain
	}
	if s.Missing != "" { // keep showing the last known counts
		before := t.before
		s.Ready, s.Locked, s.Delayed, s.Oldest, s.Partitions = before.Ready, before.Locked, before.Delayed, before.Oldest, before.Partitions
		s.Blocked, s.Renewed, s.Limited, s.prefetched = before.Blocked, before.Renewed, before.Limited, before.prefetched
		s.Retrying, s.Unconfirmed = before.Retrying, before.Unconfirmed
	}
	if t.began.IsZero() {
		t.began, t.behind = s.At, s.At
	}
	if t.last.IsZero() {
		t.needed = max(1, s.Consumers)
	}
	if s.Missing == "" && s.At.After(t.last) {
		t.learn(&s)
	}
	rate := t.rate()
	if s.Missing == "" {
		t.decide(&s, rate)
	}
	a := Advice{
		Consumers: s.Consumers + s.Standby, Needed: t.needed, Partitions: s.Partitions, Drain: s.Drain.Seconds(), Prefetched: s.prefetched, Stalls: s.Stalls,
		Arriving: rate, Waiting: s.Waiting(), InFlight: s.Locked, Delayed: s.Delayed, Blocked: s.Blocked, Limited: s.Limited, Oldest: s.Oldest.Seconds(),
		Processes: s.Processes, Hosts: s.Hosts, Retrying: s.Retrying, NeverCommitted: s.NeverCommitted, Deleted: s.Deleted,
		Unconfirmed: s.Unconfirmed, Incomplete: s.Missing != "",
	}
	if s.Consumers == 0 && s.Ready+s.Locked+s.Limited == 0 && rate == 0 && s.Missing == "" {
		a.Needed = 0 // no consumers and no work
	}
	if minute := t.history.last(slotsOfMinute); minute.seconds > 0 {
		a.Processed = minute.done / minute.seconds
	}
	if t.pace > 0 {
		p95 := t.finished.recent.quantile(0.95)
		if p95 == 0 || t.overdue() {
			p95 = max(p95, t.work)
		}
		work, atOnce, each := t.work, t.atOnce, 1/t.pace
		a.Processing, a.Processing95, a.AtOnce, a.Each = &work, &p95, &atOnce, &each
	}
	t.limit(&a, &s)
	t.limitQueue(&a, &s)
	t.limitWorkers(&a, &s)
	t.noteHanging(&a, &s)
	limitUnwanted(&a, &s)
	t.checkQueues(&s)
	a.Failing = t.health.failing
	a.Stuck = t.health.stuck
	t.judge(&a, &s)
	a.Text = sentence(&a, t.next.state, s.Assigned)
	return a
}

// learn adds a complete sample to the estimates. It moves the sample's prefetched records to its backlog.
func (t *Tracker) learn(s *Sample) {
	took := s.At.Sub(cmp.Or(t.last, s.At))
	t.leaveOutAbandoned(s)
	t.still.add(s, took)
	full := t.saturated(s)
	// A worker that gives its records back takes their time from the sum. The others have still worked.
	throughout := min(s.Serving.Jobs, t.before.Serving.Jobs) - s.Served.Jobs
	spent := max(0, s.Served.Seconds+s.Serving.Seconds-t.before.Serving.Seconds, float64(throughout)*took.Seconds())
	t.history.add(s, took, full, spent)
	t.finished.measure(&t.history, s, took)
	t.speed = t.finished.withRunning(&t.history, s)

	s.prefetched = t.finished.prefetched(s)
	s.Ready, s.Locked = s.Ready+s.prefetched, s.Locked-s.prefetched
	// prefetched is an estimate, so it proves a lack of consumers only if it is large.
	waiting := s.Ready > s.prefetched || float64(s.prefetched)*t.pace > float64(s.Busy)*soon.Seconds()
	if full > 0 || s.Behind > 0 || s.Consumers == 0 || waiting && s.Busy >= s.Consumers || t.hoarded(s) {
		t.behind = s.At
	}
	t.last, t.before = s.At, *s
}

// overdue reports whether the running records take longer than the finished ones did.
func (t *Tracker) overdue() bool { return t.work > t.finished.work }

// hoarded reports whether workers have prefetched more records than they can finish in the drain time.
func (t *Tracker) hoarded(s *Sample) bool {
	return s.prefetched > int64(s.Busy) && float64(s.prefetched)*t.pace > float64(s.Busy)*s.Drain.Seconds()
}

// saturated returns the number of a share group's consumers if they had work all the time since the
// previous sample, or else 0. They had if more records waited then than were started since. For
// consumer groups, Sample.Behind serves this purpose.
func (t *Tracker) saturated(s *Sample) int {
	consumers := min(t.before.Consumers, s.Consumers)
	ready, locked := t.before.Ready-t.before.prefetched, t.before.Locked+t.before.prefetched
	begun := s.Done + s.Failed + max(0, s.Locked-locked)
	if s.Partitions > 0 || s.Paused || t.before.Paused || ready <= begun || min(ready, s.Ready) < int64(consumers) {
		return 0
	}
	return consumers
}

// rate returns how many records come in a second.
func (t *Tracker) rate() float64 {
	if t.came == 0 && t.before.Came == 0 {
		return 0 // over a longer time, an old burst would look like a rate again
	}
	came, seconds := t.history.arrivals()
	t.came = came
	return came / max(1, seconds)
}

// decide updates the advised number of consumers. The number changes only if it is outside the
// error margin of the estimates, and has been for raiseAfter or lowerAfter.
func (t *Tracker) decide(s *Sample, rate float64) {
	if s.At.Sub(t.began) < watchFor || t.pace == 0 && (rate > 0 || s.Ready+s.Locked > 0) {
		t.needed = max(1, s.Consumers) // too little data to advise a change
		t.wants = t.wants[:0]
		return
	}
	if s.WorkersIdle {
		t.needed = min(t.needed, max(1, s.Consumers))
	}
	if s.Paused || t.holds(s) { // more consumers would not shrink this backlog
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
	pressed := s.Busy >= s.Consumers && s.Ready > s.Standing && s.Ready >= min(t.wants[0].ready, t.wants[max(0, len(t.wants)-2)].ready)
	switch {
	case count(more.low, s.Partitions) > t.needed:
		t.needed = count(more.best, s.Partitions)
	case pressed: // all are busy, and the backlog does not shrink
	case drained && s.At.Sub(t.wants[0].at) >= lowerAfter && count(fewer.high, s.Partitions) < t.needed:
		t.needed = min(t.needed, count(max((fewer.best+fewer.high)/2, t.occupied(s)), s.Partitions))
	}
}

// estimate returns how many consumers of some speed the arrivals and the backlog need.
func (t *Tracker) estimate(s *Sample, rate float64, v speed) want {
	spread, records := 1.0, t.finished.records
	if s.Partitions == 0 { // with few records, the measured variance is unreliable
		spread = (t.finished.recent.spread()*records + unsureRecords) / (records + unsureRecords)
	}
	chance := 2 * math.Sqrt(1/max(t.came, 1)+spread/max(records, 1)) // two standard deviations
	steady := rate * v.pace * headroom
	ready := float64(s.Ready + s.Blocked + s.Limited - s.Standing) // more consumers do not help a partition that stands still
	ready -= min(ready, steady, waitByChance)
	each := min(v.pace/s.Drain.Seconds(), 1/max(1, v.atOnce)) // consumers for one waiting record
	// New consumers cannot get prefetched records. They only relieve the busy ones of new records.
	prefetched := min(ready, float64(s.prefetched))
	backlog := (ready-prefetched)*each + min(prefetched*each, float64(s.Busy+1))
	if s.Partitions > 0 {
		backlog = min(backlog, float64(s.Behind)) // at most one consumer for each partition that is behind
	}
	taken := v.occupied(s) * min(1, v.work/lowerAfter.Seconds()) // long records need their consumers, even if no more come
	with := func(arrivals float64) float64 { return max(arrivals, taken) + backlog }
	w := want{s.At, with(steady * (1 - chance)), with(steady), with(steady * (1 + min(chance, mostSurplus))), s.Ready}
	if ready > 0 {
		w.low = w.best // the queue itself shows that more are needed
	}
	return w
}

// want returns how many consumers the present work needs, and can use.
func (t *Tracker) want(s *Sample, rate float64) want {
	w := t.estimate(s, rate, t.speed)
	if t.overdue() {
		sure := t.estimate(s, rate, t.finished.speed)
		most := min(float64(guessGrowth*s.Busy), float64(s.Ready+s.Locked)/t.atOnce)
		if s.Ready == 0 && t.mayBeAbandoned(s) {
			most = min(most, float64(t.needed))
		}
		w.low, w.best, w.high = max(sure.low, min(w.low, most)), max(sure.best, min(w.best, most)), max(sure.high, min(w.high, most))
	}
	if rate > 0 { // nothing shows whether these consumers could do more
		w.low, w.best, w.high = max(w.low, float64(s.AutoAck)), max(w.best, float64(s.AutoAck)), max(w.high, float64(s.AutoAck))
	}
	enough := math.Inf(1)
	if s.WorkersIdle || s.At.Sub(t.behind) >= watchFor || t.finished.parallel && s.Ready == 0 { // consumers that keep up are enough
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
