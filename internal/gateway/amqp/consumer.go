package amqp

import (
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// source is a queue as the channels of this node see it: a feed, a memoryQueue or a streamReader. Its methods
// do not wait, and must not be called with conn.mu.
type source interface {
	remove(*consumer)
	// wake says that a consumer may have room again.
	wake()
	// settle applies a verdict, and calls channel.free before anything else is delivered.
	settle(*channel, []delivery, queueapi.Verdict)
}

// job is a message that a source hands out.
type job struct {
	message    *message.Message
	place      queueapi.Place
	deliveries int // with this one
}

// consumer is a consumer. conn.mu guards the fields from prefetch to lastTag.
type consumer struct {
	channel          *channel
	tag              string
	queue            *Queue
	worker           *worker
	source           source
	noAck, exclusive bool
	priority         int64
	timeout          time.Duration // 0: that of its queue

	prefetch, previousPrefetch int // 0: no limit

	started, ended bool
	lacksMemory    bool
	unacked        int
	lastTag        uint64    // of its last delivery
	nextTurn       time.Time // until then the reader does not wait for its queue, which had nothing
}

// start sends basic.consume-ok, and lets messages follow. It returns false if the queue is gone.
func (k *consumer) start(noWait bool) bool {
	ch, c := k.channel, k.channel.c
	c.mu.Lock()
	if k.ended {
		c.mu.Unlock()
		return false
	}
	if ch.shared.consumers == nil {
		ch.shared.consumers = map[string]*consumer{}
	}
	if ch.shared.consumers[k.tag], k.started = k, true; !noWait {
		c.put(frame.Begin(c.buffer(), ch.id, frame.BasicConsumeOk).Short(k.tag).End())
	}
	c.mu.Unlock()
	c.g.metrics.consumers.Add(1)
	k.source.wake()
	return true
}

func (k *consumer) isStarted() bool {
	k.channel.c.mu.Lock()
	defer k.channel.c.mu.Unlock()
	return k.started
}

// end takes a consumer from its channel. With tell, the client learns of it.
func (k *consumer) end(tell bool) {
	ch, c := k.channel, k.channel.c
	c.mu.Lock()
	defer c.mu.Unlock()
	running := k.started && !k.ended
	if k.ended = true; !running {
		return
	}
	delete(ch.shared.consumers, k.tag)
	c.g.metrics.consumers.Add(-1)
	switch {
	case !tell || !c.tellCancel:
	case c.mu.holdsCancels:
		c.mu.heldCancels = append(c.mu.heldCancels, k)
	default:
		k.sendCancel()
	}
}

// sendCancel sends basic.cancel, unless the channel is closing. The caller holds conn.mu.
func (k *consumer) sendCancel() {
	ch, c := k.channel, k.channel.c
	if !ch.shared.stopped {
		c.put(frame.Begin(c.buffer(), ch.id, frame.BasicCancel).Short(k.tag).Bits(true).End())
	}
}

// holdCancels delays the basic.cancel of the connection's consumers until send is called.
func (c *conn) holdCancels() (send func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.holdsCancels = true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		for _, k := range c.mu.heldCancels {
			k.sendCancel()
		}
		c.mu.holdsCancels = false
		c.mu.heldCancels = nil
	}
}

// room returns how many more messages the consumer may get, if its connection's backlog is below a limit.
// The caller holds conn.mu.
func (k *consumer) room(backlog int) int {
	s, n := &k.channel.shared, queueapi.MaxHeld
	if !k.started || k.ended || k.lacksMemory || s.stopped || k.channel.c.mu.ended {
		return 0
	}
	if k.prefetch > 0 && !k.noAck {
		n = min(n, k.prefetch-k.unacked)
	}
	if s.prefetchAll > 0 && !isReplyName(k.queue.Name) {
		if s.turn != nil && s.turn != k {
			return 0
		}
		n = min(n, s.prefetchAll-s.counted)
	}
	if n <= 0 || k.channel.c.starves(k.source, backlog) {
		return 0
	}
	return n
}

// free returns how many messages may be taken for the consumer.
func (k *consumer) free() int {
	k.channel.c.mu.Lock()
	defer k.channel.c.mu.Unlock()
	return k.room(busyBacklog)
}

// deliver sends a message, if the consumer has room.
func (k *consumer) deliver(j *job) (tag uint64, sent bool) {
	ch, c := k.channel, k.channel.c
	c.mu.Lock()
	defer c.mu.Unlock()
	s, m := &ch.shared, j.message
	if k.room(c.g.deliveryBacklog()) == 0 {
		s.contended = s.contended || s.prefetchAll > 0 && s.counted >= s.prefetchAll
		return 0, false
	}
	if !k.hasMemory(m.Size()) {
		return 0, false
	}
	if s.lastTag++; !k.noAck {
		c.mu.deliveries++
		s.unacked.add(delivery{s.lastTag, k.source, k, j.place, c.mu.deliveries})
		s.counted++
		k.unacked++
	}
	ch.sendMessage(frame.Begin(c.buffer(), ch.id, frame.BasicDeliver).Short(k.tag).Uint64(s.lastTag).Bits(j.deliveries > 1).Short(m.Exchange).Short(m.Key), k.queue, j)
	k.lastTag = s.lastTag
	return s.lastTag, true
}

// answerGet sends basic.get-ok, unless the channel is closing. left is how many messages are ready after this one.
func (ch *channel) answerGet(from source, q *Queue, j *job, left int64, noAck bool) (tag uint64, sent bool) {
	c, s, m := ch.c, &ch.shared, j.message
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.stopped || c.mu.ended {
		return 0, false
	}
	if s.lastTag++; !noAck {
		c.mu.deliveries++
		s.unacked.add(delivery{s.lastTag, from, nil, j.place, c.mu.deliveries})
	}
	ch.sendMessage(frame.Begin(c.buffer(), ch.id, frame.BasicGetOk).Uint64(s.lastTag).Bits(j.deliveries > 1).Short(m.Exchange).Short(m.Key).Uint32(count32(left)), q, j)
	return s.lastTag, true
}

// sendMessage ends a method, and adds the content. The caller holds conn.mu.
func (ch *channel) sendMessage(w frame.Writer, q *Queue, j *job) {
	m := j.message
	if j.deliveries > 1 && (q.Rules.Quorum || q.Rules.DeliveryLimit >= 0) {
		counted := *m
		counted.SetHeaders(Table{"x-delivery-count": int64(j.deliveries - 1)})
		m = &counted
	}
	c := ch.c
	before := c.mu.waiting()
	c.put(frame.AppendHeader(w.End(), ch.id, &m.Properties, len(m.Body)))
	for part := range slices.Chunk(m.Body, c.frameMax-frame.Overhead) {
		c.put(frame.AppendBody(c.buffer(), ch.id, part))
	}
	if q.Exclusive {
		c.mu.fromMemory += c.mu.waiting() - before
	}
	c.g.metrics.delivered.Add(1)
}

// roster is the consumers of one queue on this node. The lock of its source guards it.
type roster struct {
	// consumers are in the order of their turns: the highest priority first, and then who has waited longest.
	// With a single active consumer, that is the first one.
	consumers []*consumer
	single    bool
}

func errExclusiveUse(q *Queue) error { return errorf(AccessRefused, "%s in exclusive use", q) }

func (r *roster) add(k *consumer) error {
	r.single = k.queue.Rules.SingleActive
	if len(r.consumers) > 0 && (k.exclusive || r.consumers[0].exclusive) || k.exclusive && r.single {
		return errExclusiveUse(k.queue)
	}
	at := len(r.consumers)
	for at > int(byteOf(r.single)) && r.consumers[at-1].priority < k.priority {
		at--
	}
	r.consumers = slices.Insert(r.consumers, at, k)
	return nil
}

func (r *roster) remove(k *consumer) {
	r.consumers = slices.DeleteFunc(r.consumers, func(other *consumer) bool { return other == k })
}

// cancelAll ends all consumers, and tells their clients.
func (r *roster) cancelAll() {
	for _, k := range r.consumers {
		k.end(true)
	}
	r.consumers = nil
}

func (r *roster) active() []*consumer {
	if r.single {
		return r.consumers[:min(1, len(r.consumers))]
	}
	return r.consumers
}

func (r *roster) anyRoom() bool {
	return slices.ContainsFunc(r.active(), func(k *consumer) bool { return k.free() > 0 })
}

func (r *roster) use() use {
	return use{consumers: int64(len(r.consumers)), exclusive: int64(byteOf(len(r.consumers) > 0 && r.consumers[0].exclusive))}
}

// offer gives a message to the first consumer with room, or returns nil. If user is set, only its consumers count.
func (r *roster) offer(j *job, user *principal.Principal) (_ *consumer, tag uint64) {
	all := r.active()
	for i, k := range all {
		if user != nil && k.channel.c.caller.Principal != *user {
			continue
		}
		if tag, sent := k.deliver(j); sent {
			for ; i+1 < len(all) && all[i+1].priority == k.priority; i++ {
				all[i], all[i+1] = all[i+1], k
			}
			return k, tag
		}
	}
	return nil, 0
}
