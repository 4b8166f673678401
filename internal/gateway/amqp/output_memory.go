package amqp

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/wait"
)

// Deliveries have room in the node's memory until they are written. Otherwise thousands of clients
// that do not read would each hold megabytes. A consumer without room gets no messages, so they go to others.
// The room counts for the message's queue. Output that stays unread gives it back (output_parking.go).

const (
	// freeOutput is how much output needs no room. Most writes are smaller, and take no lock of the node.
	freeOutput = 32 << 10
	// leastClaim is how much room a connection takes at a time.
	leastClaim = 128 << 10
	// roomWithin is how long a consumer waits for room before it checks that it still exists.
	roomWithin = 10 * time.Second
	// keepRoomFor is how long room that a consumer has waited for is kept for its next message.
	keepRoomFor = time.Second
)

// claims is the room of output that is not written yet.
type claims struct {
	all   []*budget.Claim
	bytes int
}

func (c *claims) add(claim *budget.Claim) {
	c.all = append(c.all, claim)
	c.bytes += int(claim.Bytes())
}

// shrinkTo releases the room beyond that many bytes, the oldest first.
func (c *claims) shrinkTo(bytes int) {
	for c.bytes > bytes {
		oldest := c.all[0]
		freed := min(oldest.Bytes(), int64(c.bytes-bytes))
		oldest.Try(oldest.Bytes() - freed)
		c.bytes -= int(freed)
		if oldest.Bytes() == 0 {
			c.all = c.all[1:]
		}
	}
}

func (c *claims) release() {
	c.shrinkTo(0)
	*c = claims{}
}

// deliveryBacklog returns the backlog above which a connection gets no more messages. When memory becomes scarce,
// clients that do not read must hold little of it.
func (g *Gateway) deliveryBacklog() int {
	if g.memoryIsScarce() {
		return busyBacklog
	}
	return fullBacklog
}

// hasMemory takes room for a message. If there is none, the consumer's source is woken when there is. The caller holds conn.mu.
func (k *consumer) hasMemory(size int) bool {
	c := k.channel.c
	free := freeOutput + min(c.mu.writing, freeOutput) // for what waits, and for what is being written
	lacking := c.mu.inMemory() + size - free - c.mu.claims.bytes
	if lacking <= 0 {
		return true
	}
	bytes := int64(max(lacking, leastClaim))
	claim := c.g.queues.Memory.Deliveries.Claim(budget.Owner{User: c.caller.Principal.Name, Part: k.queue.VirtualHost + "/" + k.queue.Name})
	if claim.Try(bytes) {
		c.mu.claims.add(claim)
		c.watchOutput()
		return true
	}
	k.lacksMemory = true
	if c.mu.backlog() > 0 { // a client must read what it has before it may wait for room
		c.mu.awaitWrite = append(c.mu.awaitWrite, k)
		c.mu.starve(k.source)
		return false
	}
	c.claimers.Go(func() { k.awaitMemory(claim, bytes) })
	return false
}

// awaitMemory wakes the consumer's source when the claim has its room.
func (k *consumer) awaitMemory(claim *budget.Claim, bytes int64) {
	c := k.channel.c
	if !k.awaitClaim(claim, bytes) {
		claim.Release()
		return
	}
	c.mu.Lock()
	k.lacksMemory = false
	c.mu.claims.add(claim)
	c.watchOutput()
	c.mu.Unlock()
	k.source.wake()
	wait.For(c.ctx, keepRoomFor)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.claims.shrinkTo(c.mu.inMemory())
}

// awaitClaim waits until the claim has its room. It returns false if the consumer ends first.
func (k *consumer) awaitClaim(claim *budget.Claim, bytes int64) bool {
	c := k.channel.c
	endReport := c.g.queues.BeginMemoryWait(k.queue.Entry.Key())
	defer endReport()
	for waits := 0; ; waits++ {
		if waits == 1 {
			c.g.log.Warn("a consumer of AMQP gets no messages, because the node's memory for them is held by clients that do not read; "+
				"give those a smaller prefetch, or raise gateways.max.bytes", "queue", k.queue.Name, "user", c.user)
		}
		ctx, cancel := context.WithTimeout(c.ctx, roomWithin)
		granted := claim.Wait(bytes, ctx.Done())
		cancel()
		if c.ctx.Err() != nil || k.hasEnded() {
			return false
		}
		if granted {
			return true
		}
	}
}

func (k *consumer) hasEnded() bool {
	k.channel.c.mu.Lock()
	defer k.channel.c.mu.Unlock()
	return k.ended
}
