package amqp

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
)

// With direct reply-to a client gets answers without declaring a queue. Its requests name replyQueue, and the broker
// puts a name in its place that has the node, its epoch (fence.go) and a secret. Whoever knows that name may
// publish to it. The answers wait in a memoryQueue that has no definition.

const replyQueue = "amq.rabbitmq.reply-to"

func isReplyName(name string) bool { return strings.HasPrefix(name, replyQueue+".") }

// addReplyConsumer gives a consumer of replyQueue its name.
func (ch *channel) addReplyConsumer(k *consumer) error {
	g := ch.c.g
	switch {
	case !k.noAck:
		return errorf(PreconditionFailed, "reply consumer cannot acknowledge")
	case ch.reply != nil:
		return errorf(PreconditionFailed, "reply consumer already set")
	}
	g.mu.Lock() // first, so that watchFences finds the queue if it sees a later epoch
	epoch, _ := epochOf(g.queues.Definitions(), g.node)
	name := route.Name{VirtualHost: ch.c.virtualHost, Name: fmt.Sprintf("%s.%d.%d.%s", replyQueue, g.node, epoch, rand.Text())}
	q := &memoryQueue{g: g, queue: replyQueueAt(g.node, name), owner: ch.c}
	g.mu.replies[name], ch.c.replies[q] = q, struct{}{}
	g.mu.Unlock()
	k.queue, k.source, ch.reply = q.queue, q, q
	return q.add(k)
}

func replyQueueAt(node int32, name route.Name) *Queue {
	return &Queue{VirtualHost: name.VirtualHost, Name: name.Name, Exclusive: true, Node: node, Rules: route.NoRules}
}

func (ch *channel) removeReplyConsumer() {
	g := ch.c.g
	g.metrics.dropped.Add(ch.reply.discard())
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.mu.replies, ch.reply.queue.ID())
	delete(ch.c.replies, ch.reply)
	ch.reply = nil
}

// replyTarget returns a name of direct reply-to as a queue, or nil if its consumer is known to be gone.
func (g *Gateway) replyTarget(name route.Name) *Queue {
	if !isReplyName(name.Name) {
		return nil
	}
	text, rest, _ := strings.Cut(name.Name[len(replyQueue)+1:], ".")
	id, err := strconv.ParseInt(text, 10, 32)
	node := int32(id)
	if err != nil || !g.queues.HasNode(node) || node == g.node && g.inMemoryAt(name) == nil {
		return nil
	}
	text, _, _ = strings.Cut(rest, ".")
	epoch, _ := strconv.ParseUint(text, 10, 64) // the names of earlier releases have none
	if now, _ := epochOf(g.queues.Definitions(), node); epoch < now {
		return nil
	}
	return replyQueueAt(node, name)
}

// checkReplyQueue answers queue.declare for a name of direct reply-to.
func (g *Gateway) checkReplyQueue(ctx context.Context, name route.Name) error {
	if name.Name == replyQueue {
		return nil
	}
	if q := g.replyTarget(name); q != nil {
		if uses, _ := g.usesOf(ctx, []*Queue{q}); uses[0].consumers > 0 || !g.queues.Alive(q.Node) { // an answer will find out
			return nil
		}
	}
	return missing("queue", name.VirtualHost, name.Name)
}
