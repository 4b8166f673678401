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
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

type (
	// Caller is who calls a gateway.
	Caller = queue.Caller
	// Queue is a topic and the share group that works on it.
	Queue = queuewire.Queue
)

// Service serves the gateways of one node. All methods may be called from any goroutine.
type Service struct {
	Memory *Memory

	queues any // a *queue.Service: see inner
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

	// Long polls and the calls that manage queues end with open.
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
	s.streamReads.underWay = map[streamRead]*sharedRead{}
	s.streamReads.pages = map[streamUser][]*heldPage{}
	s.open, s.close = context.WithCancel(context.Background())
	return s
}

// inner returns the queue's service. No field or method of a Service names its type. Otherwise Go would
// read all types of a node for each gateway, and compile the generic ones among them again.
func inner(s *Service) *queue.Service { return s.queues.(*queue.Service) }

// Close refuses further calls, ends the long polls, and waits for the other calls until ctx ends.
func (s *Service) Close(ctx context.Context) {
	s.mu.Lock()
	s.close()
	s.mu.Unlock()
	done := make(chan struct{})
	go func() { // it ends with the last call, which the broker's Close brings about
		s.calls.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

var errStopping = &Error{Kind: Unavailable, Code: kerr.BrokerNotAvailable, Text: "the node is stopping; try again, or ask another node"}

// begin admits a call. After nil, the caller calls s.calls.Done.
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

// admit checks a caller's rights and quotas, and returns the queue. It does so in this order, so that
// a caller without rights does not learn what exists.
func (s *Service) admit(ctx context.Context, c Caller, op queue.Operation, q Queue) (lease.Queue, error) {
	if err := checkNames(q); err != nil {
		return lease.Queue{}, err
	}
	if err := s.charge(c, op, q, 0); err != nil {
		return lease.Queue{}, err
	}
	return s.working(ctx, q)
}

// charge checks a caller's rights, and counts the call for its quotas.
func (s *Service) charge(c Caller, op queue.Operation, q Queue, bytes int) error {
	if err := s.gate.Allow(c, op, q.Topic, q.Group); err != nil {
		return classify(err, Denied)
	}
	if wait := s.gate.Charge(c, op, bytes); wait > 0 {
		return &Error{Kind: Throttled, Text: "the quota of " + host.Clip(c.Principal.String()) + " is used up; try again later", RetryAfter: wait}
	}
	return nil
}

func (s *Service) topicOf(ctx context.Context, name string) (*cluster.Topic, error) {
	t, err := inner(s).Topic(ctx, name)
	switch {
	case err != nil:
		return nil, errorf(Unavailable, "look for topic %q: %v; try again", name, err)
	case t == nil:
		return nil, errorf(NotFound, "there is no topic or queue %q; create it first", name)
	}
	return t, nil
}

// OpenOnLoopback reports whether a gateway that listens at an address may serve callers without a
// login, unless a setting says more: the address is on loopback, and so is one of Kafka's listeners
// that asks for no login.
func (s *Service) OpenOnLoopback(address net.Addr) bool {
	at, err := netip.ParseAddrPort(address.String())
	return err == nil && at.Addr().IsLoopback() && s.gate.OpenOnLoopback()
}

// Logins reports whether the cluster takes passwords, and tokens.
func (s *Service) Logins() (passwords, tokens bool) { return s.gate.Logins() }

// LoginPassword returns from with the principal of a user of the cluster.
func (s *Service) LoginPassword(ctx context.Context, from Caller, user, password string) (c Caller, err error) {
	from.Principal, err = s.gate.Password(ctx, from, user, password)
	from.PasswordIndex = inner(s).Image().Index()
	return from, classify(err, Unauthenticated)
}

// LoginToken returns from with the principal of an identity provider's token.
func (s *Service) LoginToken(from Caller, token string) (c Caller, err error) {
	from.Principal, err = s.gate.Token(from, token)
	return from, classify(err, Unauthenticated)
}

// LoginCertificate returns from with the principal of a certificate, which is the first of chain. The
// caller must have proved in a TLS handshake that it has the key.
func (s *Service) LoginCertificate(from Caller, chain []*x509.Certificate) (c Caller, err error) {
	from.Principal, err = s.gate.Certificate(from, chain)
	return from, classify(err, Unauthenticated)
}

// Begin admits a call of a package that builds on the Service. Close ends the context, and waits for end.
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
