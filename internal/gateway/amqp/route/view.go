package route

import (
	"cmp"
	"iter"
	"strings"

	"github.com/fanfold/fanfold/internal/sorted"
)

// Definition is the value of a key. Version is 0 if the key was removed.
type Definition struct {
	Value   string
	Version uint64
}

// View is all that is declared at one moment. Any goroutine may read it.
type View struct {
	hosts     *sorted.TreeField[string]
	exchanges *sorted.TreeField[named[Exchange]]
	queues    *sorted.TreeField[named[Queue]]
	bindings  *sorted.TreeField[bound]
	unbound   *sorted.TreeField[named[Exchange]] // the auto-delete exchanges that have lost their last binding
	policies  map[string][]*Policy               // by virtual host
}

type named[T any] struct {
	Name
	value *T
}

// bound is a binding in the order in which routing looks for it.
type bound struct {
	source     Name
	key        string
	definition string
	*Binding
}

func compareNames(a, b Name) int {
	if a.VirtualHost != b.VirtualHost {
		return strings.Compare(a.VirtualHost, b.VirtualHost)
	}
	return strings.Compare(a.Name, b.Name)
}

func newNamed[T any]() *sorted.TreeField[named[T]] {
	return sorted.NewTreeToCopy(func(a, b named[T]) bool { return compareNames(a.Name, b.Name) < 0 })
}

// NewView returns a View in which nothing is declared.
func NewView() *View {
	return &View{
		hosts:     sorted.NewTreeToCopy(cmp.Less[string]),
		exchanges: newNamed[Exchange](),
		queues:    newNamed[Queue](),
		unbound:   newNamed[Exchange](),
		bindings: sorted.NewTreeToCopy(func(a, b bound) bool {
			return cmp.Or(compareNames(a.source, b.source), strings.Compare(a.key, b.key), strings.Compare(a.definition, b.definition)) < 0
		}),
	}
}

// With returns the View after some definitions have changed. It ignores keys that are not its own. Only
// one goroutine may call it at a time.
func (v *View) With(changes iter.Seq2[string, Definition]) *View {
	next, touched := v, map[Name]bool{}
	policiesChanged := false
	for key, d := range changes {
		kind, parts := splitKey(key)
		if kind != "" && next == v {
			next = &View{sorted.Copy(v.hosts), sorted.Copy(v.exchanges), sorted.Copy(v.queues), sorted.Copy(v.bindings), sorted.Copy(v.unbound), v.policies}
		}
		switch exists := d.Version != 0; {
		case kind == "v" && len(parts) == 1:
			put(next.hosts, parts[0], exists)
		case kind == "x" && len(parts) == 2:
			name := Name{parts[0], parts[1]}
			put(next.exchanges, named[Exchange]{name, parseExchange(parts[0], parts[1], d)}, exists)
			touched[name] = true
		case kind == "q" && len(parts) == 2:
			q := parseQueue(parts[0], parts[1], d)
			if q.Exclusive {
				q = next.Ruled(q)
			}
			put(next.queues, named[Queue]{q.ID(), q}, exists)
		case isPolicy(kind, parts):
			next.putPolicy(kind, parts[0], parts[1], d)
			policiesChanged = true
		case kind == "b" && len(parts) == 6:
			b := &Binding{parts[0], parts[1], parts[3], parts[2] == "x", parts[4], tableOf(d.Value)}
			source := Name{b.VirtualHost, b.Source}
			put(next.bindings, bound{source, b.Key, key, b}, exists)
			touched[source] = true
		}
	}
	if policiesChanged {
		next.ruleExclusive()
	}
	for name := range touched {
		x, exists := sorted.Tree(next.exchanges).Get(named[Exchange]{Name: name})
		put(next.unbound, named[Exchange]{name, x.value}, exists && x.value.Bound && !next.IsSource(x.value))
	}
	return next
}

func put[T any](tree *sorted.TreeField[T], item T, exists bool) {
	if exists {
		sorted.Tree(tree).Set(item)
	} else {
		sorted.Tree(tree).Delete(item)
	}
}

// HasHost reports whether a virtual host exists.
func (v *View) HasHost(name string) bool {
	_, found := sorted.Tree(v.hosts).Get(name)
	return found || name == DefaultHost
}

// Hosts returns the virtual hosts, the default one first.
func (v *View) Hosts() []string {
	return append([]string{DefaultHost}, sorted.Tree(v.hosts).Items()...)
}

// predeclared are the exchanges that every virtual host has, by name.
var predeclared = []struct{ name, kind string }{
	{"", Direct}, {"amq.direct", Direct}, {"amq.fanout", Fanout}, {"amq.headers", Headers}, {"amq.match", Headers}, {"amq.topic", Topic},
}

// Exchange returns an exchange, or nil.
func (v *View) Exchange(virtualHost, name string) *Exchange {
	for _, p := range predeclared {
		if p.name == name {
			return &Exchange{VirtualHost: virtualHost, Name: name, Type: p.kind, Durable: true}
		}
	}
	x, _ := sorted.Tree(v.exchanges).Get(named[Exchange]{Name: Name{virtualHost, name}})
	return x.value
}

// Queue returns a queue that has a definition, or nil.
func (v *View) Queue(name Name) *Queue {
	q, _ := sorted.Tree(v.queues).Get(named[Queue]{Name: name})
	return q.value
}

func values[T any](tree *sorted.TreeField[named[T]]) iter.Seq[*T] {
	return func(yield func(*T) bool) { sorted.Tree(tree).Scan(func(n named[T]) bool { return yield(n.value) }) }
}

// Exchanges walks the exchanges of a virtual host, the predeclared ones first.
func (v *View) Exchanges(virtualHost string) iter.Seq[*Exchange] {
	return func(yield func(*Exchange) bool) {
		for _, p := range predeclared {
			if !yield(v.Exchange(virtualHost, p.name)) {
				return
			}
		}
		sorted.Tree(v.exchanges).Ascend(named[Exchange]{Name: Name{VirtualHost: virtualHost}}, func(x named[Exchange]) bool {
			return x.VirtualHost == virtualHost && yield(x.value)
		})
	}
}

// Queues walks the queues that have definitions.
func (v *View) Queues() iter.Seq[*Queue] { return values(v.queues) }

// Unbound walks the auto-delete exchanges that have lost their last binding.
func (v *View) Unbound() iter.Seq[*Exchange] { return values(v.unbound) }

// Bindings walks the bindings whose source is x, by routing key.
func (v *View) Bindings(x *Exchange) iter.Seq[*Binding] { return v.bindingsFrom(x, "") }

func (v *View) bindingsFrom(x *Exchange, key string) iter.Seq[*Binding] {
	source := Name{x.VirtualHost, x.Name}
	return func(yield func(*Binding) bool) {
		sorted.Tree(v.bindings).Ascend(bound{source: source, key: key}, func(b bound) bool { return b.source == source && yield(b.Binding) })
	}
}

// IsSource reports whether x is the source of a binding.
func (v *View) IsSource(x *Exchange) bool {
	for range v.Bindings(x) {
		return true
	}
	return false
}
