package broker

import "time"

// expireInterval is how often to look for produces that have waited too long. Their
// timeouts are seconds, so none needs a timer of its own.
const expireInterval = 250 * time.Millisecond

// runExpire answers produces whose time-out has passed, and closes the connections of deleted users,
// until the server closes.
func (s *Server) runExpire() {
	ticker := time.NewTicker(expireInterval)
	defer ticker.Stop()
	checked := s.node.Image()
	for {
		select {
		case now := <-ticker.C:
			if s.produces.Load() > 0 {
				s.expireProduces(now)
			}
			if image := s.node.Image(); image != checked {
				checked = image
				s.closeRevoked()
			}
		case <-s.host.Stopping():
			return
		}
	}
}

func (s *Server) expireProduces(now time.Time) {
	s.mu.Lock()
	conns := make([]*conn, 0, len(s.mu.conns))
	for c := range s.mu.conns {
		conns = append(conns, c)
	}
	s.mu.Unlock()
	for _, c := range conns {
		c.expireProduces(now)
	}
}

func (c *conn) expireProduces(now time.Time) {
	c.mu.Lock()
	for k := c.mu.first; k != nil; k = k.next {
		if k.produce != nil && !k.done && k.produce.expire(now) {
			k.done = true
			c.mu.done++
		}
	}
	write := c.claimWriter()
	c.mu.Unlock()
	if write {
		c.srv.host.Go(c.writeDone)
	}
}
