package queueapi

import (
	"context"
	"crypto/x509"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
)

type (
	// Caller identifies a gateway's client.
	Caller = queue.Caller
	// Queue is a topic and the share group that works on it.
	Queue = queuewire.Queue
)

// Service serves the gateways of one node. All methods may be called from any goroutine.
type Service struct {
	Memory *Memory

	queues *queue.Service
	gate   queue.Gate

	streamReads streamReads
	awaited     atomic.Pointer[awaitedHosts]

	managing *budget.Fair // see Turn
	endings  *budget.Fair // turns for the lookups of waiting clients
	memos    deadMemos
	dead     deadIndex

	waiting        atomic.Int32                                 // long polls
	awaitingJobs   atomic.Int32                                 // callers of AwaitJob
	routedTo       atomic.Pointer[func(Caller, Queue) []string] // see SetRouter
	boundElsewhere atomic.Pointer[func(Queue) []string]

	gatewayRemovals atomic.Pointer[GatewayRemovals]

	// open is cancelled by Close, which ends long polls and management calls.
	open  context.Context
	close context.CancelFunc
	mu    sync.RWMutex // orders calls.Add before Close's Wait
	calls sync.WaitGroup

	checkPushURL func(url string) error
}

// New returns a Service. Close it before the broker.
func New(queues *queue.Service, gate queue.Gate, memory *Memory) *Service {
	s := &Service{Memory: memory, queues: queues, gate: gate, managing: budget.NewFair(maxManaging)}
	s.endings = budget.NewFair(maxManaging)
	s.memos.of = map[memoKey]*deadMemo{}
	s.streamReads.inFlight = map[streamRead]*sharedRead{}
	s.streamReads.pages = map[streamUser][]*heldPage{}
	s.open, s.close = context.WithCancel(context.Background())
	return s
}

// Close refuses further calls, ends the long polls, and waits for the other calls until ctx ends.
func (s *Service) Close(ctx context.Context) {
	s.mu.Lock()
	s.close()
	s.mu.Unlock()
	done := make(chan struct{})
	go func() { // it exits when the last call returns, at the latest when the broker closes
		s.calls.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

var errStopping = &Error{Kind: Unavailable, Code: kerr.BrokerNotAvailable, Text: "the node is stopping; try again, or ask another node"}

// begin registers a call, unless the Service is closed. If it succeeds, the caller must call s.calls.Done.
func (s *Service) begin() error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.open.Err() != nil {
		return errStopping
	}
	s.calls.Add(1)
	return nil
}

// untilClose returns a context that also ends with Close.
func (s *Service) untilClose(ctx context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(s.open, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// checkNames refuses names that no queue can have.
func checkNames(q Queue) error {
	if err := cluster.ValidateTopicName(q.Topic); err != nil {
		return classify(err, Invalid)
	}
	if host.IsInternalTopic(q.Topic) {
		return errorf(Invalid, "topic %q belongs to the broker", q.Topic)
	}
	if q.Group == "" || len(q.Group) > maxGroupBytes {
		return errGroupName
	}
	return nil
}

const maxGroupBytes = 255

var errGroupName = errorf(Invalid, "the name of a group has from 1 to %d bytes", maxGroupBytes)

// admit checks a caller's permissions and quotas, and then looks up the queue. That order keeps an unauthorized
// caller from learning which queues exist.
func (s *Service) admit(ctx context.Context, c Caller, op queue.Operation, q Queue) (lease.Queue, error) {
	if err := checkNames(q); err != nil {
		return lease.Queue{}, err
	}
	if err := s.charge(c, op, q, 0); err != nil {
		return lease.Queue{}, err
	}
	return s.resolveQueue(ctx, q)
}

// charge checks a caller's permissions, and charges the call to its quotas.
func (s *Service) charge(c Caller, op queue.Operation, q Queue, bytes int) error {
	if err := s.gate.Allow(c, op, q.Topic, q.Group); err != nil {
		return classify(err, Denied)
	}
	if wait := s.gate.Charge(c, op, bytes); wait > 0 {
		return &Error{Kind: Throttled, Text: "the quota of " + host.Clip(c.Principal.String()) + " is exceeded; try again later", RetryAfter: wait}
	}
	return nil
}

func (s *Service) topicOf(ctx context.Context, name string) (*cluster.Topic, error) {
	t, err := s.queues.Topic(ctx, name)
	switch {
	case err != nil:
		return nil, errorf(Unavailable, "look for topic %q: %v; try again", name, err)
	case t == nil:
		return nil, errorf(NotFound, "there is no topic or queue %q; create it first", name)
	}
	return t, nil
}

// OpenOnLoopback reports whether a gateway that listens on address may serve anonymous callers by default. That
// requires both the address and an unauthenticated Kafka listener to be on loopback.
func (s *Service) OpenOnLoopback(address net.Addr) bool {
	at, err := netip.ParseAddrPort(address.String())
	return err == nil && at.Addr().IsLoopback() && s.gate.OpenOnLoopback()
}

// Logins reports whether the cluster accepts passwords, and whether it accepts tokens.
func (s *Service) Logins() (passwords, tokens bool) { return s.gate.Logins() }

// LoginPassword verifies a user's password, and returns a copy of from with that user as its principal.
func (s *Service) LoginPassword(ctx context.Context, from Caller, user, password string) (c Caller, err error) {
	from.Principal, err = s.gate.Password(ctx, from, user, password)
	from.PasswordIndex = s.queues.Image().Index()
	return from, classify(err, Unauthenticated)
}

// LoginToken verifies an identity provider's token, and returns a copy of from with the token's principal.
func (s *Service) LoginToken(from Caller, token string) (c Caller, err error) {
	from.Principal, err = s.gate.Token(from, token)
	return from, classify(err, Unauthenticated)
}

// LoginCertificate returns a copy of from with the principal of the certificate chain[0]. The client must have
// proved in a TLS handshake that it has the private key.
func (s *Service) LoginCertificate(from Caller, chain []*x509.Certificate) (c Caller, err error) {
	from.Principal, err = s.gate.Certificate(from, chain)
	return from, classify(err, Unauthenticated)
}

// Begin registers a call of a package that builds on the Service. Close cancels the returned context, and waits
// until end is called.
func (s *Service) Begin(ctx context.Context) (_ context.Context, end func(), _ error) {
	if err := s.begin(); err != nil {
		return nil, nil, err
	}
	ctx, stop := s.untilClose(ctx)
	return ctx, func() {
		stop()
		s.calls.Done()
	}, nil
}

// CheckNames refuses names that no queue can have.
func CheckNames(q Queue) error { return checkNames(q) }
