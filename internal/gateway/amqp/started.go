package amqp

import (
	"math"
	"slices"

	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// AMQP cannot say when a client starts a message that it has prefetched, and one process often works on several
// queues in turn. But it must have started the oldest message of its connection, unless it has put messages aside
// for a later time. So only that one has a running time.

// started returns a function that reports whether the running time of a held message has begun. The caller holds mu.
func (f *feed) started() func(hold) bool {
	if f.g.queues.Config(f.queue.Entry.Key()).MaxRunningMillis == 0 {
		return func(hold) bool { return false }
	}
	oldest := map[*conn]channelTag{}
	return func(h hold) bool {
		ch := h.by.channel
		first, known := oldest[ch.c]
		if !known {
			first = ch.c.oldestDelivery()
			oldest[ch.c] = first
		}
		return h.by.consumer == nil || h.by.parked == 0 && first == channelTag{ch, h.tag}
	}
}

// channelTag names a delivery within its connection.
type channelTag struct {
	channel *channel
	tag     uint64
}

// oldestDelivery returns the delivery that the client has had for longest without settling it, or zero.
func (c *conn) oldestDelivery() (oldest channelTag) {
	c.mu.Lock()
	defer c.mu.Unlock()
	number := uint64(math.MaxUint64)
	for _, ch := range c.channels {
		all := ch.shared.unacked.all
		if i := slices.IndexFunc(all, func(d delivery) bool { return !isHole(d) }); i >= 0 && all[i].number < number {
			oldest = channelTag{ch, all[i].tag}
			number = all[i].number
		}
	}
	return oldest
}

// extension returns the verdict that extends the lease of a message.
func extension(started bool) queueapi.Verdict {
	if started {
		return queueapi.ExtendStarted
	}
	return queueapi.Extend
}
