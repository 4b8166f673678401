package broker

import (
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
)

// While leadership moves, a node may know that it does not lead a partition, and not yet
// who does. And a new leader cannot serve before its first entry is committed. If clients
// were told so, they would come again after a pause, in most cases of 100 ms. So a produce
// request waits until this node's replica serves or another leader is known. An answer that
// refuses a request also waits, until it can name the leader.
//
// When this node serves, such answers are no longer held. Otherwise the node would take
// later batches before the client sends the refused ones again.
const (
	// leaderHold is the longest time that an answer waits for the name of a leader.
	leaderHold = time.Second

	// heldLook is how often waiting answers are checked, because not everything that they
	// wait for is reported.
	heldLook = 100 * time.Millisecond

	// servingHold is the longest time that a connection waits for its replica to become a
	// serving leader. It reads nothing meanwhile. So if that did not happen, it does not
	// wait again for servingPause.
	servingHold  = 500 * time.Millisecond
	servingPause = 5 * time.Second

	// electedHold replaces servingHold for a replica that is elected. If the node refused the first batches and then
	// began to serve, it would store later ones before them.
	electedHold = 5 * time.Second

	// mostHeld is the largest number of answers that may wait.
	mostHeld = 10_000
)

// leaderWaits has answers to produce requests that cannot name a leader yet.
type leaderWaits struct {
	srv  *Server
	wake chan struct{} // capacity 1: held is not empty

	mu struct {
		sync.Mutex
		held   []heldAnswer
		closed bool
	}
}

type heldAnswer struct {
	produce *produceCall
	until   time.Time
}

func newLeaderWaits(s *Server) *leaderWaits {
	return &leaderWaits{srv: s, wake: make(chan struct{}, 1)}
}

// hold takes over a complete answer, if there is a leader to wait for. Otherwise it returns
// false.
func (w *leaderWaits) hold(p *produceCall) bool {
	if !p.leaderless() {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.mu.closed || len(w.mu.held) >= mostHeld {
		return false
	}
	w.mu.held = append(w.mu.held, heldAnswer{p, time.Now().Add(leaderHold)})
	select {
	case w.wake <- struct{}{}:
	default:
	}
	return true
}

// run sends the answers when leaders become known or the time is over.
func (w *leaderWaits) run() {
	timer := time.NewTimer(leaderHold)
	defer timer.Stop()
	for {
		changed := w.srv.node.Changed()
		if next := w.release(time.Now()); !next.IsZero() {
			timer.Reset(min(time.Until(next), heldLook))
		}
		select {
		case <-changed:
		case <-timer.C:
		case <-w.wake:
		case <-w.srv.host.Stopping():
			w.close()
			return
		}
	}
}

// release sends the answers that need not wait any longer. It returns when the time of the
// next one is over.
func (w *leaderWaits) release(now time.Time) (next time.Time) {
	var ready []*produceCall
	w.mu.Lock()
	w.mu.held = slices.DeleteFunc(w.mu.held, func(h heldAnswer) bool {
		if now.Before(h.until) && h.produce.leaderless() {
			if next.IsZero() {
				next = h.until // they are sorted by time
			}
			return false
		}
		ready = append(ready, h.produce)
		return true
	})
	w.mu.Unlock()
	for _, p := range ready {
		p.conn.complete(p.call, byCallback)
	}
	return next
}

// close sends everything. After that no answers are held.
func (w *leaderWaits) close() {
	w.mu.Lock()
	held := w.mu.held
	w.mu.held, w.mu.closed = nil, true
	w.mu.Unlock()
	for _, h := range held {
		h.produce.conn.complete(h.produce.call, byCallback)
	}
}

// ledElsewhere reports whether another living node leads the partition.
func (s *Server) ledElsewhere(t *cluster.Topic, partition int32) bool {
	l := s.node.Leader(t.ID, partition)
	return l.Node >= 0 && l.Node != s.node.NodeID() && s.node.Alive(l.Node)
}

// serves reports whether this node leads the partition, as far as it can know.
func (s *Server) serves(t *cluster.Topic, partition int32) bool {
	r, err := s.node.Replica(t.ID, partition)
	return err == nil && r.Serving() && s.node.Confirmed(t.ID, partition)
}

// awaitServing makes the connection wait if its replica may be about to serve. Answers that
// are ready are written first.
func (c *conn) awaitServing(t *cluster.Topic, partition int32, r Replica) {
	if time.Since(c.inVain) < servingPause {
		return
	}
	c.writeAnswers()
	if !c.srv.awaitServing(t, partition, r) {
		c.inVain = time.Now()
	}
}

// awaitServing waits a moment for a replica that was elected or may be. It returns false if
// the replica still does not serve.
func (s *Server) awaitServing(t *cluster.Topic, partition int32, r Replica) bool {
	decided := func() bool {
		return r.Serving() || r.Offline() != nil || s.ledElsewhere(t, partition)
	}
	if decided() {
		return true
	}
	began := time.Now()
	timer := time.NewTimer(servingHold)
	defer timer.Stop()
	for {
		changed := s.node.Changed()
		if decided() {
			return true
		}
		select {
		case <-changed:
		case <-timer.C:
			isElected := s.node.Leader(t.ID, partition).Node == s.node.NodeID() && s.node.Confirmed(t.ID, partition)
			if !isElected || time.Since(began) >= electedHold {
				return false
			}
			timer.Reset(servingHold)
		case <-s.host.Stopping():
			return false
		}
	}
}
