package amqp

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/wait"
)

// Deliveries have room in the node's memory until they are written. Otherwise thousands of clients
// that do not read would each hold megabytes. A consumer without room gets no messages, so they go to others.
//
// Many clients do not read while they run a job, so a prefetched message can keep its room for as long as that job
// takes. Therefore the room counts for the message's queue, and prefetches leave a reserve for idle consumers.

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
	if memory := g.queues.Memory.Deliveries; memory.Used() > memory.Size()/4 {
		return busyBacklog
	}
	return fullBacklog
}

// hasMemory takes room for a message. If there is none, the consumer's source is woken when there is. The caller holds conn.mu.
func (k *consumer) hasMemory(size int) bool {
	c := k.channel.c
	lacking := c.mu.waiting() + size - freeOutput - c.mu.claims.bytes
	if lacking <= 0 {
		return true
	}
	bytes := int64(max(lacking, leastClaim))
	owner := budget.Owner{User: c.caller.Principal.Name, Part: k.queue.VirtualHost + "/" + k.queue.Name, Prefetch: !k.isIdle()}
	claim := c.g.queues.Memory.Deliveries.Claim(owner)
	if claim.Try(bytes) {
		c.mu.claims.add(claim)
		return true
	}
	k.lacksMemory = true
	if size <= freeOutput { // it needs no room once the output is written
		c.mu.awaitWrite = append(c.mu.awaitWrite, k)
		c.mu.starve(k.source)
		return false
	}
	waiting, end := context.WithCancel(c.ctx)
	if owner.Prefetch {
		k.endMemoryWait = end
	}
	c.claimers.Go(func() {
		defer end()
		k.awaitMemory(waiting, claim, bytes, !owner.Prefetch)
	})
	return false
}

// isIdle reports whether the consumer is known to have no job. The caller holds conn.mu.
func (k *consumer) isIdle() bool { return !k.noAck && k.unacked == 0 }

// endPrefetchWait lets a consumer that has become idle ask again, because it may now use the reserve. The caller holds conn.mu.
func (k *consumer) endPrefetchWait() {
	if k.endMemoryWait != nil && k.isIdle() {
		k.endMemoryWait()
	}
}

// awaitMemory wakes the consumer's source when the claim has its room, or when waiting ends.
func (k *consumer) awaitMemory(waiting context.Context, claim *budget.Claim, bytes int64, idle bool) {
	c := k.channel.c
	endReport := func() {}
	if idle {
		endReport = c.g.queues.BeginMemoryWait(k.queue.Entry.Key())
	}
	granted := false
	for waits := 0; !granted && waiting.Err() == nil; waits++ {
		if waits == 1 {
			c.g.log.Warn("a consumer of AMQP gets no messages, because the node's memory for them is held by clients that do not read; "+
				"give those a smaller prefetch, or raise gateways.max.bytes", "queue", k.queue.Name, "user", c.user)
		}
		ctx, cancel := context.WithTimeout(waiting, roomWithin)
		granted = claim.Wait(bytes, ctx.Done())
		cancel()
		if c.ctx.Err() != nil || k.hasEnded() {
			endReport()
			claim.Release()
			return
		}
	}
	endReport()
	c.mu.Lock()
	k.lacksMemory = false
	k.endMemoryWait = nil
	if granted {
		c.mu.claims.add(claim)
	}
	c.mu.Unlock()
	k.source.wake()
	if !granted {
		return
	}
	wait.For(c.ctx, keepRoomFor)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.waiting() == 0 { // otherwise the writer does it
		c.mu.claims.release()
	}
}

func (k *consumer) hasEnded() bool {
	k.channel.c.mu.Lock()
	defer k.channel.c.mu.Unlock()
	return k.ended
}
