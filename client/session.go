package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

const (
	// fetchWait is how long a broker waits for messages before it answers that there are
	// none. Apache Kafka takes acknowledgements only after that. Fanfold answers a waiting
	// fetch when another request follows it.
	fetchWait = 500 * time.Millisecond
	// turnWait is used instead if other brokers may have the messages for a free handler.
	turnWait = 100 * time.Millisecond
	// gatherFor is how long acknowledgements are gathered while a fetch waits, and between two
	// requests that have nothing else to say.
	gatherFor = 2 * time.Millisecond

	fetchBytes     = 16 << 20
	partitionBytes = 1 << 20
	// exactBelow is how many messages are asked for one by one. More are taken in the
	// batches in which they were published, which is cheaper and may be some more.
	exactBelow = 200

	lastEpoch = -1 // of the request that ends a session
)

// retries are the pauses after a request has failed.
var retries = wait.Backoff{First: 20 * time.Millisecond, Max: 2 * time.Second}

// session is the share session (KIP-932) of a member with one broker. Its goroutine sends one
// fetch at a time, and acknowledgements with it. What is decided while the fetch waits is sent
// behind it, on the same connection. session_separate.go has a faster way for fast handlers.
//
// A session ends with its connection. A broker that keeps running then gives the messages to others,
// and one that stops leaves them to this member. The next session says again what got no answer,
// and so finds out.
type session struct {
	load requestLoad // of the last request with acknowledgements

	member *member
	node   int32

	wake    chan struct{} // something has changed
	written chan struct{} // a request has left
	results chan *call
	early   []*call              // results that came while another request was sent
	idle    atomic.Bool          // no request is on its way
	asked   atomic.Pointer[call] // the oldest request without an answer, or nil

	separateWorked atomic.Pointer[time.Time] // the last response on the second connection; nil after a failure
	probeFailed    atomic.Bool               // a failure to open that connection has been logged since it last worked

	maxRunning atomic.Int64 // the queue's longest running time, as the broker told it last; 0: none

	mu struct {
		sync.Mutex
		parts  []*partition // which the broker leads
		urgent bool         // somebody waits for an answer
	}

	// These are used by run only.
	life     atomic.Int32 // counts the sessions; others read it
	epoch    int32        // of the next request; 0 begins a session
	topic    [16]byte
	reads    []int32       // the partitions of the session, of that topic
	lock     time.Duration // as the broker told it last
	fetching *call
	telling  *call
	gatherAt time.Time // when what was decided is sent behind the fetch; zero: nothing is known
	tellAt   time.Time // not before that a request is sent that has only acknowledgements
	renewAt  time.Time
	retryAt  time.Time
	ackMode  queuewire.AckMode // from the last response with messages
	probeAt  time.Time         // the second connection is not opened again before this time
	failures int
	broken   bool // the connection broke, and the broker may not know yet
}

// call is a request on its way.
type call struct {
	life     int32
	topic    [16]byte // of a fetch
	sent     time.Time
	room     int // messages that a fetch asks for
	answers  []told
	last     bool // it ends the session
	separate bool // it uses the second connection
	pushed   bool // another request was sent behind a fetch, so that it is answered
	abandon  context.CancelFunc
	resp     kmsg.Response
	err      error
}

// told is what a request says about a partition's messages.
type told struct {
	part    *partition
	answers []answer
}

func newSession(m *member, node int32) *session {
	return &session{
		member: m, node: node, lock: 30 * time.Second,
		wake: make(chan struct{}, 1), written: make(chan struct{}, 1), results: make(chan *call, 2),
	}
}

// poke makes the session look for something to do. It may be nil.
func (s *session) poke() {
	if s == nil {
		return
	}
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// hurry is poke for somebody who waits for an answer.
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
		if s.idle.Store(s.fetching == nil && s.telling == nil); s.member.closing() {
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

// busy reports whether messages of its partitions are not finished.
func (s *session) busy() bool { return slices.ContainsFunc(s.partitions(), (*partition).busy) }

// pause is how long there is nothing to do if nothing happens.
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
	case s.telling != nil && s.acksLag(now):
		s.member.leaveLine(s) // so that the sessions with other brokers can fetch
		return false
	case s.telling != nil:
		room := s.room(parts)
		if room > 0 {
			s.sendFetch(parts, nil, room) // right behind it
		}
		return room > 0
	case s.separatesAcks(now):
		return s.fetchOrAck(now, parts)
	case s.fetching != nil:
		return s.follow(now, parts)
	}
	urgent := s.takeUrgent() || due(s.renewAt, now)
	room := 0
	if !urgent {
		room = s.room(parts)
	}
	if room == 0 && !urgent && !s.member.closing() && now.Before(s.tellAt) {
		s.gatherAt = s.tellAt
		return false
	}
	answers, renews := s.gather(now, parts)
	if room > 0 && (renews || transactional(answers) || slices.ContainsFunc(answers, func(t told) bool { return !t.part.wanted() })) {
		s.member.returned(room, 0) // a fetch cannot say that
		room = 0
	}
	switch {
	case room > 0:
		s.sendFetch(parts, answers, room)
		return true
	case len(answers) > 0:
		s.tellAt = now.Add(gatherFor)
		s.tell(answers, renews)
		return true
	}
	return urgent // next time there may be room
}

// follow sends what is to be said behind a waiting fetch. The broker then answers both.
func (s *session) follow(now time.Time, parts []*partition) bool {
	urgent := s.takeUrgent() || s.member.closing()
	if !urgent && !due(s.gatherAt, now) && !due(s.renewAt, now) {
		return false
	}
	answers, renews := s.gather(now, parts)
	if len(answers) == 0 && (!urgent || s.fetching.pushed) {
		return false
	}
	s.fetching.pushed = true
	s.tell(answers, renews)
	return true
}

// transactional reports whether answers are part of transactions. They cannot go with a fetch.
func transactional(all []told) bool {
	return slices.ContainsFunc(all, func(t told) bool {
		return slices.ContainsFunc(t.answers, func(a answer) bool { return a.in != nil })
	})
}

func due(at, now time.Time) bool { return !at.IsZero() && !at.After(now) }

// gather returns what is to be said about messages. renews tells whether locks are extended.
func (s *session) gather(now time.Time, parts []*partition) (all []told, renews bool) {
	s.gatherAt, s.renewAt = time.Time{}, time.Time{}
	s.load = requestLoad{}
	for _, p := range parts {
		answers, next := p.gather(now, s.lock, &s.load)
		if len(answers) > 0 {
			all = append(all, told{p, answers})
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

// end ends the session whose connection has broken. The broker may still count messages as this
// member's that were on their way when that happened. They would wait until their locks run out.
func (s *session) end(now time.Time, parts []*partition) bool {
	if s.fetching != nil || s.telling != nil {
		return false
	}
	answers, renews := s.gather(now, parts)
	s.epoch = lastEpoch
	s.tell(answers, renews)
	s.epoch, s.telling.last = 0, true
	return true
}

// begin begins a session. If messages of an earlier one are not finished, it first takes no
// others: it could get the same again.
func (s *session) begin(parts []*partition) bool {
	if s.fetching != nil || s.telling != nil || len(parts) == 0 {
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
	s.life.Add(1)
	s.gatherAt = time.Now().Add(gatherFor) // for what was decided meanwhile
	s.sendFetch(parts, nil, room)
	return true
}

// room returns how many messages to ask for. With 0 the session is woken when there is room.
func (s *session) room(parts []*partition) int {
	if s.fetching != nil {
		return 0
	}
	if !slices.ContainsFunc(parts, (*partition).wanted) || slices.ContainsFunc(parts, s.owes) {
		s.member.leaveLine(s)
		return 0
	}
	return s.member.room(s)
}

// owes reports whether verdicts on messages of an earlier session are not answered yet. Until they
// are, a fetch could bring the same messages again, and the verdicts would count for those.
func (s *session) owes(p *partition) bool {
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
