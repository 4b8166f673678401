package peer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"
)

// A tunnel carries one connection between two nodes through a third one, the relay. It consists
// of two connections of the tunnel lane, and the relay copies bytes between them. Inside it the
// two ends do all that they do on a direct connection, from TLS on. So the relay cannot speak for
// either of them.

// canRelay is the capability of a node that relays tunnels and accepts them.
const canRelay = "relay"

// maxTunnels limits the tunnels that a relay carries from one node to another. A node needs one
// for each lane and one for a probe. The rest is for closed ones whose end has not arrived yet.
const maxTunnels = 16

// Encryption does for a connection in a tunnel what Config.Dial and Config.Listener do for a
// direct one.
type Encryption interface {
	// Dial returns a function that encrypts the connections that dial makes.
	Dial(dial func(context.Context, string) (net.Conn, error)) func(context.Context, string) (net.Conn, error)
	// Accept returns the accepting side of such a connection. It must not block.
	Accept(nc net.Conn) net.Conn
}

// tunnelEnd hides the socket, because its acknowledgements come from the relay's machine and say
// nothing about the peer.
type tunnelEnd struct{ net.Conn }

// dialVia opens a connection to a node, directly or through a relay.
func (m *Mesh) dialVia(ctx context.Context, via, to int32) (net.Conn, error) {
	if via == direct {
		return m.dial(ctx, m.addressOf(to))
	}
	ctx, cancel := context.WithTimeout(ctx, greetTimeout)
	defer cancel()
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		nc, err := m.openTunnel(ctx, via, to)
		if err != nil {
			return nil, err
		}
		return tunnelEnd{nc}, nil
	}
	if m.cfg.Encryption != nil {
		dial = m.cfg.Encryption.Dial(dial)
	}
	nc, err := dial(ctx, m.addressOf(to))
	if err != nil {
		// The cause is not wrapped: a relay that refuses must not be taken for the peer.
		return nil, fmt.Errorf("%w through node %d: %s", ErrNotConnected, via, err.Error())
	}
	return nc, nil
}

// openTunnel connects to the node next, and asks it for a tunnel that ends at the node to.
func (m *Mesh) openTunnel(ctx context.Context, next, to int32) (net.Conn, error) {
	nc, err := m.dial(ctx, m.addressOf(next))
	if err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = nc.Close() })()
	if _, err = m.greet(ctx, nc, tunnel, m.expect(next)); err == nil {
		err = askForTunnel(nc, to)
	}
	if err != nil {
		_ = nc.Close() // the reason is known
		return nil, err
	}
	return nc, nil
}

func askForTunnel(nc net.Conn, to int32) error {
	open := greeting{typ: greetOpen, hello: Hello{NodeID: to}}
	if err := open.send(nc); err != nil {
		return err
	}
	switch g, err := readGreeting(nc); {
	case err != nil:
		return fmt.Errorf("open tunnel: %w", err)
	case g.typ == greetRefusal:
		return &RefusedError{Text: g.text}
	case g.typ != greetConfirm:
		return garbage("request for a tunnel is answered with a message of type %d", g.typ)
	}
	return nil
}

// serveTunnel handles an accepted connection of the tunnel lane until it ends.
func (m *Mesh) serveTunnel(s *stranger, from int32) error {
	defer func() { _ = s.nc.Close() }() // both ends notice
	if err := s.nc.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return err
	}
	open, err := readGreeting(s.nc)
	switch {
	case err != nil:
		return err
	case open.typ != greetOpen:
		return garbage("tunnel begins with a message of type %d", open.typ)
	case s.tunneled:
		return answerOpen(s.nc, errors.New("a tunnel cannot carry another tunnel"))
	case m.addressOf(from) == "":
		return answerOpen(s.nc, fmt.Errorf("node %d is not a member of the cluster", from))
	case open.hello.NodeID != m.self().NodeID:
		return m.relay(s, from, open.hello.NodeID)
	}
	if err := answerOpen(s.nc, nil); err != nil {
		return err
	}
	var inner net.Conn = tunnelEnd{s.nc}
	if m.cfg.Encryption != nil {
		inner = m.cfg.Encryption.Accept(inner)
	}
	defer context.AfterFunc(m.ctx, func() { _ = s.nc.Close() })()
	m.dropStranger(s)
	m.meet(m.addStranger(&stranger{nc: inner, tunneled: true}))
	return nil
}

// answerOpen confirms a tunnel, or refuses it if refusal is not nil.
func answerOpen(nc net.Conn, refusal error) error {
	g := greeting{typ: greetConfirm}
	if refusal != nil {
		g = greeting{typ: greetRefusal, text: refusal.Error()}
	}
	return errors.Join(g.send(nc), nc.SetDeadline(time.Time{}))
}

// relay continues a tunnel to its other end, and copies bytes until either end closes it. It has
// no queue, so a slow reader slows the writer down, as on a direct connection.
func (m *Mesh) relay(s *stranger, from, to int32) error {
	release, err := m.reserveTunnel(from, to)
	if err != nil {
		return answerOpen(s.nc, err)
	}
	defer release()
	ctx, cancel := context.WithTimeout(m.ctx, greetTimeout)
	onward, err := m.openTunnel(ctx, to, to)
	cancel()
	if err != nil {
		return answerOpen(s.nc, err)
	}
	end := func() { _, _ = s.nc.Close(), onward.Close() }
	defer end()
	defer context.AfterFunc(m.ctx, end)()
	m.dropStranger(s)
	if err := answerOpen(s.nc, nil); err != nil {
		return err
	}
	carry := func(dst, src net.Conn) {
		_, _ = io.Copy(dst, src) // the two ends log the loss of their connection
		end()
	}
	var back sync.WaitGroup
	back.Go(func() { carry(s.nc, onward) })
	carry(onward, s.nc)
	back.Wait()
	return nil
}

// reserveTunnel counts a tunnel until release is called, or returns why this node cannot relay it.
func (m *Mesh) reserveTunnel(from, to int32) (release func(), err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n := m.mu.nodes[to]
	switch {
	case n == nil || !n.takesTunnels(m.now()):
		return nil, fmt.Errorf("the relay does not reach node %d directly, or that node runs an older version", to)
	case n.tunnels[from] >= maxTunnels:
		return nil, fmt.Errorf("the relay carries %d tunnels from node %d to node %d already", maxTunnels, from, to)
	}
	n.tunnels[from]++
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		n.tunnels[from]--
	}, nil
}
