package gateway

import (
	"log/slog"
	"net"
	"net/http"
	"testing"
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

func TestLimitOfConnections(t *testing.T) {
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
