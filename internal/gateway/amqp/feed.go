package amqp

import (
	"context"
	"sync"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/front"
	"github.com/fanfold/fanfold/internal/wait"
)

// feed connects the channels of this node with one queue of Fanfold. Its goroutine does rounds
// (feed_round.go). Each stores the settlements that have gathered, extends the leases of the messages that
// channels have, and takes as many messages as the consumers have room for.
type feed struct {
	g      *Gateway
	queue  *Queue
	topic  cluster.TopicID
	holder *front.Holder // only for its goroutine
	woken  chan struct{} // capacity 1
	claim  claim         // only for its goroutine

	mu struct {
		sync.Mutex
		roster
		held     map[front.Place]hold
		pending  []front.Settlement
		settleAt time.Time // when pending must be sent
		renewAt  time.Time // when to look at held; zero: it is empty
		gets     []*getting
		syncs    []chan struct{}
		gone     bool // its goroutine has ended, or is about to
	}
}

// hold is a message that a channel has.
type hold struct {
	channel  *channel
	tag      uint64
	extended time.Time
	deadline time.Time // for the client's answer
}

// getting is a basic.get that waits for its answer.
type getting struct {
	channel *channel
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

func (g *Gateway) feedAt(topic cluster.TopicID) *feed {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.mu.feeds[topic]
}

// feedOf returns the feed of a queue, or nil. q may be nil.
func (g *Gateway) feedOf(q *Queue) *feed {
	if q == nil || q.Exclusive {
		return nil
	}
	if t := g.queues.Definitions().Topic(q.Topic); t != nil {
		return g.feedAt(t.ID)
	}
	return nil
}

// withFeed calls use with the locked feed of a queue, which it starts if there is none.
func (g *Gateway) withFeed(q *Queue, use func(*feed) error) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.current().topicOf(q.Topic)
	if t == nil || g.mu.stopped {
		return missing("queue", q.VirtualHost, q.Name)
	}
	f := g.mu.feeds[t.ID]
	if f != nil {
		if f.mu.Lock(); f.mu.gone {
			f.mu.Unlock()
			f = nil
		}
	}
	if f == nil {
		f = &feed{g: g, queue: q, topic: t.ID, holder: g.queues.NewHolder(t, q.Topic), woken: make(chan struct{}, 1)}
		f.mu.held, g.mu.feeds[t.ID] = map[front.Place]hold{}, f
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
	return f.mu.add(k)
}

func (f *feed) remove(k *consumer) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.remove(k)
	f.wake()
}

func (f *feed) wake() { signal(f.woken) }

func (f *feed) use() use {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.use()
}

func (f *feed) anyRoom() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.mu.anyRoom()
}

func (f *feed) settle(ch *channel, deliveries []delivery, verdict front.Verdict) {
	f.mu.Lock()
	defer f.mu.Unlock()
	ch.free(deliveries)
	for _, d := range deliveries {
		if h := f.mu.held[d.place]; h.channel == ch && h.tag == d.tag { // otherwise its lease was lost
			delete(f.mu.held, d.place)
			f.toSettle(d.place, verdict)
		}
	}
	f.wake()
}

// toSettle adds a settlement to the next round. The caller holds mu.
func (f *feed) toSettle(place front.Place, verdict front.Verdict) {
	switch {
	case verdict != front.Ack || f.queue.Version == 0: // in another protocol's queue, the next job may wait for it
		f.mu.settleAt = time.Time{}
	case len(f.mu.pending) == 0:
		f.mu.settleAt = time.Now().Add(ackLinger)
	}
	f.mu.pending = append(f.mu.pending, front.Settlement{Place: place, Verdict: verdict})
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
func (f *feed) awaitDeadLetters(ctx context.Context, c front.Caller) {
	for pause := time.Millisecond; f.queue.Rules.DeadExchange != nil && pause < 200*time.Millisecond; pause *= 2 {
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
	get := &getting{channel: ch, noAck: noAck, until: time.Now().Add(answerWithin), done: make(chan error, 1)}
	err := g.withFeed(q, func(f *feed) error {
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
		if err == nil && !get.found && g.queues.Rules(q.Topic).DropOldest {
			g.syncFeed(ctx, q) // otherwise the queue takes the get for a free consumer, and exceeds its length for it
		}
		return get.found, err
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// metadataChanged ends the feed of a queue that is deleted.
func (f *feed) metadataChanged(v *view) {
	if t := v.topicOf(f.queue.Topic); t == nil || t.ID != f.topic {
		f.end()
	} else if f.queue.Rules.SingleActive {
		f.wake()
	}
}

// end cancels the consumers, and answers all that wait. Later settlements are ignored.
func (f *feed) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.mu.cancelAll()
	for _, get := range f.mu.gets {
		get.done <- missing("queue", f.queue.VirtualHost, f.queue.Name)
	}
	for _, done := range f.mu.syncs {
		close(done)
	}
	f.mu.gone, f.mu.gets, f.mu.syncs, f.mu.pending, f.mu.held = true, nil, nil, nil, nil
	f.wake()
}
