package replication

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// receiveBytes limits the append requests that were received and are not in the log yet. If
// there is no room, connections are not read.
const receiveBytes = 64 << 20

// Router carries the Raft requests of all groups of a node over the connections
// to its peers.
type Router struct {
	mesh *peer.Mesh
	room *budget

	liveness atomic.Pointer[liveness] // of this node; nil: nobody says who lives

	abstains atomic.Bool                   // this node has a fault, so no leadership is handed over to it
	opening  atomic.Bool                   // this node is still opening replicas, so no partition is handed over to it
	metadata atomic.Pointer[MetadataGroup] // of this node; nil: it is not open
	contacts contacts
	preVotes preVotes

	mu struct {
		sync.RWMutex
		transports map[GroupID]*transport
		up         chan struct{} // closed and replaced when a peer was connected
	}
}

// NewRouter registers the Raft requests with a mesh that has not been started yet.
func NewRouter(mesh *peer.Mesh) *Router {
	s := &Router{mesh: mesh, room: newBudget(receiveBytes)}
	s.mu.transports = map[GroupID]*transport{}
	s.contacts.rounds = map[int32]*contactRound{}
	s.preVotes.open = map[int32]int{}
	s.mu.up = make(chan struct{})
	mesh.SetSlack(s.slack)
	mesh.Handle(peer.Append, s.received((*transport).receiveAppend))
	mesh.Handle(peer.Contact, s.receiveContacts)
	mesh.Handle(peer.Vote, s.received((*transport).receiveVote))
	mesh.Handle(peer.PreVote, s.received((*transport).receivePreVote))
	mesh.Handle(peer.TimeoutNow, s.received((*transport).receiveTimeoutNow))
	mesh.Handle(peer.Install, s.received((*transport).receiveInstall))
	mesh.Handle(peer.Propose, s.receivePropose)
	return s
}

// asking says when a follower was asked something, and in which era of its node.
type asking struct {
	at  time.Time
	era uint64 // see peerState
}

// before reports whether this question was asked before another one to the same node.
func (a asking) before(b asking) bool { return a.era < b.era || a.era == b.era && a.at.Before(b.at) }

// asks returns the asking for a request that is about to be sent to a node.
func (s *Router) asks(node int32) asking {
	a := asking{at: time.Now()}
	if l := s.liveness.Load(); l != nil {
		a.era = l.state(node).era
	}
	return a
}

// speaksFor reports whether the heartbeats of nodes are enough for a follower that was last
// asked at that time.
func (s *Router) speaksFor(node int32, last asking) bool {
	l := s.liveness.Load()
	return l == nil || l.isAlive(node) && l.state(node).era == last.era
}

// hears reports whether a node is not suspected.
func (s *Router) hears(node int32) bool {
	l := s.liveness.Load()
	return l == nil || l.isAlive(node)
}

// slack returns the extra time that a node gets because it is slow. A suspected node
// keeps it here, so that its connections outlast the suspicion.
func (s *Router) slack(node int32) time.Duration {
	if l := s.liveness.Load(); l != nil {
		return l.state(node).slack
	}
	return 0
}

// Up notes that a peer was connected. Everybody who waits for one tries again.
func (s *Router) Up(node int32) {
	s.askAgain(node)
	s.mu.Lock()
	defer s.mu.Unlock()
	close(s.mu.up)
	s.mu.up = make(chan struct{})
}

// waitUp returns a channel that is closed when the next peer is connected.
func (s *Router) waitUp() <-chan struct{} {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.mu.up
}

func (s *Router) add(t *transport) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.transports[t.group] = t
}

func (s *Router) remove(t *transport) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.transports[t.group] == t {
		delete(s.mu.transports, t.group)
	}
}

// begin finds the transport for a request and counts the request. It returns nil if the
// replica does not run.
func (s *Router) begin(h rpcHead) *transport {
	s.mu.RLock()
	t := s.mu.transports[h.group]
	s.mu.RUnlock()
	if t == nil || t.local != h.to || !t.begin() {
		return nil
	}
	return t
}

var errNoReplica = errors.New("replica does not run here now")

// received wraps a handler. It finds the transport for a request, and runs the handler on a
// goroutine of its own, because it may wait. The transport waits for that goroutine when it
// is closed.
func (s *Router) received(carryOut func(*transport, *peer.Message, rpcHead, *codec.Reader) error) func(*peer.Message) {
	return func(m *peer.Message) {
		r := new(codec.NewReader(m.Payload))
		h := readHead(r)
		if r.Err != nil {
			m.Refuse(r.Err)
			m.Release()
			return
		}
		t := s.begin(h)
		if t == nil {
			m.Refuse(errNoReplica)
			m.Release()
			return
		}
		size := int64(len(m.Payload))
		if m.Lane == peer.Urgent {
			size = 0 // votes are small, and wait for nothing
		} else {
			size = min(size, receiveBytes/2) // otherwise the largest would wait until nothing else comes
			s.room.take(size)
		}
		go func() {
			defer t.end()
			defer s.room.give(size)
			if err := carryOut(t, m, h, r); err != nil {
				m.Refuse(err)
			}
		}()
	}
}

// nodeOf returns the node in a Raft server id: the number before the dash. It is −1 if that
// is not a number.
func nodeOf(id raft.ServerID) int32 {
	text, _, _ := strings.Cut(string(id), "-")
	n, err := strconv.ParseInt(text, 10, 32)
	if err != nil {
		return -1
	}
	return int32(n)
}

// budget is a number of bytes that may be in use at a time. A single request always passes,
// however large it is.
type budget struct {
	mu    sync.Mutex
	cond  *sync.Cond
	limit int64
	used  int64
}

func newBudget(limit int64) *budget {
	b := &budget{limit: limit}
	b.cond = sync.NewCond(&b.mu)
	return b
}

func (b *budget) take(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.used > 0 && b.used+n > b.limit {
		b.cond.Wait()
	}
	b.used += n
}

func (b *budget) give(n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.used -= n
	b.cond.Broadcast()
}

// call sends a request and waits for the answer. decode reads it.
func (s *Router) call(ctx context.Context, to int32, lane peer.Lane, f peer.Frame, decode func([]byte) error) error {
	answered := make(chan error, 1)
	s.mesh.Request(to, lane, f, func(resp []byte, err error) {
		if err == nil {
			err = decode(resp)
		}
		answered <- err
	})
	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
