package amqp

import (
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Limits of the bytes that wait for a client which does not read.
const (
	// Above busyBacklog no message is taken for its consumers, and above fullBacklog they get none that were taken.
	busyBacklog = 256 << 10
	fullBacklog = 4 << 20
)

// pieceBytes is the size at which the output continues in a new buffer. Each buffer is freed when it is written,
// so a client that stops reading in the middle of a large message holds only the rest of that message.
const pieceBytes = 128 << 10

// maxBacklog returns the backlog above which the connection is not read.
func (c *conn) maxBacklog() int { return 2*fullBacklog + c.g.batchLimit() + headersRoom }

// piece is a part of the output. It is either in data or parked.
type piece struct {
	size   int
	data   []byte
	parked *queueapi.Parked
	lent   bool // data may be being parked, so its buffer must not be reused
}

// output is what is to be written to a connection.
type output struct {
	pieces     []piece // full buffers, which are written before out
	inPieces   int     // their bytes
	begun      int     // how many pieces the writer has taken so far
	parking    parking
	out        []byte
	claims     claims
	awaitWrite []*consumer // they lack memory until the next write has ended
	writing    int         // bytes that the writer has
	fromMemory int         // bytes of the backlog that are messages of queues in memory
	active     bool        // the writer runs
	ended      bool        // nothing more is written
	wrote      bool        // since the last heartbeat was due
	starved    map[source]struct{}
	reserved   *reservation // nil: no round is under way
	heartbeat  *time.Timer
}

// waiting returns the bytes that the writer does not have yet.
func (o *output) waiting() int { return o.inPieces + len(o.out) }

func (o *output) backlog() int { return o.waiting() + o.writing }

// inMemory returns the bytes of the backlog that are not parked.
func (o *output) inMemory() int { return o.backlog() - o.parking.bytes }

// endPiece moves out to the full buffers.
func (o *output) endPiece() {
	if len(o.out) > 0 {
		o.pieces = append(o.pieces, piece{size: len(o.out), data: o.out})
		o.inPieces += len(o.out)
		o.out = nil
	}
}

// buffers has those of connections with nothing to write.
var buffers sync.Pool

// buffer returns the bytes to append frames to. The caller holds mu, and passes the result to put.
func (c *conn) buffer() []byte {
	if c.mu.out == nil {
		if b, ok := buffers.Get().(*[]byte); ok {
			c.mu.out = *b
		}
	}
	return c.mu.out
}

func (c *conn) put(b []byte) {
	if c.mu.ended {
		return
	}
	c.mu.out = b
	c.mu.wrote = true
	if len(b) >= pieceBytes {
		c.mu.endPiece()
	}
	if !c.mu.active {
		c.mu.active = true
		c.writers.Go(c.write)
	}
}

// begin takes mu, and begins a method. send ends it, and releases mu.
func (c *conn) begin(channel uint16, m frame.Method) frame.Writer {
	c.mu.Lock()
	return frame.Begin(c.buffer(), channel, m)
}

func (c *conn) send(w frame.Writer) {
	c.put(w.End())
	c.mu.Unlock()
}

// write writes until nothing is left. What arrives during one write goes with the next.
func (c *conn) write() {
	c.mu.Lock()
	for c.mu.waiting() > 0 {
		c.mu.endPiece()
		fromMemory := c.mu.fromMemory
		var err error
		for left := len(c.mu.pieces); left > 0 && err == nil; left-- {
			err = c.writePiece()
		}
		c.mu.fromMemory -= fromMemory
		if err != nil {
			c.dropOutput()
		}
		signal(c.progress)
		for _, k := range c.mu.awaitWrite {
			k.lacksMemory = false
		}
		c.mu.awaitWrite = nil
		c.wakeStarved()
	}
	c.mu.active = false
	c.mu.Unlock()
	signal(c.progress)
}

// writePiece writes the first piece, and releases its room. After an error it has cut the connection. The caller holds mu,
// which is released meanwhile.
func (c *conn) writePiece() (err error) {
	p := c.mu.pieces[0]
	c.mu.pieces[0] = piece{}
	c.mu.pieces = c.mu.pieces[1:]
	c.mu.inPieces -= p.size
	c.mu.begun++
	c.mu.writing = p.size
	c.mu.Unlock()
	if p.parked != nil {
		err = p.parked.CopyTo(c.nc)
	} else {
		_, err = c.nc.Write(p.data)
	}
	if b := p.data[:0]; b != nil && !p.lent && cap(b) <= fullBacklog {
		buffers.Put(&b)
	}
	if err != nil {
		c.cut()
	}
	c.mu.Lock()
	c.mu.writing = 0
	if p.parked != nil {
		c.addParked(-p.size)
	}
	c.mu.claims.shrinkTo(c.mu.inMemory())
	return err
}

// dropOutput discards what can no longer be written. The caller holds mu.
func (c *conn) dropOutput() {
	c.mu.ended = true
	c.mu.out = nil
	c.mu.pieces = nil
	c.mu.inPieces = 0
	c.addParked(-c.mu.parking.bytes)
	c.mu.claims.release()
}

// starves reports whether the backlog is above a limit. If so, s is woken after the next write. Stored queues
// and those in memory count apart, or the faster kind would take all room. The caller holds mu.
func (c *conn) starves(s source, limit int) bool {
	backlog := c.mu.fromMemory
	if _, inMemory := s.(*memoryQueue); !inMemory {
		backlog = c.mu.backlog() - backlog
	}
	if backlog < limit {
		return false
	}
	c.mu.starve(s)
	return true
}

func (o *output) starve(s source) {
	if o.starved == nil {
		o.starved = map[source]struct{}{}
	}
	o.starved[s] = struct{}{}
}

// wakeStarved wakes the sources that have found no room. The caller holds mu, which is released meanwhile.
func (c *conn) wakeStarved() {
	starved := c.mu.starved
	if starved == nil {
		return
	}
	c.mu.starved = nil
	c.mu.Unlock()
	defer c.mu.Lock()
	for s := range starved {
		s.wake()
	}
}

// endOutput writes the last bytes.
func (c *conn) endOutput(last []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if last != nil {
		c.put(append(c.buffer(), last...))
	}
	if c.mu.ended = true; c.mu.heartbeat != nil {
		c.mu.heartbeat.Stop()
	}
	c.setBlocked(false)
}

// silentTicks is after how many half intervals of silence a client is taken for dead.
const silentTicks = 5

// startHeartbeats sends a heartbeat each half interval without other frames. The client's silence counts
// only while the connection is read.
func (c *conn) startHeartbeats(interval time.Duration) {
	silent := 0
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.heartbeat = time.AfterFunc(interval/2, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		if silent++; c.heard.Swap(false) || !c.reading.Load() && c.mu.backlog() < c.maxBacklog() {
			silent = 0
		}
		switch {
		case c.mu.ended:
			return
		case silent >= silentTicks:
			c.g.log.Warn("a client of AMQP has missed its heartbeats, and is cut off", "peer", c.caller.Address, "interval", interval)
			c.cut()
			return
		case !c.mu.wrote:
			c.put(frame.AppendHeartbeat(c.buffer()))
		}
		c.mu.wrote = false
		c.mu.heartbeat.Reset(interval / 2)
	})
}

// setBlocked tells the client whether its messages wait for space on a disk. The caller holds mu.
func (c *conn) setBlocked(blocked bool) {
	if blocked = blocked && !c.mu.ended; blocked == c.mu.blocked {
		return
	}
	c.mu.blocked = blocked
	c.g.metrics.blocked.Add(2*int64(byteOf(blocked)) - 1)
	switch {
	case !c.tellBlocked:
	case blocked:
		c.put(frame.Begin(c.buffer(), 0, frame.ConnectionBlocked).Short("low on disk").End())
	default:
		c.put(frame.Begin(c.buffer(), 0, frame.ConnectionUnblocked).End())
	}
}
