package advice

import (
	"cmp"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// health is what a Tracker remembers to find the failing and the stuck queues of a share group.
type health struct {
	queues map[string]*queueWatch // by topic
	// failing and stuck are the verdicts of the last complete sample.
	failing, stuck []queuewire.Trouble
}

// queueWatch follows one queue over all of its partitions, so that the other queues of its group cannot hide its trouble.
type queueWatch struct {
	meter    Meter
	read     time.Time // when the previous reading was taken
	failures failures
	still    standstill
	timedOut time.Time // when a lock last expired
	lockedUp time.Time // since when the lock limit has prevented all deliveries; zero: it does not
}

// checkQueues updates the verdicts about the group's queues.
func (t *Tracker) checkQueues(s *Sample) {
	h := &t.health
	if s.Missing != "" && s.At.Sub(t.last) < stateAfter { // one missing report does not show a recovery
		return
	}
	h.failing, h.stuck = nil, nil
	if s.Missing != "" || s.DeadLetters || s.AtSource != "" {
		return
	}
	before := h.queues
	h.queues = make(map[string]*queueWatch, len(s.Queues))
	if len(s.Queues) == 0 || s.Queues[0].OthersUnread { // a paused queue has no reading, but its failed jobs remain
		for topic, w := range before {
			h.queues[topic] = &queueWatch{meter: w.meter, failures: w.failures}
		}
	}
	for i := range s.Queues {
		q := &s.Queues[i]
		w := before[q.Topic]
		if w == nil {
			w = &queueWatch{}
		}
		h.queues[q.Topic] = w
		own := w.add(s, q, t.still.moved)
		if found := w.failures.verdict(q.Topic, &own); found != nil {
			h.failing = append(h.failing, *found)
		}
		stalled := slices.ContainsFunc(s.Stalls, func(stall queuewire.Stall) bool { return stall.Topic == q.Topic })
		if stalled || w.failures.persist(s.At) { // either explains why no job finishes
			continue
		}
		if found := cmp.Or(t.stuckAtLockLimit(s, q, w), t.stuckWorkers(s, q, w)); found != nil {
			h.stuck = append(h.stuck, *found)
		}
	}
}

// add takes a complete reading, and returns the queue's part of the group's sample. groupMoved is when the group last
// made progress.
func (w *queueWatch) add(group *Sample, q *QueueReading, groupMoved time.Time) Sample {
	own := Sample{At: group.At, Consumers: group.Consumers}
	// The meter skips the totals of a new or restarted leader, but a whole backlog may have failed there already.
	var earlier attempts
	for i := range q.Leaders {
		l := &q.Leaders[i]
		if last, known := w.meter.leaders[l.Node]; !known || l.restartedSince(&last) {
			earlier.ended += l.Ended
			earlier.failed += l.Failed
		}
	}
	if w.meter.leaders == nil && w.failures.recall(q.Leaders) {
		earlier = attempts{} // they are among those
	}
	w.meter.readLeaders(&Reading{At: own.At, Leaders: q.Leaders}, &own)
	w.failures.add(&own, earlier)

	w.still.add(&own, own.At.Sub(cmp.Or(w.read, own.At)))
	w.read = own.At
	if q.Locked == 0 && groupMoved.After(w.still.moved) { // the workers are busy with the group's other queues
		w.still.moved = groupMoved
	}
	if own.TimedOut > 0 {
		w.timedOut = own.At
	}
	if q.isLockedUp() {
		w.lockedUp = cmp.Or(w.lockedUp, own.At)
	} else {
		w.lockedUp = time.Time{}
	}
	return own
}
