package amqp

import "time"

// Many clients do not read their connection while they run a job, so a prefetched message would keep its memory for as
// long as that job takes. A few busy workers could then keep all others from their jobs. So when memory is scarce, output
// that a client does not read moves to the node's scratch file.

const (
	// parkAfter is how long output waits in memory at least.
	parkAfter = time.Second
	// parkedPerMemory limits the parked output of a node, as a multiple of its memory for deliveries.
	parkedPerMemory = 32
)

// parking is the state of a connection's parked output. conn.mu guards it.
type parking struct {
	bytes   int  // that are parked, including the piece that is being written
	watched bool // parkUnread is scheduled or running
}

// memoryIsScarce reports whether clients that do not read must hold little memory.
func (g *Gateway) memoryIsScarce() bool {
	memory := g.queues.Memory.Deliveries
	return memory.Used() > memory.Size()/4
}

// addParked counts bytes that are parked or, if n is negative, no longer are. The caller holds mu.
func (c *conn) addParked(n int) {
	c.mu.parking.bytes += n
	c.g.parked.Add(int64(n))
}

// watchOutput schedules parkUnread. It is called when the output gets room. The caller holds mu.
func (c *conn) watchOutput() {
	if c.mu.parking.watched {
		return
	}
	c.mu.parking.watched = true
	last := c.mu.begun + len(c.mu.pieces)
	time.AfterFunc(parkAfter, func() { c.parkUnread(last) })
}

// parkUnread parks all waiting output, unless the client has read up to the piece with the number last.
func (c *conn) parkUnread(last int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	isSlow := c.mu.begun <= last+1 && c.mu.writing > 0
	if isSlow && c.g.memoryIsScarce() {
		c.mu.endPiece()
		for number := c.mu.begun + len(c.mu.pieces) - 1; number >= c.mu.begun && c.park(number); {
			number--
		}
	}
	c.mu.parking.watched = false
	if c.mu.claims.bytes > 0 && !c.mu.ended {
		c.watchOutput()
	}
}

// park moves a waiting piece to the disk, and reports whether further ones should follow. The caller holds mu, which
// is released meanwhile.
func (c *conn) park(number int) bool {
	if c.mu.ended || c.g.parked.Load() >= parkedPerMemory*c.g.queues.Memory.Deliveries.Size() {
		return false
	}
	p := &c.mu.pieces[number-c.mu.begun]
	if p.parked != nil {
		return true
	}
	p.lent = true
	data := p.data
	c.mu.Unlock()
	parked := c.g.queues.Park(data)
	c.mu.Lock()
	if parked == nil || c.mu.ended || number < c.mu.begun { // the writer may have got to it
		return false
	}
	c.mu.pieces[number-c.mu.begun] = piece{size: len(data), parked: parked}
	c.addParked(len(data))
	c.mu.claims.shrinkTo(c.mu.inMemory())
	return true
}
