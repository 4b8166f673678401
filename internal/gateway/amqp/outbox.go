package amqp

import (
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
)

// Each topic has one outbox for all channels of the node, and so has each other node for its exclusive
// queues. An outbox has one batch under way, which keeps the order. What arrives meanwhile is the next batch.

const (
	maxBatchBytes = 384 << 10
	// After a batch of longBatch messages, the next one is likely to be as long.
	longBatch = 16
	// shortOutbox is how many bytes an outbox may have and still use the reserve.
	shortOutbox = 2 << 20
	// diskFullPause is the time between two attempts to store messages on a full disk.
	diskFullPause = 500 * time.Millisecond
)

// post is a message on its way to its queues. After dispatch, conn.mu guards what changes in it.
type post struct {
	message   *message.Message
	key       []byte            // of its record
	headers   []queueapi.Header // of its record
	moreKeys  []string          // of CC and BCC, for delay queues
	trail     []queueapi.Header // the __dlq headers of a dead letter
	pass      queueapi.Pass
	channel   *channel   // nil: it is a dead letter
	results   chan error // of a dead letter whose queue waits: gets the result of each parcel
	mandatory bool
	size      int // of the message in memory
	cost      int // what its parcels count for its connection

	number             uint64 // for its confirm; 0: it gets none
	left               int    // parcels that are under way
	queues             int32  // that it was routed to, without those that were deleted before they had it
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
	bytes   int      // of waiting and the batch under way; guarded by outboxes.mu
}

type outboxes struct {
	bytes atomic.Int64
	limit int64 // the second half is a reserve for short outboxes, so that a queue that stands still stops no others

	mu   sync.Mutex
	all  map[destination]*outbox
	room chan struct{} // closed when there may be room again; nil: nobody waits
}

func (o *outboxes) full() bool { return o.bytes.Load() >= o.limit/2 }

// awaitRoom waits until a message of that size may go to some queues, or until ctx ends.
func (g *Gateway) awaitRoom(ctx context.Context, size int, to []*Queue) {
	changed := g.outboxes.lackOfRoom(size, to)
	if changed != nil {
		g.queues.Memory.OutboxWaits.Add(1)
	}
	for ; changed != nil; changed = g.outboxes.lackOfRoom(size, to) {
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// lackOfRoom returns nil if there is room, or else a channel that says when to ask again.
func (o *outboxes) lackOfRoom(size int, to []*Queue) <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	long := func(q *Queue) bool {
		box := o.all[destination{q.Topic, q.Node}]
		return box != nil && box.bytes > shortOutbox
	}
	if !o.full() || o.bytes.Load() < o.limit && int64(size)*int64(len(to)) <= o.limit/2 && !slices.ContainsFunc(to, long) {
		return nil
	}
	if o.room == nil {
		o.room = make(chan struct{})
	}
	return o.room
}

// dispatch gives a message to those of its queues that are in this node's memory, and appends parcels for the others.
func (g *Gateway) dispatch(parcels []parcel, p *post, to []*Queue) []parcel {
	p.queues = int32(len(to))
	var body *sharedBody
	for _, q := range to {
		if q.Exclusive && q.Node == g.node {
			if body == nil {
				body = &sharedBody{bytes: p.message.Body}
			}
			switch g.pushHere(q.ID(), p.message, body) {
			case pushRefused:
				p.failed = true
				g.metrics.failed.Add(1)
			case pushGone:
				p.queues--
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
		box.bytes += p.post.size
	}
	o.bytes.Add(int64(bytes))
	o.mu.Unlock()
	for _, box := range fresh {
		g.spawn(func() { g.empty(box) })
	}
}

// next returns the next batch of an outbox, after one of that many bytes. If there is none, the outbox is gone.
func (o *outboxes) next(box *outbox, after, most int) (batch []parcel, bytes int) {
	o.mu.Lock()
	defer o.mu.Unlock()
	wasClosed := box.bytes > shortOutbox || o.bytes.Load() >= o.limit
	box.bytes -= after
	o.bytes.Add(-int64(after))
	if o.room != nil && (wasClosed || !o.full()) {
		close(o.room)
		o.room = nil
	}
	n := 0
	for ; n < len(box.waiting) && bytes < most; n++ {
		bytes += box.waiting[n].post.size
	}
	if batch, box.waiting = box.waiting[:n:n], box.waiting[n:]; n == 0 {
		delete(o.all, box.to)
	} else if n >= longBatch && len(box.waiting) == 0 {
		box.waiting = slices.Grow(box.waiting, n)
	}
	return batch, bytes
}

// empty sends the batches of an outbox until it has none.
func (g *Gateway) empty(box *outbox) {
	batch, bytes := g.outboxes.next(box, 0, maxBatchBytes)
	var errs []error
	for len(batch) > 0 {
		errs = append(errs[:0], make([]error, len(batch))...)
		if box.to.topic == "" {
			g.passOn(box.to.node, batch, errs)
		} else {
			g.store(box, batch, errs)
		}
		most := maxBatchBytes
		if box.to.topic != "" && slices.ContainsFunc(errs, isUnavailable) {
			most = math.MaxInt // all wait for the leader together, and not one batch after the other
		}
		g.landed(batch, errs)
		batch, bytes = g.outboxes.next(box, bytes, most)
	}
}

func isUnavailable(err error) bool { return err != nil && kindOf(err) == queueapi.Unavailable }

// messageLists has empty lists for store. With small messages, such a list is larger than their bodies.
var messageLists = sync.Pool{New: func() any { return new([]queueapi.Message) }}

// store appends a batch to its topic. On a full disk it blocks the publishers, and tries until there is space.
func (g *Gateway) store(box *outbox, batch []parcel, errs []error) {
	list := messageLists.Get().(*[]queueapi.Message)
	*list = slices.Grow(*list, len(batch))
	messages := (*list)[:len(batch)]
	defer messageLists.Put(list)
	defer clear(messages)
	for i, p := range batch {
		m := p.post.message
		messages[i] = queueapi.Message{Key: p.post.key, Value: m.Body}
		if p.to.DelaysFor != nil {
			messages[i].Headers = p.post.delayHeaders()
		} else {
			messages[i].Headers = queueHeaders(p.post.headers, priorityIn(p.to, m), g.ttlIn(p.to, m))
		}
	}
	for from := 0; ; {
		g.appendBatch(batch[from:], messages[from:], errs[from:])
		from = slices.IndexFunc(errs, func(err error) bool {
			e, ok := errors.AsType[*queueapi.Error](err)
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

var errDeleted = &queueapi.Error{Kind: queueapi.NotFound, Text: "the queue was deleted"}

// appendBatch makes one attempt to store the messages of parcels. Those for a deleted queue are not written,
// because a later queue may have its name or its topic.
func (g *Gateway) appendBatch(batch []parcel, messages []queueapi.Message, errs []error) {
	if q := batch[0].to; q.DelaysFor != nil {
		g.appendDelayed(q, messages, errs)
		return
	}
	var to int
	for from := 0; from < len(batch); from = to {
		defs := g.queues.Definitions()
		t := logOf(defs, batch[from].to)
		for to = from + 1; to < len(batch) && (batch[to].to == batch[to-1].to || logOf(defs, batch[to].to) == t); {
			to++
		}
		var results []queueapi.Published
		var err, missed error = errDeleted, nil
		if t != nil {
			results, err = batch[from].post.pass.Append(g.running, t, messages[from:to])
		}
		for i := from; i < to; i++ {
			if errs[i] = err; err != nil {
				continue
			}
			if i == from || batch[i].to != batch[i-1].to {
				missed = g.reached(batch[i].to)
			}
			if errs[i] = missed; missed == nil {
				errs[i] = results[i-from].Err
			}
		}
	}
}

// logOf returns the topic of a queue, or nil if the queue and its siblings are deleted.
func logOf(defs queueapi.Definitions, q *Queue) (t *cluster.Topic) {
	for ; q != nil && t == nil; q = q.Sibling {
		if q.IsStream() {
			t = streamTopic(defs, q)
		} else {
			t = defs.Current(q.Entry).Log
		}
	}
	return t
}

// reached returns nil if a queue or one of its siblings has what was just written to their topic.
func (g *Gateway) reached(q *Queue) error {
	if q.IsStream() {
		return nil
	}
	err := g.queues.Reached(g.running, q.Entry)
	if err != nil && q.Sibling != nil && kindOf(err) == queueapi.NotFound {
		return g.reached(q.Sibling)
	}
	return err
}

// A quorum queue has two priorities, as in RabbitMQ 4.2: up to normalPriority, and above it.
const normalPriority = 4

// priorityIn returns the priority that a message has in a queue.
func priorityIn(q *Queue, m *message.Message) uint8 {
	if q.Version == 0 { // its config decides
		return m.Priority()
	}
	if q.Rules.Quorum && q.Rules.MaxPriority == 0 {
		return byteOf(m.Priority() > normalPriority)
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
func queueHeaders(headers []queueapi.Header, priority uint8, ttl time.Duration) []queueapi.Header {
	add := func(name string, n int64) {
		headers = append(slices.Clip(headers), queueapi.Header{Key: []byte(name), Value: strconv.AppendInt(nil, n, 10)})
	}
	if priority > 0 {
		add(queuewire.HeaderPriority, int64(priority))
	}
	if ttl >= 0 {
		add(queuewire.HeaderTTL, ttl.Milliseconds())
	}
	return headers
}

// landed takes the results of a batch.
func (g *Gateway) landed(batch []parcel, errs []error) {
	for i, p := range batch {
		if errs[i] != nil {
			g.notStored(p, errs[i])
		}
		if p.post.results != nil {
			p.post.results <- errs[i]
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
			if kind == queueapi.NotFound {
				p.queues--
				errs[i] = nil
			}
			// A nack says that a message is not stored. Without confirms, only closing can.
			if p.failed = p.failed || errs[i] != nil; errs[i] != nil && kind != queueapi.Full && (p.number == 0 || kind == queueapi.TooLarge || kind == queueapi.Invalid) {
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

// notStored counts and reports a message that a queue does not have.
func (g *Gateway) notStored(p parcel, err error) {
	switch kind := kindOf(err); {
	case kind == queueapi.NotFound:
		return
	case kind != queueapi.Full:
		g.log.Warn("a message of AMQP may not be stored", "queue", p.to.String(), "error", err)
	case !p.to.Exclusive && p.to.Rules.Overflow == route.RejectPublishDLX:
		g.giveUp(p.to, p.post.message, message.MaxLength)
	}
	g.metrics.failed.Add(1)
}
