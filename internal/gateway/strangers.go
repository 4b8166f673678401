package gateway

import (
	"container/list"
	"net"
	"sync"
	"time"
)

// loginGrace is how long a connection may take to log in while the port is full.
const loginGrace = time.Second

// Strangers has the connections of a port that have not logged in. When the port is full, they make
// room for new ones, so that they cannot keep users out. The zero value is empty.
type Strangers struct {
	mu     sync.Mutex
	order  list.List // of stranger, the oldest first
	places map[net.Conn]*list.Element
}

type stranger struct {
	conn  net.Conn
	since time.Time
}

// Add adds a new connection.
func (s *Strangers) Add(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.places == nil {
		s.places = map[net.Conn]*list.Element{}
	}
	s.places[c] = s.order.PushBack(stranger{c, time.Now()})
}

// Remove says that a connection has logged in, or has ended.
func (s *Strangers) Remove(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if place := s.places[c]; place != nil {
		s.order.Remove(place)
		delete(s.places, c)
	}
}

// Len returns how many there are.
func (s *Strangers) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.places)
}

// CloseOldest closes one that has had its time to log in, and reports whether there was one.
func (s *Strangers) CloseOldest() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	first := s.order.Front()
	if first == nil || time.Since(first.Value.(stranger).since) < loginGrace {
		return false
	}
	c := s.order.Remove(first).(stranger).conn
	delete(s.places, c)
	closeNow(c)
	return true
}
