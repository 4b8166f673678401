package host

import (
	"context"
	"log/slog"
	"strconv"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/pauseclock"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/replication"
)

// Node is what a Host needs from the process as a member of the cluster. [node.Node] documents
// the methods.
type Node interface {
	node.Partitions
	Image() *cluster.Image
	Configs() configs.BrokerConfig
	Alive(node int32) bool
	HearsMajority() bool
	Confirmed(topic [16]byte, partition int32) bool
	Confirm(of []replication.GroupID, done func(leads []bool))
	CatchUp(ctx context.Context) error
	Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error)
	WaitReady(ctx context.Context, topic [16]byte, from int32) error
}

// Host runs the services of one server.
type Host struct {
	Log    *slog.Logger
	Stalls pauseclock.Clock // runs from Start to Stop

	node      Node
	fewNodes  *wire.RateLog             // clients cause its lines
	started   atomic.Pointer[time.Time] // nil: the node may not be used yet
	clock     atomic.Pointer[clock.Clock]
	effective node.SettingsCache

	running, ctx context.Context
	stop, cancel context.CancelFunc
	wg           wait.Group
}

// New returns a Host. It does not call the node before Start, because a server registers its
// metrics before it has a node.
func New(n Node, log *slog.Logger) *Host {
	h := &Host{Log: log, node: n, fewNodes: wire.NewRateLog(log)}
	h.running, h.stop = context.WithCancel(context.Background())
	h.ctx, h.cancel = context.WithCancel(context.Background())
	h.clock.Store(clock.Alone(log))
	return h
}

// SetClock makes the services use the node's clock. Call it before Start. Without it they use that of a single node.
func (h *Host) SetClock(c *clock.Clock) { h.clock.Store(c) }

// Clock returns the node's source of wall-clock time. Do not keep the result of a call before Start.
func (h *Host) Clock() *clock.Clock { return h.clock.Load() }

// Now returns the node's wall-clock time.
func (h *Host) Now() time.Time { return h.Clock().Now() }

// Start says that the node may be used from now on.
func (h *Host) Start() {
	now := time.Now()
	h.started.Store(&now)
	h.Go(func() { h.Stalls.Run(h.running) })
}

// Started returns when Start was called, or nil.
func (h *Host) Started() *time.Time { return h.started.Load() }

// Go runs f on a goroutine that Wait waits for. A request of another node may come even after
// Wait. Its f runs too, and finds that both contexts have ended or are about to.
func (h *Host) Go(f func()) { h.wg.Go(f) }

// Stop tells all goroutines to end. It may be called more than once.
func (h *Host) Stop() { h.stop() }

// Wait waits for all goroutines, and then ends Context.
func (h *Host) Wait() {
	h.wg.Wait()
	h.cancel()
}

// Stopping returns a channel that Stop closes.
func (h *Host) Stopping() <-chan struct{} { return h.running.Done() }

// UntilStop returns a context that ends at Stop. It is for work that would be repeated for ever.
func (h *Host) UntilStop() context.Context { return h.running }

// Context ends after Wait. It is for work that may finish while the server stops.
func (h *Host) Context() context.Context { return h.ctx }

// Sleep waits for d. It returns false if Stop is called first.
func (h *Host) Sleep(d time.Duration) bool { return wait.For(h.running, d) }

// Settings returns the node's current configs, typed. The pointer stays the same until one changes.
func (h *Host) Settings() *configs.Settings { return h.effective.Get(h.node, h.Log) }

// Clip limits how much of a client's text a message repeats.
func Clip(s string) string {
	if len(s) > cluster.MaxTopicName {
		return s[:cluster.MaxTopicName] + "…"
	}
	return s
}

// MetricLabel returns a client's text as the value of a label, which must be UTF-8.
func MetricLabel(s string) string {
	if utf8.ValidString(s) {
		return s
	}
	return strconv.QuoteToASCII(s)
}
