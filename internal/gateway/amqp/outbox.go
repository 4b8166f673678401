package amqp

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/internal/gateway/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/front"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// Each topic has one outbox for all channels of the node, and so has each other node for its exclusive
// queues. An outbox has one batch under way, which keeps the order. What arrives meanwhile is the next batch.

const (
	maxBatchBytes = 384 << 10
	// maxOutboxBytes is how much all outboxes hold. Then no connection that publishes is read.
	maxOutboxBytes = 64 << 20
	// diskFullPause is the time between two attempts to store messages on a full disk.
	diskFullPause = 500 * time.Millisecond
)

// post is a message on its way to its queues. After dispatch, conn.mu guards what changes in it.
type post struct {
	message   *message.Message
	key       []byte         // of its record
	headers   []front.Header // of its record
	delay     time.Duration
	pass      front.Pass
	channel   *channel // nil: it is a dead letter
	mandatory bool
	size      int // of the message in memory
	cost      int // what its parcels count for its connection

	number             uint64 // for its confirm; 0: it gets none
	left               int    // parcels that are under way
	failed, done, told bool
}

// parcel is a post for one queue.
type parcel struct {
	post *post
	to   *Queue
}

// destination is a topic, or else a node.
type destination struct {
	topic string
	node  int32
}

type outbox struct {
	to      destination
	waiting []parcel // guarded by outboxes.mu
}

type outboxes struct {
	bytes atomic.Int64

	mu   sync.Mutex
	all  map[destination]*outbox
	room chan struct{} // closed when they are not full any more; nil: nobody waits
}

func (o *outboxes) full() bool { return o.bytes.Load() >= maxOutboxBytes }

func (o *outboxes) awaitRoom(ctx context.Context) {
	o.mu.Lock()
	if !o.full() {
		o.mu.Unlock()
		return
	}
	if o.room == nil {
		o.room = make(chan struct{})
	}
	room := o.room
	o.mu.Unlock()
	select {
	case <-room:
	case <-ctx.Done():
	}
}

// dispatch gives a message to those of its queues that are in this node's memory, and appends parcels for the others.
func (g *Gateway) dispatch(parcels []parcel, p *post, to []*Queue) []parcel {
	for _, q := range to {
		if q.Exclusive && q.Node == g.node {
			if !g.pushHere(q.ID(), p.message, p.delay) {
				p.failed = true
				g.metrics.failed.Add(1)
			}
			continue
		}
		if !q.Exclusive && p.headers == nil {
			p.key, p.headers = p.message.Record()
		}
		parcels, p.left = append(parcels, parcel{p, q}), p.left+1
	}
	p.size = p.message.Size() + 48*len(p.headers)
	p.cost = p.size * p.left // each outbox makes a copy
	return parcels
}

// send puts parcels into their outboxes.
func (g *Gateway) send(parcels []parcel) {
	var fresh []*outbox
	o, bytes := &g.outboxes, 0
	o.mu.Lock()
	for _, p := range parcels {
		to := destination{p.to.Topic, p.to.Node}
		box := o.all[to]
		if box == nil {
			box = &outbox{to: to}
			o.all[to], fresh = box, append(fresh, box)
		}
		box.waiting, bytes = append(box.waiting, p), bytes+p.post.size
	}
	o.bytes.Add(int64(bytes))
	o.mu.Unlock()
	for _, box := range fresh {
		g.spawn(func() { g.empty(box) })
	}
}

// next returns the next batch of an outbox, after one of that many bytes. If there is none, the outbox is gone.
func (o *outboxes) next(box *outbox, after int) (batch []parcel, bytes int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.bytes.Add(-int64(after)); o.room != nil && !o.full() {
		close(o.room)
		o.room = nil
	}
	n := 0
	for ; n < len(box.waiting) && bytes < maxBatchBytes; n++ {
		bytes += box.waiting[n].post.size
	}
	if batch, box.waiting = box.waiting[:n:n], box.waiting[n:]; n == 0 {
		delete(o.all, box.to)
	}
	return batch, bytes
}

// empty sends the batches of an outbox until it has none.
func (g *Gateway) empty(box *outbox) {
	for batch, bytes := g.outboxes.next(box, 0); len(batch) > 0; batch, bytes = g.outboxes.next(box, bytes) {
		errs := make([]error, len(batch))
		if box.to.topic == "" {
			g.passOn(box.to.node, batch, errs)
		} else {
			g.store(box, batch, errs)
		}
		g.landed(batch, errs)
	}
}

// store appends a batch to its topic. On a full disk it blocks the publishers, and tries until there is space.
func (g *Gateway) store(box *outbox, batch []parcel, errs []error) {
	messages := make([]front.Message, len(batch))
	for i, p := range batch {
		m := p.post.message
		messages[i] = front.Message{Key: p.post.key, Value: m.Body, Headers: queueHeaders(p.post.headers, priorityIn(p.to, m), g.ttlIn(p.to, m), p.post.delay)}
	}
	for from := 0; ; {
		results, err := batch[from].post.pass.Forward(g.running, box.to.topic, messages[from:])
		for i := range errs[from:] {
			if errs[from+i] = err; err == nil {
				errs[from+i] = results[i].Err
			}
		}
		from = slices.IndexFunc(errs, func(err error) bool {
			e, ok := errors.AsType[*front.Error](err)
			return ok && e.DiskFull
		})
		if from < 0 {
			return
		}
		g.outboxes.mu.Lock()
		waiting := slices.Concat(batch[from:], box.waiting)
		g.outboxes.mu.Unlock()
		for _, p := range waiting {
			if ch := p.post.channel; ch != nil {
				ch.c.mu.Lock()
				ch.c.setBlocked(true)
				ch.c.mu.Unlock()
			}
		}
		if !wait.For(g.running, diskFullPause) {
			return
		}
	}
}

// priorityIn returns the priority that a message has in a queue.
func priorityIn(q *Queue, m *message.Message) uint8 {
	if q.Version == 0 { // its config decides
		return m.Priority()
	}
	return min(m.Priority(), q.Rules.MaxPriority)
}

// ttlIn returns the time to live of a message's record, or -1. With 0 it may wait for a consumer that is free.
func (g *Gateway) ttlIn(q *Queue, m *message.Message) time.Duration {
	ttl, _ := m.TTL() // it was checked when it was published
	if ttl != 0 && q.Rules.TTL != 0 {
		return ttl
	}
	if f := g.feedOf(q); f != nil && f.anyRoom() || len(g.queues.OtherNodes()) > 0 {
		return instantTTL
	}
	return 0
}

// queueHeaders adds the headers on which a queue acts.
func queueHeaders(headers []front.Header, priority uint8, ttl, delay time.Duration) []front.Header {
	add := func(name string, n int64) {
		headers = append(slices.Clip(headers), front.Header{Key: []byte(name), Value: strconv.AppendInt(nil, n, 10)})
	}
	if priority > 0 {
		add(queuewire.HeaderPriority, int64(priority))
	}
	if ttl >= 0 {
		add(queuewire.HeaderTTL, ttl.Milliseconds())
	}
	if delay > 0 {
		add("fanfold.deliver.after", delay.Milliseconds())
	}
	return headers
}

var errRefused = &front.Error{Kind: front.Full, Text: "the queue is full"}

// passOn sends a batch to queues in the memory of another node, once. If that node has died, they are gone.
func (g *Gateway) passOn(node int32, batch []parcel, errs []error) {
	ctx, cancel := context.WithTimeout(g.running, 2*askWithin)
	defer cancel()
	refused, err := g.queues.AskGateway(ctx, node, publishRequest(batch))
	for end := time.Now().Add(askWithin); err != nil && time.Now().Before(end); {
		if !g.queues.Alive(node) {
			return
		}
		if !wait.For(g.running, 50*time.Millisecond) {
			break
		}
	}
	for i := range errs {
		if errs[i] = err; i < len(refused) && refused[i] != 0 {
			errs[i] = errRefused
		}
	}
}

// landed takes the results of a batch.
func (g *Gateway) landed(batch []parcel, errs []error) {
	for i, p := range batch {
		if errs[i] != nil {
			errs[i] = g.notStored(p, errs[i])
		}
	}
	var finished []*post
	for from, to := 0, 0; from < len(batch); from = to {
		ch := batch[from].post.channel
		for to < len(batch) && batch[to].post.channel == ch {
			to++
		}
		if ch == nil {
			continue
		}
		ch.c.mu.Lock()
		finished = finished[:0]
		for i := from; i < to; i++ {
			p, kind := batch[i].post, kindOf(errs[i])
			// A nack says that a message is not stored. Without confirms, only closing can.
			if p.failed = p.failed || errs[i] != nil; errs[i] != nil && kind != front.Full && (p.number == 0 || kind == front.TooLarge || kind == front.Invalid) {
				e := asError(errs[i])
				ch.failLocked(errorf(e.Code, "a message for %s may not be stored: %v", batch[i].to, errs[i]))
			}
			if p.left--; p.left == 0 {
				finished = append(finished, p)
			}
		}
		ch.finish(finished)
		ch.c.mu.Unlock()
	}
	clear(batch)
}

// notStored counts and reports a message that a queue does not have. It returns nil if the queue is gone.
func (g *Gateway) notStored(p parcel, err error) error {
	switch kind := kindOf(err); {
	case kind == front.NotFound:
		return nil
	case kind != front.Full:
		g.log.Warn("a message of AMQP may not be stored", "queue", p.to.String(), "error", err)
	case !p.to.Exclusive && p.to.Rules.Overflow == route.RejectPublishDLX:
		g.giveUp(p.to, p.post.message, message.MaxLength)
	}
	g.metrics.failed.Add(1)
	return err
}
