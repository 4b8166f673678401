package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/fanfold/fanfold/broker"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/admin/inprocess"
	"github.com/fanfold/fanfold/internal/auth/audit"
	"github.com/fanfold/fanfold/internal/featurelevel"
	"github.com/fanfold/fanfold/internal/finding"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/gateway/amqp/management"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/declare"
	"github.com/fanfold/fanfold/internal/gateway/httpapi"
	"github.com/fanfold/fanfold/internal/gateway/outbound"
	"github.com/fanfold/fanfold/internal/gateway/push"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/web"
	"github.com/fanfold/fanfold/internal/web/console"
)

// Server is a running node with everything that serves it.
type Server struct {
	Node   *node.Node
	Broker *broker.Server
	Web    *web.Server        // nil: there is no HTTP port
	Queues *queueapi.Service  // what gateways call
	Admin  *inprocess.Service // package admin for their callers
	// SQS and AMQP are nil if they are off.
	SQS, AMQP *Gateway
	// Exchanges is what is declared over AMQP. Every node has it, because it routes dead letters.
	Exchanges *amqp.Gateway

	Console *console.Console // nil: it is off

	// PeerAddr is where the node listens for other nodes, and nil if there are none.
	// PeerAdvertised is the address that they are told.
	PeerAddr       net.Addr
	PeerAdvertised string
	// Advertised has the address that clients are told, by the name of their listener.
	Advertised map[string]string

	// AdmitClients ends Config.HoldClients.
	AdmitClients func()
	admitted     chan struct{}
	declare      declare.Service

	gateways      []*Gateway // those that are on
	gatewayMemory *queueapi.Memory
	gatewaysMu    sync.Mutex // guards their servers

	allowedHosts outbound.Hosts // for SNS
	pushHosts    outbound.Hosts
	pusher       *push.Pusher

	certificates []finding.Source // of the listeners other than Kafka's, until the node is open

	audit *audit.Log // nil: there is none
	log   *slog.Logger

	// The tasks run beside the parts above, and end with tasksCtx.
	tasks     sync.WaitGroup
	tasksCtx  context.Context
	stopTasks context.CancelFunc
}

// StopWithin is how long the program gives Close before connections are cut.
const StopWithin = 3 * time.Second

// Open binds the addresses, opens the data directory and begins to serve. In a new cluster it waits
// for the other seeds, until ctx ends. After an error nothing is left open.
func Open(ctx context.Context, cfg Config) (*Server, error) {
	s := &Server{log: cfg.Logger, admitted: make(chan struct{})}
	s.tasksCtx, s.stopTasks = context.WithCancel(context.Background())
	if err := s.open(ctx, cfg); err != nil {
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), StopWithin)
		defer cancel()
		_ = s.Close(closing) // err matters more
		return nil, err
	}
	return s, nil
}

func (s *Server) open(ctx context.Context, cfg Config) (err error) {
	cfg.Broker.Logger, cfg.Node.Logger, cfg.Web.Logger = cfg.Logger, cfg.Logger, cfg.Logger
	if cfg.Registry != nil { // a nil pointer in an interface would not count as nil
		cfg.Broker.Registerer, cfg.Node.Registerer, cfg.Web.Registry = cfg.Registry, cfg.Registry, cfg.Registry
	}
	if cfg.AuditFile != "" {
		if err := allowAuditInDataDir(&cfg); err != nil {
			return err
		}
		if s.audit, err = audit.Open(cfg.AuditFile, cfg.AuditMaxBytes, s.log); err != nil {
			return badSetting("audit.log.file: %v", err)
		}
		cfg.Broker.Audit = s.audit
	}
	if s.Broker, err = broker.Listen(ctx, cfg.Broker); err != nil {
		return listenError(err, "--listen")
	}
	if cfg.Web.Address != "" || cfg.Web.Listener != nil {
		if s.Web, err = web.Listen(ctx, cfg.Web); err != nil {
			return listenError(err, "--http-listen")
		}
		s.run(s.Web.WatchCertificate)
		s.certificates = append(s.certificates, s.Web.CertificateFindings()...)
		callerWaits := cfg.Node.Waits
		cfg.Node.Waits = func(what string) {
			s.Web.Starting(what)
			if callerWaits != nil {
				callerWaits(what)
			}
		}
	}
	if err := s.readGatewaySettings(&cfg); err != nil {
		return err
	}
	s.gatewayMemory = queueapi.NewMemory(cfg.Gateways.MaxBytes)
	if cfg.Registry != nil {
		s.registerGatewayMemory(cfg.Registry)
	}
	if s.SQS, err = s.listenGateway(ctx, &cfg, "sqs", cfg.Gateways.SQS, cfg.SQSListener); err != nil {
		return err
	}
	if s.AMQP, err = s.listenGateway(ctx, &cfg, "amqp", cfg.Gateways.AMQP, cfg.AMQPListener); err != nil {
		return err
	}
	if cfg.Node.Listeners == nil {
		if cfg.Node.Listeners, err = s.advertised(cfg.Broker.Listeners); err != nil {
			return err
		}
	}
	if cfg.Node.Peers, err = s.listenPeers(ctx, &cfg); err != nil {
		return err
	}
	cfg.Node.PauseClients = s.pauseListeners
	if s.Node, err = node.Open(ctx, cfg.Node); err != nil {
		return err
	}
	s.serve(&cfg)
	return nil
}

// allowAuditInDataDir prepares a new data directory for an audit log inside it, which is opened before the node.
func allowAuditInDataDir(cfg *Config) error {
	dir, dirErr := filepath.Abs(cfg.Node.DataDir)
	file, fileErr := filepath.Abs(cfg.AuditFile)
	if err := errors.Join(dirErr, fileErr); err != nil {
		return err
	}
	below, inside := strings.CutPrefix(file, dir+string(filepath.Separator))
	if !inside {
		return nil
	}
	cfg.Node.AuditEntry, _, _ = strings.Cut(below, string(filepath.Separator))
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return node.DirError(cfg.Node.DataDir, err)
	}
	return nil
}

// serve lets clients reach the open node.
func (s *Server) serve(cfg *Config) {
	if base := cfg.MemoryLimitBytes; base > 0 {
		s.run(func(ctx context.Context) { s.limitMemory(ctx, base) })
	}
	s.run(s.Broker.WatchCertificates)
	s.assembleQueues()
	s.pusher = push.New(s.Queues, &outbound.Client{Hosts: s.pushHosts, Dial: cfg.PushDial, WholeAnswer: true}, s.log, cfg.Broker.Registerer)
	var served node.Core = s.Node
	if cfg.Wrap != nil {
		served = cfg.Wrap(s)
	}
	s.Broker.Serve(served)
	s.Exchanges = amqp.New(s.Queues, cfg.Node.Version, s.log)
	s.run(s.pusher.Run)
	s.Node.Findings().Add(finding.Source{Name: finding.Push, Shared: true, Check: s.pusher.Findings})
	for _, source := range s.certificates {
		s.Node.Findings().Extend(source)
	}
	s.serveGateways(cfg, node.HealthOf(served))
	if cfg.Console.Enabled && (s.Web != nil || s.PeerAddr != nil) { // the console of another node shows them too
		s.Broker.Queues(queue.Internal{}).Adviser.KeepHour()
	}
	anonymous := gateway.Nobody
	if s.Web != nil {
		anonymous = s.webAnonymous(cfg, cfg.AnonymousAPI)
	}
	api := management.New(s.Exchanges, s.Queues, management.Config{
		Node: s.Node, Admin: s.Admin, Anonymous: anonymous, HasACLs: cfg.Broker.Authorizer != nil, Log: s.log,
	})
	s.declare.Queues, s.declare.Image, s.declare.AMQP = s.Queues, s.Node.Image, s.Exchanges
	s.declare.AWS.Home = aws.HomeRegion(cfg.Gateways.SQSHomeRegion)
	s.AdmitClients = sync.OnceFunc(func() { s.admitClients(cfg, api) })
	if !cfg.HoldClients {
		s.AdmitClients()
	}
}

// admitClients accepts connections, and has the HTTP port say that the node is ready.
func (s *Server) admitClients(cfg *Config, api http.Handler) {
	close(s.admitted)
	if s.Web != nil {
		version := func() queuewire.BrokerVersion { return featurelevel.BrokerVersion(s.Node.Image()) }
		s.Web.SetAPI(httpapi.New(s.Queues, s.Admin, s.webAnonymous(cfg, cfg.AnonymousAPI), s.Web.Closing(), version))
		s.Web.SetManagement(api)
		if cfg.Profiler { // http.api.anonymous opens the queues, and not this
			s.Web.SetProfiler(httpapi.NewProfiler(s.Queues, s.webAnonymous(cfg, false), s.Web.Closing(), version))
		}
		s.serveConsole(cfg)
		s.Web.SetBroker(s.Broker.ForWeb())
		set, _ := configs.EffectiveBroker(s.Node.Configs()) // an invalid value counts as the default
		s.Web.SetNode(s.Node, broker.NewPartitionCollector(s.Node, cmp.Or(int(set.MetricsDetailLimit), -1)))
	}
}

// assembleQueues connects the queue's service with all that call it. It runs before the broker serves, so that no
// client finds the broker without it.
func (s *Server) assembleQueues() {
	queues, gate := s.Broker.Queues(queue.Internal{}), s.Broker.Gate(queue.Internal{})
	s.Queues = queueapi.New(queues, gate, s.gatewayMemory)
	s.Admin = inprocess.New(s.Queues, queues.Image, gate)
	s.declare.Configs = s.Node.Configs
	s.declare.UsualReplicas = queues.UsualReplicas
	s.Admin.AnswerFileCalls(s.declare.Answer)
	s.Broker.HoldClients(queue.Internal{}, s.admitted)
	s.Broker.AnswerQueueCalls(queue.Internal{}, s.Admin.Answer)
}

// webAnonymous returns who may use an API or the console without a login. allowed is its setting for that.
// The port is often open for metrics while Kafka's listeners ask for a login, and an upgrade must not
// open the queues then.
func (s *Server) webAnonymous(cfg *Config, allowed bool) gateway.Anonymous {
	switch {
	case allowed:
		return gateway.Everybody
	case !cfg.Web.Login && cfg.Web.Truststore == "" && s.Queues.OpenOnLoopback(s.Web.Addr()):
		return gateway.ThisMachine
	}
	return gateway.Nobody
}

// run runs a task until the server closes.
func (s *Server) run(task func(context.Context)) { s.tasks.Go(func() { task(s.tasksCtx) }) }

// WaitReady waits until tokens can be checked and the node's partitions serve.
func (s *Server) WaitReady(ctx context.Context) error {
	if err := s.Broker.WaitTokenKeys(ctx); err != nil {
		return err
	}
	return s.Node.WaitAllReady(ctx)
}

// drainWithin leaves time for Close within the 30 seconds that Kubernetes gives a pod by default.
const drainWithin = 20 * time.Second

// Drain has /readyz fail, and lets the open requests of queues that push finish. It comes before Close, and the
// node serves meanwhile.
func (s *Server) Drain() {
	if s.Web != nil {
		s.Web.Stopping()
	}
	ctx, cancel := context.WithTimeout(context.Background(), drainWithin)
	defer cancel()
	s.pusher.Drain(ctx)
}

// Close hands the node's leaderships to other nodes, lets requests finish, and closes everything.
// When ctx ends, it stops waiting and cuts the connections.
func (s *Server) Close(ctx context.Context) error {
	if s.Node != nil {
		if err := s.Node.Resign(ctx); err != nil {
			s.log.Warn("some leaderships were not handed over", "error", err)
		}
	}
	return s.close(ctx)
}

// Abort closes everything at once, and hands nothing over. It frees what is left of a simulated
// process that was killed.
func (s *Server) Abort() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.close(ctx) // a killed process has no files and connections any more
}

// close also works on a server that is only partly open.
func (s *Server) close(ctx context.Context) error {
	s.stopTasks()
	s.tasks.Wait()
	if s.Console != nil {
		s.Console.Close()
	}
	var draining sync.WaitGroup
	draining.Go(func() { s.drainWeb(ctx) })
	errs := []error{s.closeGateways(ctx)}
	draining.Wait()
	if s.Queues != nil {
		errs = append(errs, s.Exchanges.Close(ctx))
		s.Queues.Close(ctx)
	}
	if s.Broker != nil {
		errs = append(errs, s.Broker.Close(ctx))
	}
	if s.Web != nil {
		errs = append(errs, s.Web.Close(ctx))
	}
	if s.Node != nil {
		errs = append(errs, s.Node.Close())
	}
	return errors.Join(append(errs, s.audit.Close())...)
}

// drainWebWithin is the part of StopWithin in which the HTTP port still has all services. After it, publishes that
// are being stored still finish, calls that manage queues are cancelled, and further requests get 503.
const drainWebWithin = StopWithin / 2

func (s *Server) drainWeb(ctx context.Context) {
	if s.Web == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, drainWebWithin)
	defer cancel()
	s.Web.Drain(ctx)
}
