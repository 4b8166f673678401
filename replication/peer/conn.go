package peer

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/wire"
)

// readBufferBytes is how much is read ahead on a connection. Larger payloads are read
// directly into their buffer.
const readBufferBytes = 32 << 10

// refusalsBytes is how far refusals may go beyond the limit of a queue.
const refusalsBytes = 1 << 20

// promisedBytes is how much memory a payload gets before any of it has arrived.
const promisedBytes = 16 << 20

// conn is a connection after its handshake. The dialer sends requests and notices, and the
// other side answers.
type conn struct {
	mesh     *Mesh
	number   uint64 // unique among the connections of the mesh, from 1 on
	nc       net.Conn
	socket   syscall.RawConn // what the kernel knows of the connection; nil: nothing
	raw      syscall.RawConn // the socket, if bytes may be written to it; nil: files are read and written
	lane     Lane
	dialed   bool
	peer     Hello
	relays   bool // the peer has the capability canRelay
	maxSend  int  // largest payload that the peer takes
	maxTake  int  // largest payload that this node takes
	handlers func(Kind) func(*Message)

	wake  chan struct{} // capacity 1: the queue is not empty
	ended chan struct{} // closed by close
	done  chan struct{} // closed when run has ended

	// When bytes were last read and written, in nanoseconds since the mesh began.
	lastRead, lastWrite atomic.Int64
	away                atomic.Bool // the reader is running a handler and does not read
	pinged              atomic.Bool // a ping has no answer yet

	mu struct {
		sync.Mutex
		cause    error  // why it was closed, or nil
		draining bool   // it takes no more frames, and is closed soon
		writing  bool   // somebody is writing: the writer, or a goroutine that sends
		rest     []byte // the rest of a frame that was written in part
		queue    []outFrame
		queued   int64 // in queue and being written
		nextID   uint64
		pending  map[uint64]pending
		unsent   []outFrame // frames that were left over when it was closed
	}
}

// pending is a request that waits for its answer.
type pending struct {
	done func(resp []byte, err error)
	keep bool // done may keep the answer's bytes
}

func (p pending) finish(b *wire.Buffer, err error) {
	if b == nil {
		p.done(nil, err)
		return
	}
	p.done(b.Data, err)
	if !p.keep {
		b.Free()
	}
}

func (m *Mesh) newConn(nc net.Conn, lane Lane, dialed bool, g *greeting) *conn {
	c := &conn{
		mesh: m, number: m.connections.Add(1), nc: nc, lane: lane, dialed: dialed, peer: g.hello,
		maxSend: g.maxFrame, maxTake: m.cfg.MaxFrameBytes, handlers: m.handler, relays: slices.Contains(g.capabilities, canRelay),
		wake: make(chan struct{}, 1), ended: make(chan struct{}), done: make(chan struct{}),
	}
	if tcp := tcpOf(nc); tcp != nil && wire.CanSendFile {
		c.socket, _ = tcp.SyscallConn() // an error says that it is closed, and so will the next call
		if nc == net.Conn(tcp) {
			c.raw = c.socket
		}
	}
	c.mu.pending = map[uint64]pending{}
	c.away.Store(true)
	return c
}

var errClosing = errors.New("this node stops")

// close ends the connection. Only the first cause counts.
func (c *conn) close(cause error) {
	c.mu.Lock()
	first := c.mu.cause == nil
	if first {
		c.mu.cause = cause
	}
	c.mu.Unlock()
	if first {
		close(c.ended)
		_ = c.nc.Close() // the reason is known
	}
}

func (c *conn) closed() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// cause returns why the connection was closed.
func (c *conn) cause() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.cause
}

// run reads until the connection ends, and then fails the requests that wait.
func (c *conn) run() {
	defer close(c.done)
	if c.dialed {
		c.mesh.metrics.connections[c.lane].Inc()
		defer c.mesh.metrics.connections[c.lane].Dec()
	}
	written := make(chan struct{})
	go func() {
		defer close(written)
		c.runWriter()
	}()
	err := c.read()
	c.close(err)
	<-written
	c.failPending()
}

// failPending tells all waiting requests that there will be no answer.
func (c *conn) failPending() {
	c.mu.Lock()
	unsent, cause := append(c.mu.unsent, c.mu.queue...), c.mu.cause
	c.mu.unsent, c.mu.queue, c.mu.queued = nil, nil, 0
	c.mu.Unlock()
	for i := range unsent {
		f := &unsent[i]
		f.release()
		if p, ok := c.take(f.id); ok && f.typ == typeRequest {
			p.finish(nil, ErrNotConnected)
		}
	}
	c.mu.Lock()
	waiting := c.mu.pending
	c.mu.pending = nil
	c.mu.Unlock()
	for _, p := range waiting {
		p.finish(nil, fmt.Errorf("%w: %w", ErrLost, cause))
	}
}

// take removes a request from those that wait.
func (c *conn) take(id uint64) (pending, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p, ok := c.mu.pending[id]
	delete(c.mu.pending, id)
	return p, ok
}

// send queues a frame. After an error nothing is sent, and the files still belong to the
// caller. p is only for requests.
func (c *conn) send(f outFrame, p pending) (id uint64, err error) {
	if f.bytes > int64(c.maxSend) {
		c.mesh.tooLarge.Warn("a message is too large for another node, and was not sent: if that node runs an older version, upgrade it",
			"peer", c.peer.NodeID, "version", c.peer.Version, "kind", f.kind, "bytes", f.bytes, "limit", c.maxSend)
		return 0, fmt.Errorf("%v frame of %d bytes, at most %d: %w", f.kind, f.bytes, c.maxSend, ErrTooLarge)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	limit := c.mesh.cfg.QueueBytes
	if f.typ == typeRefusal {
		limit += refusalsBytes
	}
	switch {
	case c.mu.cause != nil, c.mu.draining:
		return 0, ErrNotConnected
	case c.mu.queued > 0 && c.mu.queued+min(f.size(), limit/2) > limit:
		return 0, ErrQueueFull
	}
	if f.typ == typeRequest {
		c.mu.nextID++
		f.id = c.mu.nextID
		c.mu.pending[f.id] = p
	}
	if c.mayWriteDirectly(&f) {
		c.writeDirectly(&f)
		return f.id, nil
	}
	c.mu.queue = append(c.mu.queue, f)
	c.mu.queued += f.size()
	signal(c.wake)
	return f.id, nil
}

// reply queues an answer or a refusal. If there is no room for an answer, it sends a
// refusal. If there is no room for that either, it ends the connection, because the peer
// asks and does not read.
func (c *conn) reply(f outFrame) {
	_, err := c.send(f, pending{})
	if err == nil {
		return
	}
	f.release()
	if f.typ == typeAnswer && !errors.Is(err, ErrNotConnected) {
		refusal := newFrame(f.kind, typeRefusal, []byte("no room for the answer: "+err.Error()), nil)
		refusal.id = f.id
		_, err = c.send(refusal, pending{})
	}
	if errors.Is(err, ErrQueueFull) {
		c.close(fmt.Errorf("answers wait unread: %w", err))
	}
}

// queuedBytes returns how many bytes wait to be written.
func (c *conn) queuedBytes() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.queued
}

// Read counts the bytes that arrive.
func (c *conn) Read(p []byte) (int, error) {
	n, err := c.nc.Read(p)
	if n > 0 {
		c.lastRead.Store(c.mesh.now())
		c.mesh.metrics.bytesReceived[c.lane].Add(float64(n))
	}
	return n, err
}

// read handles frames until the connection fails, and returns why.
func (c *conn) read() error {
	r := bufio.NewReaderSize(c, readBufferBytes)
	var b [headerBytes]byte
	for {
		if c.away.Load() {
			c.lastRead.Store(c.mesh.now())
			c.away.Store(false)
		}
		if _, err := io.ReadFull(r, b[:]); err != nil {
			return err
		}
		h, err := parseHeader(b[:], c.maxTake)
		if err != nil {
			return err
		}
		if h.fromDialer() == c.dialed {
			return garbage("%v frame of type %d came from the wrong side", h.kind, h.typ)
		}
		payload, whole, err := readPayload(r, &h)
		if err != nil {
			return err
		}
		c.mesh.metrics.framesReceived[c.lane].Inc()
		if c.closed() {
			payload.Free()
			return c.cause() // its process was replaced, so the bytes that were read ahead no longer count
		}
		c.away.Store(true)
		c.dispatch(&h, payload, whole)
	}
}

// fromDialer reports whether the dialer sends such frames.
func (h *header) fromDialer() bool { return h.typ == typeRequest || h.typ == typeNotice }

// readPayload reads what follows a header. whole is false if the sender could not read its
// file.
func readPayload(r io.Reader, h *header) (payload *wire.Buffer, whole bool, err error) {
	payload, err = readBytes(r, h.length)
	if err != nil {
		return nil, false, err
	}
	err = h.check(payload.Data)
	whole = true
	if err == nil && h.flags&flagStatus != 0 {
		whole, err = readStatus(r)
	}
	if err != nil {
		payload.Free()
		return nil, false, err
	}
	return payload, whole, nil
}

// readBytes reads n bytes. If they are more than promisedBytes, memory is allocated as they
// arrive, twice as much each time.
func readBytes(r io.Reader, n int) (*wire.Buffer, error) {
	b := wire.NewBuffer(min(n, promisedBytes))
	for have := 0; ; {
		if _, err := io.ReadFull(r, b.Data[have:]); err != nil {
			b.Free()
			return nil, err
		}
		if have = len(b.Data); have == n {
			return b, nil
		}
		larger := wire.NewBuffer(min(n, 2*have))
		copy(larger.Data, b.Data)
		b.Free()
		b = larger
	}
}

func readStatus(r io.Reader) (whole bool, err error) {
	var status [statusBytes]byte
	if _, err := io.ReadFull(r, status[:]); err != nil {
		return false, err
	}
	switch status[0] {
	case statusWhole:
		return true, nil
	case statusUnreadable:
		return false, nil
	}
	return false, garbage("frame has the unknown status %d", status[0])
}

// dispatch passes a frame to its handler.
func (c *conn) dispatch(h *header, payload *wire.Buffer, whole bool) {
	if c.dialed {
		c.answered(h, payload, whole)
		return
	}
	if !whole { // the sender has told its own caller
		payload.Free()
		return
	}
	m := &Message{From: c.peer, Lane: c.lane, Kind: h.kind, Payload: payload.Data, conn: c, id: h.id}
	m.buffer.Store(payload)
	if h.kind == control {
		size := min(len(m.Payload), len(padding))
		m.Release()
		m.Reply(padding[:size])
		return
	}
	handle := c.handlers(h.kind)
	if handle == nil {
		m.Release()
		m.Refuse(fmt.Errorf("%v requests are not served by this node: it may be of an older version", h.kind))
		return
	}
	handle(m)
}

// answered finishes the request to which a frame belongs.
func (c *conn) answered(h *header, payload *wire.Buffer, whole bool) {
	p, ok := c.take(h.id)
	switch {
	case !ok: // the caller no longer waits
		payload.Free()
	case !whole:
		payload.Free()
		p.finish(nil, fmt.Errorf("answer to %v frame: %w", h.kind, ErrUnreadable))
	case h.typ == typeRefusal:
		err := &RefusedError{Text: string(payload.Data[:min(len(payload.Data), maxRefusalBytes)])}
		payload.Free()
		p.finish(nil, err)
	default:
		p.finish(payload, nil)
	}
}

// unreadable finishes a request whose file could not be read.
func (c *conn) unreadable(f *outFrame, err error) {
	if f.typ != typeRequest {
		return // the frame's status tells the peer
	}
	if p, ok := c.take(f.id); ok {
		p.finish(nil, fmt.Errorf("send %v frame: %w: %w", f.kind, ErrUnreadable, err))
	}
}

// signal fills a channel of capacity 1.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// now returns the nanoseconds since the mesh was made.
func (m *Mesh) now() int64 { return int64(time.Since(m.began)) }
