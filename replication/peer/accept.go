package peer

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/internal/wire"
)

const (
	// helloTimeout is how long an unknown node may take to say who it is.
	helloTimeout = 10 * time.Second

	// maxStrangers is the largest number of connections that are not admitted yet. If there
	// are more, the oldest one is closed. So connections that say nothing keep nobody out.
	maxStrangers = 128

	// maxStrangerBytes limits the payload of a request from a node that is not admitted.
	maxStrangerBytes = 64 << 10

	acceptPause = 50 * time.Millisecond
)

// stranger is an accepted connection that is not admitted: its handshake is under way, or
// it exists for a single request.
type stranger struct {
	nc       net.Conn
	tunneled bool // it comes through a relay
}

var errReplaced = errors.New("the peer has connected again")
var errRestarted = errors.New("the peer has restarted")

func (m *Mesh) accept() {
	failing := wire.NewRateLog(m.cfg.Logger)
	for {
		nc, err := m.cfg.Listener.Accept()
		if m.ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
			if err == nil {
				_ = nc.Close()
			}
			return
		}
		if err != nil {
			failing.Warn("a connection of another node could not be accepted", "error", err)
			wait.For(m.ctx, acceptPause)
			continue
		}
		s := m.addStranger(&stranger{nc: nc})
		if !m.spawn(func() { m.meet(s) }) {
			_ = nc.Close()
		}
	}
}

func (m *Mesh) addStranger(s *stranger) *stranger {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.mu.strangers) >= maxStrangers {
		_ = m.mu.strangers[0].nc.Close()
		m.mu.strangers = slices.Delete(m.mu.strangers, 0, 1)
	}
	m.mu.strangers = append(m.mu.strangers, s)
	return s
}

func (m *Mesh) dropStranger(s *stranger) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if i := slices.Index(m.mu.strangers, s); i >= 0 {
		m.mu.strangers = slices.Delete(m.mu.strangers, i, i+1)
	}
}

// meet handles an accepted connection until it ends.
func (m *Mesh) meet(s *stranger) {
	defer m.dropStranger(s)
	tune(s.nc)
	g, err := m.answerHello(s.nc)
	if err != nil {
		m.refusePlain(err)
		_ = s.nc.Close() // the reason is known
		m.received(explainTLS(err), s.nc.RemoteAddr().String(), m.bad)
		return
	}
	if g.lane == tunnel {
		m.received(m.serveTunnel(s, g.hello.NodeID), s.nc.RemoteAddr().String(), m.bad)
		return
	}
	c := m.newConn(s.nc, g.lane, false, g)
	if g.lane == single {
		m.serveSingle(c)
		return
	}
	m.dropStranger(s)
	before, err := m.register(c)
	if err != nil {
		_ = s.nc.Close()
		return // the process was replaced during the handshake, or this one is stopping
	}
	if before != nil {
		<-before.done // its last frame must be handled before the first one of this connection
	}
	c.run()
	m.received(c.cause(), c.nc.RemoteAddr().String(), m.bad)
	m.unregister(c)
}

// answerHello is the acceptor's side of the handshake.
func (m *Mesh) answerHello(nc net.Conn) (*greeting, error) {
	if err := nc.SetDeadline(time.Now().Add(helloTimeout)); err != nil {
		return nil, fmt.Errorf("handshake: %w", err)
	}
	g, err := readGreeting(nc)
	if err != nil {
		return nil, err
	}
	if g.typ != greetHello {
		return nil, garbage("handshake begins with a message of type %d", g.typ)
	}
	own := m.self()
	if err := m.refusal(nc, own, g); err != nil {
		m.metrics.refusals.Inc()
		m.bad.Warn("refused a node", "address", nc.RemoteAddr(), "node", g.hello.NodeID, "reason", err)
		r := greeting{typ: greetRefusal, hello: own, text: err.Error()}
		return nil, errors.Join(err, r.send(nc))
	}
	nonce := newNonce()
	if err := m.sayHello(nc, own, g.lane, nonce); err != nil {
		return nil, err
	}
	confirm, err := readGreeting(nc)
	if err != nil {
		return nil, err
	}
	// A stream that was recorded earlier cannot have the new nonce.
	if confirm.typ != greetConfirm || confirm.nonce != nonce {
		return nil, garbage("handshake of node %d is not confirmed: it is another one's", g.hello.NodeID)
	}
	return g, nc.SetDeadline(time.Time{})
}

// refusal returns why a node may not connect, or nil.
func (m *Mesh) refusal(nc net.Conn, own Hello, g *greeting) error {
	if err := compatible(own, g.hello, g.capabilities); err != nil {
		return err
	}
	if err := m.cfg.Identify(nc, g.hello); err != nil {
		return err
	}
	switch {
	case g.lane == single:
		return nil
	case g.lane > tunnel, g.lane == tunnel && !m.cfg.Relay:
		return fmt.Errorf("%v is not known to version %q of node %d: upgrade it", g.lane, own.Version, own.NodeID)
	case own.is(g.hello):
		return ErrSelf
	case g.hello.NodeID < 0:
		return errors.New("a node without an id can not be a peer: it has to join a cluster first")
	}
	return m.admit(g.hello)
}

// admit returns why a process cannot be a peer, or nil. It does not matter who has
// connected to whom.
func (m *Mesh) admit(h Hello) error {
	if err := m.cfg.Admit(h); err != nil {
		return err
	}
	if err := m.checkProcess(h); err != nil || m.cfg.Claim == nil {
		return err
	}
	if current, connected := m.Process(h.NodeID); connected && current == h.Incarnation {
		return nil
	}
	return m.cfg.Claim(h)
}

// explainTLS makes garbage of what a node sends that does not use TLS, or has no valid
// certificate, where this one asks for that. Whoever connects and says nothing is not meant.
func explainTLS(err error) error {
	if _, plain := errors.AsType[tls.RecordHeaderError](err); plain {
		return garbage("it does not use TLS, which nodes need here: if it is a node, start it with --peer-tls")
	}
	if err != nil && strings.Contains(err.Error(), "tls: ") {
		return garbage("%v", err)
	}
	return err
}

// refusePlain tells a node without TLS why it is sent away, as an older version understands it.
func (m *Mesh) refusePlain(err error) {
	plain, ok := errors.AsType[tls.RecordHeaderError](err)
	if !ok || plain.Conn == nil || string(plain.RecordHeader[:len(handshakeMagic)]) != handshakeMagic {
		return
	}
	refusal := greeting{typ: greetRefusal, hello: m.self(), text: "connections between these nodes need TLS: start the node with --peer-tls"}
	if plain.Conn.SetDeadline(time.Now().Add(greetTimeout)) == nil && refusal.send(plain.Conn) == nil {
		// Bytes that are not read would have the answer thrown away.
		_, _ = io.CopyN(io.Discard, plain.Conn, maxHandshakeBytes)
	}
}

// serveSingle handles a connection for a single request.
func (m *Mesh) serveSingle(c *conn) {
	c.maxTake = min(m.cfg.MaxFrameBytes, maxStrangerBytes)
	served := false
	c.handlers = func(kind Kind) func(*Message) {
		var err error
		switch {
		case served:
			err = errors.New("the connection is for one request")
		case !kind.open():
			err = m.cfg.Admit(c.peer)
		}
		served = true
		if err == nil {
			return m.handler(kind)
		}
		return func(msg *Message) {
			msg.Release()
			msg.Refuse(err)
		}
	}
	m.mu.Lock()
	closed := m.mu.closed
	if !closed {
		m.mu.conns[c] = struct{}{}
	}
	m.mu.Unlock()
	if closed {
		c.close(errClosing)
	}
	c.run()
	m.received(c.cause(), c.nc.RemoteAddr().String(), m.bad)
	m.unregister(c)
}

// received logs an error that may come from what a peer sent.
func (m *Mesh) received(err error, address string, to *wire.RateLog) {
	var bad *garbageError
	if errors.As(err, &bad) {
		m.metrics.garbage.Inc()
		to.Warn("closed a connection of another node: what it sent is not valid", "address", address, "error", bad.text)
	}
}
