package amqpdiff

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
)

// The names that a sequence declares. Each run puts a prefix of its own for the @.
var (
	queues    = []string{"@q1", "@q2", "@q 3"}
	exchanges = []string{"@x1", "@x2", "@x3"}
)

const replyTo = "amq.rabbitmq.reply-to"

// generator makes a sequence. It declares a name in the same way most of the time, so that most steps succeed.
type generator struct {
	*rand.Rand
	steps    []step
	at       place
	declared map[string]fields
	bindings []step
	messages int
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// one reports true once in n times.
func (g *generator) one(n int) bool { return g.IntN(n) == 0 }

func (g *generator) add(method string, f fields) { g.steps = append(g.steps, step{g.at, method, f}) }

// sequence returns the steps of a seed. At its end it looks at what is left in the queues.
func sequence(seed, number uint64) []step {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, number)), at: place{0, 1}, declared: map[string]fields{}}
	for _, name := range exchanges {
		g.declare("exchange", name, g.exchangeDefinition)
	}
	for _, name := range queues {
		g.declare("queue", name, g.queueDefinition)
	}
	for range 4 {
		g.bind()
	}
	for len(g.steps) < 55 {
		if g.one(4) {
			g.at = pick(g, place{0, 1}, place{0, 1}, place{0, 2}, place{1, 1})
		}
		g.step()
	}
	for connection := range 2 {
		g.steps = append(g.steps, step{place{connection, 0}, "connection.close", fields{"code": 200}})
	}
	for _, name := range queues {
		g.add("basic.get", fields{"queue": name, "no_ack": true})
		g.add("basic.get", fields{"queue": name, "no_ack": true})
	}
	return g.steps
}

func (g *generator) step() {
	switch n := g.IntN(100); {
	case n < 30:
		g.publish()
	case n < 42:
		g.add("basic.get", fields{"queue": g.queue(), "no_ack": g.one(5)})
	case n < 60:
		g.settle()
	case n < 68:
		g.consume()
	case n < 71:
		g.add("basic.cancel", fields{"consumer": "c", "nowait": g.one(8)})
	case n < 75:
		g.add("basic.qos", fields{"count": g.IntN(3), "global": g.one(3)})
	case n < 79:
		g.add("queue.declare", fields{"queue": g.queue(), "passive": true})
	case n < 89:
		g.change()
	case n < 97:
		g.ofChannel()
	default:
		g.wrong()
	}
}

func (g *generator) queue() string {
	if g.one(25) {
		return pick(g, "", "@none")
	}
	return pick(g, queues[0], queues[0], queues[1], queues[1], queues[2])
}

func (g *generator) exchange() string {
	if g.one(25) {
		return pick(g, "", "@none")
	}
	return pick(g, exchanges...)
}

func (g *generator) key() string { return pick(g, "", "a", "a", "b", "a.b", "a.b.c", "a..c") }

func (g *generator) declare(kind, name string, definition func() fields) {
	if g.declared[name] == nil {
		g.declared[name] = definition()
	}
	f := maps.Clone(g.declared[name])
	if len(g.steps) > len(queues)+len(exchanges) && g.one(3) {
		other := definition()
		changed := pick(g, "durable", "auto_delete", "exclusive", "internal", "type", "arguments")
		if other[changed] != nil {
			f[changed] = other[changed]
		}
	}
	f[kind], f["nowait"] = name, g.one(15)
	g.add(kind+".declare", f)
}

func (g *generator) exchangeDefinition() fields {
	arguments := fields{}
	if g.one(4) {
		arguments["alternate-exchange"] = g.exchange()
	}
	return fields{
		"type": pick(g, "direct", "fanout", "topic", "headers"), "durable": g.one(2), "auto_delete": g.one(6), "internal": g.one(12),
		"arguments": arguments,
	}
}

func (g *generator) queueDefinition() fields {
	arguments := fields{}
	sometimes := func(n int, name string, values ...any) {
		if g.one(n) {
			arguments[name] = pick(g, values...)
		}
	}
	if g.one(2) {
		arguments["x-dead-letter-exchange"] = pick(g, "", g.exchange())
		if arguments["x-dead-letter-exchange"] == "" || g.one(3) {
			arguments["x-dead-letter-routing-key"] = pick(g, g.queue(), g.queue(), g.key())
		}
	}
	sometimes(8, "x-message-ttl", int32(0), int32(600_000), int64(600_000))
	sometimes(12, "x-expires", int32(600_000))
	sometimes(6, "x-max-length", int32(0), int32(1), int64(2), int32(2))
	sometimes(12, "x-max-length-bytes", int32(7))
	sometimes(5, "x-overflow", "drop-head", "reject-publish", "reject-publish-dlx")
	sometimes(6, "x-max-priority", int32(1), int32(5))
	sometimes(10, "x-single-active-consumer", true, false)
	sometimes(10, "x-queue-type", "classic")
	sometimes(10, "unknown", "a", int32(1))
	return fields{"durable": !g.one(3), "exclusive": g.one(8), "auto_delete": g.one(8), "arguments": arguments}
}

// match returns headers of a message, or arguments of a binding.
func (g *generator) match() fields {
	f := fields{}
	for _, name := range []string{"h", "i", "x-j"} {
		if g.one(2) {
			f[name] = pick[any](g, "a", "a", "b", int32(1), int64(1), true, nil)
		}
	}
	return f
}

func (g *generator) bind() {
	f := fields{"source": g.exchange(), "destination": g.queue(), "key": g.key(), "nowait": g.one(15)}
	switch source := g.declared[f["source"].(string)]; source["type"] {
	case "topic":
		f["key"] = pick(g, "#", "*", "a.*", "a.#", "#.c", "*.*.c", "a.#.#", "#.b.#", "", "a")
	case "headers":
		arguments := g.match()
		if !g.one(4) {
			arguments["x-match"] = pick(g, "all", "any", "all-with-x", "any-with-x")
		}
		f["arguments"] = arguments
	}
	if g.one(5) {
		f["destination"] = g.exchange()
		g.add("exchange.bind", f)
	} else {
		g.add("queue.bind", f)
	}
	g.bindings = append(g.bindings, g.steps[len(g.steps)-1])
}

func (g *generator) publish() {
	g.messages++
	f := fields{"exchange": "", "key": g.queue(), "mandatory": g.one(3), "body": fmt.Sprint("m", g.messages)}
	if g.one(3) {
		f["exchange"], f["key"] = g.exchange(), g.key()
	}
	sometimes := func(n int, name string, values ...any) {
		if g.one(n) {
			f[name] = pick(g, values...)
		}
	}
	sometimes(2, "headers", g.match())
	sometimes(12, "headers", fields{pick(g, "CC", "BCC"): []any{pick(g, g.key(), g.queue())}})
	sometimes(2, "delivery_mode", 1, 2, 2)
	sometimes(3, "priority", 0, 1, 3, 9)
	sometimes(10, "expiration", "600000")
	sometimes(10, "message_id", "same")
	sometimes(12, "timestamp", 0, 1<<40)
	sometimes(12, "user_id", "guest")
	sometimes(12, "reply_to", "@q1", "@q1", replyTo)
	sometimes(25, "body", "")
	if f["exchange"] == "" && f["headers"] == nil && g.one(6) { // RabbitMQ lets only the first message of a queue expire
		g.add("queue.purge", fields{"queue": f["key"]})
		f["expiration"] = "0"
	}
	g.add("basic.publish", f)
	if f["exchange"] == "" && g.one(4) {
		g.add(pick(g, "basic.get", "basic.get", "basic.get", "queue.purge"), fields{"queue": f["key"]})
	}
}

func (g *generator) settle() {
	method, f := pick(g, "basic.ack", "basic.nack", "basic.reject"), fields{"tag": held(g.IntN(3))}
	if method != "basic.reject" {
		f["multiple"] = g.one(4)
	}
	if method != "basic.ack" {
		f["requeue"] = g.one(2)
	}
	if g.one(15) {
		f["tag"] = pick(g, 0, 1, 2, 99)
	}
	g.add(method, f)
}

// consume gives each channel a priority of its own, which decides who gets a message.
func (g *generator) consume() {
	f := fields{"queue": g.queue(), "consumer": "c", "no_ack": g.one(6), "exclusive": g.one(10), "nowait": g.one(15)}
	f["arguments"] = fields{"x-priority": int32(2*g.at.connection + g.at.channel)}
	if g.one(15) {
		f["queue"], f["no_ack"] = replyTo, !g.one(4)
	}
	g.add("basic.consume", f)
}

// change changes what is declared.
func (g *generator) change() {
	switch g.IntN(12) {
	case 0, 1, 2:
		g.declare("queue", pick(g, queues...), g.queueDefinition)
	case 3:
		g.declare("exchange", pick(g, exchanges...), g.exchangeDefinition)
	case 4:
		g.bind()
	case 5, 6:
		bound := pick(g, g.bindings...)
		f := maps.Clone(bound.fields)
		delete(f, "nowait")
		g.add(strings.Replace(bound.method, "bind", "unbind", 1), f)
	case 7:
		g.add("queue.purge", fields{"queue": g.queue(), "nowait": g.one(8)})
	case 8:
		g.add("queue.delete", fields{"queue": g.queue(), "if_unused": g.one(3), "if_empty": g.one(3), "nowait": g.one(8)})
	case 9:
		g.add("exchange.delete", fields{"exchange": g.exchange(), "if_unused": g.one(2), "nowait": g.one(8)})
	case 10:
		g.add("exchange.declare", fields{"exchange": pick(g, g.exchange(), "amq.match"), "passive": true})
	case 11:
		g.add("queue.declare", fields{"exclusive": true, "durable": g.one(3)})
	}
}

func (g *generator) ofChannel() {
	switch g.IntN(12) {
	case 0, 1, 2:
		g.add("confirm.select", fields{"nowait": g.one(8)})
	case 3, 4, 5:
		g.add("tx.select", nil)
		for range 1 + g.IntN(3) {
			pick(g, g.publish, g.settle)()
		}
		g.add(pick(g, "tx.commit", "tx.commit", "tx.rollback"), nil)
	case 6:
		g.add(pick(g, "tx.commit", "tx.rollback"), nil)
	case 7, 8:
		g.add("basic.recover", fields{"requeue": true})
	case 9, 10:
		g.add("channel.close", fields{"code": 200})
	case 11:
		g.steps = append(g.steps, step{place{g.at.connection, 0}, "connection.close", fields{"code": 200}})
	}
}

// wrong adds a step that is not valid, or that hardly a client sends.
func (g *generator) wrong() {
	queue, exchange := pick(g, g.queue(), queues[2]), g.exchange()
	with := func(name string, values ...any) step {
		return step{method: "queue.declare", fields: fields{"queue": queue, "durable": true, "arguments": fields{name: pick(g, values...)}}}
	}
	message := func(name string, values ...any) step {
		return step{method: "basic.publish", fields: fields{"exchange": "", "key": queue, name: pick(g, values...)}}
	}
	if queue == "" || queue == "@none" {
		queue = queues[2]
	}
	if queue == queues[2] && g.one(2) { // the arguments of a new queue are checked in another way
		g.add("queue.delete", fields{"queue": queue})
	}
	s := pick(g,
		with("x-message-ttl", "1000", int32(-1), 1.5, int64(1)<<40),
		with("x-expires", int32(0), "1"),
		with("x-max-length", int32(-1), "1"),
		with("x-max-priority", int32(-1), int32(256), "1"),
		with("x-overflow", "other", int32(1)),
		with("x-queue-type", "other"),
		with("x-dead-letter-routing-key", "a"),
		with("x-dead-letter-exchange", int32(1)),
		with("x-single-active-consumer", "yes"),
		message("expiration", "1s", "-1", "", "1.5"),
		message("user_id", "other"),
		message("immediate", true),
		message("headers", fields{"CC": "a"}, fields{"BCC": int32(1)}, fields{"CC": []any{int32(1)}}),
		step{method: "basic.publish", fields: fields{"exchange": "", "key": replyTo + ".nobody", "mandatory": true}},
		step{method: "queue.declare", fields: fields{"queue": pick(g, "amq.mine", replyTo), "passive": g.one(2)}},
		step{method: "queue.bind", fields: fields{"destination": queue, "source": exchange, "arguments": fields{"x-match": pick[any](g, "some", int32(1))}}},
		step{method: "queue.unbind", fields: fields{"destination": g.queue(), "source": exchange}},
		step{method: "exchange.declare", fields: fields{"exchange": pick(g, "", "amq.mine", "amq.direct"), "type": "direct", "durable": g.one(2)}},
		step{method: "exchange.declare", fields: fields{"exchange": exchanges[2], "type": pick(g, "other", "")}},
		step{method: "exchange.declare", fields: fields{"exchange": exchanges[2], "type": "direct", "arguments": fields{"alternate-exchange": int32(1)}}},
		step{method: "exchange.delete", fields: fields{"exchange": pick(g, "amq.direct", "amq.none")}},
		step{method: "basic.consume", fields: fields{"queue": queue, "consumer": "c", "arguments": fields{"x-priority": "high"}}},
		step{method: "basic.consume", fields: fields{"queue": queue, "consumer": "c"}},
		step{method: "basic.qos", fields: fields{"size": 1}},
		step{method: "basic.recover"},
		step{method: "channel.flow"},
		step{method: "channel.open"},
		step{method: "access.request"},
		step{method: pick(g, "basic.qos-ok", "connection.tune-ok")},
	)
	g.add(s.method, s.fields)
}
