package amqp

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/register"
)

const (
	// maxConsumers is how many consumers a node has.
	maxConsumers = 200_000
)

func (ch *channel) consumers() []*consumer {
	ch.c.mu.Lock()
	defer ch.c.mu.Unlock()
	return slices.Collect(maps.Values(ch.shared.consumers))
}

func (ch *channel) wakeConsumers() {
	for _, k := range ch.consumers() {
		k.source.wake()
	}
}

// syncConsumers lets the channel's consumers get what is ready for them now.
func (ch *channel) syncConsumers() {
	for _, k := range ch.consumers() {
		k.sync(ch.c.ctx)
	}
}

func (ch *channel) consume(a *frame.Args) error {
	c := ch.c
	_, queue, tag, bits, arguments := a.Uint16(), nameArgument(a), a.Short(), a.Bits(), a.Table()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	if tag == "" {
		tag = "amq.ctag-" + rand.Text()
	}
	c.mu.Lock()
	_, reused := ch.shared.consumers[tag]
	c.mu.Unlock()
	k := &consumer{channel: ch, tag: tag, noAck: bits[1], exclusive: bits[2], prefetch: ch.takePrefetch()}
	k.worker = newWorker(ch, k)
	k.worker.leastPrefetch = int64(k.limit())
	var err error
	switch {
	case reused:
		return errorf(NotAllowed, "attempt to reuse consumer tag '%s'", tag)
	case c.g.metrics.consumers.Load() >= maxConsumers:
		return errorf(ResourceError, "this node has %d consumers, which is the limit; connect to another node", maxConsumers)
	case cmp.Or(queue, ch.lastQueue) == replyQueue:
		err = ch.addReplyConsumer(k)
	default:
		err = ch.addConsumer(k, queue, arguments)
	}
	if err != nil {
		return err
	}
	if !k.start(bits[3]) {
		return missing("queue", c.virtualHost, k.queue.Name)
	}
	if k.priority != 0 && k.queue.Rules.SingleActive { // an AMQP response cannot carry a warning
		c.g.argumentLog.Warn("x-priority does not make an AMQP consumer the single active consumer", "queue", k.queue.String(), "consumer", tag,
			"cause", "the active consumer stays active until it stops, and priorities only order the waiting consumers of one node; to switch to this consumer, stop the others")
	}
	if r := k.queue.Rules; r.MaxLength >= 0 || r.MaxBytes >= 0 {
		k.sync(c.ctx) // the queue must know of the consumer before it drops the channel's next message
	}
	return nil
}

// addConsumer adds a consumer to its queue. It gets nothing before it is started.
func (ch *channel) addConsumer(k *consumer, queue string, arguments Table) error {
	c, g := ch.c, ch.c.g
	name, err := ch.queueName(queue)
	if err != nil {
		return err
	}
	if g.memoryQueue(name) != nil {
		defer g.lockName(name)() // it must not expire meanwhile
	}
	if k.queue, err = ch.queueToConsume(name, arguments); err != nil {
		return err
	}
	if err := k.configure(arguments); err != nil {
		return err
	}
	if k.queue.IsStream() {
		return ch.addStreamConsumer(k, arguments)
	}
	g.touch(k.queue)
	if m := g.memoryQueue(name); m != nil && k.queue.Exclusive {
		k.source = m
		return m.add(k)
	}
	// An exclusive one waits for silent nodes before it is added, or their consumers would take it for a rival.
	if k.exclusive && g.awaitUnused(c.ctx, k.queue, register.InUse) != nil {
		return errExclusiveUse(k.queue)
	}
	if err := g.withFeed(k.queue, func(f *feed) error { return f.add(k) }); err != nil {
		return err
	}
	// Each node adds its consumer before it asks the others, so of two in conflict at least one is refused.
	if err = g.checkRivals(c.ctx, k); err == nil {
		err = g.keepStored(c.ctx, k.queue)
	}
	if err == nil && k.queue.AutoDelete {
		err = g.markConsumed(c.ctx, k.queue)
	}
	if err != nil {
		k.source.remove(k)
	}
	return err
}

// checkRivals refuses a consumer if it or another one is exclusive.
func (g *Gateway) checkRivals(ctx context.Context, k *consumer) error {
	switch uses, all := g.usesOf(ctx, []*Queue{k.queue}); {
	case uses[0].exclusive > 0 && uses[0].consumers > 1:
		return errExclusiveUse(k.queue)
	case k.exclusive && !all.answered:
		return errorf(AccessRefused, "%s may be in use on a node that is not responding; try again", k.queue)
	}
	return nil
}

func (k *consumer) configure(arguments Table) error {
	for _, name := range []string{"x-priority", "x-consumer-timeout"} {
		value, set := arguments[name]
		switch n, ok := frame.Integer(value); {
		case !set:
		case !ok:
			return errorf(PreconditionFailed, "invalid arg '%s' for %s: {unacceptable_type,%s}", name, k.queue, frame.TypeName(value))
		case name == "x-priority":
			k.priority = n
		case n < 0:
			return errorf(PreconditionFailed, "invalid arg '%s' for %s: {value_negative,%d}", name, k.queue, n)
		case n > 0:
			k.timeout = time.Duration(min(n, 1<<42)) * time.Millisecond
		}
	}
	if k.queue.IsStream() {
		return checkStreamFilter(k.queue, arguments)
	}
	return nil
}

// checkStreamFilter refuses the types with which a consumer would miss messages in silence.
func checkStreamFilter(q *Queue, arguments Table) error {
	if value, set := arguments["x-stream-match-unfiltered"]; set {
		if _, ok := value.(bool); !ok {
			return errorf(PreconditionFailed, "invalid arg 'x-stream-match-unfiltered' for %s: {unacceptable_type,%s}", q, frame.TypeName(value))
		}
	}
	filter, set := arguments["x-stream-filter"]
	values, isList := filter.([]any)
	if set && !isList {
		values = []any{filter}
	}
	for _, value := range values {
		if _, ok := value.(string); !ok {
			return errorf(PreconditionFailed, "invalid arg 'x-stream-filter' for %s: {unacceptable_type,%s}", q, frame.TypeName(value))
		}
	}
	return nil
}

// timeoutOf returns how long a client may keep a message of a stored queue, unless its consumer has a time of its own.
func (g *Gateway) timeoutOf(q *Queue) time.Duration {
	if own := g.latest(q).Rules.ConsumerTimeout; own > 0 {
		return own
	}
	return time.Duration(g.limits.ConsumerTimeoutMillis) * time.Millisecond
}

func (ch *channel) cancel(a *frame.Args) error {
	c := ch.c
	tag, noWait := a.Short(), a.Bits()[0]
	if err := a.End(); err != nil {
		return malformed(err)
	}
	c.mu.Lock()
	k := ch.shared.consumers[tag]
	c.mu.Unlock()
	if k != nil {
		k.sync(c.ctx)
		k.stop()
		k.withFeed((*feed).handBack)
		k.afterStop(c.ctx)
	}
	if !noWait {
		c.send(c.begin(ch.id, frame.BasicCancelOk).Short(tag))
	}
	return nil
}

// stop takes a consumer from its channel and its queue. Its unacknowledged messages stay with the channel.
func (k *consumer) stop() {
	k.end(false)
	k.source.remove(k)
	if k.source == k.channel.reply {
		k.channel.removeReplyConsumer()
	}
}

// afterStop waits until what was taken for a consumer is back, and deletes an auto-delete queue.
func (k *consumer) afterStop(ctx context.Context) {
	g := k.channel.c.g
	k.sync(ctx)
	if g.touch(k.queue); k.queue.AutoDelete && g.open.Err() == nil {
		g.removeUnused(ctx, k.queue, 0)
	}
}

func (k *consumer) sync(ctx context.Context) {
	if f, ok := k.source.(*feed); ok {
		f.sync(ctx)
	}
}

func (ch *channel) get(a *frame.Args) error {
	c, g := ch.c, ch.c.g
	_, queue, noAck := a.Uint16(), nameArgument(a), a.Bits()[0]
	if err := a.End(); err != nil {
		return malformed(err)
	}
	name, err := ch.queueName(queue)
	if err != nil {
		return err
	}
	q, err := g.existingQueue(c.ctx, c.caller, c, queueapi.OpTake, name)
	if err != nil {
		return err
	}
	if q.IsStream() {
		return errNotOfStreams("basic.get", q)
	}
	if err := g.keep(c.ctx, q); err != nil {
		return err
	}
	found := false
	if m := g.memoryQueue(name); m != nil && q.Exclusive {
		found = m.get(ch, noAck)
	} else {
		err = patiently(c.ctx, func() (err error) {
			found, err = g.getStored(ch, q, noAck)
			return err
		})
	}
	if err == nil && !found {
		c.send(c.begin(ch.id, frame.BasicGetEmpty).Short(""))
	}
	return err
}
