package advice

import (
	"cmp"
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

// In a healthy queue, a worker has to wait only after all jobs that could start have been delivered. So
// if workers waited during a period, and only a small part of the jobs that could start was delivered,
// something is wrong, whatever the cause. All inputs are recorded facts: the partitions' leaders send a
// share.Flow, and the workers' nodes send queuewire.Waits. Older nodes send neither, so their partitions
// and workers never lead to a report.

const (
	// stallAfter is how long the symptom must last before the queue is reported as stalled.
	stallAfter = 30 * time.Second
	// pollsWithin is how long a worker may pause after an empty take, and still count as idle.
	pollsWithin = 70 * time.Second
	// stallShare is the part of the allowed deliveries below which a queue has the symptom.
	stallShare = 0.1
	// mostExpected bounds the deliveries per second that are expected of a queue. Workers also wait
	// for a queue that delivers as fast as its brokers can.
	mostExpected = 100
	// longWait is a wait per delivery that the latency of a take cannot explain.
	longWait = 2 * time.Second
)

const unknownCauseRemedy = "more workers will not help. Check the brokers' logs and run: fanfold cluster status. " +
	"If they show no problem, report this as a bug, with the queue's settings"

// QueueReading has the facts about one queue of a share group.
type QueueReading struct {
	Topic string
	Flows []share.Flow              // of its partitions, since the previous reading
	Waits map[int32]queuewire.Waits // by node
	// Leaders has the counts and totals of this queue alone.
	Leaders []LeaderReading
	// Locked is how many of its jobs workers hold.
	Locked int64
	// JobTime is how long its settings expect a job to run: the visibility timeout, or a longer maximum running time.
	JobTime time.Duration
	// OthersUnread says that the group has queues without a reading, such as paused ones. Their jobs may use its limits.
	OthersUnread bool
}

// stallDetector watches one queue.
type stallDetector struct {
	read  time.Time                 // when the previous reading was taken
	waits map[int32]queuewire.Waits // the totals of that reading

	since    time.Time // when the present run of periods with the symptom began; zero: there is none
	lastSeen time.Time // when the last period with the symptom ended
	stall    *queuewire.Stall
}

// period is what happened in a queue between two readings.
type period struct {
	seconds float64
	// These cover the partitions that had ready jobs and an idle worker.
	ready, allowed, delivered int64
	cause, remedy             string

	atRest   bool    // jobs were ready, and no worker had or got one
	backlog  bool    // some partition had ready jobs
	idle     bool    // some worker had free capacity and got no jobs
	waited   float64 // the total seconds for which workers waited
	measured bool    // the reading was complete
}

// readQueues sets the stalls of a sample, and whether its workers were idle.
func (m *Meter) readQueues(r *Reading, s *Sample) {
	before := m.queues
	m.queues = make(map[string]*stallDetector, len(r.Queues))
	someIdle, someShort := false, false
	for i := range r.Queues {
		q := &r.Queues[i]
		d := cmp.Or(before[q.Topic], &stallDetector{})
		m.queues[q.Topic] = d
		var p period
		if r.Missing == "" {
			p = d.measure(q, s, r.At)
		} else { // the partitions have begun a new period, so the waits do too
			d.read, d.waits = r.At, q.Waits
		}
		d.judge(q.Topic, &p, r.At)
		if d.stall != nil {
			s.Stalls = append(s.Stalls, *d.stall)
		}
		wholeWorker := p.measured && p.waited >= 0.9*p.seconds && s.Busy < s.Consumers
		someIdle = someIdle || wholeWorker || p.hasSymptom() || d.stall != nil
		someShort = someShort || p.backlog && !p.idle && d.stall == nil
	}
	// A worker that is idle in one queue of the group does not help another one that has a backlog and no idle worker.
	s.WorkersIdle = someIdle && !someShort
}

// measure returns the period that ends with a complete reading.
func (d *stallDetector) measure(q *QueueReading, s *Sample, now time.Time) period {
	took := now.Sub(cmp.Or(d.read, now))
	d.read = now
	takes := d.newWaits(q.Waits)
	p := period{seconds: took.Seconds(), waited: takes.Seconds, measured: took > 0}
	if !p.measured {
		return p
	}
	atLimit, hasRate := false, false
	turnedAway := takes.Empty
	for _, f := range q.Flows {
		atLimit = atLimit || f.AtLimit
		hasRate = hasRate || f.HasRate
		// A take accepts jobs of any partition, but a Kafka consumer only those of its assignment.
		waited := takes.Seconds + f.FetchSeconds
		p.waited = max(p.waited, waited)
		p.backlog = p.backlog || f.Ready > 0
		turnedAway += f.FailedTakes
		if f.Ready == 0 || takes.Empty+f.FailedTakes == 0 && waited < p.seconds/2 {
			continue
		}
		p.idle = true
		p.ready += f.Ready
		p.allowed += f.Allowed
		p.delivered += f.Delivered
		if p.cause == "" {
			p.cause, p.remedy = f.Cause, f.Remedy
		}
	}
	p.atRest = p.backlog && !p.idle && s.Locked+s.Ended == 0
	// The slow takes of many busy workers add up too, but they are short, and a small part of their time.
	if turnedAway == 0 && p.waited < min(longWait.Seconds()*float64(p.delivered), float64(s.Busy)*p.seconds/4) {
		p.idle = false
	}
	switch {
	case !hasRate && !q.OthersUnread && s.Locked+s.Ended == 0:
		p.allowed = p.ready // no job has run, so no concurrency limit can be the reason
	case atLimit:
		p.allowed = 0
	case s.Limits.PerSecond > 0:
		p.allowed = min(p.allowed, int64(math.Ceil(s.Limits.PerSecond*p.seconds)))
	}
	if p.cause == "" && takes.MemorySeconds >= p.seconds/4 {
		p.cause, p.remedy = queuewire.MemoryCause, queuewire.MemoryRemedy
	}
	return p
}

// newWaits returns the waits since the previous reading. It leaves out the nodes that were not in that
// reading, or have restarted since.
func (d *stallDetector) newWaits(totals map[int32]queuewire.Waits) (sum queuewire.Waits) {
	for node, now := range totals {
		if last, known := d.waits[node]; known && now.Seconds >= last.Seconds && now.Empty >= last.Empty {
			sum.Seconds += now.Seconds - last.Seconds
			sum.MemorySeconds += now.MemorySeconds - last.MemorySeconds
			sum.Empty += now.Empty - last.Empty
		}
	}
	d.waits = totals
	return sum
}

// deliversEnough reports whether the deliveries are in proportion to what the limits allowed.
func (p *period) deliversEnough() bool {
	return float64(p.delivered) >= stallShare*min(float64(p.allowed), mostExpected*p.seconds)
}

func (p *period) hasSymptom() bool { return p.idle && !p.deliversEnough() }

// judge starts, updates or ends the stall, after a period that has ended now.
func (d *stallDetector) judge(topic string, p *period, now time.Time) {
	if p.atRest && now.Sub(d.lastSeen) <= pollsWithin { // nobody has asked, so this period shows no recovery
		return
	}
	if !p.hasSymptom() {
		d.since = time.Time{}
		if p.measured || now.Sub(d.lastSeen) >= stallAfter { // one missing report does not show a recovery
			d.stall = nil
		}
		return
	}
	first := d.since.IsZero()
	d.lastSeen = now
	switch {
	case first && d.stall != nil: // a report was missing
		d.since = d.stall.Since
	case first: // this period does not count, because the idle worker may have arrived at its end
		d.since = now
		return
	case now.Sub(d.since) < stallAfter:
		return
	}
	d.stall = &queuewire.Stall{Topic: topic, Since: d.since, Reason: p.describe(), Remedy: unknownCauseRemedy}
	if p.cause != "" {
		d.stall.Cause, d.stall.Remedy = p.cause, p.remedy
	}
}

func (p *period) describe() string {
	delivers := "none"
	if p.delivered > 0 {
		delivers = "only " + strings.Replace(often(float64(p.delivered)/p.seconds), "record", "job", 1)
	}
	return fmt.Sprintf("it has %s and idle workers, but delivers %s", units.Plural(p.ready, "ready job"), delivers)
}
