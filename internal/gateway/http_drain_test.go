package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const (
	dismissal = `{"not_stored":true}`
	post      = "POST / HTTP/1.1\r\nHost: localhost\r\nContent-Length: 3\r\n\r\njob"
)

// countingServer counts the requests that reach its handler.
type countingServer struct {
	HTTPServer
	served atomic.Int64
}

func newCountingServer() *countingServer {
	s := &countingServer{}
	s.Logger = slog.New(slog.DiscardHandler)
	s.Room = func() int { return 1000 }
	s.Dismissal = dismissal
	s.Handler = http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		Drain(r)
		s.served.Add(1)
	})
	return s
}

// pipeListener accepts connections in memory, so that a test can run in virtual time.
type pipeListener struct {
	net.Listener
	conns  chan net.Conn
	closed context.Context
	close  func()
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed.Done():
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.close()
	return nil
}

// servePipe returns a server, and the client's end of its only connection.
func servePipe() (*countingServer, net.Conn) {
	ln := &pipeListener{conns: make(chan net.Conn)}
	ln.closed, ln.close = context.WithCancel(context.Background())
	s := newCountingServer()
	s.Serve(ln)
	client, server := net.Pipe()
	ln.conns <- server
	return s, client
}

func exchange(t *testing.T, c net.Conn, request string) (status int, body string, closes bool) {
	t.Helper()
	if _, err := io.WriteString(c, request); err != nil {
		t.Fatal(err)
	}
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(response.Body)
	return response.StatusCode, string(text), response.Close
}

// closeInBackground returns a function that waits until the server is closed.
func closeInBackground(t *testing.T, s *countingServer) (await func()) {
	var closing sync.WaitGroup
	closing.Go(func() {
		if err := s.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return closing.Wait
}

func TestDrainServesAnIdleConnection(t *testing.T) {
	for _, used := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s, c := servePipe()
			if used {
				exchange(t, c, post)
			}
			defer closeInBackground(t, s)()
			<-time.After(quietPeriod - drainPoll)
			if status, _, closes := exchange(t, c, post); status != http.StatusOK || !closes {
				t.Errorf("used %v: the status is %d, and Connection: close is %v", used, status, closes)
			}
		})
	}
}

func TestDrainWaitsForARequestInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := servePipe()
		if _, err := io.WriteString(c, strings.TrimSuffix(post, "job")); err != nil {
			t.Fatal(err)
		}
		defer closeInBackground(t, s)()
		<-time.After(10 * quietPeriod)
		if status, _, _ := exchange(t, c, "job"); status != http.StatusOK {
			t.Errorf("the status is %d", status)
		}
	})
}

func TestDismissedConnectionServesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := servePipe()
		exchange(t, c, post)
		closed := closeInBackground(t, s)
		<-time.After(quietPeriod + 2*drainPoll)
		// A pipe has no buffer, so the dismissal is still on its way. The request lacks its body, so that the
		// server cannot close the pipe before the response is read.
		status, body, _ := exchange(t, c, strings.TrimSuffix(post, "job"))
		_, _ = io.WriteString(c, "job")
		closed()
		if status != http.StatusServiceUnavailable || body != dismissal || s.served.Load() != 1 {
			t.Errorf("the response is %d %q, and %d requests were served", status, body, s.served.Load())
		}
	})
}

func TestDrainWithoutConnectionsDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, c := servePipe()
		c.Close()
		synctest.Wait()
		began := time.Now()
		closeInBackground(t, s)()
		if took := time.Since(began); took > 0 {
			t.Errorf("Close takes %v", took)
		}
	})
}

// Busy clients get a response or a refused connection, and never a request with an unknown result.
func TestDrainUnderLoad(t *testing.T) {
	certified := httptest.NewTLSServer(nil)
	certified.Close()
	for _, shape := range []string{"keep-alive", "TLS", "HTTP/2", "HTTP/2 over TLS", "new connections"} {
		t.Run(shape, func(t *testing.T) {
			if shape == "new connections" && !ignoreNewConnections(listen(t)) {
				t.Skip("this system has no socket filters, so a listener cannot empty its backlog")
			}
			ln := listen(t)
			s, url := newCountingServer(), "http://"+ln.Addr().String()
			s.Socket = ln
			s.Protocols = &http.Protocols{}
			s.Protocols.SetHTTP1(!strings.HasPrefix(shape, "HTTP/2"))
			s.Protocols.SetHTTP2(shape == "HTTP/2 over TLS")
			s.Protocols.SetUnencryptedHTTP2(shape == "HTTP/2")
			if strings.HasSuffix(shape, "TLS") {
				ln = tls.NewListener(ln, &tls.Config{Certificates: certified.TLS.Certificates, NextProtos: []string{"h2", "http/1.1"}})
				url = "https://" + ln.Addr().String()
			}
			s.Serve(ln)
			var clients, warm sync.WaitGroup
			var succeeded atomic.Int64
			for range 8 {
				transport := certified.Client().Transport.(*http.Transport).Clone()
				transport.Protocols = s.Protocols
				transport.TLSClientConfig.NextProtos = nil
				transport.DisableKeepAlives = shape == "new connections"
				warm.Add(1)
				clients.Go(func() { succeeded.Add(postUntilRefused(t, transport, url, sync.OnceFunc(warm.Done))) })
			}
			warm.Wait()
			closeInBackground(t, s)()
			clients.Wait()
			if s.served.Load() != succeeded.Load() {
				t.Errorf("%d requests were served, and %d have succeeded", s.served.Load(), succeeded.Load())
			}
		})
	}
}

func postUntilRefused(t *testing.T, transport *http.Transport, url string, warm func()) (succeeded int64) {
	defer warm()
	defer transport.CloseIdleConnections()
	for ; ; warm() {
		request, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("job"))
		response, err := transport.RoundTrip(request)
		if err != nil {
			if dial, ok := errors.AsType[*net.OpError](err); !ok || dial.Op != "dial" {
				t.Errorf("a request has an unknown result: %v", err)
			}
			return succeeded
		}
		response.Body.Close()
		if response.StatusCode == http.StatusOK {
			succeeded++
		}
	}
}

func listen(t *testing.T) net.Listener {
	t.Helper()
	ln, err := Listen(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ln.Close() })
	return ln
}
