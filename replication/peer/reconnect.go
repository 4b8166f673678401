package peer

import (
	"errors"

	"github.com/fanfold/fanfold/internal/raftextra"
)

func init() {
	raftextra.Reconnect = func(mesh any) { mesh.(*Mesh).reconnect() }
}

var errReconnects = errors.New("this node has closed its connections, to end the calls on them")

// reconnect closes the connections to all nodes. They are dialed again as after any other loss.
func (m *Mesh) reconnect() {
	var conns []*conn
	m.mu.RLock()
	for _, n := range m.mu.nodes {
		conns = append(conns, n.conns()...)
	}
	m.mu.RUnlock()
	for _, c := range conns {
		c.close(errReconnects)
	}
}
