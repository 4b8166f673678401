package amqp

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/wait"
)

// The queues in a node's memory share one budget. A connection whose queues hold more than its share is
// behind. They still take every message that arrives, but publishers wait before they send another one. So
// no message for a slow reader waits in an outbox, where it would hold up those for other queues.

const (
	// A connection's share is shareFactor times the free part of the budget. So one alone gets 4/5 of the
	// budget, and there is always some left for the next.
	shareFactor = 4
	leastShare  = 64 << 10
	// catchUpWithin is how long a connection may be behind.
	catchUpWithin = 30 * time.Second
	// behindPause is the time between two checks of a connection that is behind.
	behindPause = 25 * time.Millisecond
)

const slowAdvice = "consume faster, set x-max-length, or raise gateways.max.bytes"

var (
	errTooSlow = errorf(ResourceError, "this connection's exclusive queues and direct replies were above their share of the node's memory for %v; %s",
		catchUpWithin, slowAdvice)
	errHoldsMost = errorf(ResourceError, "the node's memory for exclusive queues and direct replies is full, and this connection holds the most; %s", slowAdvice)
)

// sharedBody is the body of a message, which counts once for the node however many queues have it.
type sharedBody struct {
	bytes  []byte
	queues atomic.Int64
}

// count adds a message to the budget if sign is 1, and removes it if sign is -1.
func (c *conn) count(it *item, sign int64) {
	size := int64(it.message.Size())
	c.inMemory.Add(sign * size)
	if after := it.body.queues.Add(sign); after > 0 && after-sign > 0 {
		size -= int64(len(it.body.bytes))
	}
	c.g.inMemory.Add(sign * size)
}

// share returns how many bytes the queues of one connection may hold now.
func (g *Gateway) share() int64 {
	return max(shareFactor*(g.queues.Memory.Readers()-g.inMemory.Load()), leastShare)
}

// checkShare is called when one of the connection's queues has got a message. It reports whether the connection is behind.
func (c *conn) checkShare() bool {
	g := c.g
	// Some messages cannot wait: those that are under way, and dead letters of exclusive queues.
	for budget := g.queues.Memory.Readers(); g.inMemory.Load() > budget+budget/8; {
		if !g.evictLargest() {
			break
		}
	}
	if c.inMemory.Load() > g.share() && c.behind.CompareAndSwap(false, true) {
		g.behind.Add(1)
		g.spawn(c.awaitCatchingUp)
	}
	return c.behind.Load()
}

// awaitCatchingUp runs while the connection is behind. It must get well below its share, or a client that
// reads almost nothing could hold up its publishers forever.
func (c *conn) awaitCatchingUp() {
	g := c.g
	defer g.behind.Add(-1)
	defer c.behind.Store(false)
	g.log.Warn("a client of AMQP reads its exclusive queues or direct replies too slowly, so their publishers wait",
		"peer", c.caller.Address, "user", c.user, "bytes", c.inMemory.Load())
	for range catchUpWithin / behindPause { // a stall of the broker counts as one pause
		if !wait.For(g.running, behindPause) || c.inMemory.Load() <= g.share()/8*7 {
			return
		}
	}
	c.evict(errTooSlow)
}

// evictLargest returns false if no connection holds anything.
func (g *Gateway) evictLargest() bool {
	var largest *conn
	most := int64(0)
	g.eachConn(func(c *conn) {
		if bytes := c.inMemory.Load(); bytes > most {
			largest, most = c, bytes
		}
	})
	return largest != nil && largest.evict(errHoldsMost) > 0
}

// evict closes the connection, and frees the messages of its queues at once. It returns their number.
func (c *conn) evict(why error) (messages int64) {
	c.fail(why)
	c.g.mu.Lock()
	queues := slices.AppendSeq(slices.Collect(maps.Keys(c.exclusive)), maps.Keys(c.replies))
	c.g.mu.Unlock()
	for _, q := range queues {
		messages += q.discard()
	}
	c.g.metrics.dropped.Add(messages)
	return messages
}

// isBehind reports whether the publishers of a queue must wait.
func (g *Gateway) isBehind(q *Queue) bool {
	if !q.Exclusive {
		return false
	}
	if q.Node != g.node {
		return g.remotes.isBehind(q)
	}
	m := g.inMemoryAt(q.ID())
	return m != nil && m.owner.behind.Load()
}

// awaitReaders makes a publisher wait until none of some queues is behind.
func (c *conn) awaitReaders(to []*Queue) error {
	g := c.g
	for first := true; g.behind.Load() > 0 && slices.ContainsFunc(to, g.isBehind) && !c.mustBeRead(); first = false {
		if first {
			c.uncork()
			g.queues.Memory.ReaderWaits.Add(1)
		}
		if !wait.For(c.ctx, behindPause) {
			return c.ctx.Err()
		}
	}
	return nil
}

// mustBeRead reports whether the connection is behind although the client has read all that was sent. Then
// only its own next frames can help, such as acknowledgements. If it waited, it might wait for itself.
func (c *conn) mustBeRead() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.behind.Load() && c.mu.backlog() == 0
}

// awaitReadersOf waits before a large message takes room, which publishers to other queues may need. It
// knows only the exchange and the key, so post checks again.
func (c *conn) awaitReadersOf(m *message.Message) error {
	g := c.g
	if g.behind.Load() == 0 {
		return nil
	}
	v := g.current()
	x := v.Exchange(c.virtualHost, m.Exchange)
	if x == nil {
		return nil
	}
	routes := v.Route(x, []string{m.Key}, nil)
	if routes.ByHeaders {
		return nil
	}
	return c.awaitReaders(g.targets(v, c.virtualHost, routes.Queues))
}
