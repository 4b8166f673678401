//go:build ci

package server

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"testing"
	"time"
)

// An idle partition needs a file when it is used again, and goes offline if there is none.
func TestHTTPConnectionsLeaveFilesToTheLogs(t *testing.T) {
	cfg := allParts(t)
	cfg.Broker.MaxOpenFiles = 32 // 28 for connections
	s, err := Open(t.Context(), cfg)
	must(t, err)
	defer func() { must(t, s.Close(t.Context())) }()
	must(t, s.WaitReady(t.Context()))
	served := 0
	for range 40 {
		c, err := net.Dial("tcp", s.Web.Addr().String())
		must(t, err)
		defer c.Close()
		must(t, c.SetDeadline(time.Now().Add(time.Minute)))
		_, _ = io.WriteString(c, "GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n") // it may be closed already
		if resp, err := http.ReadResponse(bufio.NewReader(c), nil); err == nil {
			must(t, resp.Body.Close())
			served++
		}
	}
	if served != 28 {
		t.Errorf("%d connections were served, want 28", served)
	}
}
