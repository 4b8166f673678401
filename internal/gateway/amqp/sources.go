package amqp

import (
	"context"
	"fmt"

	"github.com/fanfold/fanfold/internal/gateway"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// Sources returns the exchanges that have bindings, as far as the caller may describe both ends.
func (g *Gateway) Sources(c queueapi.Caller) (all []gateway.Source) {
	routes := map[route.Name][]gateway.Route{}
	for _, b := range g.Bindings(c, "") {
		source := route.Name{VirtualHost: b.VirtualHost, Name: b.Source}
		routes[source] = append(routes[source], g.routeOf(c, &b))
	}
	exchanges := g.Exchanges(c, "")
	for i := range exchanges {
		x := &exchanges[i]
		name := route.Name{VirtualHost: x.VirtualHost, Name: x.Name}
		source := gateway.Source{Kind: "AMQP " + x.Type + " exchange", Name: x.Name, Topic: aclOf(name).Topic, Routes: routes[name]}
		if x.VirtualHost != route.DefaultHost {
			source.VirtualHost = x.VirtualHost
		}
		if len(source.Routes) > 0 {
			all = append(all, source)
		}
	}
	return all
}

func (g *Gateway) routeOf(c queueapi.Caller, b *Binding) gateway.Route {
	r := gateway.Route{Kind: "exchange", Target: b.Destination, Rule: b.Key}
	if len(b.Arguments) > 0 {
		r.Rule = fmt.Sprint(b.Key, " ", b.Arguments)
	}
	if b.ToExchange {
		return r
	}
	r.Kind = "queue"
	q := g.queueIn(g.current(), route.Name{VirtualHost: b.VirtualHost, Name: b.Destination})
	if q == nil || !g.queues.May(c, needOn(queueapi.OpCount, q)) {
		return r
	}
	if q.Exclusive {
		r.Kind = "exclusive queue"
	} else if q.IsStream() {
		r.Kind = "stream"
	} else {
		r.Queue = fanfoldQueue(q)
	}
	r.Backlog = func(ctx context.Context) (int64, error) {
		s := g.States(ctx, c, []Queue{*q})[0]
		return s.Ready + s.Unacknowledged + s.Delayed, s.Err
	}
	return r
}
