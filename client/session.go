package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// fetchWait is how long a broker waits for messages before it sends an empty response. Apache Kafka processes
	// acknowledgements only after that. Fanfold responds to a waiting fetch as soon as another request follows it.
	fetchWait = 500 * time.Millisecond
	// turnWait replaces fetchWait while sessions with other brokers are waiting for their turn to fetch.
	turnWait = 100 * time.Millisecond
	// gatherFor is how long acknowledgements are batched while a fetch is waiting. It is also the usual pause between two
	// requests that carry only acknowledgements.
	gatherFor = 2 * time.Millisecond

	fetchBytes     = 16 << 20
	partitionBytes = 1 << 20
	// exactBelow is the fetch size below which the broker must not exceed the requested count. Larger fetches take whole
	// record batches, which is cheaper but may return extra messages.
	exactBelow = 200

	lastEpoch = -1 // of the request that ends a session
)

// retries are the pauses after a request has failed.
var retries = wait.Backoff{First: 20 * time.Millisecond, Max: 2 * time.Second}

// session is the share session (KIP-932) of a member with one broker. Its goroutine sends one fetch at a time, which
// also carries the pending acknowledgements. Acknowledgements made while the fetch waits are pipelined behind it on the
// same connection. Fast handlers use a second connection instead (session_separate.go).
//
// A session ends with its connection. A broker that keeps running then redelivers the messages, while one that stops
// leaves them locked for this member. The next session resends the unconfirmed acknowledgements, and the response shows
// whether the member still held the locks.
type session struct {
	load requestLoad // of the last request with acknowledgements

	member *member
	node   int32

	wake    chan struct{} // something has changed
	written chan struct{} // a request was written to the connection
	results chan *call
	early   []*call              // results that came while another request was sent
	idle    atomic.Bool          // no request is in flight
	asked   atomic.Pointer[call] // the oldest request without a response, or nil

	maxRunning atomic.Int64 // the queue's maximum running time, as last reported by the broker; 0: none

	mu struct {
		sync.Mutex
		parts  []*partition // which the broker leads
		urgent bool         // a caller is waiting for a response
	}

	// These are used by run only.
	generation atomic.Int32 // incremented for each new session; other goroutines read it too
	epoch      int32        // of the next request; 0 begins a session
	topic      [16]byte
	reads      []int32       // the partitions of the session, of that topic
	lock       time.Duration // the lock duration, as last reported by the broker
	fetching   *call
	acking     *call
	gatherAt   time.Time // when to send the pending acknowledgements; zero: not scheduled
	nextAckAt  time.Time // the earliest time for the next request with only acknowledgements, unless it is urgent
	renewAt    time.Time
	retryAt    time.Time
	ackMode    queuewire.AckMode // from the last response with messages
	separateAt time.Time         // the second connection is not used before this time
	failures   int
	broken     bool // the connection broke, and the broker may not know yet
}

// call is a request in flight.
type call struct {
	generation int32
	topic      [16]byte // of a fetch
	sent       time.Time
	room       int // messages that a fetch asks for
	answers    []partitionAcks
	last       bool // it ends the session
	separate   bool // it uses the second connection
	pushed     bool // another request was sent behind this fetch to end its wait
	abandon    context.CancelFunc
	resp       kmsg.Response
	err        error
}

// partitionAcks holds the acknowledgements that a request carries for one partition.
type partitionAcks struct {
	part    *partition
	answers []answer
}

func newSession(m *member, node int32) *session {
	return &session{
		member: m, node: node, lock: 30 * time.Second,
		wake: make(chan struct{}, 1), written: make(chan struct{}, 1), results: make(chan *call, 2),
	}
}

// poke wakes the session's goroutine. It does nothing if s is nil.
func (s *session) poke() {
	if s == nil {
		return
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// hurry is like poke, but skips the batching delay because a caller is waiting for the response.
func (s *session) hurry() {
	if s == nil {
		return
	}
	s.mu.Lock()
	s.mu.urgent = true
	s.mu.Unlock()
	s.poke()
}

func (s *session) partitions() []*partition {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.parts)
}

func (s *session) takeUrgent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	was := s.mu.urgent
	s.mu.urgent = false
	return was
}

// run sends requests until the member's context ends.
func (s *session) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		if len(s.early) > 0 {
			c := s.early[0]
			s.early = s.early[1:]
			s.finish(c)
			continue
		}
		if s.step(time.Now()) {
			continue
		}
		if s.idle.Store(s.fetching == nil && s.acking == nil); s.member.closing() {
			s.member.calm()
		}
		timer.Reset(s.pause(time.Now()))
		select {
		case c := <-s.results:
			s.finish(c)
		case <-s.wake:
			s.planAcks(time.Now())
		case <-timer.C:
		case <-s.member.ctx.Done():
			return
		}
	}
}

// busy reports whether any partition of the session has unfinished messages.
func (s *session) busy() bool { return slices.ContainsFunc(s.partitions(), (*partition).busy) }

// pause returns how long run may sleep until its next deadline.
func (s *session) pause(now time.Time) time.Duration {
	next := now.Add(time.Minute)
	for _, at := range []time.Time{s.gatherAt, s.renewAt, s.retryAt} {
		if at.After(now) && at.Before(next) {
			next = at
		}
	}
	return next.Sub(now)
}

// step sends a request if there is something to send now.
func (s *session) step(now time.Time) bool {
	parts := s.partitions()
	switch {
	case now.Before(s.retryAt):
		return false
	case s.epoch == 0 && s.broken:
		return s.end(now, parts)
	case s.epoch == 0:
		return s.begin(parts)
	case s.acking != nil && s.acksLag(now):
		s.member.leaveLine(s) // so that the sessions with other brokers can fetch
		return false
	case s.acking != nil:
		room := s.room(parts)
		if room > 0 {
			s.sendFetch(parts, nil, room) // pipelined behind the acknowledgements
		}
		return room > 0
	case s.separatesAcks(now):
		return s.fetchOrAck(now, parts)
	case s.fetching != nil:
		return s.ackBehindFetch(now, parts)
	}
	urgent := s.takeUrgent() || due(s.renewAt, now)
	room := 0
	if !urgent {
		room = s.room(parts)
	}
	if room == 0 && !urgent && !s.member.closing() && now.Before(s.nextAckAt) {
		s.gatherAt = s.nextAckAt
		return false
	}
	answers, renews := s.gather(now, parts)
	if room > 0 && (renews || transactional(answers) || slices.ContainsFunc(answers, func(t partitionAcks) bool { return !t.part.wanted() })) {
		s.member.returned(room, 0) // a fetch cannot carry these acknowledgements
		room = 0
	}
	switch {
	case room > 0:
		s.sendFetch(parts, answers, room)
		return true
	case len(answers) > 0:
		s.nextAckAt = now.Add(gatherFor)
		s.sendAcks(answers, renews)
		return true
	}
	return urgent // next time there may be room
}

// ackBehindFetch pipelines the pending acknowledgements behind a waiting fetch. The broker then responds to both.
func (s *session) ackBehindFetch(now time.Time, parts []*partition) bool {
	urgent := s.takeUrgent() || s.member.closing()
	if !urgent && !due(s.gatherAt, now) && !due(s.renewAt, now) {
		return false
	}
	answers, renews := s.gather(now, parts)
	if len(answers) == 0 && (!urgent || s.fetching.pushed) {
		return false
	}
	s.fetching.pushed = true
	s.sendAcks(answers, renews)
	return true
}

// transactional reports whether any acknowledgement is part of a transaction. A fetch cannot carry those.
func transactional(all []partitionAcks) bool {
	return slices.ContainsFunc(all, func(t partitionAcks) bool {
		return slices.ContainsFunc(t.answers, func(a answer) bool { return a.in != nil })
	})
}

func due(at, now time.Time) bool { return !at.IsZero() && !at.After(now) }

// gather collects the acknowledgements for the next request. renews reports whether they include lock renewals.
func (s *session) gather(now time.Time, parts []*partition) (all []partitionAcks, renews bool) {
	s.gatherAt, s.renewAt = time.Time{}, time.Time{}
	s.load = requestLoad{}
	for _, p := range parts {
		answers, next := p.gather(now, s.lock, &s.load)
		if len(answers) > 0 {
			all = append(all, partitionAcks{p, answers})
			renews = renews || slices.ContainsFunc(answers, func(a answer) bool { return a.kind == renew })
		}
		if !next.IsZero() && (s.renewAt.IsZero() || next.Before(s.renewAt)) {
			s.renewAt = next
		}
	}
	if s.load.full() || s.load.renewalsFull() {
		s.renewAt = now // the rest is due at once
	}
	return all, renews
}

// end closes the session after its connection has broken. Otherwise the messages of a lost response could stay locked
// for this member until their locks expire.
func (s *session) end(now time.Time, parts []*partition) bool {
	if s.fetching != nil || s.acking != nil {
		return false
	}
	answers, renews := s.gather(now, parts)
	s.epoch = lastEpoch
	s.sendAcks(answers, renews)
	s.epoch, s.acking.last = 0, true
	return true
}

// begin opens a session. While messages of an earlier session are unfinished, its first fetch asks for no messages,
// because it could receive the same ones again.
func (s *session) begin(parts []*partition) bool {
	if s.fetching != nil || s.acking != nil || len(parts) == 0 {
		return false
	}
	busy := s.busy()
	if s.member.closing() && !busy {
		return false
	}
	room := 0
	if !busy {
		room = s.member.room(s)
	}
	s.generation.Add(1)
	s.gatherAt = time.Now().Add(gatherFor) // for the verdicts made while there was no session
	s.sendFetch(parts, nil, room)
	return true
}

// room returns how many messages to fetch. If it returns 0 for lack of capacity, the session is woken when capacity
// frees up.
func (s *session) room(parts []*partition) int {
	if s.fetching != nil {
		return 0
	}
	if !slices.ContainsFunc(parts, (*partition).wanted) || slices.ContainsFunc(parts, s.hasEarlierAcks) {
		s.member.leaveLine(s)
		return 0
	}
	return s.member.room(s)
}

// hasEarlierAcks reports whether verdicts on messages of an earlier session are still unconfirmed. Until they are
// confirmed, a fetch could return the same messages again, and the old verdicts would apply to the new deliveries.
func (s *session) hasEarlierAcks(p *partition) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, d := range p.mu.open {
		for i := 0; !d.current(s) && i < len(d.states); i++ {
			if state := d.states[i].state.Load(); state == decided || state == sending {
				return true
			}
		}
	}
	return false
}
