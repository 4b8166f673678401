package gateway

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

// countedConn notes that it was closed.
type countedConn struct {
	net.Conn
	closed bool
}

func (c *countedConn) Close() error {
	c.closed = true
	return nil
}

// serveOne returns a server, and a connection that it has accepted.
func serveOne(t *testing.T, h http.Handler) (*HTTPServer, net.Conn) {
	t.Helper()
	ln, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &HTTPServer{Handler: h, Logger: slog.New(slog.DiscardHandler), Room: func() int { return 10 }}
	s.Serve(ln)
	c, err := new(net.Dialer).DialContext(t.Context(), "tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	for began := time.Now(); s.Connections() == 0 && time.Since(began) < time.Minute; {
		runtime.Gosched()
	}
	return s, c
}

func TestCloseDoesNotWaitForAnUnusedConnection(t *testing.T) {
	s, _ := serveOne(t, http.NotFoundHandler())
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second) // net/http gives up on it after five
	defer cancel()
	if err := s.Close(ctx); err != nil || ctx.Err() != nil {
		t.Errorf("Close returns %v, and its context has %v", err, ctx.Err())
	}
}

func TestCloseCutsOffSlowRequests(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	s, c := serveOne(t, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		cancel()
		<-r.Context().Done()
	}))
	if _, err := io.WriteString(c, "GET / HTTP/1.1\r\nHost: localhost\r\n\r\n"); err != nil {
		t.Fatal(err)
	}
	<-ctx.Done()
	if err := s.Close(ctx); err != nil {
		t.Error(err)
	}
	if answer, _ := io.ReadAll(c); len(answer) > 0 {
		t.Errorf("the client gets %q", answer)
	}
}

func TestLimitOfConnections(t *testing.T) { synctest.Test(t, testLimitOfConnections) }

func testLimitOfConnections(t *testing.T) {
	for room, most := range map[int]int{1 << 20: 20_000, 3: 3} {
		s := &HTTPServer{Logger: slog.New(slog.DiscardHandler), Room: func() int { return room }}
		accepts := func() bool {
			c := &countedConn{}
			if s.countConnection(c, http.StateNew); c.closed {
				s.countConnection(c, http.StateClosed)
			}
			return !c.closed
		}
		for i := range most {
			if !accepts() {
				t.Fatalf("connection %d of %d is refused", i+1, most)
			}
		}
		if accepts() {
			t.Errorf("more than %d connections are accepted", most)
		}
		if s.countConnection(&countedConn{}, http.StateClosed); !accepts() {
			t.Error("a closed connection has made no room")
		}
	}
}
