package broker

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/inflight"
	"github.com/fanfold/fanfold/internal/wire"
)

// headerBytes is the size of what every request begins with: key, version and correlation
// id.
const headerBytes = 8

// requestOverhead is what each request counts in the budget besides its bytes. It limits
// how many small requests are handled at a time.
const requestOverhead = 1 << 10

// fetchCost is how many times its own size a Fetch request counts.
const fetchCost = 16

// readAheadBytes is how much is read at once while it is not known what comes. A small
// request arrives whole with one read, and an idle connection costs no more memory than
// this.
const readAheadBytes = 1 << 10

// While others wait for the budget, a request that has room in it must arrive at
// MinReceiveRate, and within about stallWindows windows. A client that is slow with a small
// rest may finish, because it would only send everything again. A client that is slow with
// a large rest must not keep the room for long.
const (
	stallWindow  = time.Second
	stallWindows = 10
)

// conn is one client's connection. Its reader goroutine parses requests and starts them. A
// request that is finished later calls complete. Answers are written in the order of the
// requests. Whoever finds the first one ready writes: the reader before it waits for more,
// or a goroutine started for that.
type conn struct {
	srv      *Server
	nc       net.Conn
	stream   net.Conn        // requests and answers go through it: nc, or TLS over nc
	raw      syscall.RawConn // of nc; nil if it is no TCP connection, or has TLS
	listener *listener
	ip       netip.Addr
	ctx      context.Context // ends when the connection is given up
	cancel   context.CancelFunc

	// principal is who makes the requests. The reader sets it before it starts the first
	// request that needs authorization, and never changes it afterwards.
	principal principal.Principal
	// passwordIndex is the metadata's index at the login. It is set after principal, if that is a user of the cluster.
	passwordIndex atomic.Uint64
	// certified is when the certificate ends that the client has shown, and the connection with it.
	// It is zero if the client has shown none.
	certified time.Time

	// The rest of this group is used by the reader only.
	login      *login // nil if the listener does not ask who its clients are
	ahead      [readAheadBytes]byte
	start, end int                 // the unused part of ahead
	known      bool                // a valid request was read
	asked      bool                // a request for more than the versions was read
	inVain     time.Time           // when it last waited in vain for a leader
	fetched    [2]map[uint64]int64 // offsets of the last full fetch, by hashes of the partitions; and memory for the next one
	sharer     shareSessionKey     // as the last ShareFetch named it
	clientID   string              // of the last request
	waited     time.Duration       // how long the current request has waited in awaitAcks, which no quota charges
	buffered   bufferAge

	draining   atomic.Bool               // read no more requests
	held       atomic.Pointer[time.Time] // read none before this time; nil: at once
	librdkafka atomic.Bool               // the client uses librdkafka
	software   atomic.Pointer[software]  // nil: the client does not say

	mu struct {
		sync.Mutex
		first, last *call // unanswered, in the order of the requests
		calls       int
		done        int  // how many of them are ready
		writing     bool // somebody is writing answers
		closed      bool // nothing is read or written any more
		detached    bool // calls that complete from now on are finished at once

		window inflight.Window // of its Produce requests

		queueFirst, queueLast *call // these wait for the queue's goroutine
		queueRuns             bool
	}
	changed sync.Cond // uses mu: calls or writing decreased, or closed was set

	// These are used by the current writer, and change hands under mu.
	writeDeadline time.Time

	// Links in the server's list of connections that have not sent a valid request yet.
	freshPrev, freshNext *conn
}

// software is the name and version that a client gives itself (KIP-511).
type software struct{ name, version string }

// Reasons to end a connection, if the client does not end it.
var (
	errDraining = errors.New("the broker is stopping")
	errIdle     = errors.New("idle for too long")
)

// badInput is a mistake of the client. It is logged, at a limited rate.
type badInput struct {
	cause string
	http  bool // the client speaks HTTP, and can show an answer
}

func (e *badInput) Error() string { return e.cause }

func badInputf(format string, args ...any) error {
	return &badInput{cause: fmt.Sprintf(format, args...)}
}

func newConn(s *Server, nc net.Conn, listener string) *conn {
	c := &conn{srv: s, nc: nc, stream: nc, listener: s.listenerOf(listener), ip: addressOf(nc), principal: principal.Anonymous}
	if c.listener.SASL() {
		c.login = &login{by: time.Now().Add(s.cfg.FirstRequestTimeout)}
	}
	c.ctx, c.cancel = context.WithCancel(s.host.Context())
	c.changed.L = &c.mu
	if tcp, ok := nc.(*net.TCPConn); ok {
		n := s.cfg.SendBufferBytes
		if c.listener.TLS() {
			n = s.cfg.TLSSendBufferBytes
		}
		if n > 0 {
			_ = tcp.SetWriteBuffer(n) // it works without this too
		}
		if raw, err := tcp.SyscallConn(); err == nil && !c.listener.TLS() {
			c.raw = raw
		}
	}
	return c
}

func addressOf(nc net.Conn) netip.Addr {
	if at, ok := nc.RemoteAddr().(*net.TCPAddr); ok {
		return at.AddrPort().Addr().Unmap()
	}
	return netip.Addr{}
}

// serve runs the connection until it ends. When it returns, only goroutines are left that
// the server waits for.
func (c *conn) serve() {
	err := c.handshake()
	if err == nil {
		err = c.readRequests()
	}
	var bad *badInput
	var refused *loginFailed
	switch peer := c.nc.RemoteAddr().String(); {
	case errors.As(err, &bad):
		c.srv.metrics.hostile.Inc()
		c.srv.badInput(peer, bad.cause)
		if bad.http && !c.known {
			c.answerHTTP()
		}
	case errors.As(err, &refused):
		c.srv.metrics.loginsFailed.Inc()
		c.srv.loginLog.Warn("login failed", "peer", peer, "listener", c.listener.Name, "cause", refused.cause)
	case !errors.Is(err, io.EOF):
		c.srv.log.Debug("connection ends", "peer", peer, "cause", err)
	}
	if bad != nil || refused != nil || errors.Is(err, errDraining) || errors.Is(err, errExpired) {
		c.drain()
		c.farewell()
		switch {
		case !errors.Is(err, errDraining): // otherwise a producer with acks=0 must learn at once that nothing more is stored
			dropInput(c.nc)
		case !c.asked:
			resetAtClose(c.nc)
		}
	}
	c.teardown()
}

// dropInput reads until the client has closed, has been silent for dropUntilSilent, or dropAtMost has passed.
const (
	dropUntilSilent = 50 * time.Millisecond
	dropAtMost      = time.Second
)

// dropInput ends the output, and drops the requests that are on their way. Closing a socket with unread bytes
// resets it, and the client may then lose the last answers.
func dropInput(nc net.Conn) {
	tcp, ok := nc.(*net.TCPConn)
	if !ok || tcp.CloseWrite() != nil {
		return
	}
	for end := time.Now().Add(dropAtMost); time.Now().Before(end); {
		_ = tcp.SetReadDeadline(time.Now().Add(dropUntilSilent)) // if it fails, so does the next line
		if n, _ := io.CopyN(io.Discard, tcp, 1<<20); n == 0 {
			return
		}
	}
}

// resetAtClose makes the connection end with a TCP reset. If the first request of a client
// meets a normal end of the stream, the client thinks that the broker wants authentication,
// and some then fail for good (franz-go). After a reset they try again.
func resetAtClose(nc net.Conn) {
	if tcp, ok := nc.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // otherwise it ends like other connections
	}
}

// readRequests reads and starts requests until the connection ends.
func (c *conn) readRequests() error {
	for {
		if c.login != nil && c.login.bare {
			if err := c.readToken(); err != nil {
				return err
			}
			continue
		}
		size, err := c.nextFrame()
		if err != nil {
			return err
		}
		if err := c.readRequest(size); err != nil {
			return err
		}
	}
}

// nextFrame waits for the next request and returns its size. Then ahead has enough of it to
// know its key and version.
func (c *conn) nextFrame() (int, error) {
	if err := c.waitOut(); err != nil {
		return 0, err
	}
	if err := c.awaitRoom(); err != nil {
		return 0, err
	}
	for c.end-c.start < 4 {
		if err := c.waitForRequest(); err != nil {
			return 0, err
		}
	}
	size := int(int32(binary.BigEndian.Uint32(c.ahead[c.start:])))
	if size < headerBytes || size > c.srv.cfg.MaxRequestBytes {
		return 0, badFrameSize(c.ahead[c.start:c.end], size, c.srv.cfg.MaxRequestBytes)
	}
	c.start += 4
	if c.end-c.start >= headerBytes {
		return size, nil // without a look at the clock
	}
	if err := c.fill(headerBytes, c.frameDeadline(0)); err != nil {
		return 0, fmt.Errorf("read request header: %w", err)
	}
	return size, nil
}

// waitForRequest reads what comes next. There is no time limit while a request is
// unanswered.
func (c *conn) waitForRequest() error {
	partial := c.end > c.start
	deadline := c.frameDeadline(0)
	if !partial {
		deadline = c.idleDeadline()
	}
	if err := c.fill(c.end-c.start+1, deadline); err != nil {
		if !partial && errors.Is(err, os.ErrDeadlineExceeded) && c.stillBusy() && !c.loggedOut() {
			return nil
		}
		return err
	}
	return nil
}

// idleDeadline returns when a connection without a request is closed.
func (c *conn) idleDeadline() time.Time {
	switch {
	case c.loggedOut():
		return c.login.by
	case !c.known:
		return time.Now().Add(c.srv.cfg.FirstRequestTimeout)
	case c.srv.cfg.IdleTimeout < 0:
		return time.Time{}
	default:
		return time.Now().Add(c.srv.cfg.IdleTimeout)
	}
}

// frameDeadline returns when the missing n bytes of a frame must have arrived.
func (c *conn) frameDeadline(n int) time.Time {
	perRate := time.Duration(int64(n) * int64(time.Second) / c.srv.cfg.MinReceiveRate)
	deadline := time.Now().Add(c.srv.cfg.FrameTimeout + perRate)
	if c.loggedOut() && deadline.After(c.login.by) {
		return c.login.by
	}
	return deadline
}

func (c *conn) stillBusy() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.calls > 0 && !c.draining.Load()
}

// fill reads until at least n bytes are ahead. Before it waits, it writes answers that are
// ready.
func (c *conn) fill(n int, deadline time.Time) error {
	if c.end-c.start >= n {
		return nil
	}
	c.writeAnswers()
	if c.start > 0 {
		c.end = copy(c.ahead[:], c.ahead[c.start:c.end])
		c.start = 0
	}
	if err := c.setReadDeadline(deadline); err != nil {
		return err
	}
	for c.end < n {
		got, err := c.stream.Read(c.ahead[c.end:])
		c.end += got
		c.srv.metrics.bytesIn.Add(float64(got))
		if err != nil && c.end < n {
			return c.readError(err)
		}
	}
	return nil
}

// setReadDeadline sets the deadline, and then checks whether the connection is being
// drained. drain sets its flag first and then a deadline in the past. So one of the two is
// always seen.
func (c *conn) setReadDeadline(t time.Time) error {
	if err := c.nc.SetReadDeadline(t); err != nil {
		return err
	}
	if c.draining.Load() {
		return errDraining
	}
	return nil
}

func (c *conn) readError(err error) error {
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	if c.draining.Load() {
		return errDraining
	}
	return fmt.Errorf("%w: %w", errIdle, err)
}

// readRequest reads the rest of a frame and starts its request. Before it keeps any byte,
// it checks that the key and version allow this size, and takes room for the bytes.
func (c *conn) readRequest(size int) error {
	key := int16(binary.BigEndian.Uint16(c.ahead[c.start:]))
	version := int16(binary.BigEndian.Uint16(c.ahead[c.start+2:]))
	limit := c.srv.frameLimit(key, version)
	if c.loggedOut() {
		limit = min(limit, int(c.listener.MaxLoginBytes))
	}
	if size > limit {
		return badInputf("a request of key %d version %d has %d bytes; at most %d are taken", key, version, size, limit)
	}
	f, granted, err := c.receive(size, key)
	if err != nil {
		return err
	}
	return c.dispatch(f, granted)
}

// receive reads a frame. If a connection has not sent a valid request yet, a large frame
// gets no room until it has really begun.
func (c *conn) receive(size int, key int16) (f *wire.Buffer, granted grant, err error) {
	if c.loggedOut() {
		return c.receiveLogin(size)
	}
	if !c.known && size > firstFrameBytes {
		if err := c.fill(readAheadBytes, c.frameDeadline(0)); err != nil {
			return nil, grant{}, err
		}
	}
	cost := int64(size)
	if key == fetchKey {
		cost *= fetchCost
	}
	if granted, err = c.acquireBytes(cost + requestOverhead); err != nil {
		return nil, grant{}, err
	}
	f = wire.NewBuffer(size)
	if err := c.readFrame(f.Data, c.srv.budget); err != nil {
		f.Free()
		c.srv.release(&granted)
		return nil, grant{}, err
	}
	return f, granted, nil
}

// acquireBytes takes room for the bytes of a request. If the budget has none, it uses the
// reserve.
func (c *conn) acquireBytes(n int64) (granted grant, err error) {
	if got, ok := c.srv.budget.TryAcquire(n); ok {
		return grant{bytes: got}, nil
	}
	if granted, ok := c.srv.reserve(n); ok {
		return granted, nil
	}
	granted.bytes, err = c.acquire(c.srv.budget, n)
	return granted, err
}

// acquire takes bytes from a budget. Before it waits, it writes answers that are ready.
func (c *conn) acquire(b *budget.Budget, n int64) (granted int64, err error) {
	granted, ok := b.TryAcquire(n)
	if !ok {
		c.writeAnswers()
		if granted, ok = b.Acquire(n, c.ctx.Done()); !ok {
			return 0, net.ErrClosed
		}
	}
	return granted, nil
}

// readFrame fills p with the bytes that are ahead and those that follow. Its room is from b.
func (c *conn) readFrame(p []byte, b *budget.Budget) error {
	n := copy(p, c.ahead[c.start:c.end])
	c.start += n
	if n == len(p) {
		return nil
	}
	c.writeAnswers()
	last := c.frameDeadline(len(p) - n)
	enough := max(int(c.srv.cfg.MinReceiveRate), len(p)/stallWindows) // bytes in a window
	for n < len(p) {
		window := time.Now().Add(stallWindow)
		if window.After(last) {
			window = last
		}
		if err := c.setReadDeadline(window); err != nil {
			return err
		}
		got, err := io.ReadAtLeast(c.stream, p[n:], min(len(p)-n, enough))
		n += got
		c.srv.metrics.bytesIn.Add(float64(got))
		stalled := errors.Is(err, os.ErrDeadlineExceeded) && !c.draining.Load() && time.Now().Before(last)
		switch {
		case err == nil:
		case stalled && b.Contended():
			return badInputf("a request of %d bytes is arriving too slowly while others wait for the memory that it holds (queued.max.request.bytes)", len(p))
		case !stalled:
			return c.readError(err)
		}
	}
	return nil
}

// awaitRoom waits until the connection has fewer unanswered requests and unconfirmed bytes than allowed.
func (c *conn) awaitRoom() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	var began time.Time // of the wait
	for (c.mu.calls >= c.srv.cfg.MaxPipelined || c.isWindowFull()) && !c.mu.closed {
		if c.claimWriter() {
			c.mu.Unlock()
			c.writeDone()
			c.mu.Lock()
			continue
		}
		if began.IsZero() {
			began = time.Now()
		}
		c.changed.Wait()
	}
	if !began.IsZero() {
		c.buffered.addWait(began)
	}
	if c.mu.closed {
		return net.ErrClosed
	}
	return nil
}

// stopReading makes the reader stop, before the next request or in the middle of one.
func (c *conn) stopReading() {
	c.draining.Store(true)
	_ = c.nc.SetReadDeadline(time.Unix(1, 0)) // this only fails if the connection is closed
}

// drain answers the requests that have begun: waiting fetches at once, and all others when
// they are ready, until the drain timeout.
func (c *conn) drain() {
	timer := time.AfterFunc(c.srv.cfg.DrainTimeout, c.abort)
	defer timer.Stop()
	c.wakeFetches()
	c.writeAnswers()
	c.mu.Lock()
	defer c.mu.Unlock()
	for (c.mu.calls > 0 || c.mu.writing) && !c.mu.closed {
		c.changed.Wait()
	}
}

// abort closes the connection, even while somebody reads or writes.
func (c *conn) abort() {
	c.mu.Lock()
	c.markClosed()
	c.mu.Unlock()
	_ = c.nc.Close()
}

// markClosed says that nothing more is written. The caller holds mu.
func (c *conn) markClosed() {
	if !c.mu.closed {
		c.mu.closed = true
		c.cancel()
		c.changed.Broadcast()
	}
}

// teardown ends the connection. It drops answers that were not written, and cancels
// requests that wait. Requests that are running are dropped when they complete.
func (c *conn) teardown() {
	c.abort()
	for _, f := range c.unsentShareFetches() {
		f.withdraw()
	}
	c.mu.Lock()
	for k := c.mu.queueFirst; k != nil; k = k.queueNext {
		k.done = true // it will not run any more
	}
	c.mu.queueFirst, c.mu.queueLast = nil, nil
	var drop []*call
	var waits []pendingFetch
	for k := c.mu.first; k != nil; k = k.next {
		if k.done {
			drop = append(drop, k)
		} else if k.wait != nil {
			waits = append(waits, k.wait)
		}
	}
	c.mu.first, c.mu.last, c.mu.calls = nil, nil, 0
	c.confirmBytes(c.mu.window.Unconfirmed(), false)
	c.mu.detached = true
	c.mu.Unlock()
	for _, k := range drop {
		k.finish()
	}
	for _, w := range waits {
		w.wake()
	}
	c.srv.endShareSessions(c)
	c.srv.telemetry.clients.Gone(time.Now(), c)
	c.srv.forget(c)
}

// unsentShareFetches waits until the writer of a closed connection has stopped, and returns the share fetches
// that it has not sent. They stay valid until the connection is detached.
func (c *conn) unsentShareFetches() (unsent []*shareFetchCall) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.mu.writing {
		c.changed.Wait()
	}
	for k := c.mu.first; k != nil; k = k.next {
		if k.shareFetch != nil {
			unsent = append(unsent, k.shareFetch)
		}
	}
	return unsent
}

// badFrameSize describes what came instead of a request's length. If it looks like the
// beginning of another protocol, it names that one, because this is the usual reason.
func badFrameSize(head []byte, size, limit int) error {
	switch {
	case size < 0 || size < headerBytes:
		return badInputf("a request cannot have %d bytes", size)
	case head[0] == 0x16 && len(head) > 1 && head[1] == 0x03:
		return badInputf("TLS spoken to a plaintext listener")
	case len(head) >= 4 && string(head[:4]) == "AMQP":
		return badInputf("AMQP spoken to the Kafka listener; connect to the address of serve --amqp")
	case isHTTP(head):
		return &badInput{cause: "HTTP spoken to the Kafka listener", http: true}
	default:
		return badInputf("a request of %d bytes; at most %d are taken (socket.request.max.bytes)", size, limit)
	}
}

// answerHTTP tells a browser and the like what this port is for.
func (c *conn) answerHTTP() {
	_ = c.nc.SetWriteDeadline(time.Now().Add(time.Second)) // if it fails, so does the next line
	_, _ = io.WriteString(c.stream, "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n"+
		"This port is for Kafka clients. The HTTP API, the console and the metrics are at the address of http.listen (port 9094 by default).\n")
}

func isHTTP(head []byte) bool {
	if len(head) < 4 {
		return false
	}
	switch string(head[:4]) {
	case "GET ", "POST", "HEAD", "PUT ", "OPTI", "DELE", "CONN", "PRI ":
		return true
	}
	return false
}
