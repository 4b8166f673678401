package peer

import (
	"context"
	"errors"
	"slices"
	"time"
)

const (
	checkInterval = 250 * time.Millisecond
	// heldUp is how late a check may be. If it is later, this process itself did not run,
	// and what it did not read says nothing about peers.
	heldUp = 500 * time.Millisecond

	// pingAfter is the silence after which a dialer sends a ping.
	pingAfter = time.Second

	// silentUrgent is the silence after which an urgent connection is closed, and all other
	// connections with that peer too. The way there is lost. TCP would try to use the old
	// connections for minutes after a new one could be made.
	silentUrgent = 3 * time.Second

	// silentOther is the silence after which any other connection is closed. It is longer,
	// because a full disk queue may hold up the reader.
	silentOther = 20 * time.Second

	// silentAccepted is the same for the accepting side, which sends no pings.
	silentAccepted = 30 * time.Second
)

var errSilent = errors.New("nothing is heard of the peer on this connection")

// padding makes a ping and its answer need packets of full size, even with jumbo frames. A link with a wrong MTU loses
// only those, so it would otherwise carry handshakes and heartbeats, but no records.
var padding [16 << 10]byte

func (c *conn) largePing() []byte { return padding[:min(len(padding), c.maxSend, c.maxTake)] }

var errLargePackets = errors.New("small packets arrive, but large ones do not; check the MTU of the network")

// testPath waits until large packets have passed a new connection in both directions.
func (c *conn) testPath(ctx context.Context) error {
	answered := make(chan error, 1)
	if _, err := c.send(newFrame(control, typeRequest, c.largePing(), nil), pending{done: func(_ []byte, err error) { answered <- err }}); err != nil {
		return err
	}
	limit := time.NewTimer(greetTimeout)
	defer limit.Stop()
	select {
	case err := <-answered:
		return err
	case <-limit.C:
		return errLargePackets
	case <-ctx.Done():
		return ctx.Err()
	}
}

// keepAlive checks all connections until the Mesh closes.
func (m *Mesh) keepAlive() {
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	last := time.Now()
	for {
		select {
		case <-m.ctx.Done():
			return
		case <-ticker.C:
		}
		now := time.Now()
		late := now.Sub(last) > checkInterval+heldUp
		last = now
		m.mu.RLock()
		conns := make([]*conn, 0, len(m.mu.conns))
		for c := range m.mu.conns {
			conns = append(conns, c)
		}
		m.mu.RUnlock()
		for _, c := range conns {
			if late {
				c.lastRead.Store(m.now())
			}
			c.keepAlive(m.now())
		}
		m.reportSilent()
	}
}

func isStuck(c *conn) bool { return c != nil && c.isSilent() }

// reportSilent wakes keepRoute for the peers that do not answer, and tests the links on which only some lanes do.
func (m *Mesh) reportSilent() {
	var doubted []*conn
	m.mu.RLock()
	for _, n := range m.mu.nodes {
		if !n.answers(m.now()) {
			signal(n.silent)
		} else if slices.ContainsFunc(n.out[:], isStuck) {
			doubted = append(doubted, n.out[Urgent])
		}
	}
	m.mu.RUnlock()
	for _, urgent := range doubted {
		urgent.ping(urgent.largePing()) // if the link loses large packets, this lane gets stuck too, and the link counts as broken
	}
}

// keepAlive sends a ping if nothing was read for a while. If that does not help, it closes the
// connection.
func (c *conn) keepAlive(now int64) {
	if c.away.Load() {
		return // this node itself is not reading
	}
	if c.dialed && time.Duration(now-c.lastRead.Load()) >= pingAfter {
		c.ping(nil)
	}
	silence := c.silence(now)
	switch {
	case c.dialed && c.lane == Urgent:
		if silence >= silentUrgent {
			c.mesh.endAll(c.peer.NodeID)
		}
	case c.dialed && c.quiet(now, silence) >= silentOther, !c.dialed && c.quiet(now, silence) >= silentAccepted:
		c.close(errSilent)
	}
}

// ping sends a request that the peer answers at once, unless the last one is unanswered.
func (c *conn) ping(payload []byte) {
	if !c.pinged.CompareAndSwap(false, true) {
		return
	}
	answered := func([]byte, error) { c.pinged.Store(false) }
	if _, err := c.send(newFrame(control, typeRequest, payload, nil), pending{done: answered}); err != nil {
		c.pinged.Store(false) // the answers that wait there come first
	}
}

// silence returns for how long nothing was read, less the peer's slack. A new connection
// does not help a slow peer, because everything that was on its way has to be sent again.
func (c *conn) silence(now int64) time.Duration {
	return time.Duration(now-c.lastRead.Load()) - c.mesh.slack(c.peer.NodeID)
}

// quiet returns for how long nothing was read or written.
func (c *conn) quiet(now int64, silence time.Duration) time.Duration {
	return min(silence, time.Duration(now-c.lastWrite.Load()))
}

// endAll ends the connections of a node.
func (m *Mesh) endAll(id int32) {
	m.mu.RLock()
	var conns []*conn
	if n := m.mu.nodes[id]; n != nil {
		conns = n.conns()
	}
	m.mu.RUnlock()
	for _, c := range conns {
		c.close(errSilent)
	}
}

// isSilent reports whether a ping of a dialed connection is overdue.
func (c *conn) isSilent() bool {
	return !c.away.Load() && c.silence(c.mesh.now()) >= rerouteAfter
}

// endSilent ends the silent connections to a node, after the urgent one has ended in silence. The peer has probably
// called endAll first, and the next request on such a connection would fail with an unknown result.
func (m *Mesh) endSilent(n *node) {
	m.mu.RLock()
	conns := n.conns()
	m.mu.RUnlock()
	for _, c := range conns {
		if c.dialed && c.isSilent() {
			c.close(errSilent)
		}
	}
}
