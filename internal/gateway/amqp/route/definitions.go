package route

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"
	"net/url"
	"strings"

	"github.com/fanfold/fanfold/internal/auth/principal"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// DefaultHost is the virtual host that always exists.
const DefaultHost = "/"

// Prefix begins the keys of all definitions of AMQP.
const Prefix = "amqp/"

// Exchange is an exchange.
type Exchange struct {
	VirtualHost, Name, Type       string
	Durable, AutoDelete, Internal bool
	Arguments                     frame.Table
	Policy                        frame.Table // as in a Queue

	Bound   bool   // it has been the source of a binding; kept only with AutoDelete
	Version uint64 // of its definition; 0: it is predeclared
}

// Queue is a queue.
type Queue struct {
	VirtualHost, Name              string
	Durable, Exclusive, AutoDelete bool
	Arguments                      frame.Table
	// Policy has arguments that take effect in place of those above. A later declaration need not repeat them.
	// They never change: they are the default type of the virtual host, or what an import of release 0.3 has set.
	Policy frame.Table
	// Applied has the arguments of the stored policies. They take effect in place of both.
	Applied frame.Table

	Topic string // the name of its topic; empty: it is in the memory of Node
	Node  int32
	// Entry is the stored queue that the name stood for when the gateway looked it up. It is zero in a View.
	Entry queueapi.Entry
	// Sibling is the next queue on the same topic that a message is routed to. One record serves both.
	Sibling *Queue
	// DelaysFor is set in the queue in which the messages of that delayed exchange wait.
	DelaysFor *Name

	Rules    *Rules // what Arguments, Policy and Applied say
	Consumed bool   // it has had a consumer; kept only with AutoDelete
	Foreign  bool   // another protocol has made it, so this is only one of the declarations that fit
	// Declarer and From are the user in whose name a queue that goes by itself is deleted.
	Declarer principal.Principal
	From     netip.AddrPort
	Version  uint64 // of its definition; 0: it has none, because it was made by another protocol
}

// Binding leads from an exchange to a queue or to another exchange.
type Binding struct {
	VirtualHost, Source, Destination string
	ToExchange                       bool
	Key                              string
	Arguments                        frame.Table
}

func keyOf(kind string, parts ...string) string {
	key := Prefix + kind
	for _, part := range parts {
		key += "/" + url.PathEscape(part)
	}
	return key
}

// splitKey undoes keyOf. kind is empty for a key that is not AMQP's.
func splitKey(key string) (kind string, parts []string) {
	rest, ours := strings.CutPrefix(key, Prefix)
	if !ours {
		return "", nil
	}
	parts = strings.Split(rest, "/")
	for i := range parts {
		parts[i], _ = url.PathUnescape(parts[i]) // keyOf has escaped it
	}
	return parts[0], parts[1:]
}

// HostKey returns the key of a virtual host.
func HostKey(virtualHost string) string { return keyOf("v", virtualHost) }

// QueueTypeKey returns the key of the default type of a virtual host's queues.
func QueueTypeKey(virtualHost string) string { return keyOf("type", virtualHost) }

// AboutKey returns the key of a virtual host's description and tags.
func AboutKey(virtualHost string) string { return keyOf("about", virtualHost) }

// QueueOfKey returns the queue that a key stands for, if it is that of a queue.
func QueueOfKey(key string) (Name, bool) {
	if kind, parts := splitKey(key); kind == "q" && len(parts) == 2 {
		return Name{parts[0], parts[1]}, true
	}
	return Name{}, false
}

// SourceOfKey returns the exchange from which a binding leads, if the key is that of a binding.
func SourceOfKey(key string) (Name, bool) {
	if kind, parts := splitKey(key); kind == "b" && len(parts) == 6 {
		return Name{parts[0], parts[1]}, true
	}
	return Name{}, false
}

// Name names a queue or an exchange.
type Name struct{ VirtualHost, Name string }

// ID returns the queue's name with its virtual host.
func (q *Queue) ID() Name { return Name{q.VirtualHost, q.Name} }

// DefinitionKey returns the key of the exchange's definition.
func (x *Exchange) DefinitionKey() string { return keyOf("x", x.VirtualHost, x.Name) }

// DefinitionKey returns the key of the queue's definition.
func (q *Queue) DefinitionKey() string { return keyOf("q", q.VirtualHost, q.Name) }

// DefinitionKey returns the key of the binding's definition.
func (b *Binding) DefinitionKey() string {
	to, hash := "q", ""
	if b.ToExchange {
		to = "x"
	}
	if len(b.Arguments) > 0 {
		sum := sha256.Sum256(b.Arguments.Append(nil))
		hash = hex.EncodeToString(sum[:16])
	}
	return keyOf("b", b.VirtualHost, b.Source, to, b.Destination, b.Key, hash)
}

// valueOf leaves out what is false or empty.
func valueOf(t, arguments, policy frame.Table) string {
	t["arguments"], t["policy"] = string(arguments.Append(nil)), string(policy.Append(nil)) // as tables they would be one level deeper
	for name, value := range t {
		if value == false || value == "" { //nolint:staticcheck // value is no bool
			delete(t, name)
		}
	}
	return string(t.Append(nil))
}

// DefinitionValue returns the value of the exchange's definition.
func (x *Exchange) DefinitionValue() string {
	return valueOf(frame.Table{"type": x.Type, "durable": x.Durable, "auto-delete": x.AutoDelete, "internal": x.Internal, "bound": x.Bound}, x.Arguments, x.Policy)
}

// DefinitionValue returns the value of the queue's definition.
func (q *Queue) DefinitionValue() string {
	t := frame.Table{"durable": q.Durable, "auto-delete": q.AutoDelete, "topic": q.Topic, "consumed": q.Consumed}
	t["applied"] = string(q.Applied.Append(nil))
	if q.Foreign {
		t["foreign"] = true
	}
	if q.Exclusive {
		t["node"] = q.Node
	} else if q.AutoDelete || q.Rules.Expires > 0 {
		t["user-type"], t["user"], t["address"] = q.Declarer.Type, q.Declarer.Name, q.From.String()
	}
	return valueOf(t, q.Arguments, q.Policy)
}

// DefinitionValue returns the value of the binding's definition.
func (b *Binding) DefinitionValue() string { return string(b.Arguments.Append(nil)) }

// tableOf reads a value that this package has written.
func tableOf(value string) frame.Table {
	t, _ := frame.ParseTable([]byte(value))
	return t
}

// get returns the zero value if the entry is missing or has another type.
func get[T any](t frame.Table, name string) T {
	v, _ := t[name].(T)
	return v
}

func parseExchange(virtualHost, name string, d Definition) *Exchange {
	t := tableOf(d.Value)
	return &Exchange{
		VirtualHost: virtualHost, Name: name, Type: get[string](t, "type"), Arguments: tableOf(get[string](t, "arguments")), Version: d.Version,
		Durable: get[bool](t, "durable"), AutoDelete: get[bool](t, "auto-delete"), Internal: get[bool](t, "internal"), Bound: get[bool](t, "bound"),
		Policy: tableOf(get[string](t, "policy")),
	}
}

func parseQueue(virtualHost, name string, d Definition) *Queue {
	t := tableOf(d.Value)
	q := &Queue{
		VirtualHost: virtualHost, Name: name, Topic: get[string](t, "topic"), Node: get[int32](t, "node"), Version: d.Version,
		Durable: get[bool](t, "durable"), AutoDelete: get[bool](t, "auto-delete"), Consumed: get[bool](t, "consumed"),
		Arguments: tableOf(get[string](t, "arguments")), Declarer: principal.Principal{Type: get[string](t, "user-type"), Name: get[string](t, "user")},
	}
	q.Exclusive, q.Policy = q.Topic == "", tableOf(get[string](t, "policy"))
	q.Foreign, q.Applied = get[bool](t, "foreign"), tableOf(get[string](t, "applied"))
	q.From, _ = netip.ParseAddrPort(get[string](t, "address")) // no ACL for an address fits an invalid one
	q.Rules, _ = rulesOf(q.inEffect())                         // they were checked when it was declared
	return q
}
