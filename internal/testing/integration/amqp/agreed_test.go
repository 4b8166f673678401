//go:build ci

package amqp_test

import (
	"strings"

	rabbit "github.com/rabbitmq/amqp091-go"
)

func (c *client) says(words string, err error) {
	c.t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		c.t.Errorf("the error is %v; want %q", err, words)
	}
}

// agreedStories are what RabbitMQ 4.2 does where its manual is silent. The differential test in interop finds such cases.
var agreedStories = []story{
	{"a declaration is compared before its arguments are checked", func(c *client) {
		c.declare("q", nil)
		c.says("inequivalent arg 'x-message-ttl'", errOf(c.QueueDeclare("q", true, false, false, false, rabbit.Table{"x-message-ttl": int32(-1)})))
	}},
	{"an exchange is named by a string", func(c *client) {
		c.says("invalid type 'signedint' for arg 'x-dead-letter-exchange' in queue 'q'",
			errOf(c.QueueDeclare("q", true, false, false, false, rabbit.Table{"x-dead-letter-exchange": int32(1)})))
	}},
	{"a missing exchange goes before a locked queue", func(c *client) {
		c.ok(errOf(c.QueueDeclare("q", false, false, true, false, nil)))
		other := c.connect()
		other.fails(404, other.QueueBind("q", "", "none", false, nil))
		other.fails(405, other.channel().QueueBind("q", "", "amq.fanout", false, nil))
		other.ok(other.channel().QueueUnbind("q", "", "amq.fanout", nil))
		c.ok(c.QueueBind("q", "", "amq.fanout", false, nil))
		other.fails(405, other.channel().QueueUnbind("q", "", "amq.fanout", nil))
	}},
	{"an empty name may stand for direct reply-to", func(c *client) {
		c.ok(errOf(c.passive("amq.rabbitmq.reply-to")))
		c.ok(errOf(c.Consume("", "", true, false, false, false, nil)))
	}},
	{"the default exchange is no alternate one", func(c *client) {
		c.fill("")
		c.ok(c.ExchangeDeclare("x", "direct", true, false, false, false, rabbit.Table{"alternate-exchange": ""}))
		c.ok(c.publish("x", "q", rabbit.Publishing{}))
		c.ready(0)
	}},
	{"prefetch for each consumer ends that for the channel", inBothKinds(nil, func(c *client) {
		c.ok(c.Qos(1, 0, true))
		c.ok(c.Qos(2, 0, false))
		c.consume("k")
		c.send("A B C")
		c.ready(1)
	})},
	{"a length of 0 serves a consumer that has just begun", inBothKinds(rabbit.Table{"x-max-length": int32(0)}, func(c *client) {
		deliveries := c.consume("k")
		c.send("A")
		next(c.t, deliveries)
	})},
	{"a length of 0 refuses also if a consumer is free", inBothKinds(rabbit.Table{"x-max-length": int32(0), "x-overflow": "reject-publish"}, func(c *client) {
		c.ok(c.Confirm(false))
		confirms := c.NotifyPublish(make(chan rabbit.Confirmation, 1))
		c.consume("k")
		if c.send("A"); next(c.t, confirms).Ack {
			c.t.Error("the message is confirmed")
		}
	})},
	{"a get that finds nothing is no free consumer", inBothKinds(rabbit.Table{"x-max-length": int32(1)}, func(c *client) {
		c.get("")
		c.send("A B")
		c.get("B")
	})},
}
