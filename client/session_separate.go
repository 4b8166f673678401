package client

import (
	"context"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A broker responds in the order of a connection's requests, so a fetch behind an ack waits for that ack's replicated
// write. If the broker allows it, a session therefore sends its acks on a second connection. Other verdicts stay on the
// first one, because their message can be redelivered, and the session must know their result before that happens.

const (
	// maxAckLag is how long an ack on the second connection may be unconfirmed before the session stops fetching. It
	// bounds the finished work that a failure can repeat.
	maxAckLag = 100 * time.Millisecond
	// separateTimeout is how long acks on the second connection may take before the session repeats them. It bounds
	// the pause if that connection goes silent.
	separateTimeout = time.Second
	// probeTimeout is how long that connection may take to open.
	probeTimeout = 5 * time.Second
	// probeEvery is how long a response shows that the second connection is open, and the pause between two attempts
	// to open it. It is below the idle time after which franz-go closes a connection.
	probeEvery = 10 * time.Second
)

// separatesAcks reports whether fetches may overtake acks.
func (s *session) separatesAcks(now time.Time) bool {
	return s.separateIsOpen(now) && s.maySeparateAcks()
}

// maySeparateAcks reports whether the broker allows separate acks, and the member prefetches, so that it starts messages
// before earlier acks are stored anyway. With slow handlers, a message that crashes the process must not repeat the
// previous one.
func (s *session) maySeparateAcks() bool {
	m := s.member
	return s.ackMode != queuewire.AcksInSession && !m.closing() && !m.shutsDown() && m.prefetches()
}

// separateIsOpen reports whether the second connection has had a response recently.
func (s *session) separateIsOpen(now time.Time) bool {
	worked := s.separateWorked.Load()
	return worked != nil && now.Sub(*worked) < probeEvery
}

// openSeparate opens the second connection, if it is needed, with an empty request in the background. So no ack waits
// for a dial or for authentication.
func (s *session) openSeparate(now time.Time) {
	if s.separateIsOpen(now) || now.Before(s.probeAt) || !s.maySeparateAcks() {
		return
	}
	s.probeAt = now.Add(probeEvery)
	req := s.ackRequest(nil, queuewire.SeparateAckEpoch)
	s.member.wg.Go(func() {
		ctx, cancel := context.WithTimeout(s.member.ctx, probeTimeout)
		defer cancel()
		_, err := s.requestSeparately(ctx, req)
		if err != nil && s.member.ctx.Err() == nil && !s.probeFailed.Swap(true) {
			s.member.log.Info("the connection for acks cannot be opened, so they are sent with the fetches", "queue", s.member.queue, "broker", s.node, "cause", err)
		}
	})
}

// requestSeparately sends a request on the second connection, and records whether that connection works.
func (s *session) requestSeparately(ctx context.Context, req kmsg.Request) (kmsg.Response, error) {
	resp, err := s.member.acks.Broker(int(s.node)).Request(ctx, req)
	if err == nil && topError(resp) == nil {
		s.separateWorked.Store(new(time.Now()))
		s.probeFailed.Store(false)
	} else {
		s.separateWorked.Store(nil)
	}
	return resp, err
}

// planAcks sets the time at which the verdicts that exist now are sent, unless an earlier time is set.
func (s *session) planAcks(now time.Time) {
	at := now
	switch {
	case !s.separatesAcks(now):
		at = now.Add(gatherFor)
	case s.ackMode == queuewire.AcksGathered:
		at = now.Add(queuewire.AckGatherTime)
	}
	if s.gatherAt.IsZero() || at.Before(s.gatherAt) {
		s.gatherAt = at
	}
}

// acksLag reports whether the session must stop fetching until the acks that are under way are confirmed.
func (s *session) acksLag(now time.Time) bool {
	return s.load.full() || s.telling.separate && now.Sub(s.telling.sent) > maxAckLag
}

// fetchOrAck is step for a session that separates its acks, and has none under way.
func (s *session) fetchOrAck(now time.Time, parts []*partition) bool {
	if s.takeUrgent() || due(s.gatherAt, now) || due(s.renewAt, now) {
		answers, renews := s.gather(now, parts)
		switch {
		case slices.ContainsFunc(answers, needsSession):
			s.tell(answers, renews)
			return true
		case len(answers) > 0:
			s.sendSeparately(answers)
			return true
		}
	}
	room := s.room(parts)
	if room > 0 {
		s.sendFetch(parts, nil, room)
	}
	return room > 0
}

func needsSession(t told) bool {
	return slices.ContainsFunc(t.answers, func(a answer) bool { return a.kind != accept })
}

// sendSeparately sends acks on the second connection.
func (s *session) sendSeparately(answers []told) {
	m := s.member
	req := s.ackRequest(answers, queuewire.SeparateAckEpoch)
	// Renewals wait for this request, so it must end while the locks still last, even if its connection is silent.
	ctx, abandon := context.WithTimeout(m.ctx, min(renewAfter(s.lock), separateTimeout))
	c := &call{life: s.life.Load(), sent: time.Now(), answers: answers, separate: true, abandon: abandon}
	s.telling = c
	s.asked.CompareAndSwap(nil, c)
	m.wg.Go(func() {
		defer abandon()
		c.resp, c.err = s.requestSeparately(ctx, req)
		s.results <- c
	})
}
