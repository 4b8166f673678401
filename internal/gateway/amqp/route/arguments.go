package route

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/formats/amqp/message"
)

// The values of x-overflow.
const (
	DropHead         = "drop-head"
	RejectPublish    = "reject-publish"
	RejectPublishDLX = "reject-publish-dlx"
)

// Rules is what the arguments of a queue say. A negative number means that the argument is not set.
type Rules struct {
	TTL, Expires, ConsumerTimeout      time.Duration
	MaxLength, MaxBytes, DeliveryLimit int64
	MaxPriority                        uint8
	Stream                             *Retention // nil: it is no stream
	Overflow                           string
	DeadExchange, DeadKey              *string
	SingleActive, Quorum               bool
}

// NoRules is those of a queue without arguments.
var NoRules = &Rules{TTL: -1, Expires: -1, ConsumerTimeout: -1, MaxLength: -1, MaxBytes: -1, DeliveryLimit: -1, Overflow: DropHead}

const (
	// maxDeliveryLimit allows the deliveries that a queue can count to. A higher limit is never reached.
	maxDeliveryLimit = math.MaxInt16 - 1
	// maxArgumentBytes limits the arguments of a queue, an exchange or a binding.
	maxArgumentBytes = 16 << 10
)

// compared are the arguments in which a second declaration of a queue must agree with the first.
var compared = []string{
	"x-expires", "x-message-ttl", "x-dead-letter-exchange", "x-dead-letter-routing-key", "x-max-length", "x-max-length-bytes",
	"x-max-priority", "x-overflow", "x-queue-mode", "x-single-active-consumer", "x-delivery-limit", "x-dead-letter-strategy",
}

// arguments reads known arguments, and keeps the first that is wrong.
type arguments struct {
	table frame.Table
	wrong *wrongArgument
}

type wrongArgument struct {
	name, why string
	kind      string // not empty: the type of a value that should name an exchange
}

func (a *arguments) refuse(name, format string, args ...any) {
	a.wrong = cmp.Or(a.wrong, &wrongArgument{name: name, why: fmt.Sprintf(format, args...)})
}

func typed[T any](a *arguments, name string) *T {
	value, set := a.table[name]
	if v, ok := value.(T); ok {
		return &v
	}
	if set {
		a.refuse(name, "{unacceptable_type,%s}", frame.TypeName(value))
	}
	return nil
}

func (a *arguments) number(name string, least, most int64) int64 {
	value, set := a.table[name]
	switch n, ok := frame.Integer(value); {
	case !set:
	case !ok:
		a.refuse(name, "{unacceptable_type,%s}", frame.TypeName(value))
	case n < least || n > most:
		a.refuse(name, "%d is not from %d to %d", n, least, most)
	default:
		return n
	}
	return -1
}

func (a *arguments) millis(name string, least int64) time.Duration {
	return max(-1, time.Duration(a.number(name, least, message.MaxTTL.Milliseconds()))*time.Millisecond)
}

// choice returns the first of the choices if the argument is not set.
func (a *arguments) choice(name string, choices ...string) string {
	switch s := typed[string](a, name); {
	case s == nil:
	case slices.Contains(choices, *s):
		return *s
	default:
		a.refuse(name, "'%.40s' is not one of %s", *s, strings.Join(choices, ", "))
	}
	return choices[0]
}

func (a *arguments) name(name string) *string {
	s := typed[string](a, name)
	if s != nil && len(*s) > frame.MaxShort {
		a.refuse(name, "it is longer than %d bytes", frame.MaxShort)
	}
	return s
}

// exchange is name for the arguments about which RabbitMQ has other words.
func (a *arguments) exchange(name string) *string {
	value, set := a.table[name]
	if _, ok := value.(string); set && !ok {
		a.wrong = cmp.Or(a.wrong, &wrongArgument{name: name, kind: frame.TypeName(value)})
	}
	return a.name(name)
}

// failure returns the first wrong argument as an error about a queue or an exchange.
func (w *wrongArgument) failure(of string) error {
	if w == nil {
		return nil
	}
	if w.kind != "" {
		return fmt.Errorf("invalid type '%s' for arg '%s' in %s", w.kind, w.name, of)
	}
	return fmt.Errorf("invalid arg '%s' for %s: %s", w.name, of, w.why)
}

func overlaid(arguments, policy frame.Table) frame.Table {
	if len(policy) == 0 {
		return arguments
	}
	all := frame.Table{}
	maps.Copy(all, arguments)
	maps.Copy(all, policy)
	return all
}

func rulesOf(t frame.Table) (*Rules, *wrongArgument) {
	if len(t) == 0 {
		return NoRules, nil
	}
	a := &arguments{table: t}
	if get[string](t, "x-queue-type") == "stream" {
		r := a.streamRules()
		return r, a.wrong
	}
	r := &Rules{
		Expires: a.millis("x-expires", 1), TTL: a.millis("x-message-ttl", 0), ConsumerTimeout: a.millis("x-consumer-timeout", 0),
		DeadExchange: a.exchange("x-dead-letter-exchange"), DeadKey: a.name("x-dead-letter-routing-key"),
		MaxLength: a.number("x-max-length", 0, math.MaxInt64), MaxBytes: a.number("x-max-length-bytes", 0, math.MaxInt64),
		MaxPriority: uint8(max(0, a.number("x-max-priority", 0, math.MaxUint8))), DeliveryLimit: a.number("x-delivery-limit", -1, math.MaxInt64),
		Overflow: a.choice("x-overflow", DropHead, RejectPublish, RejectPublishDLX), Quorum: a.choice("x-queue-type", "classic", "quorum", "stream") == "quorum",
	}
	if r.DeliveryLimit > maxDeliveryLimit {
		r.DeliveryLimit = -1
	}
	if single := typed[bool](a, "x-single-active-consumer"); single != nil {
		r.SingleActive = *single
	}
	a.choice("x-queue-mode", "default", "lazy")
	a.choice("x-dead-letter-strategy", "at-least-once", "at-most-once")
	if r.DeadKey != nil && r.DeadExchange == nil {
		a.refuse("x-dead-letter-routing-key", "routing_key_but_no_dlx_defined")
	}
	return r, a.wrong
}

// Describe returns a queue or an exchange as RabbitMQ's errors name it.
func Describe(kind, virtualHost, name string) string {
	return fmt.Sprintf("%s '%s' in vhost '%s'", kind, name, virtualHost)
}

func (q *Queue) String() string    { return Describe("queue", q.VirtualHost, q.Name) }
func (x *Exchange) String() string { return Describe("exchange", x.VirtualHost, x.Name) }

func checkSize(t frame.Table) error {
	b := t.Append(nil)
	if len(b) > maxArgumentBytes {
		return fmt.Errorf("the arguments have %d bytes; the limit is %d", len(b), maxArgumentBytes)
	}
	return frame.CheckTable(b)
}

// Check sets the Rules of a queue that is to be declared, or says why it cannot be.
func (q *Queue) Check() error {
	var wrong *wrongArgument
	if q.Rules, wrong = rulesOf(overlaid(q.Arguments, q.Policy)); wrong != nil {
		return wrong.failure(q.String())
	}
	property := ""
	switch {
	case !q.Rules.Quorum && !q.IsStream():
	case q.AutoDelete:
		property = "auto-delete"
	case q.Exclusive:
		property = "exclusive-owner"
	case !q.Durable:
		property = "non-durable"
	}
	if property != "" {
		return fmt.Errorf("invalid property '%s' for %s", property, q)
	}
	return cmp.Or(checkSize(q.Arguments), checkSize(q.Policy))
}

// CheckType says why there can be no exchange of this type, or nil.
func (x *Exchange) CheckType() error {
	switch kinds := []string{Direct, Fanout, Topic, Headers, Hash}; {
	case slices.Contains(kinds, x.Matching()):
		return nil
	case x.Type == Delayed:
		return fmt.Errorf("invalid argument, 'x-delayed-type' must be an existing exchange type: %s", strings.Join(kinds, ", "))
	}
	return fmt.Errorf("invalid exchange type '%s'", x.Type)
}

// Check says why an exchange cannot have its arguments, or nil.
func (x *Exchange) Check() error {
	a := &arguments{table: overlaid(x.Arguments, x.Policy)}
	a.exchange("alternate-exchange")
	if x.Matching() == Hash {
		a.checkHashing()
	}
	return cmp.Or(a.wrong.failure(x.String()), checkSize(x.Arguments), checkSize(x.Policy))
}

// Check says why a binding cannot have this source, or nil.
func (b *Binding) Check(source *Exchange) error {
	if source.Matching() == Hash {
		if _, err := b.weight(); err != nil {
			return err
		}
	}
	modes := []string{"all", "any", "all-with-x", "any-with-x"}
	if mode, set := b.Arguments["x-match"]; set && source.Matching() == Headers {
		if text, _ := mode.(string); !slices.Contains(modes, text) {
			//lint:ignore ST1005 RabbitMQ's text begins so
			return fmt.Errorf("Invalid x-match field value '%.40v'; expected all, any, all-with-x, or any-with-x", mode) //nolint:staticcheck // RabbitMQ's text
		}
	}
	return checkSize(b.Arguments)
}
