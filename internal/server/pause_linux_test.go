//go:build ci

package server

import (
	"log/slog"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/gateway"
)

// lastMomentListener lets a client connect after the last Accept, just before the port closes.
type lastMomentListener struct {
	net.Listener
	accepted  chan struct{} // closed when the server has returned for its second connection
	closing   chan struct{}
	accepts   int
	connected bool
}

func (l *lastMomentListener) Accept() (net.Conn, error) {
	if l.accepts++; l.accepts == 1 {
		return l.Listener.Accept()
	}
	close(l.accepted)
	<-l.closing
	return nil, net.ErrClosed
}

func (l *lastMomentListener) Close() error {
	select {
	case <-l.closing: // the HTTP server closes its listener again
		return nil
	default:
	}
	if conn, err := net.DialTimeout("tcp", l.Addr().String(), 200*time.Millisecond); err == nil {
		l.connected = true
		_ = conn.Close()
	}
	close(l.closing)
	return l.Listener.Close()
}

// A client that still connects while the port closes sends its request and gets a reset, so it cannot know whether
// its message was stored. A client that cannot connect can safely try another node.
func TestReopenedPortResetsNoConnectionAtShutdown(t *testing.T) {
	cfg := allParts(t)
	cfg.Broker.Logger = slog.New(slog.DiscardHandler)
	s := &Server{log: cfg.Broker.Logger}
	var err error
	s.Broker, err = broker.Listen(t.Context(), cfg.Broker)
	must(t, err)
	defer func() { must(t, s.Broker.Close(t.Context())) }()
	sqs, err := s.listenGateway(t.Context(), &cfg, "sqs", configs.GatewayPort{Address: "127.0.0.1:0"}, nil)
	must(t, err)

	resume := s.pauseListeners()
	must(t, resume(t.Context()))

	port := &lastMomentListener{Listener: sqs.Listener, accepted: make(chan struct{}), closing: make(chan struct{})}
	server := &gateway.HTTPServer{Handler: http.NotFoundHandler(), Logger: s.log, Room: func() int { return 10 }, Socket: sqs.Listener}
	server.Serve(port)
	earlier, err := net.Dial("tcp", sqs.Addr().String()) // only a port that is in use is drained
	must(t, err)
	<-port.accepted
	must(t, earlier.Close())
	must(t, server.Close(t.Context()))
	if port.connected {
		t.Error("a client could connect after the server had stopped accepting connections")
	}
}
