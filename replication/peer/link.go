package peer

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"time"

	"github.com/fanfold/fanfold/internal/errno"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	dialTimeout = time.Second
	// greetTimeout is how long the dialer waits for the handshake.
	greetTimeout = 3 * time.Second

	// leastPause is the shortest pause between two attempts, even if the peer has just
	// shown that it is there.
	leastPause = 10 * time.Millisecond
	// longLived is how long a connection must have lived so that its loss does not count as
	// a failed attempt.
	longLived = time.Second

	// upWait is how long Up waits for the bulk lane after the urgent one is connected. So
	// whoever is told can use both.
	upWait = 100 * time.Millisecond

	// repeatFailure is the time after which the same failure is logged again.
	repeatFailure = 30 * time.Second
)

// dialBackoff are the pauses after attempts to connect that failed.
var dialBackoff = wait.Backoff{First: 50 * time.Millisecond, Max: time.Second}

// link keeps one lane to a peer connected.
type link struct {
	mesh *Mesh
	node *node
	lane Lane
	wake chan struct{} // capacity 1: the peer is there, so do not wait

	failure   string // the last one that was logged
	failureAt time.Time
}

// dialLinks starts the links to a node when its former links have ended. The caller holds
// mu.
func (m *Mesh) dialLinks(n *node) {
	if !m.mu.started || m.mu.closed {
		return
	}
	ctx, stop := context.WithCancel(m.ctx)
	before, done := n.linksDone, make(chan struct{})
	n.stop, n.linksDone = stop, done
	m.tasks.Go(func() {
		defer stop()
		if before != nil {
			<-before
		}
		var running sync.WaitGroup
		for _, l := range n.links {
			running.Go(func() { l.run(ctx) })
		}
		if m.cfg.Relay {
			running.Go(func() { m.keepRoute(ctx, n) })
		}
		running.Wait()
		close(done)
		m.mu.Lock()
		m.forget(n)
		m.mu.Unlock()
	})
}

func (l *link) run(ctx context.Context) {
	pause := dialBackoff.First
	for l.awaitUrgent(ctx) {
		began := time.Now()
		r, _ := l.mesh.routeOf(l.node)
		c, err := l.connect(ctx, r)
		if err == nil {
			l.serve(ctx, c, r)
			err = c.cause()
		}
		if ctx.Err() != nil {
			return
		}
		l.lost(c != nil, err)
		jittered := rand.N(pause/2) + pause/2
		if c != nil && time.Since(began) >= longLived {
			pause, jittered = dialBackoff.First, 0
		} else {
			pause = dialBackoff.Next(pause)
		}
		if !l.pause(ctx, began, jittered) {
			return
		}
	}
}

// lost reports a connection that has ended or could not be made.
func (l *link) lost(wasUp bool, err error) {
	refused := errno.Is(err, syscall.ECONNREFUSED)
	if l.lane == Urgent && (wasUp || refused) {
		l.node.callbacks.Lock()
		l.node.told = false
		l.mesh.cfg.Down(l.node.id, refused)
		l.node.callbacks.Unlock()
	}
	if wasUp {
		l.failure = ""
		l.mesh.received(err, l.address(), l.node.log)
		if !errors.Is(err, errHealed) {
			l.node.log.Warn("connection to peer ended", "lane", l.lane, "cause", err)
		}
		return
	}
	var refusal *RefusedError
	refusedByPeer := errors.As(err, &refusal)
	if refusedByPeer && l.mesh.cfg.Refused != nil {
		l.mesh.cfg.Refused(l.node.id)
	}
	text := err.Error()
	if text == l.failure && time.Since(l.failureAt) < repeatFailure {
		return
	}
	what := "peer is not reached"
	if refusedByPeer {
		what = "peer refuses this node"
	}
	if l.node.log.Warn(what, "lane", l.lane, "address", l.address(), "reason", text) {
		l.failure, l.failureAt = text, time.Now()
	}
}

// pause waits before the next attempt. It waits less if the peer shows that it is there.
func (l *link) pause(ctx context.Context, began time.Time, d time.Duration) bool {
	return wait.For(ctx, leastPause-time.Since(began)) && wait.OrWake(ctx, d-time.Since(began), l.wake)
}

// awaitUrgent makes other lanes wait until the urgent one is connected. Before that they
// would fail too.
func (l *link) awaitUrgent(ctx context.Context) bool {
	for l.lane != Urgent {
		l.mesh.mu.RLock()
		up, changed := l.node.out[Urgent] != nil, l.node.changed
		l.mesh.mu.RUnlock()
		if up {
			break
		}
		select {
		case <-ctx.Done():
		case <-changed:
			continue
		}
		break
	}
	return ctx.Err() == nil
}

func (l *link) address() string { return l.mesh.addressOf(l.node.id) }

// connect makes a connection, up to the point where others can use it.
func (l *link) connect(ctx context.Context, r *route) (*conn, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.ctx, cancel)()
	m := l.mesh
	nc, err := m.dialVia(ctx, r.via, l.node.id)
	if err != nil {
		return nil, err
	}
	g, err := m.greet(ctx, nc, l.lane, l.check)
	if err != nil {
		_ = nc.Close() // the reason is known
		return nil, err
	}
	c := m.newConn(nc, l.lane, true, g)
	go c.run()
	if l.lane == Urgent { // the other lanes wait for this one
		err = c.testPath(ctx)
	}
	if err == nil {
		_, err = m.register(c)
	}
	if err != nil {
		c.close(err)
		<-c.done
		return nil, err
	}
	return c, nil
}

// check returns an error if another node answers at the peer's address.
func (l *link) check(h Hello) error {
	if h.NodeID != l.node.id {
		return fmt.Errorf("the address is that of node %d, not of node %d: correct the advertised address of either", h.NodeID, l.node.id)
	}
	if err := l.mesh.admit(h); err != nil {
		return fmt.Errorf("this node refuses the peer: %w", err)
	}
	return nil
}

// serve runs a connection until it ends, or its route is left.
func (l *link) serve(ctx context.Context, c *conn, r *route) {
	stop := context.AfterFunc(ctx, func() { c.close(errClosing) })
	defer stop()
	if l.lane == Urgent {
		l.awaitBulk(ctx, c)
	}
	l.up(ctx, c)
	select {
	case <-c.done:
	case <-r.ctx.Done():
		c.leaveRoute(ctx, context.Cause(r.ctx))
	}
	<-c.done
	if l.lane == Urgent && c.isSilent() {
		l.mesh.endSilent(l.node)
	}
	l.mesh.unregister(c)
}

// up reports that a node is connected, and once more if the bulk lane is connected later.
func (l *link) up(ctx context.Context, c *conn) {
	if l.lane == Catchup {
		return
	}
	l.node.callbacks.Lock()
	defer l.node.callbacks.Unlock()
	l.mesh.mu.RLock()
	bulk := l.node.out[Bulk]
	l.mesh.mu.RUnlock()
	if ctx.Err() == nil && (l.lane == Urgent || l.node.told && l.node.toldBulk != c) {
		l.node.told, l.node.toldBulk = true, bulk
		l.mesh.cfg.Up(l.node.id, c.peer.Incarnation)
	}
}

func (l *link) awaitBulk(ctx context.Context, c *conn) {
	timeout := time.NewTimer(upWait)
	defer timeout.Stop()
	for {
		l.mesh.mu.RLock()
		up, changed := l.node.out[Bulk] != nil, l.node.changed
		l.mesh.mu.RUnlock()
		if up {
			return
		}
		select {
		case <-changed:
		case <-timeout.C:
			return
		case <-c.done:
			return
		case <-ctx.Done():
			return
		}
	}
}

// dial opens a connection. The error wraps ErrNotConnected and the cause.
func (m *Mesh) dial(ctx context.Context, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	nc, err := m.cfg.Dial(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotConnected, err)
	}
	tune(nc)
	return nc, nil
}

// tune turns on TCP keep-alive. It finds vanished peers on connections that send nothing.
// keepAlive finds the others, and sooner. TCP_USER_TIMEOUT is not used, because it would end
// connections whose reader is held up.
func tune(nc net.Conn) {
	if tcp := tcpOf(nc); tcp != nil {
		// An error only says that the connection is closed already.
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: 10 * time.Second, Interval: 3 * time.Second, Count: 3})
	}
}

// tcpOf returns the TCP connection below, or nil. Encrypted connections have one.
func tcpOf(nc net.Conn) *net.TCPConn {
	for {
		switch c := nc.(type) {
		case *net.TCPConn:
			return c
		case interface{ NetConn() net.Conn }:
			nc = c.NetConn()
		default:
			return nil
		}
	}
}

// greet is the dialer's side of the handshake. check decides whether the node that answers
// is the right one.
func (m *Mesh) greet(ctx context.Context, nc net.Conn, lane Lane, check func(Hello) error) (*greeting, error) {
	stop := context.AfterFunc(ctx, func() { _ = nc.Close() })
	defer stop()
	if err := nc.SetDeadline(time.Now().Add(greetTimeout)); err != nil {
		return nil, fmt.Errorf("handshake: %w", err)
	}
	own := m.self()
	if err := m.sayHello(nc, own, lane, [16]byte{}); err != nil {
		return nil, err
	}
	g, err := readGreeting(nc)
	if err != nil {
		m.received(err, nc.RemoteAddr().String(), m.bad)
		return nil, fmt.Errorf("handshake: %w", err)
	}
	switch {
	case g.typ == greetRefusal:
		return nil, &RefusedError{Text: g.text}
	case g.typ != greetHello || g.lane != lane:
		return nil, garbage("handshake is answered with a message of type %d for the %v lane", g.typ, g.lane)
	case own.is(g.hello):
		return g, ErrSelf
	}
	if err := compatible(own, g.hello, g.capabilities); err != nil {
		return nil, err
	}
	if err := m.cfg.Identify(nc, g.hello); err != nil {
		return nil, err
	}
	if err := check(g.hello); err != nil {
		return nil, err
	}
	confirm := greeting{typ: greetConfirm, hello: own, nonce: g.nonce}
	if err := confirm.send(nc); err != nil {
		return nil, err
	}
	return g, nc.SetDeadline(time.Time{})
}

// is reports whether two hellos are from the same process.
func (h Hello) is(other Hello) bool {
	return h.NodeID == other.NodeID && h.Directory == other.Directory && h.Incarnation == other.Incarnation
}

func (m *Mesh) sayHello(nc net.Conn, own Hello, lane Lane, nonce [16]byte) error {
	g := greeting{
		typ: greetHello, hello: own, lane: lane, capabilities: capabilities,
		nonce: nonce, maxFrame: m.cfg.MaxFrameBytes,
	}
	if m.cfg.Relay {
		g.capabilities = append([]string{canRelay}, capabilities...)
	}
	return g.send(nc)
}

func (g *greeting) send(nc net.Conn) error {
	b, err := g.encode()
	if err == nil {
		_, err = nc.Write(b)
	}
	if err != nil {
		return fmt.Errorf("handshake: %w", err)
	}
	return nil
}
