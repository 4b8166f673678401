package broker

import (
	"context"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/web"
)

// Package internal/node has what makes this process a member of its cluster. These names
// are kept for programs that run a broker themselves.

// FormatVersion is the version of the data directory's format that this program writes.
//
// Deprecated: the file fanfold.json names it.
const FormatVersion = node.FormatVersion

// PeerListener is the name that a node's address for other nodes has in the metadata.
//
// Deprecated: run the program fanfold instead, whose --peer-listen sets it.
const PeerListener = node.PeerListener

// Node is the node for which a Server answers. [LocalNode] is one, and documents the methods.
//
// Deprecated: run the program fanfold instead. A Node of another program keeps working, but this
// interface gets no new methods, so such a Node does without what has been added since.
type Node interface{ node.Core }

// LocalNode is this process as a member of the cluster.
//
// Deprecated: run the program fanfold instead.
type LocalNode = node.Node

// NodeOptions configure a LocalNode.
//
// Deprecated: run the program fanfold instead.
type NodeOptions = node.Options

// PeerOptions says how the nodes of a cluster find each other.
//
// Deprecated: run the program fanfold instead.
type PeerOptions = node.PeerOptions

// OpenNode opens the data directory, and starts everything in it.
//
// Deprecated: run the program fanfold instead.
func OpenNode(ctx context.Context, opts NodeOptions) (*LocalNode, error) { return node.Open(ctx, opts) }

// StoppedMetadata is what a stopped node has of its cluster's metadata.
//
// Deprecated: use fanfold cluster recover --metadata -o json.
type StoppedMetadata = node.StoppedMetadata

// LookAtMetadata reads what a stopped node's data directory has of the cluster's metadata.
// With recover it makes that the metadata of the whole cluster.
//
// Deprecated: use fanfold cluster recover --metadata.
func LookAtMetadata(dataDir string, recover bool) (StoppedMetadata, error) {
	return node.LookAtMetadata(dataDir, recover)
}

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
