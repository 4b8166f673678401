package gateway

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
)

// Limits of a port for HTTP.
const (
	maxHeaderBytes = 16 << 10 // the header is read before any login
	maxConnections = 20_000   // further ones replace one without a login, or are closed
	readWithin     = budget.UploadWithin
	writeWithin    = time.Minute
)

// HTTPServer serves HTTP on a port, with limits on connections, headers and time. It is a [Server].
// Set its fields, and call Serve.
type HTTPServer struct {
	Handler   http.Handler
	Protocols *http.Protocols // nil: HTTP/1
	Encrypted bool            // the listener speaks TLS
	Logger    *slog.Logger
	// Room returns how many connections the limit of open files leaves to the port.
	Room func() int
	// Socket is the listener below TLS, for Drain. It may be nil.
	Socket net.Listener
	// Dismissal is the body of the 503 response with which Drain ends an idle connection: a problem as in
	// RFC 9457. If it is empty, the connection is only closed.
	Dismissal string

	server       *http.Server
	listener     net.Listener
	connections  atomic.Int64
	lastAccepted atomic.Pointer[time.Time]
	refusals     atomic.Int64
	lastRefused  atomic.Int64 // the second in which a connection was last refused
	open         sync.Map     // from net.Conn to *httpConn
	strangers    Strangers
	stopped      atomic.Bool // the listener is closed, or about to be
	draining     atomic.Bool // each response closes its connection
	done         sync.WaitGroup
	dismissals   sync.WaitGroup
}

// Serve begins to answer on a listener, and returns. Drain or Close closes the listener.
func (s *HTTPServer) Serve(ln net.Listener) {
	s.listener = ln
	s.server = &http.Server{
		Protocols: s.Protocols, Handler: http.HandlerFunc(s.serveHTTP),
		ReadTimeout: readWithin, WriteTimeout: writeWithin, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: maxHeaderBytes,
		ConnContext: s.addConnection,
		ConnState: func(c net.Conn, state http.ConnState) {
			s.countConnection(c, state)
			s.noteState(c, state)
		},
		ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug),
	}
	s.done.Go(func() {
		if err := s.server.Serve(ln); !s.stopped.Load() {
			s.Logger.Error("the HTTP server has stopped: its port is unavailable until the broker is restarted", "address", ln.Addr().String(), "cause", err)
		}
	})
}

// BeginAnswer writes the status, and starts the time in which the client must read the answer. The server
// counts from the request, so a call that has long waited for memory would be carried out and get no answer.
func BeginAnswer(w http.ResponseWriter, status int) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeWithin)) // it fails if the connection is closed
	w.WriteHeader(status)
}

// Admitted says that a request has a login, or needs none. Its connection is then not closed to make room.
func Admitted(r *http.Request) {
	if c := connOf(r); c != nil {
		c.admit()
	}
}

func (s *HTTPServer) countConnection(c net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		most := int64(min(s.Room(), maxConnections))
		if s.connections.Add(1) <= most || s.strangers.CloseOldest() {
			s.strangers.Add(c)
			return
		}
		s.refusals.Add(1)
		if now := time.Now().Unix(); s.lastRefused.Swap(now) != now {
			s.Logger.Warn("HTTP connection refused: there are as many as the port or the limit of open files (ulimit -n) allows", "limit", most)
		}
		_ = c.Close() // it is counted until its goroutine finds it closed
	case http.StateClosed, http.StateHijacked:
		s.strangers.Remove(c)
		s.connections.Add(-1)
	}
}

// addConnection registers a connection that was just accepted, and returns the context of its requests.
func (s *HTTPServer) addConnection(ctx context.Context, conn net.Conn) context.Context {
	c := &httpConn{conn: conn, admit: sync.OnceFunc(func() { s.strangers.Remove(conn) })}
	c.mu.since = time.Now()
	s.lastAccepted.Store(new(c.mu.since))
	s.open.Store(conn, c)
	return context.WithValue(ctx, connKey{}, c)
}

func (s *HTTPServer) noteState(conn net.Conn, state http.ConnState) {
	switch state {
	case http.StateActive, http.StateIdle:
		if c, ok := s.open.Load(conn); ok {
			c.(*httpConn).setState(state)
		}
	case http.StateClosed, http.StateHijacked:
		s.open.Delete(conn)
	}
}

// Disconnect closes all connections. That ends the long polls, and makes a TCP load balancer choose a node again.
func (s *HTTPServer) Disconnect(error) {
	for _, c := range s.open.Range {
		closeNow(c.(*httpConn).conn)
	}
}

// Connections returns how many connections are open.
func (s *HTTPServer) Connections() int { return int(s.connections.Load()) }

// Refusals returns how many connections were closed at once, at a limit.
func (s *HTTPServer) Refusals() int64 { return s.refusals.Load() }

// ConnectionMemory returns about how many bytes the open connections take, with a long poll on each.
func (s *HTTPServer) ConnectionMemory() int64 {
	if s.Encrypted {
		return s.connections.Load() * 64 << 10
	}
	return s.connections.Load() * 40 << 10
}

// Close drains the server, and stops it. Requests may finish until ctx ends. Then they are cut off,
// as on the other ports. That is no error of the node.
func (s *HTTPServer) Close(ctx context.Context) error {
	s.Drain(ctx)
	s.closeUnused()
	err := s.server.Shutdown(ctx)
	if err != nil && errors.Is(err, ctx.Err()) {
		s.Logger.Info("HTTP requests are cut off, because the time to stop is over")
		err = nil
	}
	if ctx.Err() != nil || err != nil {
		err = errors.Join(err, s.server.Close())
	}
	s.dismissals.Wait()
	if err != nil {
		return fmt.Errorf("close HTTP server: %w", err)
	}
	return nil
}
