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

	server      *http.Server
	connections atomic.Int64
	refused     atomic.Int64 // the second in which a connection was last refused
	unused      sync.Map     // has the net.Conn on which no request has come yet
	strangers   Strangers
	closing     atomic.Bool
	done        sync.WaitGroup
}

// Serve begins to answer on a listener, and returns. Close closes the listener.
func (s *HTTPServer) Serve(ln net.Listener) {
	s.server = &http.Server{
		Protocols: s.Protocols, Handler: s.Handler,
		ReadTimeout: readWithin, WriteTimeout: writeWithin, IdleTimeout: 2 * time.Minute, MaxHeaderBytes: maxHeaderBytes,
		ConnState: func(c net.Conn, state http.ConnState) {
			s.countConnection(c, state)
			s.noteUnused(c, state)
		},
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return context.WithValue(ctx, admitKey{}, sync.OnceFunc(func() { s.strangers.Remove(c) }))
		},
		ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug),
	}
	s.done.Go(func() {
		if err := s.server.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			s.Logger.Error("the HTTP server has stopped: its port does not answer until the broker is restarted", "address", ln.Addr().String(), "cause", err)
		}
	})
}

// BeginAnswer writes the status, and starts the time in which the client must read the answer. The server
// counts from the request, so a call that has long waited for memory would be carried out and get no answer.
func BeginAnswer(w http.ResponseWriter, status int) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeWithin)) // it fails if the connection is closed
	w.WriteHeader(status)
}

type admitKey struct{}

// Admitted says that a request has a login, or needs none. Its connection is then not closed to make room.
func Admitted(r *http.Request) {
	if admit, ok := r.Context().Value(admitKey{}).(func()); ok {
		admit()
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
		if now := time.Now().Unix(); s.refused.Swap(now) != now {
			s.Logger.Warn("HTTP connection refused: there are as many as the port or the limit of open files (ulimit -n) allows", "limit", most)
		}
		_ = c.Close() // it is counted until its goroutine finds it closed
	case http.StateClosed, http.StateHijacked:
		s.strangers.Remove(c)
		s.connections.Add(-1)
	}
}

// noteUnused keeps the connections that Close has to close itself. Pools of clients and browsers open
// them ahead, and Shutdown would wait more than five seconds for their first request.
func (s *HTTPServer) noteUnused(c net.Conn, state http.ConnState) {
	if state != http.StateNew {
		s.unused.Delete(c)
		return
	}
	if s.unused.Store(c, nil); s.closing.Load() {
		_ = c.Close() // nothing was written
	}
}

// Connections returns how many connections are open.
func (s *HTTPServer) Connections() int { return int(s.connections.Load()) }

// ConnectionMemory returns about how many bytes the open connections take, with a long poll on each.
func (s *HTTPServer) ConnectionMemory() int64 {
	if s.Encrypted {
		return s.connections.Load() * 64 << 10
	}
	return s.connections.Load() * 40 << 10
}

// Close stops answering. Requests that have begun may finish until ctx ends. Then they are cut off,
// as on the other ports. That is no error of the node.
func (s *HTTPServer) Close(ctx context.Context) error {
	s.closing.Store(true)
	for c := range s.unused.Range {
		_ = c.(net.Conn).Close() // nothing was written
	}
	err := s.server.Shutdown(ctx)
	if err != nil && errors.Is(err, ctx.Err()) {
		s.Logger.Info("HTTP requests are cut off, because the time to stop is over")
		err = nil
	}
	if ctx.Err() != nil || err != nil {
		err = errors.Join(err, s.server.Close())
	}
	s.done.Wait()
	if err != nil {
		return fmt.Errorf("close HTTP server: %w", err)
	}
	return nil
}
