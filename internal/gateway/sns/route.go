package sns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/gateway/aws"
	"github.com/fanfold/fanfold/internal/gateway/sns/filter"
	"github.com/fanfold/fanfold/internal/gateway/sqs"
	"github.com/fanfold/fanfold/internal/queue/front"
	"github.com/fanfold/fanfold/internal/wait"
)

// What becomes of a message for a subscription, in metrics.
const (
	delivered    = "delivered"
	filtered     = "filtered"
	failed       = "failed" // for now: the gateway or the publisher tries again
	deadLettered = "dead_lettered"
	dropped      = "dropped"
)

func (g *Gateway) count(s *subscription, result string) {
	g.deliveries.WithLabelValues(s.Protocol, result).Inc()
}

// route is the messages for one subscription, in their order.
type route struct {
	to       *subscription
	messages []*message
	err      error // why they are not delivered yet
}

// match returns the routes that have messages.
func (g *Gateway) match(t *topic, messages []*message) (routes []*route) {
	type view struct {
		*message
		protocol string
	}
	views := map[view]*filter.Message{}
	passes := func(s *subscription, m *message) bool {
		v := view{m, s.Protocol}
		if views[v] == nil {
			views[v] = &filter.Message{Body: m.textFor(s.Protocol)}
			for _, a := range m.Attributes {
				views[v].AddAttribute(a.Name, a.Type, string(a.Value))
			}
		}
		return s.filter.Matches(views[v])
	}
	for s := range g.subscriptionsIn(g.Queues.Definitions(), t.name()) {
		if s.State != "" {
			continue
		}
		r := &route{to: s}
		for _, m := range messages {
			if s.filter == nil || passes(s, m) {
				r.messages = append(r.messages, m)
			} else {
				g.count(s, filtered)
			}
		}
		if len(r.messages) > 0 {
			routes = append(routes, r)
		}
	}
	return routes
}

const notification = "Notification"

// fields returns the fields of the envelope before its signature.
func (m *message) fields(t *topic, protocol string) []field {
	all := []field{
		{"Type", notification}, {"MessageId", m.id}, {"SequenceNumber", m.sequence}, {"TopicArn", t.arn()},
		{"Subject", m.Subject}, {"Message", m.textFor(protocol)}, {"Timestamp", timestamp(m.at)},
	}
	return slices.DeleteFunc(all, func(f field) bool { return f.value == "" && f.name != "Message" })
}

// signFor signs each text that goes into an envelope, once.
func (g *Gateway) signFor(ctx context.Context, t *topic, routes []*route) (err error) {
	for _, r := range routes {
		for _, m := range r.messages {
			text := m.textFor(r.to.Protocol)
			if _, done := m.signatures[text]; done || r.to.isRaw() {
				continue
			} else if m.signatures == nil {
				m.signatures = map[string]signature{}
			}
			if m.signatures[text], err = g.sign(ctx, t, m.fields(t, r.to.Protocol)); err != nil {
				return err
			}
		}
	}
	return nil
}

// parcel is a message in the form that one subscription gets.
type parcel struct {
	sqs.Message
	id     string
	sender front.Caller
}

func (g *Gateway) pack(t *topic, s *subscription, m *message) parcel {
	text := m.textFor(s.Protocol)
	p := parcel{id: m.id, Message: sqs.Message{GroupID: m.group, DeduplicationID: m.DedupID, TraceHeader: m.Trace}}
	if p.sender.Principal, _ = principal.Parse(m.Sender); s.isRaw() {
		p.Body, p.Attributes = []byte(text), m.Attributes
		return p
	}
	fields := m.fields(t, s.Protocol)
	if signed, ok := m.signatures[text]; ok {
		fields = append(fields, signed.fields(g.baseURL(s))...)
	}
	p.Body = envelope(append(fields, field{"UnsubscribeURL", g.unsubscribeURL(t, s)}), m.Attributes)
	return p
}

// fanOut is how many subscriptions one call writes to at a time.
const fanOut = 32

// deliverAll writes the messages of routes to their queues. It returns what is left to try again.
func (g *Gateway) deliverAll(ctx context.Context, pass front.Pass, t *topic, routes []*route) []*route {
	wait.Each(routes, fanOut, func(r *route) error {
		g.deliver(ctx, pass, t, r)
		return nil
	})
	return slices.DeleteFunc(routes, func(r *route) bool { return len(r.messages) == 0 })
}

// deliver leaves in a route the messages that are worth another try.
func (g *Gateway) deliver(ctx context.Context, pass front.Pass, t *topic, r *route) {
	s, parcels := r.to, make([]parcel, len(r.messages))
	for i, m := range r.messages {
		parcels[i] = g.pack(t, s, m)
	}
	var errs []error
	if name, ok := queueName(s.Endpoint); ok {
		errs = g.toQueue(ctx, pass, name, parcels)
	} else {
		errs = toOwnQueue(ctx, pass, s, parcels)
	}
	var left []*message
	for i, err := range errs {
		if err == nil && !s.isHTTP() {
			g.count(s, delivered)
		} else if isFinal(err) || kindOf(err) == front.Full && s.deadLetterQueue() != "" {
			err = g.giveUp(ctx, pass, t, s, parcels[i], err)
		}
		if err != nil {
			g.count(s, failed)
			g.troubles.Warn("a queue does not take a message of SNS for now", "subscription", s.arn(t), "cause", err)
			left, r.err = append(left, r.messages[i]), forPublisher(s.arn(t), err)
		}
	}
	r.messages = left
}

// forPublisher returns an error without the name of the queue, which a publisher may have no right to know.
func forPublisher(subscription string, err error) error {
	if kindOf(err) == front.Full {
		return throttled.Errorf("The queue of subscription %s is full. Other subscriptions may have got the message. Try again later.", subscription)
	}
	return aws.ServiceUnavailable.Errorf("The queue of subscription %s cannot be reached. Other subscriptions may have got the message. Try again.", subscription)
}

// finalError is a failure that no retry would mend.
type finalError struct{ error }

func isFinal(err error) bool {
	return errors.As(err, new(finalError)) || slices.Contains([]front.Kind{front.NotFound, front.TooLarge, front.Invalid}, kindOf(err))
}

// toQueue writes to a queue of SQS, and returns an error or nil for each parcel.
func (g *Gateway) toQueue(ctx context.Context, pass front.Pass, name string, parcels []parcel) []error {
	q, err := g.SQS.Find(ctx, name)
	if errors.Is(err, sqs.ErrNoQueue) {
		err = finalError{fmt.Errorf("queue %s does not exist", name)}
	}
	errs := slices.Repeat([]error{err}, len(parcels))
	if err != nil {
		return errs
	}
	records := make([]front.Message, len(parcels))
	for i, p := range parcels {
		if !q.FIFO && p.DeduplicationID != "" { // only a standard topic passes groups on to a standard queue
			p.GroupID, p.DeduplicationID = "", ""
		}
		if records[i], err = q.Record(p.sender, &p.Message); err != nil {
			errs[i] = finalError{err}
		}
	}
	forward(ctx, pass, q.Topic, records, errs)
	return errs
}

// forward writes the records that have no error yet, and fills in their errors.
func forward(ctx context.Context, pass front.Pass, topic string, records []front.Message, errs []error) {
	var valid []front.Message
	var places []int
	for i := range records {
		if errs[i] == nil {
			valid, places = append(valid, records[i]), append(places, i)
		}
	}
	if len(valid) == 0 {
		return
	}
	results, err := pass.Forward(ctx, topic, valid)
	for i, place := range places {
		if errs[place] = err; err == nil {
			errs[place] = results[i].Err
		}
	}
}

// giveUp puts a parcel into the subscription's dead-letter queue, or else drops it. After an error it has done neither.
func (g *Gateway) giveUp(ctx context.Context, pass front.Pass, t *topic, s *subscription, p parcel, why error) error {
	notKept := errors.New("the subscription has no RedrivePolicy")
	if name := s.deadLetterQueue(); name != "" {
		if notKept = g.toQueue(ctx, pass, name, []parcel{p})[0]; notKept == nil {
			g.count(s, deadLettered)
			g.troubles.Warn("a message of SNS cannot be delivered, and is in the dead-letter queue", "subscription", s.arn(t), "message", p.id, "cause", why)
			return nil
		} else if !isFinal(notKept) {
			return cmp.Or(ctx.Err(), notKept)
		}
	}
	g.count(s, dropped)
	g.lost.Warn("a message of SNS cannot be delivered, and is dropped", "subscription", s.arn(t), "message", p.id, "cause", why, "dead_letter_queue", notKept)
	return nil
}
