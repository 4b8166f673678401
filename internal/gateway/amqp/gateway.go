package amqp

import (
	"context"
	"hash/maphash"
	"log/slog"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wire"
)

type (
	// Table is the arguments of what is declared.
	Table = frame.Table
	// Exchange is an exchange.
	Exchange = route.Exchange
	// Name is a name with its virtual host.
	Name = route.Name
	// Queue is a queue.
	Queue = route.Queue
	// Binding leads from an exchange to a queue or to another exchange.
	Binding = route.Binding
)

// Gateway is AMQP on one node. All methods may be called from any goroutine, and their errors are an [*Error].
type Gateway struct {
	queues  *queueapi.Service
	node    int32
	version string // of Fanfold
	born    time.Time
	limits  configs.AMQPLimits
	log     *wire.RateLog
	port    gateway.Port // set by Serve
	serving atomic.Bool
	metrics metrics

	// argumentLog has its own rate limit, so that clients that declare often do not suppress other warnings.
	argumentLog *wire.RateLog

	// open ends when Close begins, and running when it stops waiting.
	open, running context.Context
	close, abort  context.CancelFunc
	readers       sync.WaitGroup // of connections, and the one that accepts them
	tasks         sync.WaitGroup // all other goroutines

	view     atomic.Pointer[view]
	updating sync.Mutex // of view
	names    [64]lock.Mutex
	seed     maphash.Seed
	tidy     chan struct{} // capacity 1: wakes the janitor

	connections     atomic.Int32
	streamConsumers atomic.Int32
	strangers       gateway.Strangers
	inMemory        atomic.Int64 // bytes of messages in exclusive queues, and of direct replies
	parked          atomic.Int64 // bytes of output on the disk (output_parking.go)
	behind          atomic.Int32 // connections that are behind (readers.go), and other nodes that have some
	remotes         remotes
	outboxes        outboxes

	mu struct {
		sync.Mutex
		stopped   bool // no goroutine may start
		conns     map[*conn]struct{}
		feeds     map[feedKey]*feed
		unchecked map[*feed]bool // those whose entries follow has not seen yet
		streams   map[route.Name][]*streamReader
		inboxes   map[uint64]*inbox
		exclusive map[route.Name]*memoryQueue
		replies   map[route.Name]*memoryQueue // of direct reply-to, by the name that others publish to
		used      map[route.Name]time.Time    // the last use of queues that expire, by Gateway.now
		firstUsed []route.Name                // the keys of used that the janitor has not seen yet
		leftovers map[route.Name]bool         // exclusive queues whose definitions may not be removed yet
	}
}

// New returns a Gateway that routes the node's dead letters, and answers other nodes. It starts nothing.
// Close it before the service.
func New(queues *queueapi.Service, version string, log *slog.Logger) *Gateway {
	g := &Gateway{born: time.Now(), queues: queues, version: version, log: wire.NewRateLog(log), seed: maphash.MakeSeed(), tidy: make(chan struct{}, 1)}
	g.argumentLog = wire.NewRateLog(log)
	g.limits = queues.AMQPLimits()
	g.node, _ = queues.ThisRun()
	g.running, g.abort = context.WithCancel(context.Background())
	g.open, g.close = context.WithCancel(g.running)
	g.mu.conns, g.mu.feeds, g.mu.exclusive = map[*conn]struct{}{}, map[feedKey]*feed{}, map[route.Name]*memoryQueue{}
	g.mu.replies, g.mu.used = map[route.Name]*memoryQueue{}, map[route.Name]time.Time{}
	g.mu.streams = map[route.Name][]*streamReader{}
	g.mu.inboxes = map[uint64]*inbox{}
	g.remotes = remotes{run: rand.Uint64() | 1, silent: map[int32]bool{}, behind: map[int32]map[route.Name]bool{}}
	g.outboxes.limit = queues.Memory.Outboxes
	g.outboxes.all = map[destination]*outbox{}
	g.mu.leftovers, g.mu.unchecked = map[route.Name]bool{}, map[*feed]bool{}
	queues.SetRouter(router{g}, g.DeadLetterTopics, g.boundElsewhere)
	queues.SetKeepsPlace(g.isClassic)
	queues.SetGatewayRemovals(g.wouldRemove)
	queues.SetConsumers(g.workersHere)
	queues.AnswerGateways(g.answerPeer)
	return g
}

// ProductVersion returns the version of Fanfold.
func (g *Gateway) ProductVersion() string { return g.version }

// Serve begins to serve clients. Call it at most once.
func (g *Gateway) Serve(port gateway.Port) *Gateway {
	g.port = port
	g.registerMetrics()
	g.serving.Store(true)
	g.readers.Go(g.accept)
	g.spawn(g.watchFences)
	g.spawn(g.follow)
	g.spawn(g.janitor)
	g.spawn(g.sweepDelayQueues)
	g.spawn(g.watchLeases)
	g.spawn(g.recheckRights)
	return g
}

// Port returns what Serve was given.
func (g *Gateway) Port() gateway.Port { return g.port }

// Serving reports whether this node has a listener for AMQP.
func (g *Gateway) Serving() bool { return g.serving.Load() }

// Connections returns how many connections are open.
func (g *Gateway) Connections() int { return int(g.connections.Load()) }

const (
	// connectionBytes is about what an open connection takes, with its stack and buffers.
	connectionBytes = 48 << 10
	// feedBytes is about what the messages of a busy queue take on their way to its consumers.
	feedBytes = 160 << 10
	// streamBytes is about what a consumer of a stream takes beside its page, which queueapi.Memory counts.
	streamBytes = 32 << 10
)

// ConnectionMemory returns about how many bytes the connections and their messages take.
func (g *Gateway) ConnectionMemory() int64 {
	g.mu.Lock()
	feeds := len(g.mu.feeds)
	g.mu.Unlock()
	waiting := min(g.outboxes.bytes.Load(), g.outboxes.limit) // they count a message once for each queue, but share it
	return int64(g.Connections())*connectionBytes + int64(feeds)*feedBytes + int64(g.streamConsumers.Load())*streamBytes + g.inMemory.Load() + waiting
}

// Close closes all connections with the code 320, after their messages are stored and their unacknowledged
// ones are back in the queues. When ctx ends, it cuts them. It may be called again.
func (g *Gateway) Close(ctx context.Context) (err error) {
	if g.open.Err() == nil && g.Serving() {
		g.close()
		err = g.port.Listener.Close()
	}
	g.close()
	g.eachConn(func(c *conn) { c.fail(errShutdown) })
	cut := func() {
		g.eachConn((*conn).cut) // first, because feeds that end would tell the consumers that their queues are gone
		g.abort()
	}
	stop := context.AfterFunc(ctx, cut)
	g.readers.Wait()
	stop()
	cut()
	g.mu.Lock()
	g.mu.stopped = true
	g.mu.Unlock()
	g.tasks.Wait()
	return err
}

func (g *Gateway) eachConn(do func(*conn)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.mu.conns {
		do(c)
	}
}

// spawn runs a task that ends with g.running. After Close it does nothing.
func (g *Gateway) spawn(task func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.mu.stopped {
		g.tasks.Go(task)
	}
}

// lockName makes this node's changes of an exclusive queue, or of an auto-delete exchange, wait for each other.
func (g *Gateway) lockName(name route.Name) (unlock func()) {
	m := &g.names[maphash.Comparable(g.seed, name)%uint64(len(g.names))]
	m.Lock()
	return m.Unlock
}

// now returns the time by a clock that stands still with the process.
func (g *Gateway) now() time.Time { return g.queues.Clock().Now() }

// signal wakes whoever waits on a channel of capacity 1.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
