package client

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A broker stops a message that was cancelled or has run for too long, by refusing to extend its lock. It keeps the
// message's key for this worker until the worker answers or the lock ends. So a stopped message is not lost: its
// verdict is still sent.

// These errors appear, together with [ErrLost], in the [context.Cause] of a handler whose message is stopped, and in
// the errors of [Message.Extend] and [Message.Wait]. Return from the handler promptly: until then, or until its lock
// expires, the message blocks its key and counts towards the queue's concurrency limit.
var (
	// ErrRanTooLong means that the attempt failed because it exceeded [QueueOptions.MaxRunningTime].
	ErrRanTooLong = errors.New(queuewire.RanTooLong)
	// ErrCancelled means that the job was cancelled, as by [Jobs.CancelRunning]. It is finished and will not be
	// redelivered.
	ErrCancelled = errors.New(queuewire.WasCancelled)
)

// stops maps incoming.stop to its error.
var stops = [...]error{nil, ErrRanTooLong, ErrCancelled}

// stopCauses has the cause that a broker reports for each of stops.
var stopCauses = [len(stops)]queuewire.Cause{"", queuewire.Overran, queuewire.JobCancelled}

// stopOf returns the index in stops for a broker's refusal.
func stopOf(err error) uint32 {
	return uint32(max(0, slices.Index(stopCauses[:], queuewire.CauseOf(err))))
}

// stopped returns why a broker has stopped the message, or nil.
func (m *incoming) stopped() error { return stops[m.stop.Load()] }

// lostError returns the error for an acknowledgement or extension that came too late.
func (m *incoming) lostError() error {
	if cause := m.stopped(); cause != nil {
		return fmt.Errorf("%w: %w", ErrLost, cause)
	}
	return ErrLost
}

// stop marks a message as stopped after the broker has refused its renewal, and cancels its handler. The caller holds
// mu.
func (p *partition) stop(a *answer, stop uint32) {
	d, m := a.from, &a.from.states[a.lo]
	if m.stop.CompareAndSwap(0, stop) {
		if a.until.After(d.kept(m)) && m.state.Load() != given {
			d.keep(m, a.until)
		}
		m.interrupt(m.lostError())
		p.member.log.Warn("the broker stopped a running job", "queue", p.member.queue, "group", p.member.group,
			"partition", p.number, "offset", m.at, "cause", stops[stop])
	}
	if a.extension != nil {
		a.extension.done <- m.lostError()
	}
}

// askAgainAfter is how long a member waits before it reports again that a message has run for too long.
const askAgainAfter = time.Second

// askCancelledEvery is how often a member asks whether a message is cancelled that needs no renewals, because
// its handler has extended it.
const askCancelledEvery = 10 * time.Second

// watchRunning records when messages start, and reports those that exceed the maximum running time to the broker.
// Handlers do not record the time themselves, because most return before the next call. It returns the messages that
// were stopped before they started.
func (p *partition) watchRunning(now time.Time) (unstarted []*incoming) {
	p.mu.Lock()
	s, asks := p.mu.session, len(p.mu.extends)
	limit := time.Duration(0)
	if s != nil && now.Sub(p.mu.reported) >= askAgainAfter {
		limit = time.Duration(s.maxRunning.Load())
	}
	asksExtended := s != nil && now.Sub(p.mu.reported) >= askCancelledEvery
	for _, d := range slices.Clone(p.mu.open) {
		for i := d.next; i < len(d.states); i++ {
			m := &d.states[i]
			state := m.state.Load()
			switch {
			case state == held && m.stopped() != nil:
				unstarted = append(unstarted, m)
			case state != working && state != given:
			case m.stopped() != nil:
				d.abandonLate(m, now)
			case m.began == 0:
				if state == given || m.inHandler() {
					m.began = max(now.Sub(d.came), 1)
					if d.isolationWait > 0 { // until it hears of the start, the broker reports that the suspect waits
						p.renewUnchanged(m)
					}
				}
			case limit > 0 && d.ran(m, now) >= limit, asksExtended && state == working && d.kept(m).After(now.Add(2*askCancelledEvery)):
				p.renewUnchanged(m) // the limit may have been raised
				p.mu.reported = now
			}
		}
	}
	asks = len(p.mu.extends) - asks
	p.mu.Unlock()
	if asks > 0 {
		s.hurry()
	}
	return unstarted
}

// renewUnchanged queues a renewal after which the lock of a message has the same end. The caller holds mu.
func (p *partition) renewUnchanged(m *incoming) {
	p.mu.extends = append(p.mu.extends, unchangedRenewal(m))
}

// unchangedRenewal returns a renewal after which the lock of a message has the same end.
func unchangedRenewal(m *incoming) *extension {
	return &extension{message: m, keepsEnd: true, done: make(chan error, 1)}
}

// ran returns for how long a message has been worked on, or 0. The caller holds the partition's mutex.
func (d *delivery) ran(m *incoming, now time.Time) time.Duration {
	if m.began == 0 {
		return 0
	}
	return max(now.Sub(d.came)-m.began, time.Millisecond)
}

// abandonLate gives up a stopped message shortly before its lock ends. A later verdict could count for its next
// delivery. The caller holds the partition's mutex.
func (d *delivery) abandonLate(m *incoming, now time.Time) {
	if now.Before(d.kept(m).Add(-2*watchEvery)) || !m.state.CompareAndSwap(working, lost) {
		return
	}
	if member := d.part.member; m.abandon() {
		member.log.Error("a handler ignores the cancellation of its context; until it returns, the worker has one handler fewer",
			"queue", member.queue, "group", member.group, "partition", d.part.number, "offset", m.at, "cause", m.stopped())
	} else {
		member.finished(1)
	}
	d.part.finish(m, lost, m.stopped())
	d.part.close(d, 1)
}
