package amqp

import "time"

// A connection may consume many queues. If all their feeds took messages whenever its backlog is short, most
// of these would find no room, go back, and be read again. So a feed first reserves the bytes that it expects.

const (
	// mostReserved leaves room for rounds that bring more than expected.
	mostReserved = fullBacklog * 3 / 4
	// leastReserved is the size below which a round needs no reservation.
	leastReserved = 4 << 10
	// reservedFor is how long a queue that does not answer can hold up the others.
	reservedFor = 250 * time.Millisecond
)

// reservation is the part of a connection's backlog that is kept for rounds under way. Its bytes become free
// together, when the last of these rounds ends. So a busy feed cannot keep its part for good. conn.mu guards it.
type reservation struct {
	c             *conn
	bytes, rounds int
	until         time.Time
}

// reserveBacklog returns nil if there is no room. Then s is woken when it should ask again, unless that takes reservedFor.
func (c *conn) reserveBacklog(s source, bytes int, now time.Time) *reservation {
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.mu.reserved
	if r == nil || !now.Before(r.until) {
		r = &reservation{c: c}
		c.mu.reserved = r
	}
	if r.rounds > 0 && r.bytes+bytes > mostReserved {
		c.mu.starve(s)
		return nil
	}
	r.bytes, r.rounds, r.until = r.bytes+bytes, r.rounds+1, now.Add(reservedFor)
	return r
}

// release ends one round. The caller holds no lock.
func (r *reservation) release() {
	c := r.c
	c.mu.Lock()
	defer c.mu.Unlock()
	r.rounds--
	if r.rounds > 0 || c.mu.reserved != r {
		return
	}
	c.mu.reserved = nil
	if c.mu.backlog() == 0 { // otherwise the writer does it
		c.wakeStarved()
	}
}
