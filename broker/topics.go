package broker

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// noOperations stands for authorized operations if the client did not ask for them (KIP-430).
const noOperations int32 = -1 << 31

// longestWait is the longest time that a request can make the broker try, whatever timeout
// it names.
const longestWait = 2 * time.Minute

// answerWithin is the same for requests without a timeout of their own. Several clients
// stop waiting after 10 s, and would not read the reason if it came later.
const answerWithin = 8 * time.Second

// withTimeout returns a context for a request's own timeout in milliseconds.
func withTimeout(ctx context.Context, millis int32) (context.Context, context.CancelFunc) {
	d := min(time.Duration(max(millis, 0))*time.Millisecond, longestWait)
	return context.WithTimeout(ctx, d)
}

// outcomeWithin is the shortest time that the broker waits for something that it has begun,
// however short the request's timeout is. As in Kafka, the timeout says until when it must
// begin. If all is well it takes a few milliseconds, and then the client knows the result.
const outcomeWithin = time.Second

// begun returns a context for something that a request has begun. ctx is the request's.
func (s *Server) begun(ctx context.Context) (context.Context, context.CancelFunc) {
	if end, ok := ctx.Deadline(); ok && time.Until(end) < outcomeWithin {
		return context.WithTimeout(s.host.Context(), outcomeWithin)
	}
	return context.WithCancel(ctx)
}

// change proposes a command, unless the request's timeout is over.
func (s *Server) change(ctx context.Context, cmd cluster.Command) (cluster.Result, error) {
	if ctx.Err() != nil {
		return cluster.Result{}, errNotBegun
	}
	ctx, cancel := s.begun(ctx)
	defer cancel()
	result, err := s.node.Propose(ctx, cmd)
	if errors.Is(err, context.DeadlineExceeded) {
		err = errNotBegun // commands that were proposed get another error
	}
	return result, err
}

// errNotBegun is the error of a change whose request timed out before its turn.
var errNotBegun = protocol.Errorf(kerr.RequestTimedOut, "the request timed out before its turn: nothing was changed")

// leadersTimeout returns a context that says how long an answer waits until what the request
// created has leaders. It waits because not all clients try again if there are none. The
// time is limited, because the topic exists even without leaders, and an answer that comes
// too late would look like a failure.
func leadersTimeout(ctx context.Context, millis int32) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, min(time.Duration(max(millis, 0))*time.Millisecond/2, answerWithin))
}

// leadingReplica is like replicaOf for requests that only a leader can answer. It refuses a
// replica that is known to follow.
func (s *Server) leadingReplica(image *cluster.Image, name string, partition int32) (Replica, error) {
	t, err := host.TopicByName(image, name)
	if err != nil {
		return nil, err
	}
	r, err := s.host.ReplicaOf(t, partition)
	if err != nil {
		return nil, err
	}
	return r, s.host.FollowerError(t, partition, r)
}

// servingReplica is like leadingReplica for requests that may wait until a replica serves.
// patient says whether the request still waits. It becomes false when it has waited in
// vain.
func (s *Server) servingReplica(image *cluster.Image, name string, partition int32, patient *bool) (Replica, error) {
	r, err := s.leadingReplica(image, name, partition)
	if err != nil || r.Serving() || !*patient {
		return r, err
	}
	t := image.Topic(name)
	*patient = s.awaitServing(t, partition, r)
	return r, s.host.FollowerError(t, partition, r)
}

// replicas returns the nodes with replicas of a partition, those that are in sync, and
// those that are known not to serve.
func (s *Server) replicas(t *cluster.Topic, partition int32) (all, inSync, offline []int32) {
	l := s.node.Leader(t.ID, partition)
	for _, node := range t.Partitions[partition].KafkaReplicas() {
		all = append(all, node)
		if !s.node.Alive(node) || node == s.node.NodeID() && s.isOffline(t, partition) {
			offline = append(offline, node)
			continue
		}
		if l.InSync == nil || slices.Contains(l.InSync, node) {
			inSync = append(inSync, node)
		}
	}
	return all, inSync, offline
}

func (s *Server) isOffline(t *cluster.Topic, partition int32) bool {
	r, err := s.node.Replica(t.ID, partition)
	if err != nil {
		return errors.Is(err, kerr.KafkaStorageError)
	}
	return r.Offline() != nil
}

// currentLeader returns what an answer adds to NOT_LEADER_OR_FOLLOWER and
// FENCED_LEADER_EPOCH (KIP-951). It is nil if no leader is known.
func (s *Server) currentLeader(t *cluster.Topic, partition int32) *protocol.CurrentLeader {
	l := s.node.Leader(t.ID, partition)
	if l.Node < 0 || !s.node.Alive(l.Node) {
		return nil
	}
	return &protocol.CurrentLeader{ID: l.Node, Epoch: l.Epoch}
}

// endpoints adds a leader's address to those in an answer.
func (c *conn) endpoints(list []protocol.NodeEndpoint, l *protocol.CurrentLeader) []protocol.NodeEndpoint {
	if slices.ContainsFunc(list, func(e protocol.NodeEndpoint) bool { return e.ID == l.ID }) {
		return list
	}
	n := c.srv.node.Image().Node(l.ID)
	if n == nil {
		return list
	}
	host, port, ok := c.address(n)
	if !ok {
		return list
	}
	return append(list, protocol.NodeEndpoint{ID: n.ID, Host: host, Port: port, Rack: n.Rack})
}

// controller returns the node to which clients should send changes of the metadata. If no
// node leads the metadata, it is this one. Its answer then says why nothing can be changed.
// Without a controller, clients would try elsewhere until they give up.
func (s *Server) controller() int32 {
	if id := s.node.Controller(); id >= 0 && s.node.Alive(id) {
		return id
	}
	return s.node.NodeID()
}

// shownNodes returns the nodes that clients are told about: those that are heard from. If
// these are no majority, the fault is probably this node's, and it returns all. It also
// returns the silent nodes that keeps selects, unless that is nil.
func (s *Server) shownNodes(keeps func(node int32) bool) []*cluster.Node {
	all := s.node.Image().Nodes()
	alive := make([]*cluster.Node, 0, len(all))
	for _, n := range all {
		if s.node.Alive(n.ID) || keeps != nil && keeps(n.ID) {
			alive = append(alive, n)
		}
	}
	if 2*len(alive) <= len(all) {
		return all
	}
	return alive
}

// placeAlone waits until no other request is placing partitions. So this request knows
// where the others are, and how many files they need. done lets the next request go on. If
// ctx has ended meanwhile, nothing will be proposed.
func (s *Server) placeAlone(ctx context.Context) (done func()) {
	select {
	case s.placing <- struct{}{}:
		return sync.OnceFunc(func() { <-s.placing })
	case <-ctx.Done():
		return func() {}
	}
}

// proposalsInParallel is how many changes of one request are proposed at a time. Those that
// come while the metadata's log is being synced share the next sync.
const proposalsInParallel = 64

// proposeEach proposes several commands at the same time, and returns the result of each.
// It skips nil ones. complete makes the command that is proposed, just before its proposal.
func proposeEach[C any](ctx context.Context, s *Server, cmds []*C, complete func(*C) cluster.Command, done func(i int, err error)) {
	var jobs []func()
	for i, cmd := range cmds {
		if cmd != nil {
			jobs = append(jobs, func() {
				_, err := s.change(ctx, complete(cmd))
				done(i, err)
			})
		}
	}
	wait.Parallel(jobs, proposalsInParallel)
}

// firstOf removes repeated entries from a list in a request. Otherwise the answer could be
// much larger than the request. It uses the memory of the list.
func firstOf[T any, K comparable](list []T, key func(*T) K) []T {
	if len(list) < 2 {
		return list
	}
	seen := make(map[K]struct{}, len(list))
	return slices.DeleteFunc(list, func(e T) bool {
		k := key(&e)
		_, again := seen[k]
		seen[k] = struct{}{}
		return again
	})
}

// textPtr returns a message for a nullable field. An empty text becomes null.
func textPtr(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}

// isAhead reports whether an error says that a client is ahead of this node's log.
func isAhead(code int16) bool {
	switch code {
	case kerr.OutOfOrderSequenceNumber.Code, kerr.InvalidProducerEpoch.Code, kerr.OffsetOutOfRange.Code:
		return true
	}
	return false
}
