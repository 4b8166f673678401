package peer

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/fanfold/fanfold/internal/wire"
)

// maxRetired is how many former processes of a node are remembered.
const maxRetired = 8

// node is what a Mesh knows about another node. The Mesh's mutex guards it.
type node struct {
	callbacks sync.Mutex // held while Up or Down runs; guards told and toldBulk
	told      bool       // Up was called after the last Down
	toldBulk  *conn      // the bulk lane at that time, or nil

	id          int32
	wanted      bool // it is one of the peers
	address     string
	route       *route
	silent      chan struct{} // capacity 1: it does not answer on its route
	tunnels     map[int32]int // how many this node relays to it, by the node that they come from
	links       [lanes]*link
	stop        context.CancelFunc // stops the running links; nil: none ran
	linksDone   chan struct{}      // closed when they have ended
	known       bool               // incarnation is known
	incarnation uint64
	retired     []uint64 // former incarnations, the newest last
	out, in     [lanes]*conn
	last        [lanes]*conn  // accepted connections, even if they are no longer in in; nil: there was none
	changed     chan struct{} // closed and replaced when out changes
	log         *wire.RateLog
}

// node returns the node with that id. If it is missing, it is created. The caller holds mu.
func (m *Mesh) node(id int32) *node {
	n := m.mu.nodes[id]
	if n == nil {
		n = &node{
			id: id, log: wire.NewRateLog(m.cfg.Logger.With("peer", id)), changed: make(chan struct{}),
			route: newRoute(direct), silent: make(chan struct{}, 1), tunnels: map[int32]int{},
		}
		for l := range n.links {
			n.links[l] = &link{mesh: m, node: n, lane: Lane(l), wake: make(chan struct{}, 1)}
		}
		m.mu.nodes[id] = n
	}
	return n
}

// addressOf returns the address of a peer. It is empty for any other node.
func (m *Mesh) addressOf(id int32) string {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if n := m.mu.nodes[id]; n != nil {
		return n.address
	}
	return ""
}

// conns returns the node's connections.
func (n *node) conns() []*conn {
	var list []*conn
	for l := range n.out {
		for _, c := range []*conn{n.out[l], n.in[l]} {
			if c != nil {
				list = append(list, c)
			}
		}
	}
	return list
}

// connected reports whether there is a connection to or from the node. The caller holds mu.
func (n *node) connected() bool { return n.out != [lanes]*conn{} || n.in != [lanes]*conn{} }

func (n *node) wakeLinks() {
	for _, l := range n.links {
		signal(l.wake)
	}
}

// processError says that a connecting process is an earlier one of its node.
type processError struct {
	node             int32
	process, current uint64
}

func (e *processError) Error() string {
	return fmt.Sprintf("process %d of node %d is not its current one, %d", e.process, e.node, e.current)
}

// mayBe returns an error if a process is not the node's current one and cannot become it. A
// process with a lower number can become it only if the current one is gone: then a clock
// was set back.
func (n *node) mayBe(incarnation uint64) error {
	switch {
	case !n.known || incarnation == n.incarnation:
		return nil
	case slices.Contains(n.retired, incarnation), incarnation < n.incarnation && n.connected():
		return &processError{n.id, incarnation, n.incarnation}
	}
	return nil
}

// become makes a process the current one. It returns the connections of the earlier one.
func (n *node) become(incarnation uint64) []*conn {
	if n.known && incarnation == n.incarnation {
		return nil
	}
	former := n.conns()
	if n.known {
		n.retired = append(n.retired, n.incarnation)
		if len(n.retired) > maxRetired {
			n.retired = slices.Delete(n.retired, 0, 1)
		}
	}
	n.known, n.incarnation = true, incarnation
	n.out, n.in = [lanes]*conn{}, [lanes]*conn{}
	return former
}

// checkProcess calls mayBe for a handshake.
func (m *Mesh) checkProcess(h Hello) error {
	m.mu.RLock()
	defer m.mu.RUnlock()
	if n := m.mu.nodes[h.NodeID]; n != nil {
		return n.mayBe(h.Incarnation)
	}
	return nil
}

// register makes a connection the current one of its lane. It closes the connection that it
// replaces, and those of the node's earlier process. For an accepted connection it returns
// the one that was accepted before it on that lane, or nil. That one may still be running a
// handler.
func (m *Mesh) register(c *conn) (before *conn, err error) {
	m.mu.Lock()
	if m.mu.closed {
		m.mu.Unlock()
		return nil, errClosing
	}
	n := m.node(c.peer.NodeID)
	if err := n.mayBe(c.peer.Incarnation); err != nil {
		m.mu.Unlock()
		return nil, err
	}
	place := &n.in[c.lane]
	if c.dialed {
		place = &n.out[c.lane]
	}
	replaced := *place
	former := n.become(c.peer.Incarnation)
	*place = c
	m.mu.conns[c] = struct{}{}
	if c.dialed {
		close(n.changed)
		n.changed = make(chan struct{})
	} else {
		before, n.last[c.lane] = n.last[c.lane], c
		n.wakeLinks()
	}
	m.mu.Unlock()
	for _, f := range former {
		f.close(errRestarted)
	}
	if replaced != nil {
		replaced.close(errReplaced)
	}
	return before, nil
}

// unregister removes a connection that has ended.
func (m *Mesh) unregister(c *conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.mu.conns, c)
	n := m.mu.nodes[c.peer.NodeID]
	if n == nil || int(c.lane) >= lanes {
		return
	}
	if n.in[c.lane] == c {
		n.in[c.lane] = nil
	}
	if n.last[c.lane] == c {
		n.last[c.lane] = nil
	}
	if n.out[c.lane] == c {
		n.out[c.lane] = nil
		close(n.changed)
		n.changed = make(chan struct{})
	}
	m.forget(n)
}

// forget removes a node that is no peer and has no connections. The caller holds mu.
func (m *Mesh) forget(n *node) {
	if n.wanted || n.connected() || n.last != [lanes]*conn{} {
		return
	}
	if n.linksDone != nil {
		select {
		case <-n.linksDone:
		default:
			return
		}
	}
	delete(m.mu.nodes, n.id)
}
