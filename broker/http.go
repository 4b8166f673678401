package broker

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
)

// HTTPServer answers /metrics, /healthz and /readyz, and tells programs and KEDA how many
// consumers a group needs.
type HTTPServer struct {
	listener net.Listener
	server   *http.Server
	registry *prometheus.Registry
	log      *slog.Logger
	access   httpAccess
	node     atomic.Pointer[Node]
	waits    atomic.Pointer[string] // what the process waits for until there is a node
	groups   atomic.Pointer[Server] // knows the groups; nil: not yet
	closing  chan struct{}          // closed when Close begins
	done     sync.WaitGroup
}

// maxHTTPHeaderBytes limits the header of a request. Only its path matters.
const maxHTTPHeaderBytes = 16 << 10

// ListenHTTP opens the address and begins to answer. /healthz gets 200, and /readyz gets
// 503 until Serve is called.
func ListenHTTP(ctx context.Context, address string, registry *prometheus.Registry, logger *slog.Logger) (*HTTPServer, error) {
	return NewHTTPServer(ctx, HTTPConfig{Address: address, Registry: registry, Logger: logger})
}

// NewHTTPServer is like ListenHTTP, and can also ask who wants to see more than the health.
func NewHTTPServer(ctx context.Context, cfg HTTPConfig) (*HTTPServer, error) {
	access, err := newHTTPAccess(&cfg)
	if err != nil {
		return nil, err
	}
	var lc net.ListenConfig
	ln, err := lc.Listen(ctx, "tcp", cfg.Address)
	if err != nil {
		return nil, fmt.Errorf("listen for HTTP: %w", err)
	}
	logger := cfg.Logger
	h := &HTTPServer{listener: ln, registry: cfg.Registry, log: logger, access: access, closing: make(chan struct{})}
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", h.guard(promhttp.HandlerFor(cfg.Registry, promhttp.HandlerOpts{
		MaxRequestsInFlight: 4, ErrorHandling: promhttp.ContinueOnError, // if one metric fails, the others are still shown
	})))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { sayStatus(w, http.StatusOK, "ok") })
	mux.HandleFunc("GET /readyz", h.ready)
	h.routeGroups(mux)
	protocols := &http.Protocols{}
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true) // for gRPC
	h.server = &http.Server{
		Protocols: protocols,
		Handler:   mux, ReadTimeout: 10 * time.Second, WriteTimeout: time.Minute,
		IdleTimeout: 2 * time.Minute, MaxHeaderBytes: maxHTTPHeaderBytes,
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
	h.server.RegisterOnShutdown(sync.OnceFunc(func() { close(h.closing) }))
	h.done.Go(func() {
		if err := h.server.Serve(access.secure(ln)); !errors.Is(err, http.ErrServerClosed) {
			logger.Error("the HTTP server has stopped: /metrics and /readyz do not answer until the broker is restarted", "cause", err)
		}
	})
	return h, nil
}

// Addr returns the address that was opened.
func (h *HTTPServer) Addr() net.Addr { return h.listener.Addr() }

// Starting sets what /readyz says that the process waits for, until Serve is called.
func (h *HTTPServer) Starting(waits string) { h.waits.Store(&waits) }

// Serve adds the node's partitions to /metrics. From now on /readyz answers with the node's
// state.
func (h *HTTPServer) Serve(node Node) {
	h.node.Store(&node)
	if err := h.registry.Register(NewPartitionCollector(node, 0)); err != nil {
		h.log.Error("partitions have no metrics", "cause", err)
	}
}

// ready answers 200 if clients may come: the node has its metadata, and Node.Ready has no
// objection.
func (h *HTTPServer) ready(w http.ResponseWriter, _ *http.Request) {
	node := h.node.Load()
	if node == nil {
		text := "starting"
		if waits := h.waits.Load(); waits != nil {
			text += ": " + *waits
		}
		sayStatus(w, http.StatusServiceUnavailable, text)
		return
	}
	err := (*node).Ready()
	if s := h.groups.Load(); s != nil && err == nil {
		err = s.tokenKeysMissing()
	}
	if err != nil {
		sayStatus(w, http.StatusServiceUnavailable, err.Error())
		return
	}
	text := "ready"
	if disks, ok := (*node).(interface{ Full() error }); ok {
		if err := disks.Full(); err != nil { // readers are still served
			text += "; " + err.Error()
		}
	}
	sayStatus(w, http.StatusOK, text)
}

func sayStatus(w http.ResponseWriter, code int, text string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(code)
	_, _ = io.WriteString(w, text+"\n") // it does not matter if the client has left
}

// Close stops answering. Requests that have begun may finish until ctx ends.
func (h *HTTPServer) Close(ctx context.Context) error {
	err := h.server.Shutdown(ctx)
	if err != nil {
		err = errors.Join(err, h.server.Close())
	}
	h.done.Wait()
	if err != nil {
		return fmt.Errorf("close HTTP server: %w", err)
	}
	return nil
}
