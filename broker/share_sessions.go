package broker

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// Share sessions (KIP-932). The broker remembers which partitions a member of a share group
// reads. When the session ends, it releases what the member has acquired. A session ends
// with its connection.

// shareSessionKey names a session. A member has one session with each broker.
type shareSessionKey struct{ group, member string }

// sharePartitionKey names a partition in a session.
type sharePartitionKey struct {
	topic  cluster.TopicID
	number int32
}

// shareSession is the session of one member. The requests of a member come one after the
// other. mu is needed for clients that do not keep to this, and for the end of the
// connection.
type shareSession struct {
	key       shareSessionKey
	conn      *conn
	pace      *sharehub.Pace
	listing   shareListing
	selfPaced atomic.Bool // as its last fetch has said
	acks      pendingAcks

	mu struct {
		sync.Mutex
		epoch      int32 // the next request has to name it
		partitions []sharePartitionKey
		// former are partitions that the member no longer reads, and in which it may still have
		// records.
		former map[sharePartitionKey]struct{}
		next   int // the partition to read first; this changes, so that each has its turn
		closed bool
	}
}

// shareSessions has all share sessions of the broker.
type shareSessions struct {
	srv *Server

	mu struct {
		sync.Mutex
		byKey  map[shareSessionKey]*shareSession
		byConn map[*conn]map[*shareSession]struct{}
	}
}

func newShareSessions(srv *Server) *shareSessions {
	s := &shareSessions{srv: srv}
	s.mu.byKey = map[shareSessionKey]*shareSession{}
	s.mu.byConn = map[*conn]map[*shareSession]struct{}{}
	return s
}

// open makes a session. If the member has one already, it is replaced, and the member keeps
// its records.
func (s *shareSessions) open(c *conn, key shareSessionKey) (*shareSession, *kerr.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := &shareSession{key: key, conn: c, pace: new(sharehub.Pace)}
	n.acks.drained = make(chan struct{}, 1)
	n.mu.epoch = 1
	if old := s.mu.byKey[key]; old != nil {
		s.remove(old)
		n.pace = old.pace
		old.mu.Lock()
		n.leave(s.srv, old.worked())
		old.mu.closed, n.listing.since = true, old.listing.since
		old.listing.unlist()
		old.mu.Unlock()
	} else if len(s.mu.byKey) >= int(s.srv.host.Settings().Share.MaxSessions) {
		return nil, kerr.ShareSessionLimitReached
	}
	s.mu.byKey[key] = n
	if s.mu.byConn[c] == nil {
		s.mu.byConn[c] = map[*shareSession]struct{}{}
	}
	s.mu.byConn[c][n] = struct{}{}
	return n, nil
}

// remove removes a session. The caller holds mu.
func (s *shareSessions) remove(n *shareSession) {
	delete(s.mu.byKey, n.key)
	delete(s.mu.byConn[n.conn], n)
	if len(s.mu.byConn[n.conn]) == 0 {
		delete(s.mu.byConn, n.conn)
	}
}

// resumeForAcks is resume for a ShareAcknowledge request, which Fanfold's library may send outside the sequence.
func (s *shareSessions) resumeForAcks(key shareSessionKey, epoch int32) (*shareSession, *kerr.Error) {
	if epoch != queuewire.SeparateAckEpoch {
		return s.resume(key, epoch)
	}
	n := s.find(key)
	if n == nil {
		return nil, kerr.ShareSessionNotFound
	}
	if !n.selfPaced.Load() {
		return nil, kerr.InvalidShareSessionEpoch
	}
	return n, nil
}

// find returns a member's session, or nil.
func (s *shareSessions) find(key shareSessionKey) *shareSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.byKey[key]
}

// resume finds the session for a request. Its epoch is above 0, or −1 for the last request.
func (s *shareSessions) resume(key shareSessionKey, epoch int32) (*shareSession, *kerr.Error) {
	n := s.find(key)
	if n == nil {
		return nil, kerr.ShareSessionNotFound
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if epoch == epochFinal {
		return n, nil
	}
	if epoch != n.mu.epoch {
		return nil, kerr.InvalidShareSessionEpoch
	}
	if n.mu.epoch++; n.mu.epoch < 0 {
		n.mu.epoch = 1
	}
	return n, nil
}

// close ends a session. It returns the partitions in which the member may have acquired
// records.
func (s *shareSessions) close(n *shareSession) []sharePartitionKey {
	s.mu.Lock()
	if s.mu.byKey[n.key] == n {
		s.remove(n)
	}
	s.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.closed = true
	n.listing.unlist()
	return n.worked()
}

// worked returns the partitions in which the member may have records. The caller holds mu.
func (n *shareSession) worked() []sharePartitionKey {
	return slices.AppendSeq(slices.Clone(n.mu.partitions), maps.Keys(n.mu.former))
}

// lost ends the sessions of a connection.
func (s *shareSessions) lost(c *conn) []*shareSession {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*shareSession
	for n := range s.mu.byConn[c] {
		all = append(all, n)
	}
	return all
}

// update adds and removes partitions. One that is in both lists is removed: a client names a
// partition for a last acknowledgement of what it no longer reads. It returns false if there
// are too many.
func (n *shareSession) update(srv *Server, add, forget []sharePartitionKey) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	isNew := func(p sharePartitionKey) bool { return !slices.Contains(n.mu.partitions, p) }
	if len(forget) == 0 && len(add) <= fewPartitions && !slices.ContainsFunc(add, isNew) {
		return true
	}
	n.listing.current.Store(false)
	has := make(map[sharePartitionKey]bool, len(n.mu.partitions))
	for _, p := range n.mu.partitions {
		has[p] = true
	}
	all := n.mu.partitions
	for _, p := range add {
		if !has[p] {
			has[p] = true
			all = append(all, p)
		}
	}
	for _, p := range forget {
		has[p] = false
	}
	n.leave(srv, forget)
	n.mu.partitions = slices.DeleteFunc(all, func(p sharePartitionKey) bool { return !has[p] })
	return len(n.mu.partitions) <= queue.MaxPartitions
}

// leave notes partitions that the member no longer reads. The caller holds mu, if others know the
// session.
func (n *shareSession) leave(srv *Server, partitions []sharePartitionKey) {
	for _, at := range partitions {
		if srv.queues.Hub.Find(share.Key{Group: n.key.group, Topic: at.topic, Partition: at.number}) == nil {
			continue
		}
		if n.mu.former == nil {
			n.mu.former = map[sharePartitionKey]struct{}{}
		}
		n.mu.former[at] = struct{}{}
	}
}

// turn appends the session's partitions to out. Each time it begins with another one.
func (n *shareSession) turn(out []sharePartitionKey) []sharePartitionKey {
	n.mu.Lock()
	defer n.mu.Unlock()
	count := len(n.mu.partitions)
	if count == 0 {
		return out
	}
	n.mu.next = (n.mu.next + 1) % count
	return append(append(out, n.mu.partitions[n.mu.next:]...), n.mu.partitions[:n.mu.next]...)
}

// endShareSession releases the records that a member has acquired in a session, for a request on connection c. If that is
// not the session's connection, the member has lost its end of that one, and may still work on its records.
func (s *Server) endShareSession(c *conn, n *shareSession) {
	if c != n.conn {
		s.closeShareSession(n, (*sharehub.Partition).Disconnect)
		return
	}
	s.closeShareSession(n, (*sharehub.Partition).Leave)
}

func (s *Server) closeShareSession(n *shareSession, leave func(p *sharehub.Partition, member string)) {
	for _, at := range s.shareSessions.close(n) {
		if p := s.queues.Hub.Find(share.Key{Group: n.key.group, Topic: at.topic, Partition: at.number}); p != nil {
			leave(p, n.key.member)
		}
	}
}

// closesSeenWithin is how long after a stall the broker still finds connections that were closed during it.
const closesSeenWithin = 2 * time.Second

// endShareSessions does this for a closed connection. If the broker has just stood still, the client may have
// taken it for dead, and go on working. Then its locks stay, as after a failover.
func (s *Server) endShareSessions(c *conn) {
	now := time.Now()
	stalled := now.Sub(s.host.Stalls.Woke(now)) < closesSeenWithin
	for _, n := range s.shareSessions.lost(c) {
		if stalled {
			s.shareSessions.close(n)
		} else {
			s.closeShareSession(n, (*sharehub.Partition).Disconnect)
		}
	}
}
