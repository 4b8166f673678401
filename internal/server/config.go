package server

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/web"
)

// Config configures a Server. The program gets it from [ConfigOf]. Tests fill it themselves, with
// their own listeners, file system and clock.
type Config struct {
	// HoldClients lets clients wait until AdmitClients is called. Other nodes are served at once.
	HoldClients bool

	Broker broker.Config
	// Node gets its Listeners from those of the broker if it has none.
	Node node.Options
	// Web has no port if it has neither an Address nor a Listener.
	Web web.Config
	// AnonymousAPI lets everybody call the HTTP API without a login (http.api.anonymous).
	AnonymousAPI bool
	// Profiler serves Go's profiles to administrators (http.profiler.enable).
	Profiler bool
	// Console is served on the port of Web.
	Console configs.ConsoleSettings
	// Gateways has the settings of SQS and AMQP. A listener that is set is used in place of the address,
	// and the server closes it.
	Gateways                  configs.GatewaySettings
	SQSListener, AMQPListener net.Listener

	// PeerAddress is bound for the other nodes. If it is empty, Node.Peers.Listener is used. If that
	// is nil too, there are no other nodes.
	PeerAddress string
	// PeerTLSDirectory has the node's certificate. If it is empty, nodes talk without TLS.
	PeerTLSDirectory string
	// PeerTLSRequired refuses nodes that have no certificate.
	PeerTLSRequired bool

	AuditFile     string // empty: there is no audit log
	AuditMaxBytes int64

	// MemoryLimitBytes is the base of the garbage collector's limit. That limit is for the whole
	// process. Zero leaves the collector alone.
	MemoryLimitBytes int64

	// Logger is for all parts, and must not be nil.
	Logger *slog.Logger
	// Registry gets the metrics of all parts. If it is nil, they are counted and not shown.
	Registry *prometheus.Registry

	// Wrap, if not nil, returns the node that the broker serves. Tests use it to plant faults and to
	// reach the clock of the queues.
	Wrap func(*Server) node.Core

	// PushDial connects to the endpoints of queues that push. If it is nil, TCP is used.
	PushDial func(ctx context.Context, network, address string) (net.Conn, error)
}

// ConfigOf returns the Config of a process that has one node. static is the configs that the process
// was started with, s is what follows from them, and version is the program's.
func ConfigOf(s configs.Settings, static map[string]string, version string, logger *slog.Logger) Config {
	access := s.Access
	cfg := Config{
		Broker: broker.ConfigOf(s),
		Node: node.Options{
			DataDir: s.DataDir, NodeID: s.NodeID, Rack: s.Rack, Version: version, Static: static,
		},
		Web: web.Config{
			Address:  s.HTTPListen,
			Keystore: access.HTTPKeystore, Key: access.HTTPKey, Truststore: access.HTTPTruststore, Login: access.HTTPLogin,
			KeystorePassword: access.HTTPKeystorePassword, KeyPassword: access.HTTPKeyPassword, TruststorePassword: access.HTTPTruststorePassword,
		},
		AnonymousAPI: access.HTTPAnonymous, Profiler: access.HTTPProfiler, Console: s.Console, Gateways: s.Gateways,
		PeerAddress: s.PeerListener, PeerTLSDirectory: s.PeerTLSDirectory, PeerTLSRequired: s.PeerTLSRequired,
		AuditFile: access.AuditFile, AuditMaxBytes: access.AuditMaxBytes,
		Logger: logger, Registry: prometheus.NewRegistry(),
	}
	if s.PeerListener != "" {
		cfg.Node.Peers = node.PeerOptions{Advertise: s.AdvertisedPeer, Seeds: s.ClusterSeeds}
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		cfg.MemoryLimitBytes = s.MemoryLimitBytes
	}
	cfg.Registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	cfg.Registry.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_build_info", Help: "Always 1. Its label is the version of the program.", ConstLabels: prometheus.Labels{"version": version},
	}, func() float64 { return 1 }))
	return cfg
}

// SettingError is an error of [Open] that another value of a setting would avoid.
type SettingError struct{ text string }

func (e *SettingError) Error() string { return e.text }

func badSetting(format string, args ...any) error {
	return &SettingError{fmt.Sprintf(format, args...)}
}
