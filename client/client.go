package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"go.opentelemetry.io/otel/trace"

	"github.com/fanfold/fanfold/internal/deadnode"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/groupcall"
	"github.com/fanfold/fanfold/internal/wait"
)

// Config says how to reach the brokers. The zero value is for a broker on this machine.
type Config struct {
	// Brokers are addresses of one or more brokers. The others are found through them.
	// An entry may list several, with commas. Empty means localhost:9092.
	Brokers []string
	// Name is the name of this program. Brokers see it in their logs and metrics.
	Name string
	// Logger gets what goes wrong and is handled by the library, such as a handler that
	// fails. Nil means slog.Default().
	Logger *slog.Logger
	// Tracer makes OpenTelemetry spans for publishing and handling, and links them. Nil
	// means no spans.
	Tracer trace.TracerProvider
	// Options are for what has no field here, such as kgo.SASL for a login with tokens.
	Options []kgo.Opt

	// TLS encrypts the connections. Nil means none. An empty tls.Config trusts the system's
	// authorities.
	TLS *tls.Config
	// User and Password are the login. Empty means none.
	User, Password string
	// PasswordFile and PasswordFunc replace Password if the password is rotated. The file is read, or the
	// function is called, for each new connection. Once the brokers have accepted the client, workers treat
	// a refused password as an outage, and wait for the new one.
	PasswordFile string
	PasswordFunc func(context.Context) (string, error)
	// Mechanism is SCRAM-SHA-512, SCRAM-SHA-256 or PLAIN. Empty means the first of these that the
	// brokers offer, and PLAIN only with TLS.
	Mechanism string
}

// Client publishes messages and takes them from queues. It is safe for concurrent use. Make
// one for a program, and close it at the end.
type Client struct {
	cfg      Config
	log      *slog.Logger
	tracer   *tracer
	producer *kgo.Client
	groups   *groupcall.Sender // over producer
	nodes    *deadnode.Watch   // of all its connections
	isolator *isolator         // shared by the clients of the process

	serverSession time.Duration // tests shorten it; 0: defaultServerSession
	subscriptions atomic.Int32  // calls of Subscribe and SubscribeBatch that have not returned
	dials         dialErrors
	free          stack // of messages to use next
	used          stack // of messages that are stored; it becomes free when that one is empty

	security       []kgo.Opt
	rotation       rotation
	room           room
	givenUp        atomic.Int64 // messages on their way whose callers have got ErrUncertain
	closed         atomic.Bool
	remade         remade
	contact        firstContact
	transactors    transactors
	ignored        ignoredFields
	duplicates     queuewire.DuplicateFinder
	ancestries     ancestries
	waiters        waitConnections
	watches        jobWatches
	resultWarnings sync.Map // the queues for which warnOfLostResult has logged
	receivers      sync.Map // each open *Receiver, as a key

	versionChecked atomic.Bool // see checkVersion
}

// New makes a client. It connects when it is used first.
func New(cfg Config) (*Client, error) {
	if len(cfg.Brokers) == 0 {
		cfg.Brokers = []string{"localhost:9092"}
	}
	cfg.Brokers = addresses(cfg.Brokers)
	c := &Client{cfg: cfg, log: cfg.Logger, tracer: newTracer(cfg.Tracer), nodes: deadnode.NewWatch(nil), isolator: isolatorForClient()}
	if c.log == nil {
		c.log = slog.Default()
	}
	c.rotation.possible = cfg.PasswordFile != "" || cfg.PasswordFunc != nil
	var err error
	if c.security, err = cfg.security(); err == nil {
		c.producer, err = c.newProducer()
	}
	if err != nil {
		return nil, fmt.Errorf("make client: %w", err)
	}
	c.groups = groupcall.Via(c.producer)
	c.ignored.init()
	c.room.mostRecords, _ = c.producer.OptValue(kgo.MaxBufferedRecords).(int64)
	c.room.mostBytes, _ = c.producer.OptValue(kgo.MaxBufferedBytes).(int64)
	return c, nil
}

// addresses takes lists apart as people have them in bootstrap.servers: "SSL://a:9092, b:9092".
func addresses(lists []string) (all []string) {
	for address := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		if _, rest, named := strings.Cut(address, "://"); named {
			address = rest
		}
		if address = strings.TrimSpace(address); address != "" {
			all = append(all, address)
		}
	}
	if all == nil {
		return lists
	}
	return all
}

// thisProgram returns what lists of workers show about this process. What is not known is empty.
var thisProgram = sync.OnceValues(func() (host, program string) {
	host, _ = os.Hostname()
	if len(os.Args) > 0 {
		program = filepath.Base(os.Args[0])
	}
	return host, program
})

// toCoordinator has the pauses of the clients that need a coordinator. It takes several attempts to
// find a new one, and franz-go's own pauses would add two seconds to them.
var toCoordinator = wait.Backoff{First: 20 * time.Millisecond, Max: 2500 * time.Millisecond}

// connect returns franz-go's client with the options of this one.
func (c *Client) connect(more ...kgo.Opt) (*kgo.Client, error) {
	opts := []kgo.Opt{kgo.SeedBrokers(c.cfg.Brokers...), kgo.SoftwareNameAndVersion("fanfold-go", "1")}
	if c.cfg.Name != "" {
		opts = append(opts, kgo.ClientID(c.cfg.Name))
	}
	return c.nodes.NewClient(slices.Concat(opts, c.security, more, c.cfg.Options)...)
}

// Kafka returns the franz-go client that publishes, for what this package does not do. It is
// closed together with c.
func (c *Client) Kafka() *kgo.Client { return c.producer }

// Close ends the client. What was published with a callback and has no result yet is sent
// first, for up to ten seconds; then its result is [ErrUncertain]. Subscriptions end by their own contexts: end them before.
// Close each [Receiver] before too. If one is still open, Close only waits until its acks are stored.
func (c *Client) Close() error {
	ctx, cancel := context.WithTimeout(context.Background(), closeWithin)
	defer cancel()
	if n := c.subscriptions.Load(); n > 0 {
		c.log.Warn("the client is closed while it has subscriptions; end their contexts and wait for them first, or their jobs count as lost", "subscriptions", n)
	}
	for r := range c.receivers.Range {
		r.(*Receiver).flush(ctx)
	}
	var err error
	if n := c.givenUp.Load(); n == 0 || max(c.room.records.Load(), c.producer.BufferedProduceRecords()) > n {
		err = c.producer.Flush(ctx)
		for _, p := range c.remade.all() {
			err = cmp.Or(err, p.Flush(ctx))
		}
	}
	c.ignored.close(c.contact.made.Load())
	c.closed.Store(true)
	c.remade.close()
	c.waiters.close()
	c.producer.Close()
	c.contact.once.Do(func() {}) // it does not begin any more
	c.contact.over.Wait()
	c.transactors.close()
	if err != nil {
		return fmt.Errorf("close client: unconfirmed messages were abandoned: %w", c.dials.explain(err))
	}
	return nil
}

// dialErrors remembers why no broker can be reached. franz-go retries, and tells only that
// the time is over.
type dialErrors struct {
	mu     sync.Mutex
	last   error // nil: the last connection was made
	dialed bool  // the last connection got past its TLS handshake, or needed none
}

// OnBrokerConnect is called by franz-go.
func (d *dialErrors) OnBrokerConnect(_ kgo.BrokerMetadata, _ time.Duration, conn net.Conn, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !errors.Is(err, context.Canceled) {
		d.last = err
		d.dialed = conn != nil
	}
}

// explain adds the reason to an error that only says that the time is over.
func (d *dialErrors) explain(err error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.last == nil || !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
		return err
	}
	return fmt.Errorf("%w: no broker can be reached: %w", err, d.last)
}
