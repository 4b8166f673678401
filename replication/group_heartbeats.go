package replication

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/fanfold/fanfold/replication/internal/codec"
	"github.com/fanfold/fanfold/replication/peer"
)

// Raft's own heartbeats may wait, and travel together. They are not needed to find out
// whether a node is alive: the heartbeats of nodes do that. Otherwise a node that leads a
// thousand groups would send one frame to each follower of each group, and wake up for each
// answer.

const (
	// contactGather is how long a heartbeat waits for others to the same node, while the
	// heartbeats of nodes confirm that the follower is alive. Otherwise it waits for
	// contactSoon. Together with the time between two of raft's heartbeats, it is well
	// below leaseTimeout.
	contactGather = 5 * time.Second
	contactSoon   = 10 * time.Millisecond

	// contactBytes is about how much goes in one frame.
	contactBytes = 64 << 10

	// shortHeadBytes is the size of a head with two server ids such as "2-1".
	shortHeadBytes = codec.GroupIDBytes + 2*4 + 8
)

// contacts are the heartbeats that wait to be sent.
type contacts struct {
	mu     sync.Mutex
	rounds map[int32]*contactRound // by node
}

// contactRound is what one frame asks a node: the heads of requests, one after the other.
// The answer has one byte for each, which is 1 if the replica follows in that term.
type contactRound struct {
	heads   []byte
	answers []contactAnswer
	due     time.Time
	timer   *time.Timer
	sent    bool
	overdue chan struct{} // closed if the node is heard, but has not answered promptly
}

// contactAnswer is called with the time at which a replica was asked. follows says that the
// replica follows; if it is false, nothing is known. It must not block.
type contactAnswer func(asked asking, follows bool)

// ask asks whether a replica follows, together with other questions, within the given time.
// The channel is closed if the answer is overdue.
func (s *Router) ask(h rpcHead, within time.Duration, answer contactAnswer) (overdue <-chan struct{}) {
	node, due := nodeOf(h.to), time.Now().Add(within)
	s.contacts.mu.Lock()
	defer s.contacts.mu.Unlock()
	r := s.contacts.rounds[node]
	if r == nil || len(r.heads) >= contactBytes {
		r = &contactRound{due: due, overdue: make(chan struct{})}
		s.contacts.rounds[node] = r
		r.timer = time.AfterFunc(within, func() { s.sendContacts(node, r) })
	} else if due.Before(r.due) {
		r.due = due
		r.timer.Reset(within)
	}
	r.heads = h.encode(r.heads)
	r.answers = append(r.answers, answer)
	return r.overdue
}

// contact asks whether a replica still follows, together with other questions. last says
// when it was asked before and did follow. The result is when it was asked now. If ok is
// false, nothing is known. overdue says that the node is heard, but has not answered yet.
func (s *Router) contact(ctx context.Context, h rpcHead, last asking) (asked asking, ok, overdue bool) {
	within := contactGather
	if !s.speaksFor(nodeOf(h.to), last) {
		within = contactSoon
	}
	answered := make(chan asking, 1)
	late := s.ask(h, within, func(asked asking, follows bool) {
		if !follows {
			asked = asking{}
		}
		answered <- asked
	})
	select {
	case asked = <-answered:
		return asked, !asked.at.IsZero(), false
	case <-late:
		return asking{}, false, true
	case <-ctx.Done():
		return asking{}, false, false
	}
}

// askAgain asks all followers on a node once more. It is called if that node has suspected
// this one, because then nobody knows whether they still follow. It is also called after a
// new connection, because what they were told before may be lost.
func (s *Router) askAgain(node int32) {
	s.mu.RLock()
	all := slices.Collect(maps.Values(s.mu.transports))
	s.mu.RUnlock()
	for _, t := range all {
		t.askFollowers(func(id raft.ServerID) bool { return nodeOf(id) == node }, func() {})
	}
}

// askFollowers asks some of the followers now, if this replica leads, and calls follows for
// each one that does follow.
func (t *transport) askFollowers(which func(raft.ServerID) bool, follows func()) {
	t.mu.Lock()
	term := t.mu.led
	var ids []raft.ServerID
	for id, c := range t.mu.contact {
		if term != 0 && c.term == term && which(id) {
			ids = append(ids, id)
		}
	}
	t.mu.Unlock()
	for _, id := range ids {
		t.router.ask(t.headTo(id, term), contactSoon, func(asked asking, ok bool) {
			if ok {
				t.confirm(id, term, asked)
				t.tellAgain(id, false)
				follows()
			}
		})
	}
}

// greet tells a replica that has asked for its leader that this node leads, if it does.
// Raft's next heartbeat may take long. It does nothing while a greeting is on its way.
func (s *Router) greet(group GroupID, node int32) {
	s.mu.RLock()
	t := s.mu.transports[group]
	s.mu.RUnlock()
	if t == nil {
		return
	}
	t.mu.Lock()
	term := t.mu.led
	var id raft.ServerID
	for member := range t.mu.member {
		if nodeOf(member) == node {
			id = member
		}
	}
	due := id != "" && t.mu.greeted[id] < term
	if due {
		t.mu.greeted[id] = term
	}
	t.mu.Unlock()
	if !due || !t.begin() {
		return
	}
	go func() {
		defer t.end()
		_ = t.beat(t.ctx, id, &raft.AppendEntriesRequest{Term: term}, new(raft.AppendEntriesResponse)) // it asks again
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.mu.greeted, id)
	}()
}

func (s *Router) sendContacts(node int32, r *contactRound) {
	s.contacts.mu.Lock()
	again := r.sent // somebody wanted it sooner while it was being sent
	r.sent = true
	if s.contacts.rounds[node] == r {
		delete(s.contacts.rounds, node)
	}
	s.contacts.mu.Unlock()
	if again {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), answerTimeout)
	defer cancel()
	late := time.AfterFunc(promptAnswer, func() {
		if s.hears(node) {
			close(r.overdue)
		}
	})
	defer late.Stop()
	var followed []byte
	asked := s.asks(node)
	err := s.call(ctx, node, peer.Urgent, peer.Frame{Kind: peer.Contact, Head: r.heads}, func(b []byte) error {
		followed = append(followed, b...)
		return nil
	})
	for i, answer := range r.answers {
		answer(asked, err == nil && i < len(followed) && followed[i] == 1)
	}
}

// receiveContacts answers the questions that can be answered at once.
func (s *Router) receiveContacts(m *peer.Message) {
	heads := make([]rpcHead, 0, min(len(m.Payload), contactBytes)/shortHeadBytes)
	r := new(codec.NewReader(m.Payload))
	for r.Err == nil && len(r.Rest) > 0 {
		heads = append(heads, readHead(r))
	}
	m.Release()
	if r.Err != nil {
		m.Refuse(r.Err)
		return
	}
	go func() {
		followed := make([]byte, len(heads))
		defer func() { m.Reply(followed) }() // this also runs if a replica's disk fails and ends this goroutine
		for i, h := range heads {
			if s.follows(h) {
				followed[i] = 1
			}
		}
	}()
}

// follows reports whether the replica that a request is for runs and follows its sender.
func (s *Router) follows(h rpcHead) bool {
	t := s.begin(h)
	if t == nil {
		return false
	}
	defer t.end()
	return t.contacted(h)
}

// contacted passes a heartbeat on if raft can take one now, and reports whether this
// replica follows.
func (t *transport) contacted(h rpcHead) bool {
	t.follow(h.from, h.term)
	response, taken, err := t.takeBeside(&raft.AppendEntriesRequest{RPCHeader: h.header(), Term: h.term})
	if !taken || err != nil {
		return false
	}
	resp, ok := response.(*raft.AppendEntriesResponse)
	if !ok || !resp.Success {
		return false
	}
	if t.observe != nil {
		t.observe.contacted(h.from, h.term)
	}
	return true
}
