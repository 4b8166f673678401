package amqp

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// A delayed exchange keeps its messages in a delay queue, which is made for the first of them. Each has its delay
// and no time to live. So it expires when it is due, and the queue passes it to the router like any dead letter:
// at the partition's leader, and again until all destinations have it.

// headerMoreKey has one key of CC or BCC in a delay queue. The message itself has lost its BCC.
const headerMoreKey = "amqp.more-key"

// trailPrefix is before the names of a dead letter's __dlq headers in a delay queue, which would replace them with its own.
const trailPrefix = "amqp.trail."

// delayCaller is the caller for delay queues.
var delayCaller = queueapi.Itself(listenerName)

// delayQueueOf returns the delay queue of an exchange. It need not exist, so it has no Entry.
func delayQueueOf(x route.Name) *Queue {
	q := &Queue{VirtualHost: queueapi.DelayHost, Name: x.Name, Rules: route.NoRules, DelaysFor: &x}
	if x.VirtualHost != route.DefaultHost {
		q.VirtualHost += "." + x.VirtualHost
	}
	q.Topic = aclOf(q.ID()).Topic
	return q
}

// exchangeOfDelays undoes delayQueueOf. It relies on the target of dead letters, because naming that needs a right.
func exchangeOfDelays(e queueapi.Entry) (x route.Name, ok bool) {
	if !queueapi.IsDelayQueue(e) {
		return x, false
	}
	host := strings.TrimPrefix(e.VirtualHost[len(queueapi.DelayHost):], ".")
	x = route.Name{VirtualHost: cmp.Or(host, route.DefaultHost), Name: e.Name}
	return x, e.DeadLetterTarget() == aclOf(x).Topic
}

// routeNow returns where a message goes now, and the delay queues in which it waits. keys end with its own.
func (v *view) routeNow(x *Exchange, keys []string, m *message.Message) (routes route.Routes, waits []*Queue) {
	if m.Delay() == 0 {
		return v.Route(x, keys, &m.Properties), nil
	}
	routes = v.RouteUntilDelayed(x, keys, &m.Properties)
	for _, name := range routes.WaitsIn {
		waits = append(waits, delayQueueOf(route.Name{VirtualHost: x.VirtualHost, Name: name}))
	}
	return routes, waits
}

// checkDelayed refuses now what a queue would refuse when the message is due.
func checkDelayed(m *message.Message) error {
	switch ms, err := m.ReadDelay(); {
	case err != nil:
		return unmet(err)
	case ms == 0:
		return nil
	case ms > queueapi.MaxDelay.Milliseconds():
		return errorf(PreconditionFailed, "x-delay is %d ms; the longest delay is 365 days", ms)
	}
	_, headers := m.Record()
	return unmet((&queueapi.Message{Headers: headers}).Check())
}

// delayHeaders returns the headers of a message's record in a delay queue. That must not act on those of the publisher.
func (p *post) delayHeaders() []queueapi.Header {
	headers := slices.DeleteFunc(slices.Clone(p.headers), func(h queueapi.Header) bool { return bytes.HasPrefix(h.Key, []byte("fanfold.")) })
	for _, key := range p.moreKeys {
		headers = append(headers, queueapi.Header{Key: []byte(headerMoreKey), Value: []byte(key)})
	}
	for _, h := range p.trail {
		headers = append(headers, queueapi.Header{Key: append([]byte(trailPrefix), h.Key...), Value: h.Value})
	}
	delay := min(p.message.Delay(), queueapi.MaxDelay.Milliseconds())
	return append(queueHeaders(headers, 0, 0), queueapi.Header{Key: []byte("fanfold.deliver.after"), Value: strconv.AppendInt(nil, delay, 10)})
}

// appendDelayed is appendBatch for a delay queue.
func (g *Gateway) appendDelayed(q *Queue, messages []queueapi.Message, errs []error) {
	var results []queueapi.Published
	_, err := repeated(func() (bool, error) { // it may just be deleted for being empty
		e, err := g.ensureDelayQueue(g.running, q)
		if err == nil {
			results, err = g.queues.RoutedByBroker().ForwardTo(g.running, e, messages)
		}
		return true, err
	})
	for i := range errs {
		if errs[i] = err; err == nil {
			errs[i] = results[i].Err
		}
	}
}

func (g *Gateway) ensureDelayQueue(ctx context.Context, q *Queue) (queueapi.Entry, error) {
	at := aclOf(q.ID())
	defs := g.queues.Definitions()
	if e := defs.Queue(at); e.Works() {
		if ops := g.roomForMessages(e); ops != nil {
			if err := g.queues.Reconfigure(ctx, defs, []queueapi.Reconfiguration{{Of: e, TopicOps: ops}}); err != nil {
				return e, err
			}
		}
		return e, g.queues.Keep(ctx, e)
	}
	rules := *route.NoRules
	rules.DeadExchange = &q.DelaysFor.Name
	spec := g.newSpec(&Queue{VirtualHost: q.DelaysFor.VirtualHost, Rules: &rules}, at)
	spec.TopicConfigs["retention.ms"], spec.TopicConfigs["retention.bytes"] = "-1", "-1"
	e, _, err := g.queues.Declare(ctx, delayCaller, queueapi.Declaration{Spec: spec, Name: queueapi.Name(q.ID())})
	return e, err
}

// routeDue is Router.Route for a delay queue. The message keeps no trace of that queue.
func (g *Gateway) routeDue(v *view, exchange route.Name, rec *record.Record) queueapi.Routes {
	x := v.Exchange(exchange.VirtualHost, exchange.Name)
	if x == nil {
		return queueapi.Routes{}
	}
	var keys []string
	var trail []queueapi.Header
	for _, h := range rec.Headers {
		if string(h.Key) == headerMoreKey {
			keys = append(keys, string(h.Value))
		} else if name, ok := bytes.CutPrefix(h.Key, []byte(trailPrefix)); ok {
			trail = append(trail, queueapi.Header{Key: name, Value: h.Value})
		}
	}
	m := &message.Message{}
	m.FromRecord("", rec.Key, rec.Value, rec.Headers)
	names := v.Route(x, append(keys, m.Key), &m.Properties).Queues
	m.TakeDelay()
	routes := g.routesTo(&post{message: m, trail: trail, pass: g.queues.RoutedByBroker()}, g.targets(v, x.VirtualHost, names), rec)
	routes.ByKey = true
	return routes
}

// sweepDelaysEvery is the time between two attempts to delete the delay queues of deleted exchanges.
const sweepDelaysEvery = time.Minute

// sweepDelayQueues deletes such a queue when it is empty. Until then the exchange may be declared again, as an
// auto-delete one is when its worker restarts.
func (g *Gateway) sweepDelayQueues() {
	for wait.For(g.open, sweepDelaysEvery) {
		for e, x := range g.current().delayQueues {
			unused := func(context.Context, queueapi.Entry) error {
				if now := g.current().Exchange(x.VirtualHost, x.Name); now != nil && now.Type == route.Delayed {
					return errors.New("its exchange exists")
				}
				return nil
			}
			if unused(g.open, e) == nil {
				d := deletionOfDelays(e)
				d.IfEmpty, d.If = true, unused
				_, _ = g.queues.Delete(g.open, delayCaller, d) // the next sweep tries again
			}
		}
	}
}

// deleteDelayQueues deletes those of a virtual host, so that a later one with its name gets none of their messages.
func (g *Gateway) deleteDelayQueues(ctx context.Context, virtualHost string) error {
	for e, x := range g.current().delayQueues {
		if x.VirtualHost != virtualHost {
			continue
		}
		if _, err := g.queues.Delete(ctx, delayCaller, deletionOfDelays(e)); err != nil && kindOf(err) != queueapi.NotFound {
			return err
		}
	}
	return nil
}

func deletionOfDelays(e queueapi.Entry) queueapi.Deletion {
	return queueapi.Deletion{Delete: queuewire.Delete{Queue: e.Key(), ID: e.ID, Topics: queuewire.DeleteUnread}}
}

// delayQueues walks the delay queues with their exchanges.
func (v *view) delayQueues(yield func(queueapi.Entry, route.Name) bool) {
	const prefix = "v." + queueapi.DelayHost
	for e := range v.defs.Queues(queueapi.Queue{Topic: prefix}) {
		if x, ok := exchangeOfDelays(e); !strings.HasPrefix(e.Topic, prefix) || ok && !yield(e, x) {
			return
		}
	}
}
