package amqp

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
)

// With direct reply-to a client gets answers without a queue. Its requests name replyQueue, and the broker
// puts a name in its place that has the node and a secret. Whoever knows that name may publish to it.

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
	k.queue = &Queue{VirtualHost: ch.c.virtualHost, Name: fmt.Sprintf("%s.%d.%s", replyQueue, g.node, rand.Text()), Rules: route.NoRules}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.mu.replies[k.queue.ID()], ch.reply = k, k
	return nil
}

func (ch *channel) removeReplyConsumer() {
	g := ch.c.g
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.mu.replies, ch.reply.queue.ID())
	ch.reply = nil
}

// replyTarget returns a name of direct reply-to as a queue, or nil if its consumer is known to be gone.
func (g *Gateway) replyTarget(name route.Name) *Queue {
	if !isReplyName(name.Name) {
		return nil
	}
	text, _, _ := strings.Cut(name.Name[len(replyQueue)+1:], ".")
	node, err := strconv.ParseInt(text, 10, 32)
	g.mu.Lock()
	here := g.mu.replies[name] != nil
	g.mu.Unlock()
	if !here && (err != nil || int32(node) == g.node || !g.queues.Alive(int32(node))) {
		return nil
	}
	return &Queue{VirtualHost: name.VirtualHost, Name: name.Name, Exclusive: true, Node: int32(node), Rules: route.NoRules}
}

// checkReplyQueue answers queue.declare for a name of direct reply-to.
func (g *Gateway) checkReplyQueue(ctx context.Context, name route.Name) error {
	if name.Name == replyQueue {
		return nil
	}
	if q := g.replyTarget(name); q != nil {
		if uses, _ := g.usesOf(ctx, []*Queue{q}); uses[0].consumers > 0 {
			return nil
		}
	}
	return missing("queue", name.VirtualHost, name.Name)
}
