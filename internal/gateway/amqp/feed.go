package amqp

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// feed connects the channels of this node with one queue of Fanfold. Its goroutine does rounds
// (feed_round.go). Each stores the settlements that have gathered, extends the leases of the messages that
// channels have, and takes as many messages as the consumers have room for.
type feed struct {
	g      *Gateway
	queue  *Queue
	key    feedKey
	holder *queueapi.Holder // only for its goroutine
	woken  chan struct{}    // capacity 1
	claim  claim            // only for its goroutine

	counting atomic.Pointer[counting]

	mu struct {
		sync.Mutex
		roster
		getters  map[*channel]*worker
		claimed  bool // as claim.held
		held     map[queueapi.Place]hold
		ahead    ahead
		bursts   map[*worker]*burst
		pending  []queueapi.Settlement
		settleAt time.Time // when pending must be sent
		renewAt  time.Time // when to look at held; zero: it is empty
		gets     []*getting
		syncs    []chan struct{}
		gone     bool // its goroutine has ended, or is about to
	}
}

// feedKey is the place of a queue's feed. A later queue on the same topic takes it over.
type feedKey struct {
	topic cluster.TopicID
	group string // empty: it has the topic's name
}

func feedKeyOf(e queueapi.Entry) feedKey {
	if e.Group == e.Topic {
		return feedKey{topic: e.Log.ID}
	}
	return feedKey{e.Log.ID, e.Group}
}

// hold is a message that a channel has.
type hold struct {
	by        *worker
	tag       uint64
	since     int64     // in milliseconds since 1970
	confirmed time.Time // the beginning of the last round that has stored its lease
	delivered time.Time // by Gateway.now
}

// getting is a basic.get that waits for its answer.
type getting struct {
	channel *channel
	worker  *worker
	noAck   bool
	until   time.Time
	found   bool
	done    chan error // capacity 1
}

const (
	// ackLinger is how long acknowledgements wait for a round that is needed anyway.
	ackLinger = 5 * time.Millisecond
	// answerWithin is how long a method waits for a queue without a leader.
	answerWithin = 20 * time.Second
)

func (g *Gateway) feedAt(key feedKey) *feed {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.feeds[key]
}

// feedOf returns the feed of a queue, or nil. q may be nil.
func (g *Gateway) feedOf(q *Queue) *feed {
	if q == nil || q.Exclusive {
		return nil
	}
	if f := g.feedAt(feedKeyOf(q.Entry)); f != nil && f.queue.Entry.ID == q.Entry.ID {
		return f
	}
	return nil
}

// withFeed calls use with the locked feed of a queue, which it starts if there is none.
func (g *Gateway) withFeed(q *Queue, use func(*feed) error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mu.stopped || q.Exclusive || !g.queues.Definitions().Current(q.Entry).Works() {
		return missing("queue", q.VirtualHost, q.Name)
	}
	key := feedKeyOf(q.Entry)
	f := g.mu.feeds[key]
	if f != nil {
		if f.queue.Entry.ID != q.Entry.ID {
			f.end()
		}
		if f.mu.Lock(); f.mu.gone {
			f.mu.Unlock()
			f = nil
		}
	}
	if f == nil {
		f = &feed{g: g, queue: q, key: key, holder: g.queues.NewHolder(q.Entry), woken: make(chan struct{}, 1)}
		f.mu.held, g.mu.feeds[key], g.mu.unchecked[f] = map[queueapi.Place]hold{}, f, true
		f.mu.getters = map[*channel]*worker{}
		f.mu.bursts = map[*worker]*burst{}
		f.mu.Lock()
		g.tasks.Go(f.run)
	}
	defer f.wake()
	defer f.mu.Unlock()
	return use(f)
}

// add adds a consumer. The caller holds mu.
func (f *feed) add(k *consumer) error {
	k.source = f
	f.returnAhead()
	return f.mu.add(k)
}

func (f *feed) remove(k *consumer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.remove(k)
	f.returnAhead()
	f.wake()
}

func (f *feed) wake() { signal(f.woken) }

func (f *feed) use() use {
	f.mu.Lock()
	defer f.mu.Unlock()
	u := f.mu.use()
	u.unacknowledged = int64(len(f.mu.held))
	return u
}

func (f *feed) anyRoom() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.anyRoom()
}

func (f *feed) settle(ch *channel, deliveries []delivery, verdict queueapi.Verdict) {
	mayBeLeaving := verdict == queueapi.Release && f.countsInterruptions()
	recorded := verdict
	if verdict == queueapi.Release {
		recorded = f.countedRequeue(ch)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	ch.free(deliveries)
	now, ran, lingering := time.Now(), f.g.now(), len(f.mu.pending) > 0
	for _, d := range deliveries {
		if h, ok := f.mu.held[d.place]; ok && h.by.channel == ch && h.tag == d.tag { // otherwise its lease was lost
			if mayBeLeaving {
				f.requeue(h.by, d, now)
			} else {
				f.failBurst(h.by)
				f.toSettle(d.place, recorded)
			}
			h.by.finish(now, h.tag)
			delete(f.mu.held, d.place)
			f.mu.ahead.noteAck(ran.Sub(h.delivered))
		}
	}
	if verdict == queueapi.Release { // later messages must not pass these
		f.returnAhead()
	}
	f.deliverAhead(now)
	if verdict != queueapi.Ack || !lingering || !f.mu.ahead.enough() { // otherwise its timer is set
		f.wake()
	}
}

// toSettle adds a settlement to the next round. The caller holds mu.
func (f *feed) toSettle(place queueapi.Place, verdict queueapi.Verdict) {
	switch {
	case verdict != queueapi.Ack || f.queue.Version == 0 || f.queue.Foreign: // in another protocol's queue, the next job may wait for it
		f.mu.settleAt = time.Time{}
	case len(f.mu.pending) == 0:
		f.mu.settleAt = time.Now().Add(ackLinger)
	}
	f.mu.pending = append(f.mu.pending, queueapi.Settlement{Place: place, Verdict: verdict})
}

// sync waits until the settlements so far are stored, and the consumers have got what is ready for them.
func (f *feed) sync(ctx context.Context) {
	done := make(chan struct{})
	f.mu.Lock()
	if f.mu.gone {
		f.mu.Unlock()
		return
	}
	f.mu.syncs = append(f.mu.syncs, done)
	f.mu.Unlock()
	f.wake()
	timer := time.NewTimer(answerWithin)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
	case <-ctx.Done():
	}
}

func (g *Gateway) syncFeed(ctx context.Context, q *Queue) {
	if f := g.feedOf(q); f != nil {
		f.sync(ctx)
	}
}

// awaitDeadLetters gives the queue a moment to route its dead letters, so that a client which has rejected
// a message finds it in the next queue.
func (f *feed) awaitDeadLetters(ctx context.Context, c queueapi.Caller) {
	for pause := time.Millisecond; f.g.latest(f.queue).Rules.DeadExchange != nil && pause < 200*time.Millisecond; pause *= 2 {
		if n, err := f.g.queues.Count(ctx, c, fanfoldQueue(f.queue)); err != nil || n.Dead == 0 || !wait.For(ctx, pause) {
			return
		}
	}
}

// getStored answers basic.get, and returns false if there is no message.
func (g *Gateway) getStored(ch *channel, q *Queue, noAck bool) (found bool, _ error) {
	ctx := ch.c.ctx
	if f := g.feedOf(q); f != nil && f.anyRoom() { // consumers come first
		f.sync(ctx)
	}
	get := &getting{channel: ch, noAck: noAck, until: g.now().Add(answerWithin), done: make(chan error, 1)}
	err := g.withFeed(q, func(f *feed) error {
		get.worker = f.getter(ch, noAck)
		if f.mu.gets = append(f.mu.gets, get); noAck {
			ch.awaits(f, false)
		}
		return nil
	})
	if err != nil {
		return false, err
	}
	select {
	case err := <-get.done:
		if err == nil && !get.found && g.queues.Config(q.Entry.Key()).DropOldest {
			g.syncFeed(ctx, q) // otherwise the queue takes the get for a free consumer, and exceeds its length for it
		}
		return get.found, err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// endIfDeleted ends the feed if its queue is deleted.
func (f *feed) endIfDeleted() {
	if !f.g.queues.Definitions().Current(f.queue.Entry).Works() {
		f.end()
	}
}

// end cancels the consumers, and answers all that wait. Later settlements are ignored.
func (f *feed) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.cancelAll()
	f.mu.ahead = ahead{}
	clear(f.mu.bursts)
	for _, get := range f.mu.gets {
		get.done <- missing("queue", f.queue.VirtualHost, f.queue.Name)
	}
	for _, done := range f.mu.syncs {
		close(done)
	}
	f.mu.gone, f.mu.gets, f.mu.syncs, f.mu.pending, f.mu.held = true, nil, nil, nil, nil
	f.wake()
}
