package amqp

import (
	"cmp"
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// usableQueue returns a queue on which a caller may do something, or nil if there is none. by is the
// caller's connection, if it has one.
func (g *Gateway) usableQueue(ctx context.Context, c queueapi.Caller, by *conn, op queueapi.Operation, name route.Name) (*Queue, error) {
	asked := g.needOf(op, name)
	if err := g.queues.Allow(c, asked); err != nil {
		return nil, err
	}
	q, err := g.findQueue(ctx, name)
	if q != nil && fanfoldQueue(q) != asked.Queue {
		err = g.queues.Allow(c, needOn(op, q))
	}
	if err != nil {
		return nil, err
	}
	return q, g.checkOwner(q, by)
}

// existingQueue is usableQueue for a queue that must exist.
func (g *Gateway) existingQueue(ctx context.Context, c queueapi.Caller, by *conn, op queueapi.Operation, name route.Name) (*Queue, error) {
	q, err := g.usableQueue(ctx, c, by, op, name)
	if err == nil && q == nil {
		err = missing("queue", name.VirtualHost, name.Name)
	}
	return q, err
}

// DeleteQueue deletes a queue with its bindings, and returns how many messages were ready.
func (g *Gateway) DeleteQueue(ctx context.Context, c queueapi.Caller, virtualHost, name string, ifUnused, ifEmpty bool) (messages int64, err error) {
	id := route.Name{VirtualHost: virtualHost, Name: name}
	if _, err = g.existingQueue(ctx, c, nil, queueapi.OpDelete, id); err == nil {
		messages, err = g.deleteQueue(ctx, c, nil, id, ifUnused, ifEmpty)
	}
	return messages, translate(err)
}

func (g *Gateway) deleteQueue(ctx context.Context, c queueapi.Caller, by *conn, name route.Name, ifUnused, ifEmpty bool) (messages int64, err error) {
	if g.memoryQueue(name) == nil {
		if _, err := g.queues.CatchUp(ctx); err != nil { // or it might confirm the deletion of an earlier queue
			return 0, err
		}
	}
	q, err := g.usableQueue(ctx, c, by, queueapi.OpDelete, name)
	if err != nil || q == nil {
		return 0, err
	}
	if ifUnused && !q.Exclusive { // a queue is closing for a shorter time than this may take
		if err := g.awaitUnused(ctx, q, 0); err != nil {
			return 0, err
		}
	}
	g.syncFeed(ctx, q)
	return g.remove(ctx, c, q, condition{empty: ifEmpty, unused: ifUnused})
}

// condition is what must hold of a queue when it is deleted.
type condition struct {
	empty, unused bool
	idle          time.Duration // with unused: for so long, on all nodes
}

func errNotEmpty(q *Queue) error { return errorf(PreconditionFailed, "%s not empty", q) }

// remove deletes a queue, and returns how many messages were ready. Its topic goes too, if it was made for
// the queue and no other queue reads it.
func (g *Gateway) remove(ctx context.Context, c queueapi.Caller, q *Queue, when condition) (messages int64, _ error) {
	defer g.deleteUnbound(ctx)
	if q.Exclusive {
		return g.removeFromMemory(ctx, q, when)
	}
	if q.IsStream() {
		return g.removeStream(ctx, c, q, when.empty)
	}
	d := queueapi.Deletion{Delete: queuewire.Delete{Queue: q.Entry.Key(), ID: q.Entry.ID, IfEmpty: when.empty}}
	if q.Entry.HasOwnTopic() {
		d.Topics = queuewire.DeleteUnread
	}
	var used error
	if when.unused {
		d.If = func(ctx context.Context, _ queueapi.Entry) error {
			_, used = g.checkUnused(ctx, q, when.idle)
			return used
		}
	}
	deleted, err := g.queues.Delete(ctx, c, d)
	if f := g.feedOf(q); f != nil {
		f.endIfDeleted()
	}
	switch {
	case err == nil && deleted.Counts != nil:
		return deleted.Counts.Ready + deleted.Counts.Blocked, nil
	case err == nil, kindOf(err) == queueapi.NotFound:
		return 0, nil
	case queueapi.ErrorOf(err, queueapi.Unavailable).Cause == queuewire.NotEmpty:
		return 0, errNotEmpty(q)
	}
	return 0, cmp.Or(used, err)
}

func (g *Gateway) removeFromMemory(ctx context.Context, q *Queue, when condition) (messages int64, _ error) {
	defer g.lockName(q.ID())()
	m, now := g.memoryQueue(q.ID()), g.current().Queue(q.ID())
	if m == nil || now == nil || now.Version != q.Version {
		return 0, nil
	}
	if messages = m.use().ready; when.empty && messages > 0 {
		return 0, errNotEmpty(q)
	}
	if when.unused {
		if _, err := g.checkUnused(ctx, q, when.idle); err != nil {
			return 0, err
		}
	}
	g.removeExclusive(ctx, m)
	return messages, nil
}

// PurgeQueue removes the messages that no consumer has, and returns their number.
func (g *Gateway) PurgeQueue(ctx context.Context, c queueapi.Caller, virtualHost, name string) (messages int64, err error) {
	messages, err = g.purgeQueue(ctx, c, nil, route.Name{VirtualHost: virtualHost, Name: name})
	return messages, translate(err)
}

func (g *Gateway) purgeQueue(ctx context.Context, c queueapi.Caller, by *conn, name route.Name) (messages int64, err error) {
	if m := g.memoryQueue(name); m != nil && m.owner == by {
		return m.purge(), nil
	}
	q, err := g.existingQueue(ctx, c, by, queueapi.OpDiscard, name)
	if err != nil {
		return 0, err
	}
	if q.IsStream() {
		return 0, errNotOfStreams("queue.purge", q)
	}
	g.syncFeed(ctx, q)
	purged, err := g.queues.Purge(ctx, c, fanfoldQueue(q))
	if err != nil {
		return 0, err
	}
	return purged.Jobs, nil
}
