package simnet

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
)

// Config says how a Network behaves without faults.
type Config struct {
	Seed uint64

	// MinDelay and MaxDelay are the limits for how long a piece is on its way. Zero means
	// 50 and 500 µs. One piece in SlowOneIn takes up to SlowDelay. Zero means none.
	MinDelay, MaxDelay time.Duration
	SlowOneIn          int
	SlowDelay          time.Duration

	// WindowBytes is how much may be on its way in one direction of a connection. Above it
	// the writer waits. Zero means 256 KiB.
	WindowBytes int

	// BytesPerSecond is the speed of each direction of a connection. Zero means no limit.
	BytesPerSecond int

	// KeepBytes is how much of each connection's data is kept for Replay, counted from its
	// beginning. Zero means nothing.
	KeepBytes int
}

// Network is a set of hosts and the links between them.
type Network struct {
	cfg     Config
	replays sync.WaitGroup

	mu struct {
		sync.Mutex
		rng   *rand.Rand
		hosts map[netip.Addr]*Host
		links map[route]*link
		conns map[*conn]struct{}
		order []*conn // conns in the order in which they were opened, so that a seed gives the same choices
		kept  []keptStream
	}
}

// route is one direction between two hosts.
type route struct{ from, to netip.Addr }

// link is the state of a route. The network's mutex guards it, and halves have copies.
type link struct {
	blocked bool
	extra   time.Duration // added to each delay
	speed   int           // bytes a second of each connection; 0: Config.BytesPerSecond
}

// New returns an empty network.
func New(cfg Config) *Network {
	if cfg.MinDelay == 0 {
		cfg.MinDelay = 50 * time.Microsecond
	}
	if cfg.MaxDelay == 0 {
		cfg.MaxDelay = 500 * time.Microsecond
	}
	if cfg.WindowBytes == 0 {
		cfg.WindowBytes = 256 << 10
	}
	n := &Network{cfg: cfg}
	n.mu.rng = rand.New(rand.NewPCG(cfg.Seed, 0x6e6574))
	n.mu.hosts = map[netip.Addr]*Host{}
	n.mu.links = map[route]*link{}
	n.mu.conns = map[*conn]struct{}{}
	return n
}

// Close waits for what Replay has begun. Connections must be closed by their owners.
func (n *Network) Close() { n.replays.Wait() }

// Host is one machine, with an address and its listeners.
type Host struct {
	net   *Network
	ip    netip.Addr
	stood atomic.Pointer[standstill] // nil: its clock never stood still

	// These are guarded by the network's mutex.
	listeners map[int]*listener
	nextPort  int
	down      bool // no process: connections are refused
	dark      bool // no machine: nobody answers
	frozen    bool // nothing from it or to it arrives
}

// Host returns the host with that number, from 1 on. The first call creates it. Its address
// is 10.x.y.z and contains the number.
func (n *Network) Host(number int) *Host {
	ip := netip.AddrFrom4([4]byte{10, byte(number >> 16), byte(number >> 8), byte(number)})
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.mu.hosts[ip]
	if h == nil {
		h = &Host{net: n, ip: ip, listeners: map[int]*listener{}, nextPort: 40_000}
		n.mu.hosts[ip] = h
	}
	return h
}

// IP returns the host's address.
func (h *Host) IP() string { return h.ip.String() }

func (h *Host) addr(port int) *net.TCPAddr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(h.ip, uint16(port)))
}

// Listen opens the port.
func (h *Host) Listen(port int) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.listeners[port] != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: h.addr(port), Err: os.NewSyscallError("bind", syscall.EADDRINUSE)}
	}
	l := &listener{host: h, addr: h.addr(port), backlog: make(chan *conn, 256), closed: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

// Dialer returns a dial function for kgo.Dialer and others.
func (h *Host) Dialer() func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, _, address string) (net.Conn, error) { return h.Dial(ctx, address) }
}

// Dial connects to "ip:port", which takes a round trip. If the link is blocked or the host
// has no power, it waits until ctx ends.
func (h *Host) Dial(ctx context.Context, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, fmt.Errorf("dial %q: %w", address, err)
	}
	for {
		c, pause, err := h.net.connect(h, to)
		if c != nil {
			return c, nil
		}
		if err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
		}
		if !wait.For(ctx, pause) {
			err := ctx.Err()
			if errors.Is(err, context.DeadlineExceeded) {
				err = os.ErrDeadlineExceeded
			}
			return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
		}
	}
}

// synRetry is how long a dialer without an answer waits before it asks again.
const synRetry = 200 * time.Millisecond

// connect makes one attempt. It returns a connection, an error, or how long to wait.
func (n *Network) connect(h *Host, to netip.AddrPort) (*conn, time.Duration, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	target := n.mu.hosts[to.Addr()]
	there, back := route{h.ip, to.Addr()}, route{to.Addr(), h.ip}
	switch {
	case h.down || h.dark:
		return nil, 0, os.NewSyscallError("connect", syscall.ENETDOWN)
	case target == nil || target.dark || n.state(there).blocked || n.state(back).blocked:
		return nil, synRetry, nil
	}
	l := target.listeners[int(to.Port())]
	if target.down || l == nil || len(l.backlog) == cap(l.backlog) {
		return nil, 0, os.NewSyscallError("connect", syscall.ECONNREFUSED)
	}
	h.nextPort++
	if h.nextPort > 65_000 {
		h.nextPort = 40_001
	}
	a, b := n.pipe(h, target, h.addr(h.nextPort), l.addr)
	a.awaitOpen = a.in.delay() + a.out.delay()
	l.backlog <- b // there is room, because n.mu is held
	return a, 0, nil
}

// link returns a route's state. The caller holds mu.
func (n *Network) link(r route) *link {
	l := n.mu.links[r]
	if l == nil {
		l = &link{}
		n.mu.links[r] = l
	}
	return l
}

// state returns how a route behaves: like its link, unless a host at one of its ends is
// frozen. The caller holds mu.
func (n *Network) state(r route) link {
	l := *n.link(r)
	for _, ip := range []netip.Addr{r.from, r.to} {
		if h := n.mu.hosts[ip]; h != nil && h.frozen {
			l.blocked = true
		}
	}
	return l
}

// pipe makes the two ends of a connection, the dialer's and the listener's. The caller
// holds mu.
func (n *Network) pipe(from, to *Host, local, remote *net.TCPAddr) (*conn, *conn) {
	out := n.newHalf(route{from.ip, to.ip})
	in := n.newHalf(route{to.ip, from.ip})
	a := &conn{net: n, host: from, local: local, remote: remote, in: in, out: out, dialed: true}
	b := &conn{net: n, host: to, local: remote, remote: local, in: out, out: in}
	a.peer, b.peer = b, a
	if n.cfg.KeepBytes > 0 {
		a.kept = &keptStream{from: from, to: remote.String()}
	}
	for _, c := range []*conn{a, b} {
		n.mu.conns[c] = struct{}{}
		n.mu.order = append(n.mu.order, c)
	}
	n.prune()
	return a, b
}

// prune removes closed connections from the list.
func (n *Network) prune() {
	if len(n.mu.order) <= 2*len(n.mu.conns)+64 {
		return
	}
	open := n.mu.order[:0]
	for _, c := range n.mu.order {
		if _, ok := n.mu.conns[c]; ok {
			open = append(open, c)
		}
	}
	clear(n.mu.order[len(open):])
	n.mu.order = open
}

func (n *Network) forget(c *conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.mu.conns, c)
	if c.kept != nil && len(c.kept.data) > 0 {
		if len(n.mu.kept) >= streamsKept {
			copy(n.mu.kept, n.mu.kept[1:])
			n.mu.kept = n.mu.kept[:streamsKept-1]
		}
		n.mu.kept = append(n.mu.kept, *c.kept)
	}
}

// Connections returns how many ends of connections are open.
func (n *Network) Connections() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.mu.conns)
}

type listener struct {
	host    *Host
	addr    *net.TCPAddr
	backlog chan *conn
	closed  chan struct{}
	once    sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.addr, Err: net.ErrClosed}
	default:
	}
	select {
	case c := <-l.backlog:
		return c, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.addr, Err: net.ErrClosed}
	}
}

// Close ends Accept, and resets connections that nobody has accepted.
func (l *listener) Close() error {
	l.host.net.mu.Lock()
	if l.host.listeners[l.addr.Port] == l {
		delete(l.host.listeners, l.addr.Port)
	}
	l.host.net.mu.Unlock()
	l.once.Do(func() { close(l.closed) })
	for {
		select {
		case c := <-l.backlog:
			c.reset(0)
		default:
			return nil
		}
	}
}

func (l *listener) Addr() net.Addr { return l.addr }
