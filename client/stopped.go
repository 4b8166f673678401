package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// A broker stops a message that was cancelled or has run for too long, by refusing to extend its lock. It keeps the
// message's key for this worker until the worker answers or the lock ends. So a stopped message is not lost: its
// verdict is still sent.

// These are in the [context.Cause] of a handler whose message is stopped, and in the errors of [Message.Extend] and
// [Message.Wait], together with [ErrLost]. Return from the handler soon: until then, or until its lock ends, the message keeps its
// key and its place in the queue's concurrency.
var (
	// ErrRanTooLong says that the delivery has failed, because it has taken longer than [QueueOptions.MaxRunningTime].
	ErrRanTooLong = errors.New(queuewire.RanTooLong)
	// ErrCancelled says that somebody has called [Jobs.CancelRunning]. The message is finished, and does not come again.
	ErrCancelled = errors.New(queuewire.WasCancelled)
)

// stops has the causes by incoming.stop.
var stops = [...]error{nil, ErrRanTooLong, ErrCancelled}

// stopOf returns the index in stops for a broker's refusal.
func stopOf(err error) uint32 {
	if !errors.Is(err, kerr.InvalidRecordState) {
		return 0
	}
	for i := uint32(1); int(i) < len(stops); i++ {
		if strings.Contains(err.Error(), stops[i].Error()) {
			return i
		}
	}
	return 0
}

// stopped returns why a broker has stopped the message, or nil.
func (m *incoming) stopped() error { return stops[m.stop.Load()] }

// lostError is the error for what is said about a message too late.
func (m *incoming) lostError() error {
	if cause := m.stopped(); cause != nil {
		return fmt.Errorf("%w: %w", ErrLost, cause)
	}
	return ErrLost
}

// stop takes the refusal of a renewal of one message. The caller holds mu.
func (p *partition) stop(a *answer, stop uint32) {
	d, m := a.from, &a.from.states[a.lo]
	if m.stop.CompareAndSwap(0, stop) {
		if a.until.After(d.kept(m)) && m.state.Load() != given {
			d.keep(m, a.until)
		}
		m.interrupt(m.lostError())
		p.member.log.Warn("a message is stopped", "queue", p.member.queue, "group", p.member.group,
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

// watchRunning notes which messages have been started, and has the broker told of those whose time is over. Handlers
// do not read the clock for that, because most of them return before the next call. It returns the stopped
// messages with which nobody has begun.
func (p *partition) watchRunning(now time.Time) (unbegun []*incoming) {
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
				unbegun = append(unbegun, m)
			case state != working && state != given:
			case m.stopped() != nil:
				d.abandonLate(m, now)
			case m.began == 0:
				if state == given || m.inHandler() {
					m.began = max(now.Sub(d.came), 1)
					if d.isolationWait > 0 { // until it hears of the start, the broker reports that the suspect waits
						p.renewUnchanged(m, now)
					}
				}
			case limit > 0 && d.ran(m, now) >= limit, asksExtended && state == working && d.kept(m).After(now.Add(2*askCancelledEvery)):
				p.renewUnchanged(m, now) // the limit may have been raised
				p.mu.reported = now
			}
		}
	}
	asks = len(p.mu.extends) - asks
	p.mu.Unlock()
	if asks > 0 {
		s.hurry()
	}
	return unbegun
}

// renewUnchanged queues a renewal after which the lock of a message has the same end. The caller holds mu.
func (p *partition) renewUnchanged(m *incoming, now time.Time) {
	lock := max(m.source.(*delivery).lockEnd(m).Sub(now), time.Millisecond)
	p.mu.extends = append(p.mu.extends, &extension{message: m, lock: lock, done: make(chan error, 1)})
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
		member.log.Error("a handler ignores the end of its context; until it returns, the worker has one handler fewer",
			"queue", member.queue, "group", member.group, "partition", d.part.number, "offset", m.at, "cause", m.stopped())
	} else {
		member.finished(1)
	}
	d.part.finish(m, lost, m.stopped())
	d.part.close(d, 1)
}
