package declared

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/files/rabbitdefs"
)

// isOfRabbitMQ reports whether a text is JSON with a field that only RabbitMQ's definitions have.
func isOfRabbitMQ(text string) bool {
	type object = map[string]json.RawMessage
	var parts object
	if json.Unmarshal([]byte(text), &parts) != nil { // then the syntax is the mistake, and not each of its fields
		return strings.HasPrefix(text, "{") && strings.Contains(text, `"rabbit_version"`)
	}
	has := func(o object, names ...string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return o[name] != nil })
	}
	firstHas := func(part string, names ...string) bool {
		var first [1]object
		return json.Unmarshal(parts[part], &first) == nil && has(first[0], names...)
	}
	if has(parts, "topics", "amqp_queues", "sqs_queues", "sns_topics", "sns_subscriptions", "schedules", "quotas") {
		return false // a field of RabbitMQ is then a mistake, and no reason to skip these parts
	}
	return has(parts, "rabbit_version", "rabbitmq_version", "permissions", "parameters", "global_parameters") ||
		firstHas("queues", "vhost", "durable") || firstHas("bindings", "destination") ||
		firstHas("policies", "apply-to") || firstHas("users", "password_hash", "tags")
}

// FromRabbitMQ returns the entries for RabbitMQ's definitions.
func FromRabbitMQ(plan *rabbitdefs.Plan) *Wanted {
	w := &Wanted{Notes: plan.Notes}
	add := func(t Thing) { w.Entries = append(w.Entries, EntryOf(t)) }
	for _, u := range plan.Users {
		add(&User{Name: u.Name, Password: u.Password})
	}
	for _, name := range plan.VirtualHosts {
		v := &VirtualHost{Name: name, Description: plan.About[name].Description}
		v.Tags = append(v.Tags, plan.About[name].Tags...)
		if plan.QueueTypes[name] == "quorum" {
			v.QueueType = "quorum"
		}
		add(v)
	}
	for _, p := range plan.Policies {
		add(&Policy{
			Name: p.Name, VirtualHost: unlessDefault(p.VirtualHost), Pattern: &p.Pattern, ApplyTo: p.ApplyTo,
			Priority: p.Priority, Definition: p.Definition, Operator: p.Operator,
		})
	}
	for _, x := range plan.Exchanges {
		add(&Exchange{Object: objectOf(x), Type: x.Type, Internal: x.Internal})
	}
	for _, q := range plan.Queues {
		add(&AMQPQueue{objectOf(q)})
	}
	for _, from := range plan.Bindings {
		b := &Binding{Source: from.Source, VirtualHost: unlessDefault(from.VirtualHost), Queue: from.Destination, Key: from.Key, Arguments: from.Arguments}
		b.Untyped = true
		if from.DestinationType == KindExchange {
			b.Queue, b.Exchange = "", from.Destination
		}
		add(b)
	}
	w.Entries = inOrder(w.Entries)
	return w
}

func unlessDefault(virtualHost string) string {
	if virtualHost == "/" {
		return ""
	}
	return virtualHost
}

func objectOf(from rabbitdefs.Object) Object {
	o := Object{
		Name: from.Name, VirtualHost: unlessDefault(from.VirtualHost), AutoDelete: from.AutoDelete,
		Arguments: from.Arguments, Implied: from.Implied,
	}
	if !from.Durable {
		o.Durable = new(false)
	}
	return o
}

// OfRabbitMQ returns the object as the management API takes it.
func (o *Object) OfRabbitMQ() rabbitdefs.Object {
	return rabbitdefs.Object{
		VirtualHost: cmp.Or(o.VirtualHost, "/"), Name: o.Name, Durable: o.Durable == nil || *o.Durable, AutoDelete: o.AutoDelete,
		Arguments: o.Arguments, Implied: o.Implied,
	}
}

// OfRabbitMQ returns the policy as the management API takes it.
func (p *Policy) OfRabbitMQ() *rabbitdefs.Policy {
	return &rabbitdefs.Policy{
		VirtualHost: cmp.Or(p.VirtualHost, "/"), Name: p.Name, Pattern: *cmp.Or(p.Pattern, new("")), ApplyTo: cmp.Or(p.ApplyTo, "all"),
		Priority: p.Priority, Definition: p.Definition, Operator: p.Operator,
	}
}

// OfRabbitMQ returns the binding as the management API takes it.
func (b *Binding) OfRabbitMQ() rabbitdefs.Binding {
	r := rabbitdefs.Binding{
		VirtualHost: cmp.Or(b.VirtualHost, "/"), Source: b.Source, Destination: b.Queue, DestinationType: KindQueue, Key: b.Key, Arguments: b.Arguments,
	}
	if b.Exchange != "" {
		r.Destination, r.DestinationType = b.Exchange, KindExchange
	}
	return r
}
