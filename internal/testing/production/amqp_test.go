//go:build processes

package production

import (
	"errors"
	"fmt"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

// connected runs steps with a channel of AMQP, in the virtual host {vhost} if that is defined.
func connected(list ...step) step {
	return func(c *caller) error {
		conn, err := amqp.DialConfig("amqps://"+c.at.amqp, amqp.Config{
			TLSClientConfig: c.tls.Clone(), Vhost: c.values["vhost"],
			SASL: []amqp.Authentication{&amqp.PlainAuth{Username: c.user, Password: c.password}},
		})
		if err != nil {
			return fmt.Errorf("connect by AMQP: %w", err)
		}
		defer func() { _ = conn.CloseDeadline(time.Now().Add(patience)) }()
		watchdog := time.AfterFunc(2*patience, func() { _ = conn.CloseDeadline(time.Now()) }) // methods have no time-out
		defer watchdog.Stop()
		if c.channel, err = conn.Channel(); err != nil {
			return err
		}
		for i, s := range list {
			if err := s(c); err != nil {
				return fmt.Errorf("step %d on the channel: %w", i+1, err)
			}
		}
		return c.channel.Close()
	}
}

func declare(name, arguments string) step {
	return func(c *caller) error {
		table := amqp.Table{}
		for key, values := range c.form(arguments) {
			table[key] = values[0]
		}
		_, err := c.channel.QueueDeclare(c.expand(name), true, false, false, false, table)
		return err
	}
}

func declarePassive(c *caller) error {
	q, err := c.channel.QueueDeclarePassive(c.name, true, false, false, false, nil)
	return c.answered("queue.declare", fmt.Sprintf("%+v", q), err, []string{"Messages:1 "})
}

func declareExclusive(c *caller) error {
	_, err := c.channel.QueueDeclare(c.name, false, false, true, false, nil)
	return err
}

func declareAutoDelete(c *caller) error {
	_, err := c.channel.QueueDeclare(c.name, true, true, false, false, nil)
	return err
}

func exchange(name string) step {
	return func(c *caller) error {
		return c.channel.ExchangeDeclare(c.expand(name), "fanout", true, false, false, false, nil)
	}
}

func exchangeWithAlternate(c *caller) error {
	return c.channel.ExchangeDeclare(c.name+"-y", "fanout", true, false, false, false, amqp.Table{"alternate-exchange": c.name + "-x"})
}

// amqpPublish waits for the confirm.
func amqpPublish(to, key string) step {
	return func(c *caller) error {
		if err := c.channel.Confirm(false); err != nil {
			return err
		}
		closed := c.channel.NotifyClose(make(chan *amqp.Error, 1))
		confirm, err := c.channel.PublishWithDeferredConfirm(c.expand(to), c.expand(key), false, false, amqp.Publishing{Body: []byte(job)})
		if err != nil || confirm.Wait() {
			return err
		}
		if c.channel.IsClosed() {
			return fmt.Errorf("basic.publish: %w", <-closed)
		}
		return errors.New("basic.publish: the answer is basic.nack")
	}
}

// inTransaction publishes a job, and ends the transaction.
func inTransaction(end func(*amqp.Channel) error) step {
	return func(c *caller) error {
		return errors.Join(c.channel.Tx(), c.channel.Publish("", c.name, false, false, amqp.Publishing{Body: []byte(job)}), end(c.channel))
	}
}

// get takes a job with basic.get, and settles it.
func get(settle func(*amqp.Channel, uint64) error) step {
	return func(c *caller) error {
		d, _, err := c.channel.Get(c.name, false)
		if err := c.answered("basic.get", string(d.Body), err, []string{job}); err != nil {
			return err
		}
		return settle(c.channel, d.DeliveryTag)
	}
}

func basicAck(ch *amqp.Channel, tag uint64) error    { return ch.Ack(tag, false) }
func basicNack(ch *amqp.Channel, tag uint64) error   { return ch.Nack(tag, false, true) }
func basicReject(ch *amqp.Channel, tag uint64) error { return ch.Reject(tag, false) }

func basicRecover(ch *amqp.Channel, _ uint64) error {
	//lint:ignore SA1019 old programs call it
	return ch.Recover(true) //nolint:staticcheck // the same
}

func delayedHashExchange(c *caller) error {
	err := c.channel.ExchangeDeclare(c.name+"-x", "x-delayed-message", true, false, false, false, amqp.Table{"x-delayed-type": "x-consistent-hash"})
	return errors.Join(err, c.channel.QueueBind(c.name, "1", c.name+"-x", false, nil))
}

func publishDelayed(c *caller) error {
	m := amqp.Publishing{Body: []byte(job), Headers: amqp.Table{"x-delay": 100}}
	return errors.Join(c.channel.Tx(), c.channel.Publish(c.name+"-x", "", false, false, m), c.channel.TxCommit())
}

func consumeOne(c *caller) error { return consumeWith(c, nil) }
func readStream(c *caller) error { return consumeWith(c, amqp.Table{"x-stream-offset": "first"}) }

func consumeWith(c *caller, arguments amqp.Table) error {
	if err := c.channel.Qos(1, 0, false); err != nil {
		return err
	}
	deliveries, err := c.channel.Consume(c.name, "worker", false, false, false, false, arguments)
	if err != nil {
		return err
	}
	d := <-deliveries
	return c.answered("basic.consume", string(d.Body), errors.Join(d.Ack(false), c.channel.Cancel("worker", false)), []string{job})
}

func bindQueue(c *caller) error   { return c.channel.QueueBind(c.name, "", c.name+"-x", false, nil) }
func unbindQueue(c *caller) error { return c.channel.QueueUnbind(c.name, "", c.name+"-x", nil) }
func bindExchange(c *caller) error {
	return c.channel.ExchangeBind(c.name+"-x", "", c.name+"-y", false, nil)
}
func unbindExchange(c *caller) error {
	return c.channel.ExchangeUnbind(c.name+"-x", "", c.name+"-y", false, nil)
}
func deleteExchange(c *caller) error { return c.channel.ExchangeDelete(c.name+"-x", false, false) }

func purgeQueue(c *caller) error {
	_, err := c.channel.QueuePurge(c.name, false)
	return err
}

func deleteQueue(c *caller) error {
	_, err := c.channel.QueueDelete(c.name, false, false, false)
	return err
}

func deleteIdleQueue(c *caller) error {
	_, err := c.channel.QueueDelete(c.name, true, true, false)
	return err
}

// contradict declares a length that the queue does not have.
func contradict(c *caller) error {
	_, err := c.channel.QueueDeclare(c.name, true, false, false, false, amqp.Table{"x-max-length": 0})
	return c.answered("queue.declare", fmt.Sprint(err), nil, []string{"inequivalent arg 'x-max-length'"})
}

func getOfGroup(c *caller) error {
	d, _, err := c.channel.Get(c.expand("@~@-g"), true)
	return c.answered("basic.get", string(d.Body), err, []string{job})
}

// routed publishes to an exchange as the administrator, and checks how many jobs the queue @ has then.
func routed(from string, n int) step { return asAdmin(connected(amqpPublish(from, "")), ready("@", n)) }

func exchanges(want string) step { return soon(api("GET /api/exchanges", "", want)) }

var (
	amqpQueue    = all(connected(declare("@", "")), spread)
	amqpStream   = connected(declare("@", "x-queue-type=stream"))
	unboundQueue = connected(declare("@", ""), exchange("@-x"))
	boundQueue   = connected(declare("@", ""), exchange("@-x"), exchange("@-y"), bindQueue)
)

var amqpRows = []row{
	{"QueueDeclare", toCreateBare, nil, steps{amqpQueue, partitions("@", 1, 3), addJob}},
	{"QueueDeclare (existing)", toCount, all(amqpQueue, addJob), steps{connected(declare("@", ""), declarePassive)}},
	{"QueueDeclare (contradiction)", toCount, all(bareQueue("@"), addJob), steps{connected(declare("@", "")), connected(contradict), ready("@", 1)}},
	{"BasicGet (group)", "read topic @; read group @-g", all(bareQueue("@?group=@-g"), publish), steps{
		connected(declare("@~@-g", ""), getOfGroup), ready("@?group=@-g", 0),
	}},
	{"QueueDelete (if unused and empty)", toDestroyBare, amqpQueue, steps{connected(deleteIdleQueue), topicGone("@")}},
	{"QueueDeclare (exclusive)", "create topic @", nil, steps{
		connected(declareExclusive, soon(api("GET /api/queues/%2F/@", "", `"exclusive":true`))), missing("/api/queues/%2F/@"),
	}},
	{"QueueDeclare (auto-delete)", toCreateBare + "; delete topic @", nil, steps{connected(declareAutoDelete, spread, addJob, consumeOne), topicGone("@")}},
	{"QueueDeclare (dead-letter exchange)", toCreateBare + "; write topic @-x",
		all(connected(declare("@-dead", ""), exchange("@-x")), api("POST /api/bindings/%2F/e/@-x/q/@-dead", "{}")), steps{
			connected(declare("@", "x-dead-letter-exchange=@-x"), spread, addJob, get(basicReject)), ready("@-dead", 1),
		}},
	{"QueueDeclare (dead-letter queue)", toCreateBare + "; write topic @-dead", connected(declare("@-dead", "")), steps{
		connected(declare("@", "x-dead-letter-exchange= x-dead-letter-routing-key=@-dead"), spread, addJob, get(basicReject)), ready("@-dead", 1),
	}},
	{"QueueDeclare (stream)", "create topic @", nil, steps{amqpStream, partitions("@", 1, 3)}},
	{"BasicConsume (stream)", "read topic @", all(amqpStream, connected(amqpPublish("", "@"))), steps{amqpStream, connected(readStream)}},
	{"BasicConsume (topic as a stream)", "read topic @", all(bareQueue("@?group=@-g"), publish), steps{
		connected(readStream), amqpStream, ready("@?group=@-g", 1),
	}},
	{"BasicPublish (stream)", toPublish, amqpStream, steps{connected(amqpPublish("", "@")), asAdmin(connected(readStream))}},
	{"QueueDelete (stream)", "delete topic @", amqpStream, steps{connected(deleteQueue), topicGone("@")}},
	{"BasicPublish (delayed consistent-hash exchange)", "write topic @-x", connected(declare("@", ""), delayedHashExchange), steps{
		connected(publishDelayed), asAdmin(connected(consumeOne)),
	}},
	{"QueuePurge", toPurge, all(amqpQueue, addJob), steps{connected(purgeQueue), ready("@", 0)}},
	{"QueueDelete", toDestroyBare, boundQueue, steps{connected(deleteQueue), topicGone("@")}},
	{"QueueBind, QueueUnbind", "read topic @-x; write topic @", unboundQueue, steps{connected(bindQueue, routed("@-x", 1), unbindQueue, routed("@-x", 1))}},
	{"ExchangeDeclare", "create topic @-x", nil, steps{connected(exchange("@-x")), exchanges("@-x")}},
	{"ExchangeDeclare (existing)", "describe topic @-x", connected(exchange("@-x")), steps{connected(exchange("@-x"))}},
	{"ExchangeDeclare (alternate)", "create,read topic @-y; write topic @-x", all(unboundQueue, connected(bindQueue)), steps{
		connected(exchangeWithAlternate), routed("@-y", 1),
	}},
	{"ExchangeDelete", "delete topic @-x", boundQueue, steps{connected(deleteExchange), exchanges("!@-x")}},
	{"ExchangeBind, ExchangeUnbind", "read topic @-y; write topic @-x", boundQueue, steps{
		connected(bindExchange, routed("@-y", 1), unbindExchange, routed("@-y", 1)),
	}},
	{"BasicPublish, ConfirmSelect", toPublish, amqpQueue, steps{connected(amqpPublish("", "@")), ready("@", 1)}},
	{"BasicPublish (exchange)", "write topic @-x", boundQueue, steps{connected(amqpPublish("@-x", "")), ready("@", 1)}},
	{"TxSelect, TxRollback, TxCommit", toPublish, amqpQueue, steps{
		connected(inTransaction((*amqp.Channel).TxRollback), inTransaction((*amqp.Channel).TxCommit)), ready("@", 1),
	}},
	{"BasicQos, BasicConsume, BasicCancel", toWork, all(amqpQueue, addJob), steps{connected(consumeOne), ready("@", 0)}},
	{"BasicConsume (exclusive queue)", toWork + "; create topic @", nil, steps{
		connected(declareExclusive, asAdmin(balanced(connected(amqpPublish("", "@")))), consumeOne),
	}},
	{"BasicGet, BasicNack, BasicRecover, BasicAck, BasicReject", toWork, all(amqpQueue, addJob), steps{connected(
		get(basicNack), ready("@", 1), get(basicRecover), ready("@", 1), get(basicAck), ready("@", 0), addJob, get(basicReject), ready("@", 0),
	)}},
	{"(virtual host)", "all topic v.@--.*; all group v.@--.*", virtualHost, steps{
		connected(declare("@", ""), exchange("@-x"), bindQueue, amqpPublish("@-x", ""), ready("v.@--.@", 1), consumeOne, deleteQueue), topicGone("v.@--.@"),
	}},
}
