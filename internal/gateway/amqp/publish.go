package amqp

import (
	"cmp"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// maxHeaders is how many entries the headers of a message have. Two bytes make one, and it takes 48 in a record.
const maxHeaders = 4096

// incoming is a message of which some frames have arrived.
type incoming struct {
	message   *message.Message // nil: there is none
	mandatory bool
	hasHeader bool
	size      int // of the body
	reserved  int64
}

func (ch *channel) publish(a *frame.Args) error {
	_, exchange, key, bits := a.Uint16(), a.ShortBytes(), a.ShortBytes(), a.Bits()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if bits[1] {
		return errorf(NotImplemented, "immediate=true")
	}
	m := &message.Message{Exchange: ch.routed.exchange, Key: ch.routed.key} // mostly they are the same again
	if m.Exchange != string(exchange) {
		m.Exchange = string(exchange)
	}
	if m.Key != string(key) {
		m.Key = string(key)
	}
	ch.incoming = incoming{message: m, mandatory: bits[0]}
	return nil
}

// content takes the header or a part of the body.
func (ch *channel) content(f frame.Frame) (err error) {
	in, m := &ch.incoming, ch.incoming.message
	switch {
	case !in.hasHeader && f.Type != frame.TypeHeader:
		return errorf(UnexpectedFrame, "expected content header for class 60, got non content header frame instead")
	case in.hasHeader && f.Type != frame.TypeBody:
		return errorf(UnexpectedFrame, "expected content body, got non content body frame instead")
	case in.hasHeader && len(m.Body)+len(f.Payload) > in.size:
		return errorf(FrameError, "the body has more than the %d bytes that its header names", in.size)
	}
	if ch.c.method = frame.BasicPublish; in.hasHeader {
		m.Body = append(m.Body, f.Payload...)
		ch.c.unfinished.noteArrived(len(f.Payload))
	} else {
		err = ch.header(f.Payload)
	}
	if err != nil || len(m.Body) < in.size {
		return err
	}
	defer ch.dropIncoming() // it keeps its room while it waits for the outboxes
	return ch.accept(m, in.mandatory)
}

// header takes the room for the whole message, so that publishers do not block each other with half of theirs.
func (ch *channel) header(payload []byte) error {
	in, m := &ch.incoming, ch.incoming.message
	class, size, properties, err := frame.ParseHeader(payload)
	switch {
	case err != nil:
		return malformed(err)
	case class != frame.BasicPublish.Class():
		return errorf(UnexpectedFrame, "expected content header for class 60, got one for class %d instead", class)
	case size > uint64(ch.c.g.limits.MessageBytes):
		return errorf(PreconditionFailed, "message size %d is larger than configured max size %d", size, ch.c.g.limits.MessageBytes)
	}
	bytes := int64(m.Size()+len(properties)) + int64(size)
	if roomFor(ch.c.unfinished.bytes+bytes) > 0 {
		if err := ch.mayPublish(m); err != nil {
			return err
		}
		if err := ch.c.awaitReadersOf(m); err != nil {
			return err
		}
	}
	if err := ch.c.reserve(bytes, ch.tx == nil); err != nil {
		return err
	}
	in.hasHeader, in.size, in.reserved = true, int(size), bytes
	m.Body = make([]byte, 0, size)
	if err := m.Properties.Parse(slices.Clone(properties)); err != nil {
		return malformed(err)
	}
	return checkHeaderCount(m.Properties[frame.Headers])
}

// mayPublish keeps a user without rights from taking room. accept checks all rights.
func (ch *channel) mayPublish(m *message.Message) error {
	c, g := ch.c, ch.c.g
	switch {
	case m.Exchange != "":
		return g.queues.Allow(c.caller, need(queueapi.OpPublish, c.virtualHost, m.Exchange))
	case isReplyName(m.Key):
		return nil
	}
	return g.queues.Allow(c.caller, g.needOf(queueapi.OpPublish, route.Name{VirtualHost: c.virtualHost, Name: m.Key}))
}

func checkHeaderCount(table []byte) error {
	if len(table) <= 2*maxHeaders {
		return nil
	}
	n := 0
	for range frame.Fields(table) {
		n++
	}
	if n > maxHeaders {
		return errorf(PreconditionFailed, "the message has %d headers; the limit is %d", n, maxHeaders)
	}
	return nil
}

func (ch *channel) dropIncoming() {
	ch.c.unreserve(ch.incoming.reserved)
	ch.incoming = incoming{}
}

// accept checks and routes a complete message.
func (ch *channel) accept(m *message.Message, mandatory bool) error {
	c := ch.c
	c.g.metrics.published.Add(1)
	p := &post{message: m, channel: ch, mandatory: mandatory}
	r, err := ch.route(m)
	if err == nil {
		err = ch.checkProperties(p, r.delayed)
	}
	if err != nil {
		return err
	}
	p.failed = len(r.queues) == 0 && !isReplyName(m.Key) && c.g.queues.AwaitsRoutes(c.virtualHost) != nil
	if r.delayed {
		p.moreKeys = r.moreKeys
	}
	for _, source := range r.sources {
		err := patiently(c.ctx, func() (err error) {
			if p.pass, err = c.g.queues.Enter(c.caller, source, len(m.Body)+len(m.Properties[frame.Headers])); err != nil {
				c.uncork()
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	if ch.tx != nil {
		return ch.tx.add(p, r.queues)
	}
	return ch.post(p, r.queues)
}

func (ch *channel) checkProperties(p *post, delayed bool) error {
	m := p.message
	if id := m.Properties[frame.UserID]; id != nil && string(id) != ch.c.user {
		return errorf(PreconditionFailed, "user_id property set to '%s' but authenticated user was '%s'", id, ch.c.user)
	}
	if _, err := m.TTL(); err != nil {
		return unmet(err)
	}
	if string(m.Properties[frame.ReplyTo]) == replyQueue {
		if ch.reply == nil {
			return errorf(PreconditionFailed, "fast reply consumer does not exist")
		}
		m.Properties[frame.ReplyTo] = []byte(ch.reply.queue.Name)
	}
	if delayed {
		return checkDelayed(m)
	}
	return nil
}

// routed is where messages with one exchange and key go. A channel keeps the last one.
type routed struct {
	view          *view // nil: it holds for one message only
	exchange, key string
	queues        []*Queue
	sources       []string // the topics to which the publisher needs the right to write
	delayed       bool
	moreKeys      []string
}

// catchUpEvery limits how often messages for a missing queue make a channel ask the other nodes.
const catchUpEvery = time.Second

func (ch *channel) route(m *message.Message) (*routed, error) {
	c, r := ch.c, &ch.routed
	cc, err := m.MoreKeys("CC")
	bcc, wrong := m.MoreKeys("BCC")
	if err = cmp.Or(err, wrong); err != nil {
		return nil, unmet(err)
	}
	if _, has := frame.Find(m.Properties[frame.Headers], "BCC"); has {
		m.SetHeaders(nil, "BCC")
	}
	if err := c.g.despiteStalls(func() error { return c.g.queues.Recent(c.ctx) }); err != nil {
		return nil, err
	}
	more := append(cc, bcc...)
	if r.view == c.g.current() && r.exchange == m.Exchange && r.key == m.Key && len(more) == 0 {
		return r, nil
	}
	if err := ch.findRoute(m, more); err != nil || len(r.queues) > 0 || m.Exchange != "" || time.Since(ch.caughtUp) < catchUpEvery {
		return r, err
	}
	// Another protocol may just have made the queue on another node.
	if ch.caughtUp = time.Now(); len(c.g.queues.OtherNodes()) > 0 && !isReplyName(m.Key) {
		if _, err := c.g.queues.CatchUp(c.ctx); err != nil {
			return nil, err
		}
	}
	return r, ch.findRoute(m, more)
}

// findRoute sets ch.routed.
func (ch *channel) findRoute(m *message.Message, more []string) error {
	c, g, r := ch.c, ch.c.g, &ch.routed
	*r = routed{exchange: m.Exchange, key: m.Key, moreKeys: more}
	v, keys := g.current(), append(more, m.Key)
	if m.Exchange != "" {
		source := need(queueapi.OpPublish, c.virtualHost, m.Exchange)
		if r.sources = []string{source.Topic}; !g.queues.May(c.caller, source) { // first, so that it does not learn what exists
			return g.queues.Allow(c.caller, source)
		}
	}
	x, err := g.findExchange(c.ctx, c.virtualHost, m.Exchange)
	if err != nil {
		return err
	}
	if x.Internal {
		return errorf(AccessRefused, "cannot publish to internal %s", x)
	}
	now := g.current()
	routes, waits := now.routeNow(x, keys, m)
	r.queues, r.delayed = append(g.targets(now, c.virtualHost, routes.Queues), waits...), routes.Delayed
	for _, name := range routes.Queues {
		if m.Exchange == "" && !isReplyName(name) {
			r.sources = append(r.sources, g.needOf(queueapi.OpPublish, route.Name{VirtualHost: c.virtualHost, Name: name}).Topic)
		}
	}
	// Queues in memory can go without a change of the metadata.
	if !routes.ByHeaders && !routes.Delayed && len(more) == 0 && len(r.queues) == len(routes.Queues) && !slices.ContainsFunc(r.queues, func(q *Queue) bool { return q.Exclusive }) {
		r.view = v
	}
	return nil
}

// targets returns those of some queues that exist.
func (g *Gateway) targets(v *view, virtualHost string, names []string) (queues []*Queue) {
	for _, name := range names {
		id := route.Name{VirtualHost: virtualHost, Name: name}
		if q := v.Queue(id); q != nil && q.Exclusive && q.Node != g.node { // even if its node is silent: see fence.go
			queues = append(queues, q)
		} else if q := cmp.Or(g.replyTarget(id), g.queueIn(v, id)); q != nil {
			queues = append(queues, q)
		}
	}
	if len(queues) > 1 && slices.ContainsFunc(queues, func(q *Queue) bool { return !q.Exclusive && q.Entry.Group != q.Topic }) {
		return oncePerTopic(queues)
	}
	return queues
}

// oncePerTopic makes siblings of the queues that share a topic. Otherwise each would get the others' copies too.
func oncePerTopic(queues []*Queue) (merged []*Queue) {
	places := map[string]int{}
	for _, q := range queues {
		if at, seen := places[q.Topic]; seen && !q.Exclusive {
			both := *q
			both.Sibling, merged[at] = merged[at], &both
		} else {
			places[q.Topic], merged = len(merged), append(merged, q)
		}
	}
	return merged
}

// maxFlying is how many bytes of a connection's messages may wait to be stored. Then it is not read.
const maxFlying = 2 << 20

// flyingPerQueue raises maxFlying for a message with many queues, while the outboxes have room. Otherwise ten times
// the queues would get batches of a tenth the size, which makes a hundred times the writes.
const flyingPerQueue = 96 << 10

// mayFly reports whether the connection may send a message to so many queues. The caller holds mu.
func (c *conn) mayFly(queues int) bool {
	return !c.mu.blocked && (c.mu.flying < maxFlying || c.mu.flying/flyingPerQueue < queues && !c.g.outboxes.full())
}

// littleFlying is how many may wait also while the outboxes are full, so that a large fan-out does not stop all publishers.
const littleFlying = 32 << 10

func (c *conn) hasLittleFlying(more int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.flying+more <= littleFlying
}

// post sends a message on its way to its queues, or back.
func (ch *channel) post(p *post, to []*Queue) error {
	c, g := ch.c, ch.c.g
	if err := c.awaitReaders(to); err != nil {
		return err
	}
	if g.outboxes.full() && !c.hasLittleFlying(p.message.Size()*len(to)) {
		c.uncork()
		g.awaitRoom(c.ctx, p.message.Size(), to)
		defer c.uncork() // others that wait must see that the room is taken
	}
	if err := c.await(c.ctx, func() bool { return c.mayFly(len(to)) }); err != nil {
		return err
	}
	c.corked = g.dispatch(c.corked, p, to)
	if p.cost > maxFlying {
		defer c.uncork() // the outboxes count it before its room is given back
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if ch.confirming {
		ch.published++
		p.number, ch.shared.unconfirmed = ch.published, append(ch.shared.unconfirmed, p)
	}
	ch.shared.flying++
	if c.mu.flying += p.cost; p.left == 0 {
		ch.finish([]*post{p})
	}
	return nil
}

// uncork passes the messages of all frames that were read together to their outboxes.
func (c *conn) uncork() {
	if len(c.corked) > 0 {
		c.g.send(c.corked)
		clear(c.corked)
		c.corked = c.corked[:0]
	}
}
