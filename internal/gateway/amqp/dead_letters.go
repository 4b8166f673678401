package amqp

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/protocol/record"
)

// deadLetter returns the dead letter of a message, and the queues that it reaches. The exchange is looked up now.
func (g *Gateway) deadLetter(virtualHost string, m *message.Message, d message.Death) (*post, []*Queue) {
	dead, cycle := m.DeadLetter(d)
	p, v := &post{message: dead, pass: g.queues.RoutedByBroker()}, g.current()
	x := v.Exchange(virtualHost, d.Exchange)
	if x == nil {
		return p, nil
	}
	p.moreKeys, _ = dead.MoreKeys("CC") // a header that is no array has none
	routes, waits := v.routeNow(x, append(slices.Clip(p.moreKeys), dead.Key), dead)
	names := slices.DeleteFunc(routes.Queues, func(name string) bool { return slices.Contains(cycle, name) })
	return p, append(g.targets(v, virtualHost, names), waits...)
}

// giveUp passes on a message that is in no topic: one of an exclusive queue, or one that a full queue has refused.
func (g *Gateway) giveUp(from *Queue, m *message.Message, reason string) {
	var to []*Queue
	var p *post
	if r := from.Rules; r.DeadExchange != nil {
		p, to = g.deadLetter(from.VirtualHost, m, message.Death{Queue: from.Name, Reason: reason, Time: g.queues.Now(), Exchange: *r.DeadExchange, Key: r.DeadKey})
	}
	if len(to) == 0 {
		g.metrics.dropped.Add(1)
		return
	}
	g.send(g.dispatch(nil, p, to))
}

// router routes the dead letters of the queues whose partitions this node leads (queueapi.Router). The queue
// keeps each until the topics have it.
type router struct{ g *Gateway }

var reasons = map[string]string{"expired": message.Expired, "overflow": message.MaxLength, "delivery_limit": message.DeliveryLimit}

// Route takes the cause and the time from the dead letter's trail, and adds them to x-death.
func (r router) Route(_ *cluster.Image, name string, from queueapi.Queue, rec *record.Record) (routes queueapi.Routes, _ error) {
	g, v := r.g, r.g.current()
	if x, ok := exchangeOfDelays(v.defs.Queue(from)); ok {
		return g.routeDue(v, x, rec), nil
	}
	virtualHost, d, err := g.deathIn(name, from)
	if err != nil {
		return routes, err
	}
	var kept, own []record.RecordHeader
	for _, h := range rec.Headers {
		key := string(h.Key)
		if key == queuewire.DeadTrail {
			if last, ok := queuewire.LastStay(h.Value); ok {
				d.Reason, d.Time = cmp.Or(reasons[last.Cause], message.Rejected), time.UnixMilli(last.Timestamp)
			}
		}
		if strings.HasPrefix(key, queuewire.DeadPrefix) {
			kept = append(kept, h)
		} else {
			own = append(own, h)
		}
	}
	var m message.Message
	m.FromRecord(d.Queue, rec.Key, rec.Value, own)
	p, to := g.deadLetter(virtualHost, &m, d)
	p.trail = append(kept, m.Notes(own)...)
	return g.routesTo(p, to, rec), nil
}

// routesTo returns the router's answer for a message, and gives its record the headers for those queues.
func (g *Gateway) routesTo(p *post, to []*Queue, rec *record.Record) (routes queueapi.Routes) {
	var others []*Queue
	priority := uint8(0)
	for _, q := range to {
		if q.Exclusive || q.DelaysFor != nil {
			others = append(others, q)
		} else {
			routes.Topics, priority = append(routes.Topics, q.Topic), max(priority, priorityIn(q, p.message))
		}
	}
	_, headers := p.message.Record()
	ttl, _ := p.message.TTL() // it was checked when it was published
	rec.Headers = append(queueHeaders(headers, priority, cmp.Or(ttl, instantTTL)), p.trail...)
	if len(others) > 0 {
		routes.Pass = g.handover(p, others)
	}
	return routes
}

// handover returns how a dead letter gets to queues in memory, and to delay queues, which need other headers.
// It waits while one of their clients is behind.
func (g *Gateway) handover(p *post, to []*Queue) *queueapi.Handover {
	h := &queueapi.Handover{Send: func(ctx context.Context) func() error { return g.passDeadLetter(ctx, p, to) }}
	names := make([]string, len(to))
	for i, q := range to {
		names[i] = q.DefinitionKey()
		if q.Exclusive && g.isBehind(q) {
			h.Busy = fmt.Errorf("the client of exclusive %s reads too slowly", q)
		}
	}
	slices.Sort(names)
	h.To = strings.Join(names, " ")
	return h
}

// passDeadLetter sends a dead letter to such queues. arrived waits until each has it, has refused it, or is gone.
func (g *Gateway) passDeadLetter(ctx context.Context, p *post, to []*Queue) (arrived func() error) {
	g.awaitRoom(ctx, p.message.Size(), to)
	p.results = make(chan error, len(to))
	parcels := g.dispatch(nil, p, to)
	g.send(parcels)
	return func() error {
		for range parcels {
			select {
			case err := <-p.results:
				if kind := kindOf(err); err != nil && kind != queueapi.NotFound && kind != queueapi.Full {
					return err
				}
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	}
}

// DeadLetterTopics returns the sorted topics to which the dead letters of a queue may be routed, as far as
// the caller may describe their queues.
func (g *Gateway) DeadLetterTopics(c queueapi.Caller, from queueapi.Queue) (topics []string) {
	virtualHost, d, err := g.deathIn(g.queues.Config(from).DeadLetterTopic, from)
	v := g.current()
	x := v.Exchange(virtualHost, d.Exchange)
	if err != nil || x == nil {
		return nil
	}
	names := v.Reachable(x)
	if d.Key != nil {
		if routes := v.Route(x, []string{*d.Key}, nil); !routes.ByHeaders {
			names = routes.Queues
		}
	} else if x.Name == "" { // the key by which a message has come names the next queue
		for _, b := range g.Bindings(c, virtualHost) {
			if !b.ToExchange && b.Destination == d.Queue {
				names = append(names, b.Key)
			}
		}
	}
	for _, q := range g.targets(v, virtualHost, names) {
		if !q.Exclusive && !q.IsStream() && g.queues.May(c, queueapi.Need{Op: queueapi.OpCount, Queue: fanfoldQueue(q)}) {
			topics = append(topics, q.Topic)
		}
	}
	slices.Sort(topics)
	return slices.Compact(topics)
}

// boundElsewhere returns the topics of the queues that are bound to an exchange which the dead letters of a queue do not pass.
func (g *Gateway) boundElsewhere(from queueapi.Queue) (topics []string) {
	virtualHost, d, err := g.deathIn(g.queues.Config(from).DeadLetterTopic, from)
	v := g.current()
	x := v.Exchange(virtualHost, d.Exchange)
	if err != nil || x == nil {
		return nil
	}
	passed := v.Passed(x)
	for other := range v.Exchanges(virtualHost) {
		if slices.ContainsFunc(passed, func(p *Exchange) bool { return p.Name == other.Name }) {
			continue
		}
		for b := range v.Bindings(other) {
			if q := v.stored(Name{VirtualHost: virtualHost, Name: b.Destination}); q != nil && !b.ToExchange {
				topics = append(topics, q.Topic)
			}
		}
	}
	return topics
}

// deathIn says where the dead letters of a queue go. name is its config: if an operator has changed that,
// it names the exchange.
func (g *Gateway) deathIn(name string, source queueapi.Queue) (virtualHost string, d message.Death, _ error) {
	v, from := g.current(), route.Name{Name: source.Group}
	e := v.defs.Queue(source)
	if e.Works() {
		from = inAMQP(e.FullName())
	}
	d = message.Death{Queue: from.Name, Reason: message.Rejected, Time: g.queues.Now()}
	if q := v.Queue(from); q != nil && q.Rules.DeadExchange != nil && deadLetterNeed(q).Topic == name {
		d.Exchange, d.Key = *q.Rules.DeadExchange, q.Rules.DeadKey
		return from.VirtualHost, d, nil
	} else if q == nil && madeByAMQP(e) {
		return "", d, fmt.Errorf("the declaration of queue %q was not finished, or was deleted with its topic; declare it again", from.Name)
	}
	if e.Works() && e.DeadLetterTarget() != name { // with the old name, the routing key of a policy would be lost
		return "", d, fmt.Errorf("the dead-letter exchange of queue %q has just changed", from.Name)
	}
	// The right to write was checked for name. So it must be the name that the ACLs have for the exchange.
	parsed, ok := v.defs.NameOf(name)
	x := inAMQP(parsed)
	if !ok || aclOf(x).Topic != name {
		return "", d, fmt.Errorf("%q is not the name of an exchange; change the group's config %s", name, setting.DeadLetters)
	}
	if x.Name != defaultExchangeName {
		d.Exchange = x.Name
	}
	return x.VirtualHost, d, nil
}
