package limiter

import (
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/protocol"
)

// Validity is how long a leader may use permits, from the moment at which it asked for them.
const Validity = 2 * time.Second

// Holder is the leader of a partition, from when it loads the group's state until it discards it.
type Holder struct {
	Topic     [16]byte
	Partition int32
	Session   uint64
}

// Request reports all that a leader holds, and asks for more. A leader has one request under way.
type Request struct {
	Group string
	Holder
	Epoch  int32 // the leader epoch
	Number int64 // counts the session's requests, from 1 on
	Limits Limits
	// Linger is how long jobs may go on running if the leader crashes, and the next one does not
	// know their locks. It is 0 if all locks are stored and the leader delivers no more.
	Linger time.Duration
	Uses   []Use // for WholeQueue first, and for each key; what is left out is given back
	// Refunds are for jobs that this or an earlier request has reported as started.
	Refunds []Refund
	Sent    int64 // in Unix milliseconds by the leader's clock; it is set only with Refunds
}

// Use is the part of a Request for one key.
type Use struct {
	Key     uint64
	Running int64 // jobs that are locked
	Started int64 // jobs that were delivered since the last request
	// Slots and Starts are the permits that the leader keeps. It goes on using them while it waits for
	// the answer.
	Slots, Starts int64
	// WantSlots and WantStarts are how many it would like to have in all.
	WantSlots, WantStarts int64
	Waits                 bool // a worker waits, and a job is ready
}

// Grant answers a Use. It replaces the permits that the leader has kept, and may be less.
type Grant struct {
	Slots  int64 // a job may start while fewer than that many run
	Starts int64 // how many may start, counted from when the request was sent
	// Wait is set if a worker waits and no job may start. It says when to ask again.
	Wait time.Duration
	Rate bool // the rate is the reason for Wait, and not the concurrency
}

type permits struct{ slots, starts int64 }

// total is the sum of the permits that some leaders hold.
type total struct{ slots, starts, leaders int64 }

// holding is what a Holder has. Times are Unix milliseconds.
type holding struct {
	epoch   int32
	number  int64
	asked   int64 // when its last request came
	linger  int64 // milliseconds
	ends    int64 // when it is deleted, because another session has taken over; 0: none has
	permits map[uint64]permits
}

// lapses returns when the leader has certainly stopped to use its permits. It allows for a clock that
// is a little slow.
func (h *holding) lapses() int64 { return h.asked + (Validity + Validity/20).Milliseconds() }

// Ask answers with a Grant for each Use, or with an error. A request may be repeated.
func (m *Machine) Ask(now time.Time, t machine.Token, r *Request, out *machine.Effects) {
	g, ms := m.group(r.Group), now.UnixMilli()
	defer m.forgetIfEmpty(g)
	g.expire(ms, &r.Limits, out)
	if err := g.fence(ms, r, out); err != nil {
		out.Answer(t, err)
		return
	}
	var old holding
	if h := g.holders[r.Holder]; h != nil {
		old = *h
	}
	h := &holding{epoch: r.Epoch, number: r.Number, asked: ms, linger: r.Linger.Milliseconds(), permits: map[uint64]permits{}}
	repeated := r.Number == old.number
	if repeated { // the leader may act on either answer
		maps.Copy(h.permits, old.permits)
	}
	var started []start
	for _, u := range r.Uses {
		// Starts beyond those that the leader holds have lapsed, and were counted then.
		if n := min(u.Started, old.permits[u.Key].starts); n > 0 && !repeated {
			started = append(started, start{key: u.Key, jobs: uint32(n)})
		}
	}
	g.noteStarts(ms, started, out)
	g.refund(ms, r)
	g.set(r.Holder, nil)
	grants, renewed := make([]Grant, len(r.Uses)), false
	for i, u := range r.Uses {
		had := old.permits[u.Key].starts
		if !repeated {
			had = max(0, had-u.Started)
		}
		u.Starts = min(u.Starts, had)
		limit, p := r.Limits.Of(u.Key), h.permits[u.Key]
		if i > 0 && r.Uses[0].Key == WholeQueue && grants[0].Wait > 0 {
			g.leave(r.Holder, u.Key) // permits of keys are of no use without those of the queue
		} else {
			grants[i] = g.grant(ms, r.Holder, &u, limit)
		}
		if limit.Concurrency > 0 {
			p.slots = max(p.slots, u.Running, u.Slots, grants[i].Slots)
		}
		if p.starts = max(p.starts, u.Starts, grants[i].Starts); p != (permits{}) {
			h.permits[u.Key] = p
		}
		renewed = renewed || p.starts > 0 || grants[i].Slots > u.Slots
	}
	// A request that gets nothing writes nothing. All others must write: a machine that no longer leads
	// cannot commit, so it grants nothing.
	if renewed || old.ends != 0 || !maps.Equal(h.permits, old.permits) || len(h.permits) > 0 && h.linger != old.linger {
		g.store(r.Holder, h, out)
	} else {
		g.set(r.Holder, h)
	}
	out.Answer(t, grants)
}

// fence refuses a request that is late. Otherwise it ends the other sessions of the partition. The
// jobs whose locks were stored now count for the new session. The other slots stay taken for a while,
// because workers may have jobs that the new leader does not know.
func (g *group) fence(now int64, r *Request, out *machine.Effects) error {
	var others []Holder
	for who, h := range g.holders {
		switch {
		case who.Topic != r.Topic || who.Partition != r.Partition:
		case h.epoch > r.Epoch:
			return protocol.Errorf(kerr.FencedLeaderEpoch, "the partition has a leader of epoch %d, later than %d", h.epoch, r.Epoch)
		case who == r.Holder && h.number > r.Number:
			return protocol.Errorf(kerr.FencedStateEpoch, "the partition's leader has sent a later request")
		case who != r.Holder && h.ends == 0:
			others = append(others, who)
		}
	}
	for _, who := range others {
		h := *g.holders[who]
		h.ends, h.permits = now+Validity.Milliseconds()+h.linger, maps.Clone(h.permits)
		for _, u := range r.Uses {
			if p, ok := h.permits[u.Key]; ok {
				h.permits[u.Key] = permits{max(0, p.slots-u.Running), p.starts}
			}
		}
		for key, p := range h.permits {
			if h.linger == 0 {
				h.permits[key] = permits{starts: p.starts}
			}
		}
		g.store(who, &h, out)
	}
	return nil
}

// Release frees the slots of a leader whose partition or group is gone, or needs none any more.
func (m *Machine) Release(now time.Time, t machine.Token, group string, who Holder, out *machine.Effects) {
	if g := m.groups[group]; g != nil && g.holders[who] != nil && now.UnixMilli() > g.holders[who].lapses() {
		g.lapse(who, out, func(uint64) bool { return true })
		g.store(who, &holding{}, out)
		m.forgetIfEmpty(g)
	}
	out.Answer(t, nil)
}

// expire removes the starts, permits and former leaders whose time is over.
func (g *group) expire(now int64, l *Limits, out *machine.Effects) {
	for who, h := range g.holders {
		// If the clock was set back, the times begin again now. They must not last for as long as the step.
		h.asked, h.ends = min(h.asked, now), min(h.ends, now+Validity.Milliseconds()+h.linger)
		if now > h.lapses() {
			g.lapse(who, out, func(key uint64) bool { return h.ends != 0 || now > h.lapses()+patienceFor(l.Of(key)) })
			if h.ends != 0 && now >= h.ends {
				g.store(who, &holding{}, out)
			}
		}
	}
	g.starts[0].expire(g.name, now, l.Queue, out)
	g.starts[1].expire(g.name, now, l.Key, out)
	g.forgetRefunds(now, l)
}

// patienceFor returns for how many milliseconds a silent leader may still report that it has not used its starts. They
// stay taken meanwhile. Without that, a short pause of a node would cost many keys a whole period, which may be a day.
// A short period is soon over anyway.
func patienceFor(l Limit) int64 { return min(l.Per/10, time.Minute).Milliseconds() }

// lapse counts the starts of a leader as used, for the keys for which it has been silent for too long.
func (g *group) lapse(who Holder, out *machine.Effects, tooLong func(key uint64) bool) {
	h := *g.holders[who]
	var started []start
	for key, p := range h.permits {
		if p.starts > 0 && tooLong(key) {
			started = append(started, start{key: key, jobs: uint32(p.starts)})
		}
	}
	if len(started) == 0 {
		return
	}
	h.permits = maps.Clone(h.permits)
	for _, s := range started {
		h.permits[s.key] = permits{slots: h.permits[s.key].slots}
	}
	g.noteStarts(h.lapses(), started, out)
	g.store(who, &h, out)
}

func (g *group) noteStarts(at int64, starts []start, out *machine.Effects) {
	if i := slices.IndexFunc(starts, func(s start) bool { return s.key == WholeQueue }); i >= 0 {
		g.starts[0].write(g.name, at, starts[i:i+1], out)
		starts = slices.Delete(starts, i, i+1)
	}
	g.starts[1].write(g.name, at, starts, out)
}

// store is like set, and writes the change.
func (g *group) store(who Holder, h *holding, out *machine.Effects) {
	maps.DeleteFunc(h.permits, func(_ uint64, p permits) bool { return p == permits{} })
	g.set(who, h)
	record := machine.Record{Key: holderKey(g.name, who)}
	if len(h.permits) > 0 {
		record.Value = appendHolding(nil, h)
	}
	out.Commit(record)
}

// set replaces what a leader holds. h may be nil.
func (g *group) set(who Holder, h *holding) {
	g.sum(g.holders[who], -1)
	if delete(g.holders, who); h != nil && len(h.permits) > 0 {
		g.holders[who] = h
		g.sum(h, 1)
	}
}

// sum adds a holding to held if times is 1, and subtracts it if times is -1.
func (g *group) sum(h *holding, times int64) {
	if h == nil {
		return
	}
	for key, p := range h.permits {
		all := g.held[key]
		if all = (total{all.slots + times*p.slots, all.starts + times*p.starts, all.leaders + times}); all.leaders == 0 {
			delete(g.held, key)
		} else {
			g.held[key] = all
		}
	}
}
