package gateway

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// If a connection closes while a request is on its way, the client cannot know whether that request was carried
// out. http.Server.Shutdown does this to idle connections and to those that wait to be accepted, so a server
// is drained first:
//
//  1. The listener closes, after it has accepted the connections that are already established.
//  2. Requests are served as usual, with "Connection: close". In HTTP/2 that sends a GOAWAY frame.
//  3. An HTTP/1 connection that stays quiet is dismissed: it gets a 503 response that nobody has asked for. A client
//     whose request crosses that response reads it as the result, and the request is not served. Other clients
//     discard the connection.
//
// Idle HTTP/2 connections are left to Shutdown, because its GOAWAY frame tells the client which requests count.

const (
	// quietPeriod is how long a draining server waits for another request on an idle connection.
	quietPeriod = 200 * time.Millisecond
	// lingerPeriod is how long a dismissed connection stays open for reading. Closing it at once would answer a
	// request that is on its way with a reset, and the client could miss the 503.
	lingerPeriod = 100 * time.Millisecond
	// drainPoll is the pause between two checks of the connections.
	drainPoll = 5 * time.Millisecond
	// acceptPolls is after how many checks without a new connection the listener's backlog counts as empty.
	acceptPolls = 4
)

// Drain stops accepting connections, and waits until the open ones have ended, or until ctx ends. Their requests
// are still served. It returns at once if there are none. Call Close afterwards, and not at the same time.
func (s *HTTPServer) Drain(ctx context.Context) {
	s.stopAccepting(ctx)
	s.draining.Store(true) // not earlier, because clients would reconnect to the listener while it closes
	began := time.Now()
	for ctx.Err() == nil && s.dismissQuiet(began) {
		wait.For(ctx, drainPoll)
	}
}

// stopAccepting closes the listener. The kernel then resets the connections that are not accepted yet, although
// their clients may have sent a request. So a listener that is in use first lets its backlog run empty.
func (s *HTTPServer) stopAccepting(ctx context.Context) {
	if s.stopped.Swap(true) {
		return
	}
	last := s.lastAccepted.Load()
	if last != nil && time.Since(*last) < time.Second && ignoreNewConnections(s.Socket) {
		for quiet := 0; quiet < acceptPolls && wait.For(ctx, drainPoll); quiet++ {
			if now := s.lastAccepted.Load(); now != last {
				last = now
				quiet = 0
			}
		}
	}
	_ = s.listener.Close() // it has nothing to flush
	s.done.Wait()          // now s.open has every connection
}

// dismissQuiet dismisses the connections that have been quiet for long enough, counting from began at the
// earliest. It reports whether there are connections to wait for.
func (s *HTTPServer) dismissQuiet(began time.Time) (pending bool) {
	for _, value := range s.open.Range {
		c := value.(*httpConn)
		c.mu.Lock()
		switch {
		case c.mu.busy:
			pending = true
		case c.mu.http2:
		case c.mu.dismissed:
			pending = pending || time.Since(c.mu.since) < lingerPeriod
		case min(time.Since(began), time.Since(c.mu.since)) < quietPeriod:
			pending = true
		case s.Dismissal == "":
		case c.mu.http1 && !c.mu.writes: // a GET can be repeated, and Go's client logs a response that it has not asked for
		default:
			pending = true
			c.mu.dismissed = true
			c.mu.since = time.Now()
			s.dismissals.Go(func() { c.sendDismissal(s.Dismissal) })
		}
		c.mu.Unlock()
	}
	return pending
}

// serveHTTP passes a request to the handler, unless its connection is dismissed.
func (s *HTTPServer) serveHTTP(w http.ResponseWriter, r *http.Request) {
	if c := connOf(r); r.ProtoMajor == 1 && !c.beginRequest(r) {
		Drain(r)
		panic(http.ErrAbortHandler) // this is how a handler closes its connection without a response
	}
	if s.draining.Load() {
		w.Header().Set("Connection", "close")
	}
	s.Handler.ServeHTTP(w, r)
}

// httpConn is an open connection of an HTTPServer.
type httpConn struct {
	conn  net.Conn
	admit func() // see Admitted

	mu struct {
		sync.Mutex
		http1, http2 bool      // neither is set until the client has shown its protocol
		busy         bool      // a request is being served
		writes       bool      // it has had an HTTP/1 request other than GET
		dismissed    bool      // no further request is served
		since        time.Time // when it was opened, became idle or was dismissed
	}
}

type connKey struct{}

// connOf returns nil for a request that has not come through an HTTPServer.
func connOf(r *http.Request) *httpConn {
	c, _ := r.Context().Value(connKey{}).(*httpConn)
	return c
}

// beginRequest reports whether an HTTP/1 request may be served. http.StateActive cannot be used for that, because
// net/http does not report it for a request that was already in its buffer.
func (c *httpConn) beginRequest(r *http.Request) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.http1 = true
	c.mu.http2 = false
	c.mu.writes = c.mu.writes || r.Method != http.MethodGet
	c.mu.busy = !c.mu.dismissed
	return c.mu.busy
}

// setState notes that the connection is active or idle.
func (c *httpConn) setState(state http.ConnState) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if state == http.StateIdle && !c.mu.http1 { // only HTTP/2 becomes idle before its first request
		c.mu.http2 = true
		c.mu.dismissed = false
	}
	if !c.mu.dismissed {
		c.mu.busy = state == http.StateActive
		c.mu.since = time.Now()
	}
}

// sendDismissal writes a 503 response with a problem as its body, and closes the connection for writing.
func (c *httpConn) sendDismissal(problem string) {
	cut := time.AfterFunc(lingerPeriod, func() { closeNow(c.conn) }) // the client may neither read nor finish its handshake
	defer cut.Stop()
	if encrypted, ok := c.conn.(*tls.Conn); ok {
		if encrypted.HandshakeContext(context.Background()) != nil || encrypted.ConnectionState().NegotiatedProtocol == "h2" {
			return
		}
	}
	const head = "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nRetry-After: 1\r\nContent-Type: application/problem+json\r\n"
	_, _ = fmt.Fprintf(c.conn, head+"Content-Length: %d\r\n\r\n%s", len(problem), problem) // the client may have left
	if half, ok := c.conn.(interface{ CloseWrite() error }); ok {
		_ = half.CloseWrite() // the same
	}
}

// closeUnused closes the connections that have not shown their protocol. Pools of clients and browsers open
// them ahead, and Shutdown would wait more than five seconds for their first request.
func (s *HTTPServer) closeUnused() {
	for _, value := range s.open.Range {
		c := value.(*httpConn)
		c.mu.Lock()
		unused := !c.mu.busy && !c.mu.http1 && !c.mu.http2
		c.mu.Unlock()
		if unused {
			closeNow(c.conn)
		}
	}
}

// closeNow closes a connection without waiting. The Close of TLS writes, and may wait for the client.
func closeNow(c net.Conn) {
	if encrypted, ok := c.(*tls.Conn); ok {
		c = encrypted.NetConn()
	}
	_ = c.Close() // it may be closed already
}
