package route

import (
	"slices"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
)

// The types of exchanges.
const (
	Direct  = "direct"
	Fanout  = "fanout"
	Topic   = "topic"
	Headers = "headers"
	Delayed = "x-delayed-message" // routes as its argument x-delayed-type says
	Hash    = "x-consistent-hash"
)

// Routes is where a message goes.
type Routes struct {
	Queues    []string // sorted, each once. Those that the default exchange names may not exist
	Delayed   bool     // it has reached a delayed exchange
	WaitsIn   []string // the delayed exchanges at which RouteUntilDelayed has stopped
	ByHeaders bool     // the headers or other properties were looked at
}

// routing is one call of Route.
type routing struct {
	Routes
	view       *View
	keys       []string
	properties *frame.Properties
	waits      bool        // at delayed exchanges
	next       []*Exchange // all that it has reached
	seen       map[string]bool
}

// Route returns the queues that a message reaches from an exchange. keys end with its own routing key.
// properties may be nil.
func (v *View) Route(x *Exchange, keys []string, properties *frame.Properties) Routes {
	r := routing{view: v, keys: keys, properties: properties, next: []*Exchange{x}}
	return r.run()
}

// RouteUntilDelayed is Route for a message that is not due yet.
func (v *View) RouteUntilDelayed(x *Exchange, keys []string, properties *frame.Properties) Routes {
	r := routing{view: v, keys: keys, properties: properties, next: []*Exchange{x}, waits: true}
	return r.run()
}

func (r *routing) property(number int) []byte {
	if r.properties == nil {
		return nil
	}
	return r.properties[number]
}

func (r *routing) run() Routes {
	for i := 0; i < len(r.next); i++ {
		x := r.next[i]
		if x.Name == "" && i == 0 { // as an alternate exchange it has no bindings
			r.Queues = append(r.Queues, r.keys...)
		} else if x.Type == Delayed && r.waits {
			r.Delayed, r.WaitsIn = true, append(r.WaitsIn, x.Name)
		} else if !r.match(x) {
			if alternate, has := r.view.alternateOf(x); has {
				r.reach(alternate)
			}
		}
	}
	slices.Sort(r.Queues)
	r.Queues = slices.Compact(r.Queues)
	return r.Routes
}

// Reachable returns the queues to which bindings lead from an exchange, whatever a message's keys and headers are.
func (v *View) Reachable(x *Exchange) (queues []string) {
	for _, passed := range v.Passed(x) {
		for b := range v.Bindings(passed) {
			if !b.ToExchange {
				queues = append(queues, b.Destination)
			}
		}
	}
	return queues
}

// Passed returns an exchange, and the others that its messages may pass.
func (v *View) Passed(x *Exchange) []*Exchange {
	r := routing{view: v, next: []*Exchange{x}}
	for i := 0; i < len(r.next); i++ {
		if alternate, has := v.alternateOf(r.next[i]); has {
			r.reach(alternate)
		}
		for b := range v.Bindings(r.next[i]) {
			if b.ToExchange {
				r.reach(b.Destination)
			}
		}
	}
	return r.next
}

// Alternate returns the exchange that gets what finds no binding.
func (x *Exchange) Alternate() (name string, has bool) {
	if name, has = x.Policy["alternate-exchange"].(string); !has {
		name, has = x.Arguments["alternate-exchange"].(string)
	}
	return name, has
}

// Matching returns the type by which the exchange matches its bindings.
func (x *Exchange) Matching() string {
	if x.Type == Delayed {
		return get[string](x.Arguments, "x-delayed-type")
	}
	return x.Type
}

// reach adds an exchange, unless it is missing or was reached before.
func (r *routing) reach(name string) {
	if r.seen == nil {
		r.seen = map[string]bool{r.next[0].Name: true}
	}
	if x := r.view.Exchange(r.next[0].VirtualHost, name); x != nil && !r.seen[name] {
		r.seen[name], r.next = true, append(r.next, x)
	}
}

// match follows the bindings of one exchange, and reports whether any has matched.
func (r *routing) match(x *Exchange) (matched bool) {
	var followed map[*Binding]bool // many keys may each match the same many bindings
	if len(r.keys) > 1 {
		followed = map[*Binding]bool{}
	}
	follow := func(b *Binding) {
		if followed[b] {
			return
		}
		if followed != nil {
			followed[b] = true
		}
		if matched = true; b.ToExchange {
			r.reach(b.Destination)
		} else {
			r.Queues = append(r.Queues, b.Destination)
		}
	}
	r.Delayed = r.Delayed || x.Type == Delayed
	switch kind := x.Matching(); kind {
	case Direct:
		for _, key := range r.keys {
			r.view.withKey(x, key, follow)
		}
	case Topic:
		for _, key := range r.keys {
			r.view.matchTopic(x, key, follow)
		}
	case Hash:
		if b := r.byHash(x); b != nil {
			follow(b)
		}
	default:
		r.ByHeaders = r.ByHeaders || kind == Headers
		for b := range r.view.Bindings(x) {
			if kind == Fanout || matchHeaders(b.Arguments, r.property(frame.Headers)) {
				follow(b)
			}
		}
	}
	return matched
}

func (v *View) withKey(x *Exchange, key string, follow func(*Binding)) {
	for b := range v.bindingsFrom(x, key) {
		if b.Key != key {
			return
		}
		follow(b)
	}
}

func matchHeaders(arguments frame.Table, headers []byte) bool {
	mode := get[string](arguments, "x-match")
	anyOne, withX := strings.HasPrefix(mode, "any"), strings.HasSuffix(mode, "-with-x")
	for name, want := range arguments {
		if name == "x-match" || !withX && strings.HasPrefix(name, "x-") {
			continue
		}
		f, found := frame.Find(headers, name)
		if same := found && (want == nil || frame.Equal(want, f.Decode())); same == anyOne {
			return anyOne
		}
	}
	return !anyOne
}
