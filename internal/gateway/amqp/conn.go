package amqp

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// conn is a connection. Fields that are neither atomic nor under mu belong to its reader, or do not change
// after the login.
type conn struct {
	g          *Gateway
	socket, nc net.Conn // nc is with TLS
	// ctx ends when the connection is about to close, so that the reader stops waiting.
	ctx    context.Context
	cancel context.CancelFunc

	caller                  queueapi.Caller
	user, virtualHost       string
	name                    string // that the client has given it
	properties              []byte // that the client has sent, as a table
	mechanism               string
	heartbeat               uint16 // seconds
	since                   time.Time
	hasToken                bool // it has logged in with one
	frameMax, channelMax    int
	tellCancel, tellBlocked bool // the client's capabilities

	in         input
	method     frame.Method        // that is being carried out, or 0
	channels   map[uint16]*channel // changed with mu, so that others may read it
	corked     []parcel            // go to their outboxes before the reader waits
	unfinished unfinished
	exclusive  map[*memoryQueue]struct{} // guarded by Gateway.mu
	replies    map[*memoryQueue]struct{} // of direct reply-to; guarded by Gateway.mu
	inMemory   atomic.Int64              // bytes of the messages in both
	behind     atomic.Bool               // they are more than its share

	loggedIn       atomic.Bool // others may read caller, and list the connection
	interrupted    atomic.Bool // the connection or one of its channels has a failure
	dismissed      atomic.Bool
	reading, heard atomic.Bool   // for heartbeats
	progress       chan struct{} // capacity 1: something that the reader may wait for has happened
	writers        sync.WaitGroup
	claimers       sync.WaitGroup // wait for memory for its consumers

	// mu also guards what channels and consumers share with other goroutines.
	mu struct {
		sync.Mutex
		deliveries uint64 // how many needed an answer
		output
		failure error
		flying  int  // bytes of published messages that are not stored yet
		blocked bool // a disk is full

		holdsCancels bool        // see conn.holdCancels
		heldCancels  []*consumer // ended meanwhile
	}
}

var (
	// errGone says that nothing more can be sent to the client, or should be.
	errGone = errors.New("the connection has ended")
	// errClosed says that the client has sent connection.close.
	errClosed = errors.New("the client closes the connection")
)

// Times for closing.
const (
	// releaseWithin is how long a channel that is closed by an error waits for its queues.
	releaseWithin = 10 * time.Second
	// releaseAtShutdown leaves time to tell the client, before the node's connections are cut.
	releaseAtShutdown = 1500 * time.Millisecond
	// hangUpWithin is how long the client has to take its last frames, to answer connection.close, and to close
	// its socket. It has only hangUpSoon if it has not logged in, or if the node stops.
	hangUpWithin = 5 * time.Second
	hangUpSoon   = time.Second
)

func (c *conn) run() {
	stopDeadline := afterRunning(loginWithin, c.cut)
	err := c.login()
	stopDeadline()
	c.g.strangers.Remove(c.socket)
	c.serve(err)
}

// serve carries out the frames that follow the login, and closes the connection. err is why the login has failed.
func (c *conn) serve(err error) {
	defer c.claimers.Wait()
	defer c.writers.Wait()
	defer c.cut()
	c.loggedIn.Store(err == nil)
	for err == nil {
		c.method = 0
		var f frame.Frame
		if f, err = c.next(); err == nil {
			err = c.handle(f)
		}
	}
	c.close(err)
}

// handle carries out one frame. An error closes the connection.
func (c *conn) handle(f frame.Frame) error {
	switch {
	case f.Type == frame.TypeHeartbeat && f.Channel == 0:
		return nil
	case f.Type == frame.TypeHeartbeat, f.Type != frame.TypeMethod && f.Channel == 0:
		return errorf(UnexpectedFrame, "type %d on channel %d: unexpected_frame", f.Type, f.Channel)
	}
	var a frame.Args
	if f.Type == frame.TypeMethod {
		if c.method, a = frame.ParseMethod(f.Payload); a.Err != nil {
			return malformed(a.Err)
		}
	}
	ch := c.channels[f.Channel]
	switch {
	case f.Channel == 0:
		return c.connectionMethod(&a)
	case ch == nil:
		return c.openChannel(f.Channel)
	}
	if err := ch.handle(f, &a); err != nil {
		return ch.abort(err)
	}
	return nil
}

func (c *conn) connectionMethod(a *frame.Args) error {
	switch c.method {
	case frame.ConnectionClose:
		return errClosed
	case frame.ConnectionUpdateSecret:
		return c.updateSecret(a)
	}
	if c.method.Class() == frame.ConnectionClose.Class() {
		return errorf(CommandInvalid, "unexpected method %v in connection state running", c.method)
	}
	return errorf(ChannelError, "unexpected method %v on channel 0", c.method)
}

func (c *conn) openChannel(id uint16) error {
	switch {
	case c.method == frame.ChannelCloseOk: // both sides have closed it at the same time
		return nil
	case c.method == 0:
		return errorf(UnexpectedFrame, "expected method frame, got non method frame instead")
	case c.method != frame.ChannelOpen:
		return errorf(ChannelError, "expected 'channel.open'")
	case len(c.channels) >= c.channelMax: // any number will do, as in RabbitMQ: those of aio-pika climb
		return errorf(NotAllowed, "number of channels opened (%d) has reached the negotiated channel_max (%d)", len(c.channels), c.channelMax)
	}
	c.mu.Lock()
	c.channels[id] = &channel{c: c, id: id}
	c.mu.Unlock()
	c.g.metrics.channels.Add(1)
	c.send(c.begin(id, frame.ChannelOpenOk).Long(""))
	return nil
}

// fail has the reader close the connection. Any goroutine may call it, but not with mu.
func (c *conn) fail(err error) {
	c.mu.Lock()
	c.mu.failure = cmp.Or(c.mu.failure, err)
	c.mu.Unlock()
	c.cancel()
	c.interrupt()
}

func (c *conn) interrupt() {
	c.interrupted.Store(true)
	signal(c.progress)
	_ = c.socket.SetReadDeadline(time.Unix(1, 0)) // it fails if the connection is closed, which ends a read too
}

// interruption returns the failure of the connection, or closes the channels that have one.
func (c *conn) interruption() error {
	c.interrupted.Store(false)
	c.mu.Lock()
	err := c.mu.failure
	c.mu.Unlock()
	for _, ch := range c.channels {
		if err == nil {
			if err = ch.failure(); err != nil {
				err = ch.abort(err)
			}
		}
	}
	return err
}

// cut closes the connection without a word.
func (c *conn) cut() {
	c.cancel()
	_ = c.socket.Close() // it may be closed already
}

// await waits until done, which is called with mu, returns true.
func (c *conn) await(ctx context.Context, done func() bool) error {
	for {
		c.mu.Lock()
		ok := done()
		c.mu.Unlock()
		if ok {
			return nil
		}
		c.uncork()
		select {
		case <-c.progress:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// afterError returns the context in which channels are released that did not ask for it.
func (c *conn) afterError() (context.Context, context.CancelFunc) {
	if c.g.open.Err() != nil {
		return context.WithTimeout(c.g.running, releaseAtShutdown)
	}
	return context.WithTimeout(c.g.running, releaseWithin)
}

// close ends the connection. The client hears of it when its messages are stored, its unacknowledged
// ones are back in their queues, and its exclusive queues are gone.
func (c *conn) close(why error) {
	channels := slices.Collect(maps.Values(c.channels))
	if why == errClosed {
		for _, ch := range channels {
			if err := ch.awaitPublishes(c.ctx); err != nil && asError(err).closesConnection() {
				why = err
			}
		}
	}
	if c.mu.Lock(); c.mu.failure != nil && why != errClosed {
		why, c.method = c.mu.failure, 0
	}
	c.mu.Unlock()
	if errors.Is(why, context.Canceled) { // the socket is cut, or Close has not reached this connection yet
		if why, c.method = errGone, 0; c.g.open.Err() != nil {
			why = errShutdown
		}
	}
	for _, ch := range channels {
		ch.leaving = isOrderly(why)
	}
	ctx, cancel := c.afterError()
	defer cancel()
	c.release(ctx, channels...)
	c.g.metrics.channels.Add(-int64(len(channels)))
	c.g.mu.Lock()
	queues := slices.Collect(maps.Keys(c.exclusive))
	c.g.mu.Unlock()
	if len(queues) > 0 {
		c.g.removeExclusive(ctx, queues...)
		if c.g.queues.HearsMajority() { // otherwise the janitor does it
			c.g.deleteUnbound(ctx)
		}
	}
	c.sayGoodbye(why)
}

func (c *conn) sayGoodbye(why error) {
	var last []byte
	switch why {
	case errGone:
	case errClosed:
		last = frame.Begin(nil, 0, frame.ConnectionCloseOk).End()
	default:
		e := asError(why)
		if last = closeFrame(frame.Begin(nil, 0, frame.ConnectionClose), e, c.method).End(); e.Code != ConnectionForced {
			c.g.log.Warn("a connection of AMQP is closed", "peer", c.caller.Address, "user", c.user, "error", e.Text)
		}
	}
	wasOpen := c.loggedIn.Swap(false)
	c.endOutput(last)
	var waited time.Duration
	stopDeadline := eachStep(func() (goOn bool) {
		waited += step
		if waited >= hangUpWithin || waited >= hangUpSoon && (!wasOpen || c.g.open.Err() != nil) {
			c.cut()
			return false
		}
		return true
	})
	defer stopDeadline()
	if why != errGone && why != errClosed {
		c.awaitCloseOk()
	}
	c.hangUp(why != errClosed)
}

// awaitCloseOk drops frames until the client has answered connection.close.
func (c *conn) awaitCloseOk() {
	for {
		f, err := c.read()
		m, _ := frame.ParseMethod(f.Payload)
		switch {
		case err == errGone, f.Type == frame.TypeMethod && m == frame.ConnectionCloseOk:
			return
		case f.Type == frame.TypeMethod && m == frame.ConnectionClose: // both sides have closed it at the same time
			c.writers.Wait()
			c.writers.Go(func() { _, _ = c.nc.Write(frame.Begin(nil, 0, frame.ConnectionCloseOk).End()) }) // the client may have left
			return
		case err != nil && err != errInterrupted:
			c.in.discard()
		}
		c.interrupted.Store(false)
	}
}

// hangUp drops the input until the client has closed its socket. A socket that is closed earlier answers further
// bytes with a reset, and the client loses the last frames. Node's amqplib sends connection.close ahead of the acks
// that it has queued.
//
// With endOutput, the client also sees the end of the stream. That must not follow close-ok, because amqp091-go reads
// on, and would report an error for an orderly close. RabbitMQ lets the client close first too.
func (c *conn) hangUp(endOutput bool) {
	var dropping sync.WaitGroup
	socket, canHalfClose := c.socket.(interface{ CloseWrite() error })
	if canHalfClose {
		dropping.Go(c.dropInput) // a client may read only after it has sent all
	}
	c.writers.Wait()
	if t, ok := c.nc.(*tls.Conn); ok && endOutput {
		_ = t.CloseWrite() // serve cuts the connection in any case
	}
	if canHalfClose && endOutput {
		_ = socket.CloseWrite()
	}
	dropping.Wait()
}

func (c *conn) dropInput() {
	for c.socket.SetReadDeadline(time.Time{}) == nil {
		if _, err := io.Copy(io.Discard, c.socket); !errors.Is(err, os.ErrDeadlineExceeded) { // interrupt sets a deadline
			return
		}
	}
}

func closeFrame(w frame.Writer, e *Error, in frame.Method) frame.Writer {
	return w.Uint16(e.Code).Short(shortText(e.Text)).Uint32(uint32(in))
}

// shortText cuts a text to a short string, at the beginning of a character.
func shortText(text string) string {
	if len(text) <= frame.MaxShort {
		return text
	}
	n := frame.MaxShort - len("...")
	for n > 0 && text[n]&0xC0 == 0x80 {
		n--
	}
	return text[:n] + "..."
}
