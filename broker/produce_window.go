package broker

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/protocol"
)

// A producer such as librdkafka writes all that it has, and sends a request again if its response is late. So a connection
// is not read while too much of it waits for a response. The rest then waits in the client, which has not started its
// request timeout.

const (
	// sharedWindowBytes is how much all connections together may have unconfirmed, whatever their rates.
	sharedWindowBytes = 2 << 20
	// leastWindowBytes is the same for each connection, while the others have used that up.
	leastWindowBytes = 64 << 10
)

// isWindowFull reports whether the connection must wait for a response before its next request. The caller holds mu.
func (c *conn) isWindowFull() bool {
	return c.srv.unconfirmed.Load() > sharedWindowBytes && c.mu.window.IsFull(leastWindowBytes) && !c.buffered.isFlushing()
}

// confirmBytes ends the wait of Produce requests of that size. The caller holds mu.
func (c *conn) confirmBytes(bytes int, stored bool) {
	c.mu.window.End(bytes, stored)
	c.srv.unconfirmed.Add(-int64(bytes))
}

// The client has started the timeouts of the requests in the sockets' buffers, though. If librdkafka gives up after its 60
// seconds, it also sends again the requests that were stored. So a connection that is read too slowly for that gets errors for
// all that is buffered. Its client then sends only these again, with new timeouts.
const (
	// bufferedBytes is about what the two sockets of a connection hold, with Linux's defaults.
	bufferedBytes = 8 << 20
	// mostBufferedWait is how long a connection may wait for its window while that much is read.
	mostBufferedWait = 30 * time.Second
	// flushTime is enough to read and refuse all buffered requests.
	flushTime = 500 * time.Millisecond
	// drainedAfter is how long a connection must be read without a wait until its earlier waits no longer count. The requests
	// that they delayed have left the sockets by then.
	drainedAfter = 5 * time.Second
)

var errWaitedTooLong = protocol.Errorf(kerr.NotEnoughReplicas, "the replicas are overloaded, and this request would time out before they have it")

// bufferAge estimates how long a connection's requests wait in its sockets. Only the reader uses it.
type bufferAge struct {
	waited     time.Duration // for the window
	read       int           // bytes in the same period
	lastWait   time.Time     // when the last wait ended
	flushUntil time.Time     // zero unless requests are being refused
}

// addWait counts a wait for the window that has just ended.
func (b *bufferAge) addWait(began time.Time) {
	now := time.Now()
	if began.Sub(b.lastWait) >= drainedAfter {
		b.waited = 0
		b.read = 0
	}
	b.lastWait = now
	b.waited += now.Sub(began)
	if b.waited >= mostBufferedWait {
		*b = bufferAge{flushUntil: now.Add(flushTime)}
	}
}

func (b *bufferAge) isFlushing() bool {
	return !b.flushUntil.IsZero() && time.Now().Before(b.flushUntil)
}

// admit counts a request, and reports whether it may be stored.
func (b *bufferAge) admit(bytes int) bool {
	if b.isFlushing() {
		return false
	}
	b.flushUntil = time.Time{}
	b.read += bytes
	if b.read >= bufferedBytes {
		*b = bufferAge{}
	}
	return true
}
