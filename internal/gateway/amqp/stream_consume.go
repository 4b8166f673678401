package amqp

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

const (
	// streamOffset is the argument that says where a consumer begins, and the header that says where a message is.
	streamOffset = "x-stream-offset"
	// maxStreamConsumers is how many consumers of streams a node has.
	maxStreamConsumers = 10_000
	// mostLookedBack is how many offsets are searched for the last message of a stream.
	mostLookedBack = 1024
	// findTimeWithin is how long basic.consume waits for the offset of a time.
	findTimeWithin = 2 * time.Second
)

// addStreamConsumer finds where a consumer begins, before the client can publish what it expects to get.
func (ch *channel) addStreamConsumer(k *consumer, arguments Table) error {
	g, q := ch.c.g, k.queue
	switch {
	case k.noAck:
		return errNotOfStreams("automatic acknowledgement", q)
	case k.limit() == 0:
		return errorf(PreconditionFailed, "consumer prefetch count is not set for stream %s; call basic.qos first", q)
	case k.exclusive:
		return errorf(PreconditionFailed, "stream %s cannot have an exclusive consumer", q)
	case g.streamConsumers.Load() >= maxStreamConsumers:
		return errorf(ResourceError, "this node has %d consumers of streams, which is the limit; connect to another node", maxStreamConsumers)
	}
	from, ok := streamPosition(arguments[streamOffset], ch.c.g.queues.Now())
	if !ok {
		return errorf(PreconditionFailed, "invalid arg '%s' for %s: it must be first, last, next, an offset, a timestamp, or an age such as 7D", streamOffset, q)
	}
	r := &streamReader{g: g, k: k, filter: streamFilterOf(arguments), woken: make(chan struct{}, 1)}
	if err := r.check(); err != nil {
		return err
	}
	if err := r.begin(ch.c.ctx, from); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ch.c.ctx)
	r.stop, k.source = stop, r
	g.mu.Lock()
	g.mu.streams[q.ID()] = append(g.mu.streams[q.ID()], r)
	g.mu.Unlock()
	g.spawn(func() { r.run(ctx) })
	return nil
}

func streamPosition(argument any, now time.Time) (_ queuewire.Position, ok bool) {
	switch value := argument.(type) {
	case nil:
		return queuewire.Position{Kind: queuewire.AtEnd}, true
	case frame.Timestamp:
		return queuewire.Position{Kind: queuewire.AtTime, N: int64(min(value, 1<<50)) * 1000}, true
	case string:
		if at, named := namedPositions[value]; named {
			return at, true
		}
		age, ok := route.ParseAge(value)
		return queuewire.Position{Kind: queuewire.AtTime, N: now.UnixMilli() - age}, ok
	}
	offset, ok := frame.Integer(argument)
	return queuewire.Position{Kind: queuewire.AtOffset, N: offset}, ok
}

var namedPositions = map[string]queuewire.Position{
	"first": {Kind: queuewire.AtBeginning}, "last": {Kind: queuewire.BeforeEnd, N: 1}, "next": {Kind: queuewire.AtEnd},
}

// begin leaves a time to the reader's goroutine if it is not found soon. It may be in tiered storage, whose failure must
// not end the connection.
func (r *streamReader) begin(ctx context.Context, from queuewire.Position) error {
	if from.Kind != queuewire.AtTime {
		return r.seek(ctx, from)
	}
	ctx, cancel := context.WithTimeout(ctx, findTimeWithin)
	defer cancel()
	if r.seek(ctx, from) != nil {
		r.sought = &from
	}
	return nil
}

// seek sets the next offset. For the last message it goes further back while it finds only the markers and the
// aborted records of transactions.
func (r *streamReader) seek(ctx context.Context, to queuewire.Position) error {
	caller, t := r.k.channel.c.caller, r.k.queue.Entry.Log
	offset, below, err := r.g.queues.Locate(ctx, caller, t, to)
	if err != nil {
		return err
	}
	r.next = offset
	for back := int64(0); to.Kind == queuewire.BeforeEnd && back < min(2*below+1, mostLookedBack); back = 2*back + 1 {
		page, err := r.g.queues.ReadStream(ctx, caller, t, offset-min(back, below), 0)
		n := len(page.Records)
		if n > 0 {
			r.next = min(offset, page.Records[n-1].Offset)
		}
		page.Release()
		if err != nil || n > 0 {
			break
		}
	}
	return nil //nolint:nilerr // run meets the error again, and knows what to do
}

// streamFilter says which messages a consumer wants, by their header x-stream-filter-value.
type streamFilter struct {
	values     map[string]bool // nil: all messages
	unfiltered bool            // also those without that header
}

func streamFilterOf(arguments Table) (f streamFilter) {
	value, set := arguments["x-stream-filter"]
	if !set {
		return f
	}
	f.values = map[string]bool{}
	f.unfiltered, _ = arguments["x-stream-match-unfiltered"].(bool)
	list, _ := value.([]any)
	for _, one := range append(list, value) {
		if text, ok := one.(string); ok {
			f.values[text] = true
		}
	}
	return f
}

func (f streamFilter) wants(m *message.Message) bool {
	if f.values == nil {
		return true
	}
	header, found := frame.Find(m.Properties[frame.Headers], "x-stream-filter-value")
	return found && f.values[string(header.Value)] || !found && f.unfiltered
}

func (g *Gateway) streamReaders(name route.Name) []*streamReader {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Clone(g.mu.streams[name])
}

// recheckStreams ends the consumers that cannot go on, also while they wait.
func (g *Gateway) recheckStreams() {
	g.mu.Lock()
	readers := slices.Concat(slices.Collect(maps.Values(g.mu.streams))...)
	g.mu.Unlock()
	for _, r := range readers {
		if err := r.check(); err != nil {
			r.end(err)
		}
	}
}

// check returns why the consumer cannot read its stream, or nil.
func (r *streamReader) check() error {
	q := r.k.queue
	t := streamTopic(r.g.queues.Definitions(), q)
	if t == nil {
		return missing("queue", q.VirtualHost, q.Name)
	}
	if err := r.g.queues.Allow(r.k.channel.c.caller, needOn(queueapi.OpTake, q)); err != nil {
		return err
	}
	return checkOnePartition(q, t)
}
