package amqp

import (
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

func (ch *channel) selectConfirms(a *frame.Args) error {
	noWait := a.Bits()[0]
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if ch.tx != nil {
		return errorf(PreconditionFailed, "cannot switch from tx to confirm mode")
	}
	ch.c.mu.Lock()
	ch.confirming = true
	ch.c.mu.Unlock()
	return ch.answer(frame.ConfirmSelectOk, noWait, nil)
}

// finish takes note of messages that all their queues have stored or refused, and confirms them. Those
// at the front get one confirm together. The others do not wait for a slower queue. The caller holds conn.mu.
func (ch *channel) finish(posts []*post) {
	c, s := ch.c, &ch.shared
	for _, p := range posts {
		if p.queues == 0 {
			ch.unroutable(p)
		}
		s.flying--
		c.mu.flying -= p.cost
		s.refused = s.refused || p.failed
		p.done, p.message, p.headers = true, nil, nil
	}
	var last *post
	several := false
	flush := func() {
		if last != nil {
			ch.confirm(last, several)
		}
		last, several = nil, false
	}
	for ; len(s.unconfirmed) > 0 && s.unconfirmed[0].done; s.unconfirmed[0], s.unconfirmed = nil, s.unconfirmed[1:] {
		switch p := s.unconfirmed[0]; {
		case p.told:
		case p.failed:
			flush()
			ch.confirm(p, false)
		default:
			last, several, p.told = p, last != nil, true
		}
	}
	flush()
	for _, p := range posts {
		if p.number != 0 && !p.told {
			ch.confirm(p, false)
		}
	}
	if c.mu.flying == 0 {
		c.setBlocked(false)
	}
	signal(c.progress)
}

func (ch *channel) confirm(p *post, withEarlier bool) {
	m := frame.BasicAck
	if p.told = true; p.failed {
		m = frame.BasicNack
	}
	if c := ch.c; !ch.shared.silent {
		c.put(frame.Begin(c.buffer(), ch.id, m).Uint64(p.number).Bits(withEarlier).End())
	}
}

// unroutable counts a message that has reached no queue, and returns a mandatory one. The caller holds conn.mu.
func (ch *channel) unroutable(p *post) {
	c, m := ch.c, p.message
	c.g.metrics.unroutable.Add(1)
	if p.mandatory && !ch.shared.silent {
		w := frame.Begin(c.buffer(), ch.id, frame.BasicReturn).Uint16(noRoute).Short("NO_ROUTE").Short(m.Exchange).Short(m.Key)
		c.put(frame.AppendContent(w.End(), ch.id, &m.Properties, m.Body, c.frameMax))
	}
}
