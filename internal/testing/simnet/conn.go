package simnet

import (
	"cmp"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// conn is one end of a connection.
type conn struct {
	net           *Network
	host          *Host
	peer          *conn
	local, remote *net.TCPAddr
	in, out       *half // the directions that this end reads from and writes to
	dialed        bool  // this is the dialer's end
	closing       sync.Once
	abortive      atomic.Bool
	awaitOpen     time.Duration // how long the first Write waits: the round trip that opened the connection

	kept *keptStream // for the dialer's end, if streams are kept; guarded by out.mu
}

var _ net.Conn = (*conn)(nil)

func (c *conn) LocalAddr() net.Addr  { return c.local }
func (c *conn) RemoteAddr() net.Addr { return c.remote }

func (c *conn) opError(op string, err error) error {
	if err == nil || err == io.EOF {
		return err
	}
	return &net.OpError{Op: op, Net: "tcp", Source: c.local, Addr: c.remote, Err: err}
}

func (c *conn) Read(p []byte) (int, error) {
	n, err := c.in.read(p)
	return n, c.opError("read", err)
}

func (c *conn) Write(p []byte) (int, error) {
	n, err := c.out.write(p, c)
	return n, c.opError("write", err)
}

// SetLinger works like that of net.TCPConn. After SetLinger(0), Close drops everything that
// is on its way and resets the connection. Other values change nothing.
func (c *conn) SetLinger(sec int) error {
	c.abortive.Store(sec == 0)
	return nil
}

// Close ends this end. What was written still arrives, and the other end can write no more.
func (c *conn) Close() error {
	err := c.opError("close", net.ErrClosed)
	c.closing.Do(func() {
		err = nil
		if c.abortive.Load() {
			c.reset(0)
		}
		c.out.finish()
		c.in.abandon(net.ErrClosed, syscall.EPIPE)
		c.net.forget(c)
	})
	return err
}

// reset ends both ends at once. share, in parts of 256, says how many of the bytes on their
// way still arrive.
func (c *conn) reset(share int) {
	err := os.NewSyscallError("read", syscall.ECONNRESET)
	c.in.breakOff(share, err)
	c.out.breakOff(share, err)
}

func (c *conn) SetDeadline(t time.Time) error {
	_ = c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.opError("set", c.in.setDeadline(&c.in.readBy, t))
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.opError("set", c.out.setDeadline(&c.out.writeBy, t))
}

// half is one direction of a connection.
type half struct {
	cfg   *Config
	route route

	mu       sync.Mutex
	cond     *sync.Cond
	rng      *rand.Rand
	queue    []piece
	bytes    int // in queue
	lastDue  time.Time
	alarm    *time.Timer // wakes the readers when the first piece is due
	alarmAt  time.Time
	finished bool      // the writer has closed, so there is an EOF after the queue,
	finDue   time.Time // from then on
	readErr  error     // for the reader, after the queue
	writeErr error     // for the writer, at once
	dead     bool      // one end lost its power: nothing arrives, and the other end waits
	readGone bool      // it is the reader

	blocked bool          // like the link
	extra   time.Duration // like the link
	speed   int           // like the link

	readBy, writeBy deadline
}

// piece is what one Write sent.
type piece struct {
	data []byte
	due  time.Time
}

type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed(now time.Time) bool { return !d.at.IsZero() && !now.Before(d.at) }

// newHalf makes a half. The caller holds the network's mutex.
func (n *Network) newHalf(r route) *half {
	l := n.state(r)
	h := &half{
		cfg: &n.cfg, route: r, blocked: l.blocked, extra: l.extra, speed: l.speed,
		rng: rand.New(rand.NewPCG(n.mu.rng.Uint64(), n.mu.rng.Uint64())),
	}
	h.cond = sync.NewCond(&h.mu)
	return h
}

// delay returns a random time that a piece is on its way. The caller holds mu, or nobody
// else has the half yet.
func (h *half) delay() time.Duration {
	d := h.cfg.MinDelay
	if spread := h.cfg.MaxDelay - h.cfg.MinDelay; spread > 0 {
		d += time.Duration(h.rng.Int64N(int64(spread)))
	}
	if h.cfg.SlowOneIn > 0 && h.rng.IntN(h.cfg.SlowOneIn) == 0 {
		d += time.Duration(h.rng.Int64N(int64(h.cfg.SlowDelay) + 1))
	}
	return d + h.extra
}

// read returns bytes that have arrived.
func (h *half) read(p []byte) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for {
		now := time.Now()
		switch {
		case h.readBy.passed(now):
			return 0, os.ErrDeadlineExceeded
		case h.readErr != nil && (len(h.queue) == 0 || h.readGone):
			return 0, h.readErr
		case len(h.queue) == 0 && h.finished && h.open() && !now.Before(h.finDue):
			return 0, io.EOF
		case len(p) == 0:
			return 0, nil
		case len(h.queue) > 0 && h.open() && !now.Before(h.queue[0].due):
			return h.take(p, now), nil
		}
		h.arm(now)
		h.cond.Wait()
	}
}

// open reports whether pieces that are due arrive. The caller holds mu.
func (h *half) open() bool { return !h.blocked && !h.dead }

// take copies arrived bytes to p. The caller holds mu.
func (h *half) take(p []byte, now time.Time) int {
	n := 0
	for len(h.queue) > 0 && n < len(p) && !now.Before(h.queue[0].due) {
		first := &h.queue[0]
		got := copy(p[n:], first.data)
		n += got
		if first.data = first.data[got:]; len(first.data) == 0 {
			h.queue[0] = piece{}
			h.queue = h.queue[1:]
		}
	}
	if len(h.queue) == 0 {
		h.queue = nil
	}
	h.bytes -= n
	h.cond.Broadcast()
	return n
}

// arm makes sure that the reader is woken when the first piece arrives. The caller holds
// mu.
func (h *half) arm(now time.Time) {
	due := h.finDue
	switch {
	case !h.open():
		return
	case len(h.queue) > 0:
		due = h.queue[0].due
	case !h.finished:
		return
	}
	if h.alarmAt.Equal(due) {
		return
	}
	h.alarmAt = due
	if h.alarm == nil {
		h.alarm = time.AfterFunc(due.Sub(now), h.wake)
	} else {
		h.alarm.Reset(due.Sub(now))
	}
}

func (h *half) wake() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.alarmAt = time.Time{}
	h.cond.Broadcast()
}

// limitedPiece is the most that arrives at once on a limited link, where a large write must arrive gradually.
const limitedPiece = 4 << 10

// write sends p. While the window is full, it waits.
func (h *half) write(p []byte, c *conn) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	sent := 0
	for {
		now := time.Now()
		switch {
		case h.writeErr != nil:
			return sent, h.writeErr
		case h.finished:
			return sent, net.ErrClosed
		case h.writeBy.passed(now):
			return sent, os.ErrDeadlineExceeded
		case sent == len(p):
			return sent, nil
		}
		if room := h.cfg.WindowBytes - h.bytes; room > 0 {
			if h.speed > 0 {
				room = min(room, limitedPiece)
			}
			part := p[sent:min(len(p), sent+room)]
			h.send(part, now, c)
			sent += len(part)
			continue
		}
		h.cond.Wait()
	}
}

// send queues one piece. The caller holds mu.
func (h *half) send(part []byte, now time.Time, c *conn) {
	due := now.Add(h.delay() + c.awaitOpen)
	c.awaitOpen = 0
	if due.Before(h.lastDue) {
		due = h.lastDue
	}
	if speed := cmp.Or(h.speed, h.cfg.BytesPerSecond); speed > 0 {
		due = due.Add(time.Duration(len(part)) * time.Second / time.Duration(speed))
	}
	h.lastDue = due
	h.queue = append(h.queue, piece{data: append([]byte(nil), part...), due: due})
	h.bytes += len(part)
	if c.kept != nil && len(c.kept.data) < h.cfg.KeepBytes {
		c.kept.data = append(c.kept.data, part[:min(len(part), h.cfg.KeepBytes-len(c.kept.data))]...)
	}
	h.arm(now)
	h.cond.Broadcast()
}

// finish handles the writer's Close.
func (h *half) finish() {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	h.finished, h.finDue = true, now.Add(h.delay())
	if h.finDue.Before(h.lastDue) {
		h.finDue = h.lastDue
	}
	h.arm(now)
	h.stopTimer(&h.writeBy)
	h.cond.Broadcast()
}

// abandon handles the reader's Close. Nobody reads what still comes.
func (h *half) abandon(readErr, writeErr error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.queue, h.bytes = nil, 0
	h.readErr, h.readGone = readErr, true
	if h.writeErr == nil && !h.dead {
		h.writeErr = os.NewSyscallError("write", writeErr)
	}
	h.stopTimer(&h.readBy)
	if h.alarm != nil {
		h.alarm.Stop()
	}
	h.cond.Broadcast()
}

// breakOff drops what is on its way, except for a share of it, and ends the half for reader
// and writer.
func (h *half) breakOff(share int, err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	keep := h.bytes * share / 256
	for i := range h.queue {
		p := &h.queue[i]
		if len(p.data) > keep {
			p.data = p.data[:keep]
			h.queue = h.queue[:i+1]
			break
		}
		keep -= len(p.data)
	}
	h.bytes = 0
	for i := range h.queue {
		h.queue[i].due = time.Time{}
		h.bytes += len(h.queue[i].data)
	}
	if !h.open() || h.bytes == 0 {
		h.queue, h.bytes = nil, 0
	}
	if h.readErr == nil {
		h.readErr = err
	}
	if h.writeErr == nil {
		h.writeErr = err
	}
	h.cond.Broadcast()
}

// setLink applies the link's new state. If the link is open again, the pieces that waited
// arrive after resume.
func (h *half) setLink(l link, resume time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.speed = l.speed
	opened := h.blocked && !l.blocked
	h.blocked, h.extra = l.blocked, l.extra
	if opened {
		earliest := time.Now().Add(resume)
		for i := range h.queue {
			if h.queue[i].due.Before(earliest) {
				h.queue[i].due = earliest
			}
		}
		if h.lastDue.Before(earliest) {
			h.lastDue = earliest
		}
		if h.finDue.Before(earliest) {
			h.finDue = earliest
		}
		h.alarmAt = time.Time{}
	}
	h.cond.Broadcast()
}

func (h *half) stopTimer(d *deadline) {
	if d.timer != nil {
		d.timer.Stop()
	}
}

func (h *half) setDeadline(d *deadline, t time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	d.at = t
	h.stopTimer(d)
	if wait := time.Until(t); !t.IsZero() && wait > 0 {
		if d.timer == nil {
			d.timer = time.AfterFunc(wait, h.wake)
		} else {
			d.timer.Reset(wait)
		}
	}
	h.cond.Broadcast()
	return nil
}
