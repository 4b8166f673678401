//go:build ci

package amqp_test

import (
	"reflect"
	"strconv"
	"strings"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
)

// inBothKinds tells a story with a stored queue q, and with one in memory.
func inBothKinds(arguments rabbit.Table, tell func(*client)) func(*client) {
	return func(c *client) {
		c.declare("dead", nil)
		for _, exclusive := range []bool{false, true} {
			c.t.Log("exclusive:", exclusive)
			own := c.channel()
			own.ok(errOf(own.QueueDeclare("q", true, false, exclusive, false, arguments)))
			tell(own)
			own.ok(errOf(own.QueueDelete("q", false, false, false)))
			own.ok(own.Close())
		}
	}
}

func (c *client) send(words string) {
	c.t.Helper()
	for word := range strings.FieldsSeq(words) {
		c.ok(c.publish("", "q", rabbit.Publishing{Body: []byte(word)}))
	}
}

// dies checks the next message of the queue dead.
func (c *client) dies(body, reason string) {
	c.t.Helper()
	c.ok(c.Qos(1, 0, false))
	deliveries, err := c.Consume("dead", "dead", false, false, false, false, nil)
	c.ok(err)
	d := next(c.t, deliveries)
	c.ok(c.Cancel("dead", false))
	if c.ok(d.Ack(false)); string(d.Body) != body || d.Headers["x-first-death-reason"] != reason {
		c.t.Fatalf("the dead letter is %q with %v; want %q, %s", d.Body, d.Headers, body, reason)
	}
}

func withDeadLetters(arguments rabbit.Table) rabbit.Table {
	arguments["x-dead-letter-exchange"], arguments["x-dead-letter-routing-key"] = "", "dead"
	return arguments
}

var queueStories = []story{
	{"a message comes back as it was sent", inBothKinds(nil, func(c *client) {
		at := time.Unix(1<<40, 0)
		m := rabbit.Publishing{
			ContentType: "a/b", ContentEncoding: "gzip", DeliveryMode: 1, Priority: 3, CorrelationId: "c", ReplyTo: "r", Expiration: "60000",
			MessageId: "m", Timestamp: at, Type: "t", UserId: "guest", AppId: "a", Body: make([]byte, 300<<10),
			Headers: rabbit.Table{
				"s": "text", "n": int64(1<<63 - 1), "f": 0.1, "yes": true, "none": nil, "b": []byte{0, 255}, "at": at, "content-type": "own",
				"t": rabbit.Table{"a": []any{int16(-1), "x"}}, "d": rabbit.Decimal{Scale: 2, Value: 314}, "amqp.exchange": "own",
			},
		}
		c.ok(c.publish("", "q", m))
		d := c.get(string(m.Body))
		got := rabbit.Publishing{
			ContentType: d.ContentType, ContentEncoding: d.ContentEncoding, DeliveryMode: d.DeliveryMode, Priority: d.Priority, CorrelationId: d.CorrelationId,
			ReplyTo: d.ReplyTo, Expiration: d.Expiration, MessageId: d.MessageId, Timestamp: d.Timestamp, Type: d.Type, UserId: d.UserId, AppId: d.AppId, Headers: d.Headers,
		}
		if m.Body = nil; !reflect.DeepEqual(got, m) || d.Exchange != "" || d.RoutingKey != "q" {
			c.t.Errorf("got %+v, want %+v", got, m)
		}
	})},
	{"a higher priority goes first, up to the queue's highest", inBothKinds(rabbit.Table{"x-max-priority": int32(5)}, func(c *client) {
		for i, priority := range []uint8{0, 5, 2, 9} {
			c.ok(c.publish("", "q", rabbit.Publishing{Priority: priority, Body: []byte{'A' + byte(i)}}))
		}
		for _, want := range []string{"B", "D", "C", "A"} {
			c.get(want)
		}
	})},
	{"a long queue drops its head", inBothKinds(withDeadLetters(rabbit.Table{"x-max-length": int32(2)}), func(c *client) {
		c.send("A B C")
		c.ready(2)
		c.get("B")
		c.dies("A", "maxlen")
	})},
	{"only bodies count for the bytes of a queue", inBothKinds(rabbit.Table{"x-max-length-bytes": int32(6)}, func(c *client) {
		c.send("AAA BBB CCC")
		c.ready(2)
		c.get("BBB")
	})},
	{"a full queue passes new messages on", inBothKinds(withDeadLetters(rabbit.Table{"x-max-length": int32(1), "x-overflow": "reject-publish-dlx"}), func(c *client) {
		c.send("A B")
		c.dies("B", "maxlen")
		c.get("A")
	})},
	{"a message expires without a consumer", inBothKinds(withDeadLetters(rabbit.Table{"x-message-ttl": int32(10)}), func(c *client) {
		c.send("A")
		c.dies("A", "expired")
	})},
	{"a limit of 2 allows three deliveries", inBothKinds(withDeadLetters(rabbit.Table{"x-delivery-limit": int32(2)}), func(c *client) {
		c.send("A")
		for _, count := range []any{nil, int64(1), int64(2)} {
			d := c.get("A")
			if c.ok(d.Reject(true)); d.Headers["x-delivery-count"] != count {
				c.t.Errorf("the headers are %v; want the count %v", d.Headers, count)
			}
		}
		c.get("")
		c.dies("A", "delivery_limit")
	})},
	{"a transaction acts at its commit", inBothKinds(nil, func(c *client) {
		c.ok(c.Tx())
		c.send("A")
		c.ok(c.TxRollback())
		c.send("B")
		c.ready(0)
		c.ok(c.TxCommit())
		d := c.get("B")
		c.ok(d.Ack(false))
		c.ok(c.TxRollback())
		c.ok(d.Reject(true))
		c.ready(0)
		c.ok(c.TxCommit())
		c.get("B")
	})},
	{"recover requeues all", inBothKinds(nil, func(c *client) {
		c.send("A B")
		c.get("A")
		c.get("B")
		//lint:ignore SA1019 the library advises against it, and the protocol has it
		c.ok(c.Recover(true)) //nolint:staticcheck // as above
		c.ready(2)
		c.get("A")
	})},
	{"prefetch for a channel counts all its consumers", inBothKinds(nil, func(c *client) {
		c.ok(c.Qos(1, 0, true))
		c.consume("one")
		c.consume("two")
		c.send("A B C")
		c.ready(2)
	})},
	{"a consumer with a higher priority is served while it has room", inBothKinds(nil, func(c *client) {
		c.ok(c.Qos(2, 0, false))
		low := c.consume("low")
		high, err := c.Consume("q", "high", false, false, false, false, rabbit.Table{"x-priority": int32(1)})
		c.ok(err)
		c.send("A B C")
		if got := string(next(c.t, high).Body) + string(next(c.t, high).Body) + string(next(c.t, low).Body); got != "ABC" {
			c.t.Errorf("got %s", got)
		}
	})},
	{"an exclusive consumer keeps others out", inBothKinds(nil, func(c *client) {
		c.ok(errOf(c.Consume("q", "k", false, true, false, false, nil)))
		c.fails(403, errOf(c.channel().Consume("q", "", false, false, false, false, nil)))
	})},
	{"a new queue has nothing of a deleted one", inBothKinds(nil, func(c *client) {
		c.ok(c.publish("amq.fanout", "", rabbit.Publishing{}))
		c.ready(0)
		c.ok(c.QueueBind("q", "", "amq.fanout", false, nil))
		c.send("A")
	})},
	{"the largest message passes, and a larger one does not", func(c *client) {
		c.fill("")
		body := strings.Repeat("x", 16<<20)
		c.send(body)
		c.get(body)
		c.closes(406, func() error { return c.publish("", "q", rabbit.Publishing{Body: []byte(body + "x")}) })
	}},
	{"many clients bind to an auto-delete exchange at once", func(c *client) {
		c.declare("q", nil)
		c.ok(c.ExchangeDeclare("x", "direct", false, true, false, false, nil))
		var clients []*client
		for range 20 {
			clients = append(clients, c.connect())
		}
		done := make(chan error, len(clients))
		for i, other := range clients {
			go func() { done <- other.QueueBind("q", strconv.Itoa(i), "x", false, nil) }()
		}
		for range clients {
			c.ok(next(c.t, done))
		}
	}},
	{"any name is a queue", func(c *client) {
		for _, name := range []string{"a.b", "a_b", "celery@höst/1 #", strings.Repeat("é", 127), "..", "__consumer_offsets"} {
			c.declare(name, nil)
			c.ok(c.publish("", name, rabbit.Publishing{Body: []byte(name)}))
			if d, _, err := c.Get(name, true); string(d.Body) != name {
				c.t.Errorf("queue %q has %q: %v", name, d.Body, err)
			}
		}
	}},
}
