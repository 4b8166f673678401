package management

import (
	"cmp"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/gateway/amqp"
)

type shownBinding struct {
	VirtualHost     string         `json:"vhost"`
	Source          string         `json:"source"`
	Destination     string         `json:"destination"`
	DestinationType string         `json:"destination_type"`
	Key             string         `json:"routing_key"`
	Arguments       map[string]any `json:"arguments"`
	PropertiesKey   string         `json:"properties_key"`
}

func showBinding(b amqp.Binding) shownBinding {
	shown := shownBinding{b.VirtualHost, b.Source, b.Destination, "queue", b.Key, shownTable(b.Arguments), propertiesKey(b)}
	if b.ToExchange {
		shown.DestinationType = "exchange"
	}
	return shown
}

// propertiesKey tells a binding from the others with the same ends.
func propertiesKey(b amqp.Binding) string {
	key := strings.ReplaceAll(url.QueryEscape(b.Key), "~", "%7E")
	if len(b.Arguments) > 0 {
		return key + "~" + path.Base(b.DefinitionKey()) // their hash
	}
	return cmp.Or(key, "~")
}

// bindingTest selects bindings by the names in a path.
type bindingTest func(b amqp.Binding, names []string) bool

func anyBinding(amqp.Binding, []string) bool           { return true }
func fromExchange(b amqp.Binding, names []string) bool { return b.Source == exchangeName(names[1]) }

// destination serves the calls for bindings to queues, or to exchanges.
type destination struct{ exchange bool }

var toQueue, toExchange = destination{}, destination{exchange: true}

func (d destination) named(b amqp.Binding, names []string) bool {
	return b.ToExchange == d.exchange && b.Destination == names[1]
}

func (d destination) between(b amqp.Binding, names []string) bool {
	return fromExchange(b, names) && d.named(b, names[1:])
}

// bindings returns those that fit. The first ones are those that each queue has to the default exchange.
func (r *request) bindings(virtualHost string, fits bindingTest) (all []amqp.Binding) {
	queues := r.amqp.Queues(r.caller, virtualHost)
	for i := range queues {
		all = append(all, amqp.Binding{VirtualHost: queues[i].VirtualHost, Destination: queues[i].Name, Key: queues[i].Name})
	}
	all = append(all, r.amqp.Bindings(r.caller, virtualHost)...)
	return slices.DeleteFunc(all, func(b amqp.Binding) bool { return !fits(b, r.names) })
}

func listBindings(fits bindingTest) func(*request) error {
	return func(r *request) error {
		virtualHost, err := r.listed()
		if err != nil {
			return err
		}
		return answerList(r, r.bindings(virtualHost, fits), func(b amqp.Binding) string { return b.Source }, each(showBinding))
	}
}

func (d destination) bind(r *request) error {
	var body shownBinding
	return r.declare(&body, func(dryRun bool) (bool, error) {
		b := amqp.Binding{VirtualHost: r.names[0], Source: r.names[1], Destination: r.names[2], ToExchange: d.exchange, Key: body.Key, Arguments: amqp.TableOf(body.Arguments)}
		r.w.Header().Set("Location", url.PathEscape(b.Destination)+"/"+url.PathEscape(propertiesKey(b)))
		return r.amqp.Bind(r.http.Context(), r.caller, b, dryRun)
	})
}

// find returns the binding that a path names.
func (d destination) find(r *request) (none amqp.Binding, _ error) {
	all := r.bindings(r.names[0], d.between)
	i := slices.IndexFunc(all, func(b amqp.Binding) bool { return propertiesKey(b) == r.names[3] })
	if i < 0 { // people also give the routing key as it is
		i = slices.IndexFunc(all, func(b amqp.Binding) bool { return b.Key == r.names[3] && len(b.Arguments) == 0 })
	}
	if i < 0 {
		return none, refuse(http.StatusNotFound, "there is no such binding that you may see; the list of bindings has the properties_key of each")
	}
	return all[i], nil
}

func (d destination) get(r *request) error {
	b, err := d.find(r)
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, showBinding(b))
}

func (d destination) unbind(r *request) error {
	b, err := d.find(r)
	if err != nil {
		return err
	}
	return r.done(r.amqp.Unbind(r.http.Context(), r.caller, b))
}
