package route

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// Equivalent returns an error if a second declaration differs from the queue. Arguments that have no
// effect do not count.
func (q *Queue) Equivalent(asked *Queue) error {
	// RabbitMQ makes all exclusive queues transient.
	if err := cmp.Or(differs(q, "durable", asked.Durable && !q.Exclusive, q.Durable && !q.Exclusive), differs(q, "auto_delete", asked.AutoDelete, q.AutoDelete)); err != nil {
		return err
	}
	kind := typeIn(asked.Policy, asked.Arguments, q.Policy) // the last: it was the default of its virtual host in RabbitMQ
	return cmp.Or(differIn(q, asked.Arguments, q.Arguments, compared...), differs(q, "x-queue-type", kind, typeIn(q.Policy, q.Arguments)),
		q.sameRetention(asked), otherPolicy(q, asked.Policy, q.Policy))
}

// typeIn returns the type of queue that the first of some tables names.
func typeIn(tables ...frame.Table) string {
	for _, t := range tables {
		if kind, set := t["x-queue-type"]; set {
			return fmt.Sprint(kind)
		}
	}
	return "classic"
}

// Equivalent returns an error if a second declaration differs from the exchange.
func (x *Exchange) Equivalent(asked *Exchange) error {
	err := cmp.Or(
		differs(x, "type", asked.Type, x.Type), differs(x, "durable", asked.Durable, x.Durable), differs(x, "auto_delete", asked.AutoDelete, x.AutoDelete),
		differs(x, "internal", asked.Internal, x.Internal), differIn(x, asked.Arguments, x.Arguments, "alternate-exchange"))
	return cmp.Or(err, differs(x, "x-delayed-type", asked.Matching(), x.Matching()), otherPolicy(x, asked.Policy, x.Policy))
}

func otherPolicy(of fmt.Stringer, received, current frame.Table) error {
	if len(received) == 0 || frame.Equal(overlaid(current, received), current) {
		return nil
	}
	return inequivalent(of, "policy", fmt.Sprint(received), fmt.Sprint(current))
}

func inequivalent(of fmt.Stringer, name, received, current string) error {
	return fmt.Errorf("inequivalent arg '%s' for %s: received %s but current is %s", name, of, received, current)
}

func differs[T comparable](of fmt.Stringer, name string, received, current T) error {
	if received == current {
		return nil
	}
	return inequivalent(of, name, fmt.Sprintf("'%v'", received), fmt.Sprintf("'%v'", current))
}

func differIn(of fmt.Stringer, received, current frame.Table, names ...string) error {
	show := func(value any, set bool) string {
		if !set {
			return "none"
		}
		return fmt.Sprintf("the value '%v' of type '%s'", value, frame.TypeName(value))
	}
	for _, name := range names {
		a, hasA := received[name]
		switch b, hasB := current[name]; {
		case hasA == hasB && frame.Equal(a, b):
		case hasA == hasB:
			return inequivalent(of, name, fmt.Sprintf("'%v'", a), fmt.Sprintf("'%v'", b))
		default:
			return inequivalent(of, name, show(a, hasA), show(b, hasB))
		}
	}
	return nil
}

// Alike returns the stored bindings with the ends and the key of b, and with arguments that count as the same.
func (v *View) Alike(b *Binding, same func(stored, asked any) bool) (all []*Binding) {
	v.withKey(&Exchange{VirtualHost: b.VirtualHost, Name: b.Source}, b.Key, func(has *Binding) {
		if has.Destination == b.Destination && has.ToExchange == b.ToExchange && maps.EqualFunc(has.Arguments, b.Arguments, same) {
			all = append(all, has)
		}
	})
	return all
}
