package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/deadnode"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/groupcall"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// Options says how to find brokers and how long to wait for them.
type Options struct {
	Brokers []string      // addresses of one or more
	Timeout time.Duration // how long to wait for an answer
	Version string        // of this program, as brokers are told

	Security Security

	// Dial opens connections; nil: over TCP.
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	// Address returns what people know as a node's address, if Dial uses other ones. It may be nil.
	Address func(node int32) string
	// Calls is set inside a broker, which is the one of Brokers. It answers the calls about queues.
	Calls func(context.Context, queuewire.Call) *queuewire.Answer
	// Decode replaces kgo.ProcessFetchPartition inside a broker, which limits its memory. It may leave out later batches.
	Decode jobs.Decoder
	// Now is set inside a broker, and returns its wall-clock time. nil means the system clock.
	Now func() time.Time

	nodes *deadnode.Watch // Connect sets it, so that a client's further clients know its silent nodes
}

// A Client is a connection to brokers. It remembers why its last attempt to connect failed,
// because that explains why a request was never answered.
type Client struct {
	*kgo.Client
	Admin      Admin
	groups     *groupcall.Sender
	options    Options
	more       []kgo.Opt
	called     atomic.Pointer[kgo.Broker] // it has answered the last call about queues
	witness    atomic.Pointer[witness]    // askAny asks it first; nil while no node had a stale view
	responsive atomic.Pointer[kgo.Broker] // it responded to askAny last, and is asked next
	turns      atomic.Uint32              // see anyBroker
	dialing    struct {
		sync.Mutex
		address string
		err     error       // nil after a success
		early   []earlyConn // opened before the first answer
		skipped []string    // addresses that serve another protocol
		ready   bool        // a broker has answered
		inUse   bool        // a connection was opened after that
		givenUp bool        // no broker has answered in time
	}
}

// earlyConn is a connection with the address that was dialed.
type earlyConn struct {
	net.Conn
	address string
}

// Now returns the time to compare timestamps with.
func (c *Client) Now() time.Time {
	if c.options.Now != nil {
		return c.options.Now()
	}
	return time.Now()
}

// firstAnswer remembers which seed has answered a ping.
type firstAnswer struct {
	seed atomic.Pointer[kgo.BrokerMetadata]
}

// OnBrokerRead is called by franz-go.
func (f *firstAnswer) OnBrokerRead(from kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if err == nil && key == kmsg.Metadata.Int16() {
		f.seed.Store(&from)
	}
}

// ping waits for a broker's first answer.
func (c *Client) ping(ctx context.Context, cl *kgo.Client) error {
	pinging, cancel := context.WithTimeout(ctx, firstAnswerTime(c.options.Timeout))
	defer cancel()
	stop := context.AfterFunc(pinging, c.giveUp)
	// An HTTP server waits silently for the rest of its request, so do not wait for the whole timeout.
	var wrongPort error
	var prober sync.WaitGroup
	probing, stopProbing := context.WithCancel(pinging)
	prober.Go(func() {
		select {
		case <-probing.Done():
		case <-time.After(probeDelay):
			if wrongPort = c.wrongPort(probing); wrongPort != nil {
				cancel()
			}
		}
	})
	err := cl.Ping(pinging)
	stopProbing()
	prober.Wait()
	if stop() && err == nil {
		c.dialing.Lock()
		c.dialing.err = nil // of another address
		c.dialing.ready, c.dialing.early = true, nil
		c.dialing.skipped = nil
		c.dialing.Unlock()
		return nil
	}
	if err == nil {
		err = pinging.Err()
	}
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	if wrongPort != nil {
		return wrongPort
	}
	return c.unreachable(pinging, err)
}

// giveUp closes connections that were opened before the first answer. Otherwise their
// handshakes would go on waiting, whatever happens to the request's context.
func (c *Client) giveUp() {
	c.dialing.Lock()
	defer c.dialing.Unlock()
	c.dialing.givenUp = true
	for _, conn := range c.dialing.early {
		conn.Close()
	}
}

// skip is giveUp for some addresses only, so that the ping continues with the next address.
func (c *Client) skip(addresses []string) {
	c.dialing.Lock()
	defer c.dialing.Unlock()
	c.dialing.skipped = addresses
	for _, conn := range c.dialing.early {
		if slices.Contains(addresses, conn.address) {
			conn.Close()
		}
	}
}

func (o *Options) connect(ctx context.Context, network, address string) (net.Conn, error) {
	if o.Dial != nil {
		return o.Dial(ctx, network, address)
	}
	return (&net.Dialer{Timeout: connectTimeout}).DialContext(ctx, network, address)
}

// open connects to an address, with TLS if that is configured.
func (o *Options) open(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := o.connect(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return o.Security.encrypt(ctx, conn, address)
}

// dial connects and remembers why it could not.
func (c *Client) dial(ctx context.Context, network, address string) (net.Conn, error) {
	opening, cancel := c.shareOfSeed(ctx, address)
	defer cancel()
	conn, err := c.options.open(opening, network, address)
	if err != nil && ended(ctx) {
		return nil, err // it was given up, which says nothing about the address
	}
	c.dialing.Lock()
	defer c.dialing.Unlock()
	if c.dialing.givenUp || slices.Contains(c.dialing.skipped, address) {
		if conn != nil {
			conn.Close()
		}
		return nil, context.DeadlineExceeded
	}
	c.dialing.address = address
	c.dialing.err = err
	switch slow, _ := errors.AsType[*handshakeError](err); {
	case err == nil && !c.dialing.ready:
		c.dialing.early = append(c.dialing.early, earlyConn{conn, address})
	case err == nil:
		c.dialing.inUse = true
	case slow != nil && c.dialing.ready && !c.dialing.inUse:
		// The broker has just answered, and the client knows no other one yet that it could ask instead.
		slow.again = true
	}
	return conn, err
}

// shareOfSeed limits the first connection to one of several addresses, so that machines which are switched off leave
// time for the last one.
func (c *Client) shareOfSeed(ctx context.Context, address string) (context.Context, context.CancelFunc) {
	c.dialing.Lock()
	defer c.dialing.Unlock()
	seeds := c.options.Brokers
	if c.dialing.ready || len(seeds) < 2 || address == seeds[len(seeds)-1] {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, max(2*time.Second, firstAnswerTime(c.options.Timeout)/time.Duration(len(seeds))))
}

// ended reports whether ctx is cancelled or its deadline has passed. ctx.Err alone does not
// tell: a dialer or a connection has a timer of its own, which may fire before that of ctx.
func ended(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ctx.Err() != nil || ok && !time.Now().Before(deadline)
}

// Timeout returns how long to wait for an answer.
func (c *Client) Timeout() time.Duration { return c.options.Timeout }

// User returns the name with which the client logs in by password, or "".
func (c *Client) User() string { return c.options.Security.User }

// DialFailure returns the last attempt to connect, if it failed.
func (c *Client) DialFailure() (address string, err error) {
	c.dialing.Lock()
	defer c.dialing.Unlock()
	return c.dialing.address, c.dialing.err
}

// An OutageError says that no broker has answered. Unlike a refused login, that may pass.
type OutageError struct{ error }

// unreachable explains why no broker has answered the first request.
func (c *Client) unreachable(pinging context.Context, err error) error {
	addresses := strings.Join(c.options.Brokers, ", ")
	address, dialErr := c.DialFailure()
	if encryption := (*handshakeError)(nil); errors.As(dialErr, &encryption) {
		return cmp.Or(c.wrongPort(pinging), fmt.Errorf("%s: %w%s", addresses, encryption, encryption.advice()))
	}
	if refused := c.options.Security.loginError(addresses, err); refused != nil {
		return refused
	}
	if errors.Is(err, kerr.BrokerNotAvailable) { // a node without current metadata has refused the login
		return &OutageError{fmt.Errorf("%s: %w", addresses, err)}
	}
	cause := ""
	if dialErr != nil {
		cause = RootCause(dialErr)
	} else if ended(pinging) && address == "" {
		cause = "no connection within " + firstAnswerTime(c.options.Timeout).String()
	}
	if cause != "" {
		return &OutageError{fmt.Errorf("no broker at %s: %s; is a broker running there? start one with: fanfold serve; if it is still starting, see: fanfold health", addresses, cause)}
	}
	if ended(pinging) {
		return &OutageError{fmt.Errorf("%s accepts connections but did not respond within %s; the broker may still be joining its cluster, or the port may require TLS (--tls-ca)",
			addresses, firstAnswerTime(c.options.Timeout))}
	}
	if wrongPort := c.wrongPort(pinging); wrongPort != nil {
		return wrongPort
	}
	if _, closed := errors.AsType[*kgo.ErrFirstReadEOF](err); closed && c.options.Security.TLS == nil {
		return fmt.Errorf("%s closed the connection immediately; it may require TLS (--tls-ca), or it may not be a Kafka port", addresses)
	}
	guess := "it may be the peer port of a node"
	if c.options.Security.TLS == nil {
		guess += ", or require TLS (--tls-ca)"
	}
	return fmt.Errorf("%s does not respond like a Kafka broker (%w); %s; %s", addresses, err, guess, useKafkaPort)
}

// clientOptions returns the options of all connections, without the seeds and the dialer.
func (o *Options) clientOptions() []kgo.Opt {
	opts := []kgo.Opt{
		kgo.ClientID("fanfold"),
		kgo.SoftwareNameAndVersion("fanfold", o.Version),
		kgo.RetryTimeout(answerTime(o.Timeout)),
		kgo.RequestTimeoutOverhead(max(min(o.Timeout, 10*time.Second), 100*time.Millisecond)),
		kgo.MetadataMinAge(250 * time.Millisecond),
	}
	return append(opts, o.Security.options()...)
}

// Connect returns a client when a broker has answered. Otherwise the error names the
// addresses and says what to do. opts are further options of the client library. They come
// after those that Connect sets itself, but only o says how to dial.
func Connect(ctx context.Context, o Options, opts ...kgo.Opt) (*Client, error) {
	if err := checkNotURLs(o.Brokers); err != nil {
		return nil, &OptionsError{err}
	}
	if tokens := o.Security.Tokens; tokens != nil {
		if _, err := tokens.Token(ctx); err != nil { // it has nothing to do with the brokers
			return nil, err
		}
	}
	c := &Client{options: o, more: opts}
	if o.nodes == nil {
		c.options.nodes = deadnode.NewWatch(c.dial)
	}
	base := append(o.clientOptions(), kgo.SeedBrokers(o.Brokers...), kgo.Dialer(c.dial))
	newClient := c.options.nodes.NewClient
	var address string
	if o.Calls != nil {
		address = o.Brokers[0]
		newClient = kgo.NewClient // a broker's own connections go through its links to the other nodes
		c.dialing.ready, c.dialing.address = true, address
	} else {
		var first firstAnswer
		pinger, err := newClient(append(slices.Clip(base), kgo.WithHooks(&first))...)
		if err != nil {
			return nil, &OptionsError{err}
		}
		defer pinger.Close() // not earlier: a watch forgets its silent nodes with its last client
		if err := c.ping(ctx, pinger); err != nil {
			return nil, err
		}
		seed := first.seed.Load()
		address = addressText(seed.Host, seed.Port)
		if w := c.witnessInstead(ctx, pinger.Broker(int(seed.NodeID))); w != nil {
			address = w.address
		}
	}
	// The broker that answered knows the others. The other addresses that were given may be
	// down, and kgo v1.22 would ask one of them for a group's coordinator.
	// From here on, a broker that closes a connection before the first answer is one that
	// is stopping or starting.
	cl, err := newClient(append(append(base, kgo.SeedBrokers(address), kgo.AlwaysRetryEOF()), opts...)...)
	if err != nil {
		return nil, &OptionsError{err}
	}
	c.Client, c.Admin = cl, Admin{kadm.NewClient(cl), &elections{client: cl, patience: min(electionPatience, o.Timeout/2)}}
	c.groups = groupcall.Via(cl)
	if o.Calls == nil { // the other nodes that it lists may be switched off, or lack current metadata
		c.responsive.Store(cl.SeedBrokers()[0])
	}
	c.Admin.SetTimeoutMillis(int32(min(answerTime(o.Timeout).Milliseconds(), math.MaxInt32)))
	return c, nil
}

// CheckVersion returns queuewire.ErrBrokerTooOld for a Fanfold broker before 0.5, and otherwise nil. It ignores a
// request that fails, because Apache Kafka before 2.8 does not serve it, and an outage shows in the next request.
func (c *Client) CheckVersion(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, min(askTimeout, c.options.Timeout/4))
	defer cancel()
	if err := queuewire.CheckBrokerVersion(ctx, c.Client); errors.Is(err, queuewire.ErrBrokerTooOld) {
		return fmt.Errorf("%s: %w", strings.Join(c.options.Brokers, ", "), err)
	}
	return nil
}

// connectTimeout is how long to wait for a connection.
const connectTimeout = 5 * time.Second

// firstAnswerTime returns how long to wait for a broker's first answer. It is only a part of the
// time that other answers may take, because a port that is no broker's gives none.
func firstAnswerTime(timeout time.Duration) time.Duration {
	return min(timeout, max(connectTimeout, timeout/3))
}

// answerTime returns how long a broker may try to do what it is asked. It is less than the
// time that we wait, so that the answer can say why the broker could not do it.
func answerTime(timeout time.Duration) time.Duration { return timeout * 3 / 4 }

// OptionsError reports an invalid address or client option.
type OptionsError struct{ err error }

func (e *OptionsError) Error() string { return e.err.Error() }

func (e *OptionsError) Unwrap() error { return e.err }

// ErrInterrupted says that a signal ended a verb before its work was done.
var ErrInterrupted = steps.ErrInterrupted
