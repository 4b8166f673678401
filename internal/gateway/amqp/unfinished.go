package amqp

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/wait"
)

// Messages that are incomplete, or in a transaction that is not committed, take room in the node's budget.

const (
	// freeUnfinished is what a connection may have without room, so that small messages never wait.
	freeUnfinished = 64 << 10
	// While others wait, a client may keep room for maxKept, and fall behind leastPace by maxStalled.
	maxKept    = 5 * time.Minute
	maxStalled = 10 * time.Second
	// leastPace is how many bytes of bodies are expected in a second.
	leastPace = 32 << 10
)

var (
	errUnfinished = errorf(ResourceError, "too many bytes of messages are incomplete or not committed; commit more often, or raise gateways.max.bytes")
	errKeepsRoom  = errorf(ResourceError, "a message was incomplete or not committed for too long while others waited for its memory; send faster, or raise gateways.max.bytes")
)

// unfinished counts these messages of a connection. It belongs to the reader.
type unfinished struct {
	bytes     int64
	room      budget.Holding
	arrived   atomic.Int64       // bytes of bodies since the watcher has last looked
	stopWatch context.CancelFunc // set while it has room
}

func (u *unfinished) noteArrived(bytes int) {
	if roomFor(u.bytes) > 0 {
		u.arrived.Add(int64(bytes))
	}
}

func roomFor(bytes int64) int64 { return max(bytes-freeUnfinished, 0) }

// reserve counts more bytes. The connection is not read while it waits for room. brief says that they
// are in no transaction.
func (c *conn) reserve(bytes int64, brief bool) error {
	u, all := &c.unfinished, c.g.queues.Memory.Unfinished
	has, needs := roomFor(u.bytes), roomFor(u.bytes+bytes)
	if needs > all.MaxHolding() {
		return errUnfinished
	}
	if needs > has {
		c.uncork()
		if !all.Grow(&u.room, needs-has, brief, c.ctx.Done()) {
			return c.ctx.Err()
		}
	}
	if has == 0 && needs > 0 {
		u.stopWatch = c.watchRoom()
	}
	u.bytes += bytes
	return nil
}

// unreserve takes back bytes of reserve.
func (c *conn) unreserve(bytes int64) {
	u := &c.unfinished
	had := roomFor(u.bytes)
	u.bytes -= bytes
	c.g.queues.Memory.Unfinished.Shrink(&u.room, had-roomFor(u.bytes))
	if had > 0 && roomFor(u.bytes) == 0 {
		u.stopWatch()
	}
}

// watchRoom closes the connection if the node waits too long for the client, and others wait for its room.
func (c *conn) watchRoom() (stop context.CancelFunc) {
	ctx, stop := context.WithCancel(c.ctx)
	c.g.spawn(func() {
		var k keeping
		for wait.For(ctx, time.Second) {
			if c.reading.Load() && k.tooLong(c.unfinished.arrived.Swap(0)) && c.g.queues.Memory.Unfinished.Contended() {
				c.fail(errKeepsRoom)
			}
		}
	})
	return stop
}

// keeping is how long the node has waited for a client that has room.
type keeping struct{ kept, stalled time.Duration }

// tooLong counts a second in which that many bytes have arrived.
func (k *keeping) tooLong(arrived int64) bool {
	k.kept += time.Second
	k.stalled = max(k.stalled+time.Second-time.Duration(arrived)*(time.Second/leastPace), 0)
	return k.kept >= maxKept || k.stalled >= maxStalled
}
