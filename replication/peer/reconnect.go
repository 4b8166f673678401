package peer

import "errors"

var errReconnects = errors.New("this node has closed its connections, to end the calls on them")

// Reconnect closes the connections to all nodes. They are dialed again as after any other loss.
// It is not for use outside this module, and may change in any release.
func (m *Mesh) Reconnect() {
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
