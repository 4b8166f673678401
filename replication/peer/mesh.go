package peer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/fanfold/fanfold/internal/wire"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/protocol/record"
)

// Errors of requests and notices. After ErrNotConnected, ErrQueueFull and ErrTooLarge it is
// certain that nothing was sent.
var (
	ErrNotConnected = errors.New("peer is not connected")
	ErrQueueFull    = errors.New("peer's queue is full")
	ErrTooLarge     = errors.New("frame is above the peer's limit")
	ErrLost         = errors.New("connection to the peer was lost") // the request may have been carried out
	ErrSelf         = errors.New("the address is this node's own")
	ErrUnreadable   = errors.New("a file that was to be sent could not be read") // on this side for a request, on the other side for an answer
)

// RefusedError is a peer's refusal.
type RefusedError struct{ Text string }

func (e *RefusedError) Error() string { return e.Text }

// Hello is what nodes tell each other about themselves.
type Hello struct {
	ClusterID   string // empty: the node belongs to none yet
	NodeID      int32
	Directory   [16]byte
	Incarnation uint64 // of the process; later processes of a node have higher ones

	Address string // at which others reach the node

	// History is the history of the node's data directory, as its owner encodes it. It has
	// at most 1 KiB, and is empty if it is not known.
	History string

	// MinFormat and MaxFormat are the formats that the node supports. Zero means this
	// version's Format. Nodes without a common format refuse each other.
	MinFormat, MaxFormat uint16

	Version string
}

// Format is the version of frames and payloads that this package uses.
const Format = 1

// Config configures a Mesh.
type Config struct {
	// Self returns what this node tells others about itself. It is called at each
	// handshake.
	Self func() Hello

	// Listener is where other nodes connect. If it is nil, they cannot. The Mesh closes it.
	Listener net.Listener

	// Dial connects to an address. If it is nil, TCP is used.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	// Relay lets this node reach a peer through a third node while the direct link is broken,
	// and lets it be that third node for its peers. All three nodes need it.
	Relay bool

	// Encryption encrypts connections through a third node from end to end. It is needed if
	// Listener and Dial encrypt, and is nil otherwise.
	Encryption Encryption

	// Identify returns an error if a connection does not belong to the node that speaks on it.
	// It is called at each handshake, on both sides, for strangers too. If it is nil, nodes
	// are believed.
	Identify func(nc net.Conn, h Hello) error

	// Admit decides whether a node may connect, or be connected to. If it is nil, all may.
	// The other node gets the error's text. Admit is not called for nodes that discover or
	// join a cluster.
	Admit func(Hello) error

	// Claim, if not nil, is called after Admit for a process that has no connection yet. An
	// error refuses it too. Claim may take as long as a handshake.
	Claim func(Hello) error

	// Up is called when a node was connected, for the first time or again. It is called
	// once more if the bulk lane is connected later than the urgent one, or again. So
	// whatever could not be sent can be tried again.
	//
	// Down is called when the urgent lane was lost, and when an attempt to connect it again
	// has failed. refused says that nobody listens at the address, so the process is gone.
	//
	// The calls for one node come one after the other, and must not wait. There are none
	// after Close, and none for nodes that SetPeers has left out.
	Up   func(node int32, incarnation uint64)
	Down func(node int32, refused bool)

	// Refused, if not nil, is called when a node refuses a connection from this one. It
	// must not block.
	Refused func(node int32)

	// MaxFrameBytes limits the payloads that this node takes. Zero means 1 GiB, which is
	// enough for the largest batch. Memory is allocated as the bytes arrive.
	MaxFrameBytes int

	// QueueBytes limits how much may wait to be written on each connection. Zero means 64
	// MiB. A larger frame is accepted if half of that is free.
	QueueBytes int64

	Logger     *slog.Logger          // nil: nothing is logged
	Registerer prometheus.Registerer // nil: no metrics
}

const (
	mostMaxFrameBytes = record.MaxBytes + 1<<20
	defaultQueueBytes = 64 << 20
)

// Frame is a request or a notice. Head must not be changed after it was passed on. The
// files follow it in the payload. The Mesh always releases them, whatever becomes of the
// frame.
type Frame struct {
	Kind  Kind
	Head  []byte
	Files []log.Range
}

// Mesh connects this node with the others. Its methods may be called from any goroutine.
type Mesh struct {
	cfg      Config
	began    time.Time
	handlers [256]func(*Message)
	slack    func(node int32) time.Duration
	metrics  *metrics
	bad      *wire.RateLog // reports what unknown nodes send
	tooLarge *wire.RateLog // reports frames that are too large for a peer

	ctx    context.Context // ends with Close
	cancel context.CancelFunc
	tasks  sync.WaitGroup

	connections atomic.Uint64 // how many there were

	mu struct {
		sync.RWMutex
		started   bool
		closed    bool
		nodes     map[int32]*node
		conns     map[*conn]struct{}
		strangers []*stranger // in the order in which they connected
	}
}

// New returns a Mesh. It does not accept or dial before Start.
func New(cfg Config) *Mesh {
	if cfg.Dial == nil {
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	if cfg.Identify == nil {
		cfg.Identify = func(net.Conn, Hello) error { return nil }
	}
	if cfg.Admit == nil {
		cfg.Admit = func(Hello) error { return nil }
	}
	if cfg.Up == nil {
		cfg.Up = func(int32, uint64) {}
	}
	if cfg.Down == nil {
		cfg.Down = func(int32, bool) {}
	}
	if cfg.MaxFrameBytes == 0 || cfg.MaxFrameBytes > mostMaxFrameBytes {
		cfg.MaxFrameBytes = mostMaxFrameBytes
	}
	if cfg.QueueBytes == 0 {
		cfg.QueueBytes = defaultQueueBytes
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	m := &Mesh{cfg: cfg, began: time.Now(), bad: wire.NewRateLog(cfg.Logger), tooLarge: wire.NewRateLog(cfg.Logger)}
	m.slack = func(int32) time.Duration { return 0 }
	m.ctx, m.cancel = context.WithCancel(context.Background())
	m.mu.nodes = map[int32]*node{}
	m.mu.conns = map[*conn]struct{}{}
	m.metrics = newMetrics(cfg.Registerer, m)
	return m
}

// SetSlack sets the function that says how much longer than usual a peer may be silent,
// because it is known to be slow. Call it before Start. slack must not wait or call the Mesh.
func (m *Mesh) SetSlack(slack func(node int32) time.Duration) { m.slack = slack }

// Handle sets the handler for the requests and notices of a kind. Call it before Start. h
// runs on the goroutine that reads the connection. It gets the frames that one node sent on
// one lane in their order. While it runs, nothing more is read on that connection. So on
// the urgent lane it must not wait.
func (m *Mesh) Handle(kind Kind, h func(*Message)) {
	if kind == control || m.handlers[kind] != nil {
		panic(fmt.Sprintf("peer: %v has a handler already", kind))
	}
	m.handlers[kind] = h
}

// self returns what this node tells others about itself.
func (m *Mesh) self() Hello {
	h := m.cfg.Self()
	if h.MaxFormat == 0 {
		h.MinFormat, h.MaxFormat = Format, Format
	}
	return h
}

func (m *Mesh) handler(kind Kind) func(*Message) { return m.handlers[kind] }

// Start begins to accept and to dial.
func (m *Mesh) Start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.started || m.mu.closed {
		return
	}
	m.mu.started = true
	m.tasks.Go(m.keepAlive)
	if m.cfg.Listener != nil {
		m.tasks.Go(m.accept)
	}
	for _, n := range m.mu.nodes {
		if n.wanted {
			m.dialLinks(n)
		}
	}
}

// Close ends all connections and waits for everything that runs. Unanswered requests end
// with ErrLost.
func (m *Mesh) Close() error {
	m.mu.Lock()
	m.mu.closed = true
	conns := make([]*conn, 0, len(m.mu.conns))
	for c := range m.mu.conns {
		conns = append(conns, c)
	}
	strangers := m.mu.strangers
	m.mu.strangers = nil
	m.mu.Unlock()
	m.cancel()
	var err error
	if m.cfg.Listener != nil {
		err = m.cfg.Listener.Close()
	}
	for _, c := range conns {
		c.close(errClosing)
	}
	for _, s := range strangers {
		_ = s.nc.Close()
	}
	m.tasks.Wait()
	if err != nil && !errors.Is(err, net.ErrClosed) {
		return fmt.Errorf("close listener for peers: %w", err)
	}
	return nil
}

// spawn runs a task for which Close waits. It returns false if the Mesh is closed.
func (m *Mesh) spawn(task func()) bool {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if m.mu.closed {
		return false
	}
	m.tasks.Go(task)
	return true
}

// SetPeers sets the nodes to stay connected with, by node id and address. This node's own
// id is ignored. Connections with nodes that are left out now are closed. So are
// connections with processes that are no longer admitted.
func (m *Mesh) SetPeers(addresses map[int32]string) {
	addresses = maps.Clone(addresses)
	delete(addresses, m.self().NodeID)
	ended, outdated, others := m.setPeers(addresses)
	for _, c := range others {
		if m.cfg.Admit(c.peer) != nil {
			ended = append(ended, c)
		}
	}
	for _, c := range ended {
		c.close(errLeftOut)
	}
	for _, c := range outdated {
		c.close(errMoved)
	}
}

// setPeers returns the connections with nodes that are no longer peers, those to former addresses, and all that remain
// with peers.
func (m *Mesh) setPeers(addresses map[int32]string) (ended, outdated, others []*conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, n := range m.mu.nodes {
		if _, wanted := addresses[id]; wanted || !n.wanted {
			others = append(others, n.conns()...)
			continue
		}
		n.wanted, n.address = false, ""
		ended = append(ended, n.conns()...)
		if n.stop != nil {
			n.stop()
		}
	}
	for id, address := range addresses {
		n := m.node(id)
		moved := n.address != address
		n.address = address
		if !n.wanted {
			n.wanted = true
			m.dialLinks(n)
		} else if moved {
			// A connection to the former address would hide that the new one is wrong, until the next restart.
			for _, c := range n.out {
				if c != nil {
					outdated = append(outdated, c)
				}
			}
			n.wakeLinks()
		}
	}
	return ended, outdated, others
}

var (
	errLeftOut = errors.New("the node is not one of the cluster any more")
	errMoved   = errors.New("the node has another address now")
)

// to returns the connection for requests to a node, or nil if there is none.
func (m *Mesh) to(id int32, lane Lane) *conn {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if n := m.mu.nodes[id]; n != nil && int(lane) < lanes {
		return n.out[lane]
	}
	return nil
}

func (m *Mesh) request(to int32, lane Lane, f Frame, p pending) (*conn, uint64, error) {
	out := newFrame(f.Kind, typeRequest, f.Head, f.Files)
	c := m.to(to, lane)
	if c == nil {
		out.release()
		return nil, 0, ErrNotConnected
	}
	out.inlineFiles()
	id, err := c.send(out, p)
	if err != nil {
		out.release()
	}
	return c, id, err
}

// Request sends a request. done is called exactly once: with the answer, or with an error.
// The error is a RefusedError, ErrLost or ErrUnreadable, or it wraps ErrNotConnected,
// ErrQueueFull or ErrTooLarge.
//
// done is called within Request, or on the goroutine that reads the connection. So it must
// not wait, and must not need a lock that the caller of Request holds. The answer's bytes
// are valid until it returns.
func (m *Mesh) Request(to int32, lane Lane, f Frame, done func(resp []byte, err error)) {
	if _, _, err := m.request(to, lane, f, pending{done: done}); err != nil {
		done(nil, err)
	}
}

// Notify sends a notice, which gets no answer. After an error it was not sent. Without an
// error it may still be lost with the connection.
func (m *Mesh) Notify(to int32, lane Lane, f Frame) error {
	out := newFrame(f.Kind, typeNotice, f.Head, f.Files)
	c := m.to(to, lane)
	err := ErrNotConnected
	if c != nil {
		_, err = c.send(out, pending{})
	}
	if err != nil {
		out.release()
	}
	return err
}

// answer is what Call waits for.
type answer struct {
	resp []byte
	err  error
}

// Call sends a request and waits for the answer. The answer's bytes belong to the caller.
// If ctx ends earlier, the request may still be carried out.
func (m *Mesh) Call(ctx context.Context, to int32, lane Lane, f Frame) ([]byte, error) {
	got := make(chan answer, 1)
	done := func(resp []byte, err error) { got <- answer{resp, err} }
	c, id, err := m.request(to, lane, f, pending{done: done, keep: true})
	if err != nil {
		return nil, err
	}
	select {
	case a := <-got:
		return a.resp, a.err
	case <-ctx.Done():
		c.take(id)
		return nil, context.Cause(ctx)
	}
}

// Connection returns the number of the connection on which urgent frames are sent to a
// node. It is 0 if there is none. After a restart of the node's process the number is
// another one.
func (m *Mesh) Connection(node int32) uint64 {
	if c := m.to(node, Urgent); c != nil {
		return c.number
	}
	return 0
}

// SinceAck returns how long ago the machine of a node last acknowledged something that was
// sent on the urgent lane. The machine's kernel does that even if the process is not heard.
// ok is false if that is not known, or if there is no connection.
func (m *Mesh) SinceAck(node int32) (time.Duration, bool) {
	c := m.to(node, Urgent)
	if c == nil || c.socket == nil {
		return 0, false
	}
	d, err := wire.SinceAck(c.socket)
	return d, err == nil
}

// Process returns the incarnation of a node's current process, and whether it is connected.
// The incarnation is 0 if there never was a process.
func (m *Mesh) Process(node int32) (incarnation uint64, connected bool) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if n := m.mu.nodes[node]; n != nil && n.known {
		return n.incarnation, n.connected()
	}
	return 0, false
}

// Connected reports whether urgent requests can be sent to a node.
func (m *Mesh) Connected(node int32) bool {
	c := m.to(node, Urgent)
	return c != nil && !c.closed()
}
