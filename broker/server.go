package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/auth/guesses"
	"github.com/fanfold/fanfold/internal/auth/quota"
	"github.com/fanfold/fanfold/internal/backup/cuts"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/internal/wire"
)

// Server accepts clients' connections and answers their requests.
type Server struct {
	cfg           Config
	log           *slog.Logger
	metrics       *metrics
	health        *node.Health  // set by Serve; nil for a single node, and for another program's Node
	hostile       *wire.RateLog // reports what broken and hostile clients do
	refused       *wire.RateLog // reports what the ACLs do not allow
	overtaken     *wire.RateLog // reports consumers that retention has overtaken
	budget        *budget.Budget
	small         *budget.Budget // the reserve for small requests
	elements      *budget.Budget // for the decoded form of requests with many elements
	patterns      *budget.Budget // for the regular expressions of requests
	logins        *budget.Budget // for large requests of clients that have not logged in yet
	loginLog      *wire.RateLog
	guesses       guesses.Limiter
	passwords     sync.Map      // by user: its knownPassword
	turns         chan struct{} // has one entry for each login that computes with keys
	sessions      *sessionCache
	leaders       *leaderWaits
	shareSessions *shareSessions
	telemetry     *telemetryState
	listeners     []net.Listener
	listenerRules []*listener // what holds for them, in the same order
	meters        quota.Meters
	admitted      <-chan struct{}   // nil: clients do not wait
	queueCalls    queue.CallHandler // nil: clients manage queues with Kafka's requests
	placing       chan struct{}     // has one entry while a request places partitions

	produces    atomic.Int64 // unanswered ones
	unconfirmed atomic.Int64 // bytes of Produce requests that wait for their responses
	watched     atomic.Int64 // partitions that waiting fetches watch

	node         servedNode // empty before Serve
	host         *host.Host // owns all goroutines
	peers        *peercall.Peers
	groups       *coordinators.Groups
	transactions *coordinators.Transactions
	verifier     coordinators.Verifier // transactions, except in tests
	queues       *queue.Service
	cuts         *cuts.Service

	mu struct {
		sync.Mutex
		conns   map[*conn]struct{}
		memory  int64 // that conns may take, in bytes
		perIP   map[netip.Addr]int
		others  func() int // see ShareFiles; nil: there are none
		fresh   *conn      // the oldest connection without a valid request yet; a ring
		closing bool
	}
}

// Listen opens the listeners. Connections are not accepted before Serve.
func Listen(ctx context.Context, cfg Config) (*Server, error) {
	cfg = cfg.withDefaults()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	s := newServer(cfg)
	for _, l := range cfg.Listeners {
		rules, err := newListener(l, cfg)
		var ln net.Listener
		if err == nil {
			ln, err = l.listen(ctx)
		}
		if err != nil {
			for _, open := range s.listeners {
				_ = open.Close() // err matters more
			}
			return nil, fmt.Errorf("listen for Kafka clients: %w", err)
		}
		s.listeners, s.listenerRules = append(s.listeners, ln), append(s.listenerRules, rules)
	}
	s.registerCertificates()
	s.readTokenKeys(ctx)
	return s, nil
}

func (l ListenerConfig) listen(ctx context.Context) (net.Listener, error) {
	if l.Listener != nil {
		return l.Listener, nil
	}
	var lc net.ListenConfig
	return lc.Listen(ctx, "tcp", l.Address)
}

func newServer(cfg Config) *Server {
	s := &Server{
		cfg:       cfg,
		log:       cfg.Logger,
		hostile:   wire.NewRateLog(cfg.Logger),
		refused:   wire.NewRateLog(cfg.Logger),
		overtaken: wire.NewRateLog(cfg.Logger),
		budget:    budget.New(cfg.MaxQueuedBytes),
		small:     budget.New(max(cfg.MaxQueuedBytes/reserveShare, smallRequestBytes)),
		elements:  budget.New(cfg.MaxQueuedBytes / elementsShare),
		logins:    budget.New(loginBytes),
		patterns:  budget.New(patternBytes),
		loginLog:  wire.NewRateLog(cfg.Logger),
		turns:     make(chan struct{}, computing()),
		sessions:  newSessionCache(cfg.MaxFetchSessions),
		placing:   make(chan struct{}, 1),
	}
	s.metrics = newMetrics(cfg.Registerer, s)
	s.host = host.New(&s.node, cfg.Logger)
	s.peers = peercall.New(s.host, &s.node)
	with := coordinators.Config{Host: s.host, Node: &s.node, Peers: s.peers, Registerer: cfg.Registerer}
	s.groups = coordinators.NewGroups(with)
	s.transactions = coordinators.NewTransactions(with, s.groups)
	s.verifier = s.transactions
	s.queues = queue.New(queue.Config{
		Host: s.host, Node: &s.node, Peers: s.peers, Groups: s.groups, Transactions: s.transactions, Rights: &gate{srv: s}, Registerer: cfg.Registerer,
	})
	s.cuts = cuts.New(s.host, &s.node, s.peers, cfg.Registerer)
	s.peers.Handle(s.answerClientRequest, peercall.ClientRequest)
	s.shareSessions = newShareSessions(s)
	s.telemetry = newTelemetry(cfg)
	s.leaders = newLeaderWaits(s)
	s.mu.conns = make(map[*conn]struct{})
	s.mu.perIP = make(map[netip.Addr]int)
	return s
}

// badInput logs what a client did wrong, at a limited rate.
func (s *Server) badInput(peer, cause string) {
	s.hostile.Warn("bad input", "peer", peer, "cause", cause)
}

// Addr returns the address of the first listener with that name, or nil if there is none. For
// DefaultListener it is the first one of all, whatever its name is.
func (s *Server) Addr(listener string) net.Addr {
	for i, l := range s.cfg.Listeners {
		if l.Name == listener || listener == DefaultListener {
			return s.listeners[i].Addr()
		}
	}
	return nil
}

// Serve begins to accept connections, and answers for the node. It returns at once.
func (s *Server) Serve(node Node) {
	s.node.Core = node
	if own, ok := node.(clockOwner); ok {
		s.host.SetClock(own.Clock())
	}
	s.followHealth()
	s.host.Start()
	if p := s.cfg.Authorizer; p != nil && len(p.SuperUsers) == 0 && !p.AllowUncovered && node.Image().NumACLs() == 0 {
		s.log.Warn("nobody may do anything: there is an authorizer, but no ACL, and no super user who could add one; set super.users")
	}
	s.host.Go(s.runExpire)
	s.groups.Start()
	s.host.Go(s.transactions.Run)
	s.queues.Start()
	s.addFindingSources()
	s.node.AnswerPeers(s.peers.Answer)
	s.host.Go(s.leaders.run)
	for _, l := range s.listenerRules {
		if l.tokens != nil {
			s.host.Go(func() { s.runTokens(l) })
		}
	}
	for i, ln := range s.listeners {
		s.host.Go(func() { s.accept(ln, s.cfg.Listeners[i].Name) })
	}
}

// Close stops accepting connections and finishes the requests that have begun. Waiting
// fetches are answered at once. When the drain timeout is over or ctx ends, it closes all
// connections.
func (s *Server) Close(ctx context.Context) error {
	s.queues.Hub.Stop(ctx)
	s.mu.Lock()
	s.mu.closing = true
	s.host.Stop()
	for c := range s.mu.conns {
		c.stopReading()
	}
	s.mu.Unlock()
	var errs []error
	for _, ln := range s.listeners {
		if err := ln.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
			errs = append(errs, fmt.Errorf("close listener: %w", err))
		}
	}
	s.cutAt(ctx)
	return errors.Join(errs...)
}

// cutAt waits for all goroutines. If ctx ends before that, it aborts all connections.
func (s *Server) cutAt(ctx context.Context) {
	stop := context.AfterFunc(ctx, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for c := range s.mu.conns {
			c.abort()
		}
	})
	defer stop()
	s.host.Wait()
}

// accept accepts connections from one listener until the listener is closed.
func (s *Server) accept(ln net.Listener, name string) {
	if s.admitted != nil {
		select {
		case <-s.admitted:
		case <-s.host.UntilStop().Done():
		}
	}
	backoff := wait.Backoff{First: 5 * time.Millisecond, Max: time.Second}
	pause := time.Duration(0)
	for {
		nc, err := ln.Accept()
		switch {
		case err == nil:
			pause = 0
			s.admit(nc, name)
		case errors.Is(err, net.ErrClosed):
			return
		default:
			// The usual reason is too many open files, which may pass.
			pause = backoff.Next(pause)
			s.badInput(name, fmt.Sprintf("accept: %v", err))
			if !s.host.Sleep(pause) {
				return
			}
		}
	}
}

// admit serves a connection if the limits allow it. If they do not, it first closes the
// connection that has been open for longest without sending anything.
func (s *Server) admit(nc net.Conn, listener string) {
	c := newConn(s, nc, listener)
	s.mu.Lock()
	refusal, closing := s.refusal(c), s.mu.closing
	if refusal == "" {
		s.attach(c)
	}
	s.mu.Unlock()
	if refusal != "" {
		c.cancel()
		if closing {
			resetAtClose(nc)
		}
		_ = nc.Close()
		s.metrics.refused.Inc()
		s.badInput(nc.RemoteAddr().String(), refusal)
	}
}

// attach adds a connection to the lists, and serves it. The caller holds mu.
func (s *Server) attach(c *conn) {
	s.mu.conns[c] = struct{}{}
	s.mu.perIP[c.ip]++
	if !c.known {
		s.pushFresh(c)
	}
	s.mu.memory += c.memory()
	s.metrics.connections.Inc()
	s.host.Go(c.serve)
}

// refusal returns why a connection is not served, or an empty text. The caller holds mu.
func (s *Server) refusal(c *conn) string {
	if s.mu.closing {
		return "the broker stops"
	}
	if s.mu.perIP[c.ip] >= s.cfg.MaxConnectionsPerIP {
		return "connection refused: its address has as many as max.connections.per.ip allows"
	}
	if err := s.connects(c); err != nil {
		return err.Error()
	}
	full := "connection refused: there are as many as max.connections allows"
	if len(s.mu.conns) < s.cfg.MaxConnections {
		if s.mu.others == nil || len(s.mu.conns)+s.mu.others() < s.cfg.MaxOpenFiles-s.cfg.keptFiles() {
			return ""
		}
		full = "connection refused: with those of the other ports, there are as many as the limit of open files (ulimit -n) allows"
	}
	silent := s.mu.fresh
	if silent == nil {
		return full
	}
	s.badInput(silent.nc.RemoteAddr().String(), "closed to make room: it has sent no request, and max.connections is reached")
	s.detach(silent)
	s.host.Go(silent.abort)
	return ""
}

// ShareFiles counts the connections of another port of the process against the limit of open files,
// so that both ports together leave files to the logs. room returns how many connections that port
// may have. It may always have a few, for health checks and metrics.
func (s *Server) ShareFiles(connections func() int) (room func() int) {
	if s.cfg.MaxOpenFiles <= 0 {
		return func() int { return math.MaxInt }
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.others = connections
	kept := s.cfg.keptFiles()
	return func() int { return max(s.cfg.MaxOpenFiles-kept-s.Connections(), kept/4) }
}

// Connections returns how many connections are open.
func (s *Server) Connections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.mu.conns)
}

// ConnectionMemory returns about how many bytes the open connections take, without their
// requests.
func (s *Server) ConnectionMemory() int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.memory
}

// memory returns what the connection counts. crypto/tls keeps what it has read a large request
// with. The caller holds the server's mu.
func (c *conn) memory() int64 {
	switch {
	case !c.listener.TLS():
		return 16 << 10
	case c.freshNext != nil:
		return 32 << 10
	default:
		return 64 << 10
	}
}

// Queues returns the queue, for Fanfold's other protocols. Other programs cannot call it.
func (s *Server) Queues(queue.Internal) *queue.Service { return s.queues }

// QueueMemory returns about how many bytes share groups take for records that they have not
// finished with.
func (s *Server) QueueMemory() int64 { return s.queues.Memory() }

// QueueMemoryChanged gets a signal when QueueMemory has changed much.
func (s *Server) QueueMemoryChanged() <-chan struct{} { return s.queues.Hub.Changed() }

// forget removes a connection from the lists.
func (s *Server) forget(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.detach(c)
}

// detach is forget for callers that hold mu.
func (s *Server) detach(c *conn) {
	if _, ok := s.mu.conns[c]; !ok {
		return
	}
	delete(s.mu.conns, c)
	s.mu.memory -= c.memory()
	if s.mu.perIP[c.ip]--; s.mu.perIP[c.ip] == 0 {
		delete(s.mu.perIP, c.ip)
	}
	s.dropFresh(c)
	s.metrics.connections.Dec()
}

// proven notes that a connection has sent a valid request.
func (s *Server) proven(c *conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.mu.conns[c]; ok {
		s.mu.memory -= c.memory()
		s.dropFresh(c)
		s.mu.memory += c.memory()
	}
}

// pushFresh adds a connection at the end of the ring.
func (s *Server) pushFresh(c *conn) {
	first := s.mu.fresh
	if first == nil {
		s.mu.fresh, c.freshPrev, c.freshNext = c, c, c
		return
	}
	last := first.freshPrev
	c.freshPrev, c.freshNext = last, first
	last.freshNext, first.freshPrev = c, c
}

func (s *Server) dropFresh(c *conn) {
	if c.freshNext == nil {
		return
	}
	if c.freshNext == c {
		s.mu.fresh = nil
	} else {
		c.freshPrev.freshNext, c.freshNext.freshPrev = c.freshNext, c.freshPrev
		if s.mu.fresh == c {
			s.mu.fresh = c.freshNext
		}
	}
	c.freshPrev, c.freshNext = nil, nil
}
