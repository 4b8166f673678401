package gateway

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"

	"github.com/prometheus/client_golang/prometheus"
)

// Anonymous says who may call without a login.
type Anonymous int8

// The choices.
const (
	Nobody      Anonymous = iota
	ThisMachine           // the port is on loopback
	Everybody
)

// Port is the bound address of a gateway, and what the node gives it to serve there.
type Port struct {
	// Listener is without TLS. The gateway closes it.
	Listener net.Listener
	// TLS returns the current certificates. If it is nil, the port speaks no TLS.
	TLS       func() *tls.Config
	Anonymous Anonymous
	// Room returns how many connections the limit of open files leaves to this port.
	Room func() int
	// Outage returns why the node is out of service, or nil. The gateway then turns its clients away.
	Outage     func() error
	Logger     *slog.Logger
	Registerer prometheus.Registerer // never nil
}

// Server serves a Port.
type Server interface {
	// Connections returns how many connections are open. It takes no lock, because Room calls it.
	Connections() int
	// ConnectionMemory returns about how many bytes they take. The garbage collector's limit grows by that.
	ConnectionMemory() int64
	// Disconnect ends all connections without waiting, because the node has gone out of service.
	Disconnect(why error)
	// Close ends the connections in order until ctx ends, and then cuts them.
	Close(ctx context.Context) error
}

// Listen opens a port that [HTTPServer.Drain] can close in order. Go would listen with Multipath TCP, whose
// sockets take no filter.
func Listen(ctx context.Context, address string) (net.Listener, error) {
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	return config.Listen(ctx, "tcp", address)
}

// RefusalsMetric returns the metric of the connections that a port has closed at once, at a limit. Kafka's listeners
// have a released metric of their own, which has no labels.
func RefusalsMetric(listener string, count func() int64) prometheus.Collector {
	return prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "fanfold_gateway_connections_refused_total", Help: "AMQP, SQS and HTTP connections that were closed at once, at a limit.",
		ConstLabels: prometheus.Labels{"listener": listener},
	}, func() float64 { return float64(count()) })
}
