package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/auth/certs"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/node"
)

// Gateway is the port of a protocol beside Kafka's and the HTTP API.
type Gateway struct {
	gateway.Port
	server gateway.Server // nil until the node serves
}

// Addr returns the address that was opened.
func (g *Gateway) Addr() net.Addr { return g.Listener.Addr() }

// listenGateway opens a gateway's port, or takes the given listener. It returns nil if there is neither.
// name begins the names of its settings.
func (s *Server) listenGateway(ctx context.Context, cfg *Config, name string, set configs.GatewayPort, given net.Listener) (_ *Gateway, err error) {
	if set.Address == "" && given == nil {
		return nil, nil
	}
	label := strings.ToUpper(name)
	g := &Gateway{Port: gateway.Port{Listener: given, Logger: s.log.With("listener", label), Registerer: prometheus.NewRegistry()}}
	if cfg.Registry != nil {
		g.Registerer = cfg.Registry
	}
	if set.Keystore == "" && set.Truststore != "" {
		return nil, badSetting("%s.ssl.truststore.location needs %[1]s.ssl.keystore.location: certificates are part of TLS", name)
	}
	if set.Keystore != "" {
		base := &tls.Config{MinVersion: tls.VersionTLS12}
		if set.Truststore != "" {
			base.ClientAuth = tls.VerifyClientCertIfGiven
		}
		certificates, err := certs.Load(certs.Source{
			Certificates: set.Keystore, Key: set.Key, Authorities: set.Truststore,
			CertificatesPassword: set.KeystorePassword, KeyPassword: set.KeyPassword, AuthoritiesPassword: set.TruststorePassword,
		}, base, g.Logger)
		if err != nil {
			return nil, badSetting("%s.ssl.keystore.location: %v", name, err)
		}
		certificates.Register(label, g.Registerer)
		s.run(certificates.Watch)
		s.certificates = append(s.certificates, certificates.FindingSource(label))
		g.TLS = certificates.Config
	}
	if given == nil {
		if g.Listener, err = gateway.Listen(ctx, set.Address); err != nil {
			return nil, listenError(fmt.Errorf("listen for %s: %w", label, err), "--"+name+"=HOST:PORT")
		}
	}
	s.gateways = append(s.gateways, g)
	return g, nil
}

// serveGateways starts the protocols whose ports are open. All ports beside Kafka's share the files
// that the broker leaves them.
func (s *Server) serveGateways(cfg *Config, health *node.Health) {
	health.OnOutage(s.disconnectClients)
	room := s.Broker.ShareFiles(s.otherConnections)
	roomFor := func(own func() int) func() int {
		return func() int { return room() - s.otherConnections() + own() }
	}
	if s.Web != nil {
		s.Web.SetHealth(health)
		s.Web.SetRoom(func() int { return max(roomFor(s.Web.Connections)(), leastWebConnections) })
	}
	open := func(g *Gateway, set configs.GatewayPort) gateway.Port {
		g.Listener = heldListener{g.Listener, s.admitted, s.tasksCtx.Done()}
		g.Room = roomFor(func() int { return s.connectionsOf(g) })
		switch {
		case set.Anonymous:
			g.Anonymous = gateway.Everybody
		case set.Truststore == "" && s.Queues.OpenOnLoopback(g.Addr()):
			g.Anonymous = gateway.ThisMachine
		}
		return g.Port
	}
	if s.SQS != nil {
		s.SQS.Outage = health.Outage
		s.started(s.SQS, s.serveAWS(open(s.SQS, cfg.Gateways.SQS), cfg))
	}

	if s.AMQP != nil {
		s.AMQP.Outage = health.MetadataOutage // declaring a queue and starting a consumer need current metadata
		s.started(s.AMQP, s.Exchanges.Serve(open(s.AMQP, cfg.Gateways.AMQP)))
	}
}

// disconnectClients ends the connections of all ports beside Kafka's.
func (s *Server) disconnectClients(why error) {
	if s.Web != nil {
		s.Web.Disconnect(why)
	}
	for _, g := range s.gateways {
		if server := s.serverOf(g); server != nil {
			server.Disconnect(why)
		}
	}
}

// leastWebConnections are kept for health checks and metrics, however many connections gateways have.
const leastWebConnections = 8

// started notes the server of a gateway. Its goroutines may have asked for room before.
func (s *Server) started(g *Gateway, server gateway.Server) {
	s.gatewaysMu.Lock()
	defer s.gatewaysMu.Unlock()
	g.server = server
}

func (s *Server) serverOf(g *Gateway) gateway.Server {
	s.gatewaysMu.Lock()
	defer s.gatewaysMu.Unlock()
	return g.server
}

func (s *Server) connectionsOf(g *Gateway) int {
	if server := s.serverOf(g); server != nil {
		return server.Connections()
	}
	return 0
}

// otherConnections returns how many connections the HTTP port and the gateways have.
func (s *Server) otherConnections() (n int) {
	if s.Web != nil {
		n = s.Web.Connections()
	}
	for _, g := range s.gateways {
		n += s.connectionsOf(g)
	}
	return n
}

// otherMemory returns about how many bytes these connections and their messages take.
func (s *Server) otherMemory() (bytes int64) {
	bytes = s.gatewayMemory.Used()
	if s.Web != nil {
		bytes += s.Web.ConnectionMemory()
	}
	for _, g := range s.gateways {
		if server := s.serverOf(g); server != nil {
			bytes += server.ConnectionMemory()
		}
	}
	return bytes
}

// closeGateways closes all at the same time. They still reach the queues, to store what their clients
// have sent and to give jobs back.
func (s *Server) closeGateways(ctx context.Context) error {
	errs := make([]error, len(s.gateways))
	var wg sync.WaitGroup
	for i, g := range s.gateways {
		if server := s.serverOf(g); server != nil {
			wg.Go(func() { errs[i] = server.Close(ctx) })
		} else {
			errs[i] = g.Listener.Close()
		}
	}
	wg.Wait()
	return errors.Join(errs...)
}

func (s *Server) registerGatewayMemory(r prometheus.Registerer) {
	r.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "fanfold_gateway_memory_bytes", Help: "Bytes of gateways.max.bytes that are taken, without AMQP messages that wait for their queues.",
	}, func() float64 { return float64(s.gatewayMemory.Used()) }))
	for part, count := range s.gatewayMemory.Shortages() {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "fanfold_gateway_memory_shortages_total", Help: "Times that a client or a push has waited or was refused because a part of gateways.max.bytes was used up.",
			ConstLabels: prometheus.Labels{"part": part},
		}, func() float64 { return float64(count()) }))
	}
}
