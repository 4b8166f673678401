//go:build ci

package amqp_test

import (
	"slices"
	"testing"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
)

type story struct {
	name string
	test func(*client)
}

var stories = []story{
	{"unknown arguments are ignored", func(c *client) {
		c.declare("q", nil)
		c.declare("q", rabbit.Table{"foo": int32(1)})
	}},
	{"a missing queue can be deleted", func(c *client) { c.ok(errOf(c.QueueDelete("none", false, false, false))) }},
	{"a missing queue closes only the channel", func(c *client) {
		c.fails(404, errOf(c.passive("none")))
		c.channel().declare("q", nil)
	}},
	{"a missing exchange closes the channel later", func(c *client) {
		c.closes(404, func() error { return c.publish("none", "k", rabbit.Publishing{}) })
	}},
	{"an exclusive queue is its connection's, and goes with it", func(c *client) {
		c.ok(errOf(c.QueueDeclare("x", false, false, true, false, nil)))
		other := c.connect()
		other.fails(405, errOf(other.passive("x")))
		c.ok(c.conn.Close())
		other.fails(404, errOf(other.channel().passive("x")))
	}},
	{"an empty name is the last queue", func(c *client) {
		c.ok(errOf(c.QueueDeclare("", false, false, false, false, nil)))
		c.ok(c.QueueBind("", "", "amq.fanout", false, nil))
		c.ok(c.publish("amq.fanout", "", rabbit.Publishing{}))
		if _, found, err := c.Get("", true); !found {
			c.t.Errorf("no message: %v", err)
		}
	}},
	{"an unroutable message is confirmed, and returned if it is mandatory", func(c *client) {
		c.ok(c.Confirm(false))
		confirms, returns := c.NotifyPublish(make(chan rabbit.Confirmation, 2)), c.NotifyReturn(make(chan rabbit.Return, 2))
		c.ok(c.publish("", "none", rabbit.Publishing{}))
		c.ok(c.PublishWithContext(c.t.Context(), "", "none", true, false, rabbit.Publishing{}))
		if first, second := next(c.t, confirms), next(c.t, confirms); !first.Ack || !second.Ack || len(returns) != 1 || next(c.t, returns).ReplyText != "NO_ROUTE" {
			c.t.Error("want two confirms and one return")
		}
	}},
	{"confirms exclude transactions", func(c *client) {
		c.ok(c.Confirm(false))
		c.fails(406, c.Tx())
	}},
	{"a tag is acknowledged once", func(c *client) {
		c.ok(c.Ack(0, true))
		c.fill("A")
		c.ok(c.get("A").Ack(false))
		c.closes(406, func() error { return c.Ack(1, false) })
	}},
	{"requeued messages keep their places", func(c *client) {
		c.fill("A B C")
		x, y, z := c.get("A"), c.get("B"), c.get("C")
		for _, d := range []*rabbit.Delivery{&z, &x, &y} {
			c.ok(d.Nack(false, true))
		}
		if x.Redelivered || !c.get("A").Redelivered || !c.get("B").Redelivered || !c.get("C").Redelivered {
			c.t.Error("only second deliveries are marked")
		}
	}},
	{"cancel requeues nothing", func(c *client) {
		c.fill("A")
		d := next(c.t, c.consume("k"))
		c.ok(c.Cancel("k", false))
		c.channel().get("")
		c.ok(d.Ack(false))
		c.ready(0)
	}},
	{"prefetch is for each consumer, and changes while it runs", func(c *client) {
		c.fill("A B C D E")
		c.ok(c.Qos(1, 0, false))
		c.consume("one")
		c.consume("two")
		c.ready(3)
		c.ok(c.Qos(2, 0, false))
		c.ready(1)
	}},
	{"two bindings give one copy", func(c *client) {
		c.fill("")
		for _, pattern := range []string{"a.*", "a.#"} {
			c.ok(c.QueueBind("q", pattern, "amq.topic", false, nil))
		}
		for i, key := range []string{"a.b", "a"} {
			c.ok(c.publish("amq.topic", key, rabbit.Publishing{}))
			c.ready(i + 1)
		}
	}},
	{"an expiration is a number", func(c *client) {
		c.closes(406, func() error { return c.publish("", "q", rabbit.Publishing{Expiration: "1s"}) })
	}},
	{"a message behind the head expires too", func(c *client) {
		c.fill("")
		c.ok(c.publish("", "q", rabbit.Publishing{Body: []byte("A"), Expiration: "60000"}))
		c.ok(c.publish("", "q", rabbit.Publishing{Body: []byte("B"), Expiration: "100"}))
		for end, n := time.Now().Add(20*time.Second), 2; n == 2 && time.Now().Before(end); {
			q, err := c.passive("q")
			c.ok(err)
			n = q.Messages
		}
		c.get("A")
		c.get("")
	}},
	{"x-death counts the rounds of a retry", func(c *client) {
		c.declare("q", rabbit.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "wait"})
		c.declare("wait", rabbit.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "q", "x-message-ttl": int32(1)})
		c.ok(c.publish("", "q", rabbit.Publishing{Headers: rabbit.Table{"CC": []any{"none"}}}))
		deliveries := c.consume("k")
		for range 3 {
			c.ok(next(c.t, deliveries).Reject(false))
		}
		headers := next(c.t, deliveries).Headers
		deaths, _ := headers["x-death"].([]any)
		if len(deaths) != 2 || deaths[0].(rabbit.Table)["count"] != int64(3) || deaths[1].(rabbit.Table)["count"] != int64(3) || headers["CC"] != nil {
			c.t.Errorf("the headers are %v", headers)
		}
	}},
	{"a full queue refuses", func(c *client) {
		c.declare("q", rabbit.Table{"x-max-length": int32(1), "x-overflow": "reject-publish"})
		c.ok(c.Confirm(false))
		confirms := c.NotifyPublish(make(chan rabbit.Confirmation, 1))
		for _, want := range []bool{true, false} {
			if c.ok(c.publish("", "q", rabbit.Publishing{})); next(c.t, confirms).Ack != want {
				c.t.Errorf("the confirm is not %v", want)
			}
		}
	}},
	{"a purge leaves what is unacknowledged", func(c *client) {
		c.fill("A B C")
		c.get("A")
		if n, err := c.QueuePurge("q", false); n != 2 {
			c.t.Errorf("purged %d: %v", n, err)
		}
		c.ok(c.Close())
		c.channel().get("A")
	}},
	{"direct reply-to needs no_ack", func(c *client) {
		c.ok(errOf(c.passive("amq.rabbitmq.reply-to")))
		c.fails(406, errOf(c.Consume("amq.rabbitmq.reply-to", "", false, false, false, false, nil)))
	}},
	{"a short delay passes a long one", func(c *client) {
		c.fill("")
		for range 2 {
			c.ok(c.ExchangeDeclare("later", "x-delayed-message", true, false, false, false, rabbit.Table{"x-delayed-type": "fanout"}))
		}
		c.ok(c.QueueBind("q", "", "later", false, nil))
		for _, ms := range []int64{60 * 24 * 3600 * 1000, 1} {
			c.ok(c.publish("later", "", rabbit.Publishing{Headers: rabbit.Table{"x-delay": ms}}))
		}
		if d := next(c.t, c.consume("k")); d.Headers["x-delay"] != int64(-1) {
			c.t.Errorf("the headers are %v", d.Headers)
		}
	}},
	{"consumers take turns", func(c *client) {
		c.fill("")
		one, two := c.consume("one"), c.consume("two")
		c.fill("A B C D")
		if got := string(next(c.t, one).Body) + string(next(c.t, one).Body) + string(next(c.t, two).Body); got != "ACB" {
			c.t.Errorf("got %s", got)
		}
	}},
}

func TestMethods(t *testing.T) {
	t.Parallel()
	node := openNode(t, nil)
	for i, story := range slices.Concat(stories, queueStories, agreedStories) {
		t.Run(story.name, func(t *testing.T) {
			t.Parallel()
			story.test(newClient(t, node, i))
		})
	}
}
