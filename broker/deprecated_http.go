package broker

import (
	"context"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/web"
)

// Package internal/web has the HTTP port. These names are kept for programs that run a broker
// themselves.

// HTTPConfig configures an HTTPServer.
//
// Deprecated: run the program fanfold instead, whose --http-listen opens the port.
type HTTPConfig = web.Config

// HTTPServer answers /metrics, /healthz and /readyz, and tells programs and KEDA how many
// consumers a group needs.
//
// Deprecated: run the program fanfold instead, whose --http-listen opens the port.
type HTTPServer struct{ port *web.Server }

// ListenHTTP opens the address and begins to answer. /healthz gets 200, and /readyz gets
// 503 until Serve is called.
//
// Deprecated: run the program fanfold instead, whose --http-listen opens the port.
func ListenHTTP(ctx context.Context, address string, registry *prometheus.Registry, logger *slog.Logger) (*HTTPServer, error) {
	return NewHTTPServer(ctx, HTTPConfig{Address: address, Registry: registry, Logger: logger})
}

// NewHTTPServer is like ListenHTTP, and can also ask for a login or a client certificate.
//
// Deprecated: run the program fanfold instead, whose --http-listen opens the port.
func NewHTTPServer(ctx context.Context, cfg HTTPConfig) (*HTTPServer, error) {
	port, err := web.Listen(ctx, cfg)
	if err != nil {
		return nil, err
	}
	return &HTTPServer{port}, nil
}

// Addr returns the address that was opened.
func (h *HTTPServer) Addr() net.Addr { return h.port.Addr() }

// Starting sets what /readyz says that the process waits for, until Serve is called.
func (h *HTTPServer) Starting(waits string) { h.port.Starting(waits) }

// Serve adds the node's partitions to /metrics. From now on /readyz answers with the node's
// state.
func (h *HTTPServer) Serve(node Node) { h.port.SetNode(node, NewPartitionCollector(node, 0)) }

// ServeGroups adds the advice for the groups of a server. Until then it is not available.
func (h *HTTPServer) ServeGroups(s *Server) { h.port.SetBroker(s.ForWeb()) }

// WatchCertificate logs a warning when the certificate is about to expire, until ctx ends.
func (h *HTTPServer) WatchCertificate(ctx context.Context) { h.port.WatchCertificate(ctx) }

// Close stops answering. Requests that have begun may finish until ctx ends.
func (h *HTTPServer) Close(ctx context.Context) error { return h.port.Close(ctx) }
