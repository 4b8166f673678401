package amqp

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"
)

// Under one prefetch for a whole channel, the fastest queue would get all room that becomes free. So when a
// message has found no room, the next room is offered to one consumer after the other.

const (
	// turnWithin is how long room is kept for a stored queue.
	turnWithin = 250 * time.Millisecond
	// idleTurnCost is the inverse of the part of its time that a channel spends on turns of empty queues.
	idleTurnCost = 10
)

// beginTurns returns the consumers that get a turn, first the one whose last delivery is oldest. Until
// giveTurns, no other gets a message.
func (ch *channel) beginTurns() []*consumer {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	s := &ch.shared
	if !s.contended || s.stopped || len(s.consumers) < 2 {
		return nil
	}
	line := slices.SortedFunc(maps.Values(s.consumers), func(a, b *consumer) int { return cmp.Compare(a.lastTag, b.lastTag) })
	s.contended, s.turn = false, line[0]
	return line
}

// giveTurns offers the channel's free room to the consumers of beginTurns, and then to all.
func (ch *channel) giveTurns(line []*consumer) {
	for _, k := range line {
		before, hasRoom := ch.setTurn(k)
		if !hasRoom {
			continue
		}
		k.source.wake()
		began := time.Now()
		if k.queue.Exclusive || began.Before(k.nextTurn) {
			continue
		}
		ctx, cancel := context.WithTimeout(ch.c.ctx, turnWithin)
		k.sync(ctx)
		cancel()
		if after, hasRoom := ch.setTurn(k); after == before && hasRoom {
			k.nextTurn = began.Add(min(time.Since(began), turnWithin) * idleTurnCost * time.Duration(len(line)))
		}
	}
	ch.setTurn(nil)
	ch.wakeConsumers()
}

// setTurn keeps the channel's room for a consumer, or with nil for nobody.
func (ch *channel) setTurn(k *consumer) (lastTag uint64, hasRoom bool) {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	ch.shared.turn = k
	return ch.shared.lastTag, k != nil && k.room(fullBacklog) > 0
}
