package client

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
)

// snoozing is an error that snoozes the message.
type snoozing struct{ delay time.Duration }

func (s snoozing) Error() string { return "snoozed for " + s.delay.String() }

// Snooze returns an error with which a handler postpones its message by d, up to 365 days. Unlike [RetryAfter], this is
// not a failure and does not count as an attempt. See [Message.Snooze].
func Snooze(d time.Duration) error { return snoozing{d} }

// Snooze postpones the message by d, up to 365 days. This does not count as an attempt, so a message can be snoozed any
// number of times. With order by key, later messages with its key wait for it. In [Client.SubscribeInOrder], its whole
// partition waits, unless the partition is reassigned.
//
// Apache Kafka cannot snooze, so the client sends a [Message.Nack] instead, which counts as an attempt. It logs a
// warning, and [Message.Wait] returns [errors.ErrUnsupported].
func (m *Message) Snooze(d time.Duration) { m.decide(snoozeFor(d)) }

func snoozeFor(d time.Duration) verdict {
	return verdict{kind: snooze, delay: max(d, time.Millisecond)}
}

const noSnooze = "the brokers cannot snooze, so the delivery counts as failed"

var errNoSnooze = fmt.Errorf("%s: %w", noSnooze, errors.ErrUnsupported)

// releaseInstead sends a release in place of a snooze that Apache Kafka has refused. It returns false for other
// refusals. The caller holds mu.
func (p *partition) releaseInstead(a answer, err error) bool {
	if a.kind != snooze || !errors.Is(err, kerr.InvalidRequest) {
		return false
	}
	p.member.log.Warn(noSnooze+" (Fanfold 0.5 or later is required)", "queue", p.member.queue, "group", p.member.group,
		"partition", p.number, "offset", a.first, "count", a.hi-a.lo)
	a.kind, a.reason = release, noSnooze
	for i := a.lo; i < a.hi; i++ {
		a.from.states[i].unsnoozed = true
	}
	p.mu.apart = append(p.mu.apart, []answer{a})
	return true
}

// storedError is what Wait returns for a message whose verdict is stored. The caller holds the partition's mutex.
func (m *incoming) storedError() error {
	if m.unsnoozed {
		return errNoSnooze
	}
	return nil
}
