package amqp

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// listenerName is the port's name in the audit log, and the client id of its callers for quotas.
	listenerName = "AMQP"

	maxConnections = 100_000
	maxStrangers   = 4096 // connections that have not logged in
)

func (g *Gateway) accept() {
	for {
		nc, err := g.port.Listener.Accept()
		switch {
		case err == nil:
			g.admit(nc)
		case errors.Is(err, net.ErrClosed) || g.open.Err() != nil:
			return
		default:
			g.log.Warn("cannot accept a connection of AMQP", "error", err)
			wait.For(g.open, 100*time.Millisecond)
		}
	}
}

func (g *Gateway) admit(nc net.Conn) {
	if why := g.port.Outage(); why != nil { // clients try their next address only if they cannot connect
		g.log.Warn("an AMQP connection is refused, because this node is out of service", "cause", why)
		_ = nc.Close() // nothing was written
		return
	}
	open := g.Connections()
	full := open >= min(maxConnections, g.port.Room()) || g.strangers.Len() >= maxStrangers
	if full && !g.strangers.CloseOldest() {
		g.metrics.refusals.Add(1)
		g.log.Warn("a connection of AMQP is refused: there are too many; the limit of open files may be too low", "open", open, "without_login", g.strangers.Len())
		_ = nc.Close() // nothing was written
		return
	}
	address, _ := netip.ParseAddrPort(nc.RemoteAddr().String()) // no ACL for an address fits an invalid one
	c := g.newConn(nc, queueapi.Caller{Principal: principal.Anonymous, Address: address, Listener: listenerName})
	if g.port.TLS != nil {
		c.nc = tls.Server(nc, g.port.TLS())
	}
	g.connections.Add(1)
	g.strangers.Add(nc)
	g.mu.Lock()
	g.mu.conns[c] = struct{}{}
	g.mu.Unlock()
	if g.open.Err() != nil {
		c.fail(errShutdown)
	}
	g.readers.Go(func() {
		c.run()
		g.mu.Lock()
		delete(g.mu.conns, c)
		g.mu.Unlock()
		g.connections.Add(-1)
	})
}

func (g *Gateway) newConn(nc net.Conn, caller queueapi.Caller) *conn {
	c := &conn{
		g: g, socket: nc, nc: nc, frameMax: loginFrameMax, progress: make(chan struct{}, 1), caller: caller,
		channels: map[uint16]*channel{}, exclusive: map[*memoryQueue]struct{}{}, replies: map[*memoryQueue]struct{}{},
	}
	c.ctx, c.cancel = context.WithCancel(g.open)
	return c
}
