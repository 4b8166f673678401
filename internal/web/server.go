package web

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/gateway"
)

// Node is the node whose state /readyz shows. If it also has a method Full() error, /readyz
// mentions a full disk.
type Node interface {
	// Ready returns why clients should not come to the node, or nil.
	Ready() error
}

// Broker is what the port needs from the server for Kafka's clients.
type Broker interface {
	// Ready returns why the broker cannot serve clients yet, or nil.
	Ready() error
	// Login checks a user's password, and that the user may describe the cluster. address is
	// the client's. The error is ErrWrongPassword or ErrForbidden.
	Login(ctx context.Context, user, password, address string) error
	// Advice returns the advice for a group as JSON, whichever node coordinates the group. The
	// error is a *protocol.Error.
	Advice(ctx context.Context, group string) ([]byte, error)
}

// Server is the HTTP port.
type Server struct {
	listener   net.Listener
	server     gateway.HTTPServer
	registry   *prometheus.Registry
	log        *slog.Logger
	access     access
	waitsFor   atomic.Pointer[string]       // what the process waits for until there is a node
	node       atomic.Pointer[Node]         // nil until SetNode
	broker     atomic.Pointer[Broker]       // nil until SetBroker
	api        atomic.Pointer[http.Handler] // nil until SetAPI
	management atomic.Pointer[http.Handler] // nil until SetManagement
	console    atomic.Pointer[http.Handler] // nil until SetConsole
	profiler   atomic.Pointer[http.Handler] // nil until SetProfiler
	room       atomic.Pointer[func() int]   // nil until SetRoom
	health     atomic.Pointer[Health]       // nil until SetHealth
	stopping   atomic.Bool                  // see Stopping
	closing    chan struct{}                // see Closing
	beginClose sync.Once
}

// Listen opens the address and begins to answer. /healthz gets 200, and /readyz gets 503 until
// SetNode is called.
func Listen(ctx context.Context, cfg Config) (*Server, error) {
	if cfg.Registry == nil {
		cfg.Registry = prometheus.NewRegistry()
	}
	access, err := newAccess(&cfg)
	if err != nil {
		return nil, err
	}
	ln := cfg.Listener
	if ln == nil {
		if ln, err = gateway.Listen(ctx, cfg.Address); err != nil {
			return nil, fmt.Errorf("listen for HTTP: %w", err)
		}
	}
	logger := cfg.Logger
	s := &Server{listener: ln, registry: cfg.Registry, log: logger, access: access, closing: make(chan struct{})}
	if err := s.registry.Register(s.readyGauge()); err != nil {
		logger.Error("readiness has no metric", "cause", err)
	}
	protocols := &http.Protocols{}
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // for gRPC
	s.server = gateway.HTTPServer{
		Handler: s.routes(), Protocols: protocols, Encrypted: access.certificates != nil, Logger: logger, Room: s.mostConnections,
		Socket: ln, Dismissal: notServed("the node is stopping; try again, or ask another node"),
	}
	if err := s.registry.Register(gateway.RefusalsMetric("HTTP", s.server.Refusals)); err != nil {
		logger.Error("refused HTTP connections have no metric", "cause", err)
	}
	s.server.Serve(access.secure(ln))
	return s, nil
}

// Addr returns the address that was opened.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// SetNode lets /readyz answer with the node's state, and adds the metrics of its partitions to
// /metrics.
func (s *Server) SetNode(node Node, partitions prometheus.Collector) {
	s.node.Store(&node)
	if err := s.registry.Register(partitions); err != nil {
		s.log.Error("partitions have no metrics", "cause", err)
	}
}

// SetBroker makes logins and the advice for groups available.
func (s *Server) SetBroker(broker Broker) { s.broker.Store(&broker) }

// SetAPI makes the API for queues available.
func (s *Server) SetAPI(api http.Handler) { s.api.Store(&api) }

// SetManagement makes RabbitMQ's management API available.
func (s *Server) SetManagement(api http.Handler) { s.management.Store(&api) }

// serveAPI passes a request to an API. While the node starts there is none, and the caller is asked to try again.
func (s *Server) serveAPI(api *http.Handler, w http.ResponseWriter, r *http.Request) {
	if api != nil {
		(*api).ServeHTTP(w, r)
		return
	}
	detail := "the node is starting; try again"
	if s.waitsFor.Load() != nil {
		detail += "; /readyz shows what it waits for"
	}
	writeNotServed(w, detail)
}

// writeNotServed asks the caller to repeat a request that has had no effect.
func writeNotServed(w http.ResponseWriter, detail string) {
	w.Header().Set("Content-Type", "application/problem+json")
	w.Header().Set("Retry-After", "1")
	w.WriteHeader(http.StatusServiceUnavailable)
	_, _ = io.WriteString(w, notServed(detail)) // it does not matter if the client has left
}

// notServed returns the body of a 503 response to a request that has had no effect. detail needs no escapes in JSON.
func notServed(detail string) string {
	return `{"title":"Service Unavailable","status":503,"code":"unavailable","detail":"` + detail + `","not_stored":true}` + "\n"
}

// SetConsole gives the console all paths that have no other use.
func (s *Server) SetConsole(console http.Handler) { s.console.Store(&console) }

// SetProfiler makes Go's profiles available.
func (s *Server) SetProfiler(profiler http.Handler) { s.profiler.Store(&profiler) }

// Closing returns a channel that is closed when Drain or Close begins. It ends long polls and streams.
func (s *Server) Closing() <-chan struct{} { return s.closing }

// SetRoom lowers the number of connections to what room returns when one comes.
func (s *Server) SetRoom(room func() int) { s.room.Store(&room) }

// Connections returns how many connections are open.
func (s *Server) Connections() int { return s.server.Connections() }

func (s *Server) mostConnections() int {
	if room := s.room.Load(); room != nil {
		return (*room)()
	}
	return math.MaxInt
}

// ConnectionMemory returns about how many bytes the open connections take, with a long poll on each.
func (s *Server) ConnectionMemory() int64 { return s.server.ConnectionMemory() }

func writeText(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(code)
	_, _ = io.WriteString(w, text+"\n") // it does not matter if the client has left
}

// Drain closes the port to new connections, and waits until the open ones have ended, or until ctx ends. Call it
// while the node can still serve their requests.
func (s *Server) Drain(ctx context.Context) {
	s.beginClose.Do(func() { close(s.closing) })
	s.server.Drain(ctx)
}

// Close stops answering. Requests that have begun may finish until ctx ends.
func (s *Server) Close(ctx context.Context) error {
	s.beginClose.Do(func() { close(s.closing) })
	return s.server.Close(ctx)
}
