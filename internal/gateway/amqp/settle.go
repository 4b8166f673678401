package amqp

import (
	"cmp"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// delivery is a message that a channel has not settled.
type delivery struct {
	tag    uint64
	source source    // nil: it is settled
	by     *consumer // nil: it answered basic.get
	place  queueapi.Place
	number uint64 // counts the deliveries of all channels of its connection
}

// unacked is the deliveries of a channel, by ascending tag. Settled ones leave holes, until these are half of all.
type unacked struct {
	all   []delivery
	holes int
}

func (u *unacked) add(d delivery) { u.all = append(u.all, d) }

func isHole(d delivery) bool { return d.source == nil }

// take removes and returns a delivery, or with multiple all up to it. The tag 0 with multiple means all.
func (u *unacked) take(tag uint64, multiple bool) (taken []delivery, known bool) {
	i, found := slices.BinarySearchFunc(u.all, tag, func(d delivery, tag uint64) int { return cmp.Compare(d.tag, tag) })
	switch {
	case tag == 0 && multiple:
		i = len(u.all) - 1
	case !found || isHole(u.all[i]):
		return nil, false
	}
	if multiple || i == 0 {
		taken, u.all = slices.DeleteFunc(u.all[:i+1:i+1], isHole), u.all[i+1:]
		u.holes -= i + 1 - len(taken)
	} else {
		taken, u.all[i] = []delivery{u.all[i]}, delivery{tag: tag}
		u.holes++
	}
	if u.holes > len(u.all)/2 {
		u.all, u.holes = slices.DeleteFunc(u.all, isHole), 0
	}
	return taken, true
}

// restore undoes take.
func (u *unacked) restore(taken []delivery) {
	if len(taken) > 0 {
		u.all, u.holes = append(slices.DeleteFunc(u.all, isHole), taken...), 0
		slices.SortFunc(u.all, func(a, b delivery) int { return cmp.Compare(a.tag, b.tag) })
	}
}

func (ch *channel) ack(a *frame.Args) error {
	tag, bits := a.Uint64(), a.Bits()
	return ch.decide(a, tag, bits[0], queueapi.Ack)
}

func (ch *channel) nack(a *frame.Args) error {
	tag, bits := a.Uint64(), a.Bits()
	return ch.decide(a, tag, bits[0], refusal(bits[1]))
}

func (ch *channel) reject(a *frame.Args) error {
	tag, bits := a.Uint64(), a.Bits()
	return ch.decide(a, tag, false, refusal(bits[0]))
}

func refusal(requeue bool) queueapi.Verdict {
	if requeue {
		return queueapi.Release
	}
	return queueapi.Reject
}

func (ch *channel) decide(a *frame.Args, tag uint64, multiple bool, verdict queueapi.Verdict) error {
	if err := a.End(); err != nil {
		return malformed(err)
	}
	ch.c.mu.Lock()
	deliveries, known := ch.shared.unacked.take(tag, multiple)
	ch.c.mu.Unlock()
	switch {
	case !known:
		return errorf(PreconditionFailed, "unknown delivery tag %d", tag)
	case ch.tx == nil:
		ch.settle(deliveries, verdict)
	case len(deliveries) > 0:
		ch.tx.settled = append(ch.tx.settled, settled{deliveries, verdict})
	}
	return nil
}

func (ch *channel) takeAll() []delivery {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	deliveries, _ := ch.shared.unacked.take(0, true)
	return deliveries
}

// recover is basic.recover and basic.recover-async.
func (ch *channel) recover(a *frame.Args) error {
	requeue := a.Bits()[0]
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if !requeue {
		return errorf(NotImplemented, "requeue=false")
	}
	ch.syncConsumers()
	deliveries := ch.takeAll()
	err := ch.answer(frame.BasicRecoverOk, ch.c.method == frame.BasicRecoverAsync, nil) // before they come again
	ch.settle(deliveries, queueapi.Release)
	return err
}

// settle passes a verdict to the sources of deliveries, to each at once, so that requeued messages keep their order.
func (ch *channel) settle(deliveries []delivery, verdict queueapi.Verdict) {
	if len(deliveries) == 0 {
		return
	}
	if ch.shared.prefetchAll > 0 { // only the reader changes it
		line := ch.beginTurns()
		defer ch.giveTurns(line)
	}
	if first := deliveries[0].source; !slices.ContainsFunc(deliveries, func(d delivery) bool { return d.source != first }) {
		ch.settleAt(first, deliveries, verdict)
	} else {
		bySource := map[source][]delivery{}
		for _, d := range deliveries {
			bySource[d.source] = append(bySource[d.source], d)
		}
		for s, own := range bySource {
			ch.settleAt(s, own, verdict)
		}
	}
}

func (ch *channel) settleAt(s source, deliveries []delivery, verdict queueapi.Verdict) {
	s.settle(ch, deliveries, verdict)
	if f, ok := s.(*feed); ok {
		ch.awaits(f, verdict == queueapi.Reject)
	}
}

// awaits makes the next barrier wait for a feed.
func (ch *channel) awaits(f *feed, rejected bool) {
	if ch.unsettled == nil {
		ch.unsettled = map[*feed]bool{}
	}
	ch.unsettled[f] = ch.unsettled[f] || rejected
}

// free gives the prefetch of settled deliveries back.
func (ch *channel) free(deliveries []delivery) {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	for _, d := range deliveries {
		if d.by != nil {
			d.by.unacked--
			ch.shared.counted--
		}
	}
}
