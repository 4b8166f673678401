package amqp

import (
	"cmp"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// Clients mean two things by basic.qos without global. Most set the limit of their next consumer, as RabbitMQ
// takes it. Celery changes that of its running consumers. Only a basic.consume that follows tells them apart.

const (
	// raiseAfter is how long running consumers wait for a higher limit, because deliveries cannot be taken back.
	raiseAfter = 500 * time.Millisecond
	// consumeFollowsWithin is for how long a basic.consume gives running consumers their previous limit back.
	consumeFollowsWithin = 10 * time.Second
)

// prefetchChange is a channel's last basic.qos without global, until a basic.consume follows it.
type prefetchChange struct {
	at    time.Time   // zero: there is none
	raise *time.Timer // nil: the running consumers have the new limit
}

func (p *prefetchChange) stopTimer() {
	if p.raise != nil {
		p.raise.Stop()
		p.raise = nil
	}
}

// lowerLimit returns the lower of two limits, of which 0 is none.
func lowerLimit(a, b int) int { return min(cmp.Or(a, b), cmp.Or(b, a)) }

func (ch *channel) qos(a *frame.Args) error {
	size, count, global := a.Uint32(), int(a.Uint16()), a.Bits()[0]
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if size != 0 {
		return errorf(NotImplemented, "prefetch_size!=0 (%d)", size)
	}
	ch.syncConsumers()
	w := ch.c.begin(ch.id, frame.BasicQosOk)
	if global {
		ch.shared.prefetchAll = count
	} else {
		ch.setPrefetch(count)
	}
	ch.c.send(w)
	ch.prefetchChanged()
	return nil
}

// setPrefetch sets the limit for each consumer. A channel that does so again and again does not wait for
// raiseAfter, because Celery does it for each task with an ETA. The caller holds conn.mu.
func (ch *channel) setPrefetch(count int) {
	s := &ch.shared
	again := !s.change.at.IsZero()
	s.change.stopTimer()
	s.change.at = time.Now()
	s.prefetch, s.prefetchAll = count, 0 // as RabbitMQ does
	for _, k := range s.consumers {
		k.previousPrefetch, k.prefetch = k.prefetch, lowerLimit(k.prefetch, count)
		if again {
			k.prefetch = count
		}
	}
	if !again && len(s.consumers) > 0 {
		s.change.raise = time.AfterFunc(raiseAfter, ch.raisePrefetch)
	}
}

// raisePrefetch gives the running consumers the limit for which they wait. Any goroutine may call it.
func (ch *channel) raisePrefetch() {
	s := &ch.shared
	ch.c.mu.Lock()
	waiting := s.change.raise != nil
	if waiting {
		for _, k := range s.consumers {
			k.prefetch = s.prefetch
		}
	}
	s.change.stopTimer()
	ch.c.mu.Unlock()
	if waiting {
		ch.prefetchChanged()
	}
}

// pauseRaise stops the timer while the channel declares, binds or consumes: in a cluster, setting up the next
// consumer's queue can take longer than raiseAfter. If it returns true, call resumeRaise afterwards.
func (ch *channel) pauseRaise() bool {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	change := &ch.shared.change
	return change.raise != nil && time.Since(change.at) < consumeFollowsWithin && change.raise.Stop()
}

func (ch *channel) resumeRaise() {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	if timer := ch.shared.change.raise; timer != nil {
		timer.Reset(raiseAfter)
	}
}

// raiseBeforeCounting makes the count of a queue that the channel consumes show the effect of basic.qos.
func (ch *channel) raiseBeforeCounting(queue string) {
	if slices.ContainsFunc(ch.consumers(), func(k *consumer) bool { return k.queue.Name == queue }) {
		ch.raisePrefetch()
	}
}

// takePrefetch returns the limit of a new consumer. If that was just set, it was not meant for the others.
func (ch *channel) takePrefetch() int {
	s := &ch.shared
	ch.c.mu.Lock()
	follows := time.Since(s.change.at) < consumeFollowsWithin
	if follows {
		for _, k := range s.consumers {
			k.prefetch = k.previousPrefetch
		}
	}
	s.change.stopTimer()
	s.change = prefetchChange{}
	ch.c.mu.Unlock()
	if follows {
		ch.prefetchChanged()
	}
	return s.prefetch // only the reader changes it
}

func (ch *channel) prefetchChanged() {
	for _, k := range ch.consumers() {
		if f, ok := k.source.(*feed); ok {
			f.notePrefetch(k.worker)
		}
		k.source.wake()
	}
}

// limit returns the lower of the consumer's prefetch and its channel's, or 0.
func (k *consumer) limit() int {
	k.channel.c.mu.Lock()
	defer k.channel.c.mu.Unlock()
	return lowerLimit(k.prefetch, k.channel.shared.prefetchAll)
}
