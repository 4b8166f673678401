package sns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// SNS accepts messages that SQS refuses. Such a message goes to the subscription's dead-letter queue, or
// without one to the queue all the same (sqs.Message.AnyContent). If it cannot be stored at all, Publish
// fails. Only a message whose queue does not exist, or whose endpoint keeps failing, may be dropped.

var (
	errMissing  = errors.New("does not exist")
	errNoPolicy = fmt.Errorf("a RedrivePolicy %w", errMissing)
)

// isGone reports whether an error says that there is no queue to write to.
func isGone(err error) bool {
	if final, ok := errors.AsType[finalError](err); ok {
		err = final.error
	}
	return errors.Is(err, errMissing) || errors.Is(err, errUnsubscribed) || kindOf(err) == queueapi.NotFound
}

func (g *Gateway) hasDeadLetterQueue(s *subscription) bool {
	return s.Attributes[redrivePolicy] != "" && g.Queues.Definitions().Queue(sqs.QueueOf(s.deadLetterQueue())).Works()
}

// envelopeBytes is more than an envelope has besides the text and the attributes, and attributeBytes is more
// than an attribute takes besides its name, type and value.
const (
	envelopeBytes  = 16 << 10
	attributeBytes = 32
)

// refuseOversized fails the messages that are too large for any queue in the form that a subscription gets, and
// returns the routes without them. It runs before anything is written, so no subscription gets them.
func (g *Gateway) refuseOversized(ctx context.Context, t *topic, routes []*route) []*route {
	for _, r := range routes {
		for _, m := range r.messages {
			if m.err == nil && !r.to.isHTTP() {
				m.err = g.checkSize(ctx, t, r.to, m)
			}
		}
	}
	for _, r := range routes {
		r.messages = slices.DeleteFunc(r.messages, (*message).hasFailed)
	}
	return slices.DeleteFunc(routes, func(r *route) bool { return len(r.messages) == 0 })
}

func (m *message) hasFailed() bool { return m.err != nil }

func (g *Gateway) checkSize(ctx context.Context, t *topic, s *subscription, m *message) error {
	most := packCost*m.bytes + attributeBytes*len(m.Attributes) + envelopeBytes
	if most <= maxMessageBytes {
		return nil
	}
	room, err := g.Queues.Memory.Decoded.Take(ctx, s.Endpoint, most)
	if err != nil {
		return err
	}
	defer room.Release()
	p := g.pack(t, s, m)
	bytes := len(p.Body) + aws.AttributeBytes(p.Attributes)
	for _, a := range p.Attributes[min(len(p.Attributes), aws.MaxAttributes):] { // a topic has spare room for the headers of ten
		bytes += len(a.Name) + attributeBytes
	}
	if bytes > maxMessageBytes {
		return invalid("Message too long: subscription %s would get %d bytes, and a queue takes at most %d. No subscription has got it.", s.arn(t), bytes, maxMessageBytes)
	}
	return nil
}

// toDeadLetterQueue writes a message that has failed for a reason to the subscription's dead-letter queue.
func (g *Gateway) toDeadLetterQueue(ctx context.Context, pass queueapi.Pass, t *topic, s *subscription, p parcel, why error) error {
	name := s.deadLetterQueue()
	if name == "" {
		return errNoPolicy
	}
	p.AnyContent = true
	if err := g.toQueue(ctx, pass, name, []parcel{p})[0]; err != nil {
		return cmp.Or(ctx.Err(), err)
	}
	g.count(s, deadLettered)
	g.troubles.Warn("a message of SNS cannot be delivered, and is in the dead-letter queue", "subscription", s.arn(t), "message", p.id, "cause", why)
	return nil
}

// keepRefused makes a dead letter of a message that its queue has refused. Without a dead-letter queue it
// returns the refusal.
func (g *Gateway) keepRefused(ctx context.Context, pass queueapi.Pass, t *topic, s *subscription, p parcel, refusal error) error {
	if err := g.toDeadLetterQueue(ctx, pass, t, s, p, refusal); !isGone(err) {
		return err
	}
	return refusal
}

// giveUp makes a dead letter of a message, or drops it if there is no dead-letter queue. After an error it has done neither.
func (g *Gateway) giveUp(ctx context.Context, pass queueapi.Pass, t *topic, s *subscription, p parcel, why error) error {
	notKept := g.toDeadLetterQueue(ctx, pass, t, s, p, why)
	if !isGone(notKept) {
		return notKept
	}
	g.count(s, dropped)
	g.lost.Warn("a message of SNS cannot be delivered, and is dropped", "subscription", s.arn(t), "message", p.id, "cause", why, "dead_letter_queue", notKept)
	return nil
}
