package amqp

import (
	"crypto/rand"
	"math"
	"strings"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/gateway/amqp/route"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// The methods of the classes exchange and queue. Each begins with a short that is not used any more.

var lineBreaks = strings.NewReplacer("\r", "", "\n", "")

// nameArgument reads the name of a queue or an exchange.
func nameArgument(a *frame.Args) string { return lineBreaks.Replace(a.Short()) }

// queueName returns the queue that a method means. An empty name stands for the last one declared.
func (ch *channel) queueName(name string) (route.Name, error) {
	if name == "" {
		if name = ch.lastQueue; name == "" {
			return route.Name{}, errorf(NotFound, "no previously declared queue")
		}
	}
	return route.Name{VirtualHost: ch.c.virtualHost, Name: name}, nil
}

func count32(n int64) uint32 { return uint32(min(max(n, 0), math.MaxUint32)) }

func (ch *channel) declareExchange(a *frame.Args) error {
	c := ch.c
	_, name, kind, bits, arguments := a.Uint16(), nameArgument(a), a.Short(), a.Bits(), a.Table()
	err := malformed(a.End())
	switch passive := bits[0]; {
	case err != nil:
	case !passive:
		x := Exchange{VirtualHost: c.virtualHost, Name: name, Type: kind, Durable: bits[1], AutoDelete: bits[2], Internal: bits[3], Arguments: arguments}
		_, err = c.g.DeclareExchange(c.ctx, c.caller, x, false)
	case name == "":
		err = errDefaultExchange
	default:
		if err = c.g.queues.Allow(c.caller, need(queueapi.OpDescribe, c.virtualHost, name)); err == nil {
			_, err = c.g.findExchange(c.ctx, c.virtualHost, name)
		}
	}
	return ch.answer(frame.ExchangeDeclareOk, bits[4], err)
}

func (ch *channel) deleteExchange(a *frame.Args) error {
	c := ch.c
	_, name, bits := a.Uint16(), nameArgument(a), a.Bits()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	return ch.answer(frame.ExchangeDeleteOk, bits[1], c.g.DeleteExchange(c.ctx, c.caller, c.virtualHost, name, bits[0]))
}

// bindExchange is exchange.bind and exchange.unbind.
func (ch *channel) bindExchange(a *frame.Args) error {
	c := ch.c
	_, to, from, key, bits, arguments := a.Uint16(), nameArgument(a), nameArgument(a), a.Short(), a.Bits(), a.Table()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	b := &Binding{VirtualHost: c.virtualHost, Source: from, Destination: to, ToExchange: true, Key: key, Arguments: arguments}
	if c.method == frame.ExchangeUnbind {
		return ch.answer(frame.ExchangeUnbindOk, bits[0], c.g.unbind(c.ctx, c.caller, c, b))
	}
	_, err := c.g.bind(c.ctx, c.caller, c, b, false)
	return ch.answer(frame.ExchangeBindOk, bits[0], err)
}

// bindQueue is queue.bind and queue.unbind.
func (ch *channel) bindQueue(a *frame.Args) error {
	c := ch.c
	_, queue, from, key := a.Uint16(), nameArgument(a), nameArgument(a), a.Short()
	noWait := c.method == frame.QueueBind && a.Bits()[0]
	arguments := a.Table()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	name, err := ch.queueName(queue)
	if err != nil {
		return err
	}
	if queue == "" && key == "" {
		key = name.Name
	}
	b := &Binding{VirtualHost: c.virtualHost, Source: from, Destination: name.Name, Key: key, Arguments: arguments}
	if c.method == frame.QueueUnbind {
		return ch.answer(frame.QueueUnbindOk, false, c.g.unbind(c.ctx, c.caller, c, b))
	}
	_, err = c.g.bind(c.ctx, c.caller, c, b, false)
	return ch.answer(frame.QueueBindOk, noWait, err)
}

func (ch *channel) declareQueue(a *frame.Args) error {
	c := ch.c
	_, name, bits, arguments := a.Uint16(), nameArgument(a), a.Bits(), a.Table()
	if err := a.End(); err != nil {
		return malformed(err)
	}
	q := &Queue{VirtualHost: c.virtualHost, Name: name, Durable: bits[1], Exclusive: bits[2], AutoDelete: bits[3], Arguments: arguments}
	state, err := ch.declared(q, bits[0])
	if err != nil {
		return err
	}
	if ch.lastQueue = q.Name; !bits[4] {
		c.send(c.begin(ch.id, frame.QueueDeclareOk).Short(q.Name).Uint32(count32(state.Ready)).Uint32(uint32(state.Consumers)))
	}
	return nil
}

// declared declares a queue, unless passive is set, and returns its counts.
func (ch *channel) declared(q *Queue, passive bool) (none QueueState, err error) {
	c, g := ch.c, ch.c.g
	switch {
	case strings.HasPrefix(q.Name, replyQueue):
		return QueueState{Consumers: 1}, g.checkReplyQueue(c.ctx, q.ID())
	case passive:
		ch.raiseBeforeCounting(q.Name)
	case q.Name == "":
		q.Name = "amq.gen-" + rand.Text()
	default:
		err = checkName("queue", q.Name)
	}
	if err != nil {
		return none, err
	}
	// A queue that is deleted just now for not being used is made again: the client is about to use it.
	for attempt := 1; ; attempt++ {
		has, created := q, false
		if !passive {
			created, err = g.declareQueue(c.ctx, c.caller, c, q, false)
			created = created && !q.Foreign // the topic of such a stream has messages already
		}
		if err == nil && !created {
			has, err = g.existingQueue(c.ctx, c.caller, c, queueapi.OpDescribe, q.ID())
			if err != nil && !passive && attempt < mostAttempts && asError(err).Code == NotFound {
				continue
			}
		}
		if err != nil {
			return none, err
		}
		if created && q.Entry.Works() && q.Entry.Version > 0 && q.Rules.Expires <= 0 {
			g.touch(q)
			if q.Entry.Start != nil { // it may begin with records that its topic has kept
				none.Ready = g.stateOf(c.ctx, c.caller, q).Ready
			}
			return none, nil // only another client can have deleted it since, and that must not be undone
		}
		state := QueueState{Err: g.keep(c.ctx, has)}
		if state.Err == nil && !created {
			state = g.stateOf(c.ctx, c.caller, has)
			g.touch(has)
		}
		if state.Err == nil || passive || attempt == mostAttempts || asError(state.Err).Code != NotFound {
			return state, state.Err
		}
	}
}

func (ch *channel) purgeQueue(a *frame.Args) error {
	c := ch.c
	_, queue, bits := a.Uint16(), nameArgument(a), a.Bits()
	return ch.counted(a, queue, frame.QueuePurgeOk, bits[0], func(name route.Name) (int64, error) {
		return c.g.purgeQueue(c.ctx, c.caller, c, name)
	})
}

func (ch *channel) deleteQueue(a *frame.Args) error {
	c := ch.c
	_, queue, bits := a.Uint16(), nameArgument(a), a.Bits()
	// RabbitMQ sends queue.delete-ok before it cancels the channel's consumers. A program that closes its
	// channel or connection at the cancel would otherwise never get the response.
	sendCancels := c.holdCancels()
	defer sendCancels()
	return ch.counted(a, queue, frame.QueueDeleteOk, bits[2], func(name route.Name) (int64, error) {
		return c.g.deleteQueue(c.ctx, c.caller, c, name, bits[0], bits[1])
	})
}

// counted does something to a queue, and answers with a number of messages.
func (ch *channel) counted(a *frame.Args, queue string, answer frame.Method, noWait bool, do func(route.Name) (int64, error)) error {
	if err := a.End(); err != nil {
		return malformed(err)
	}
	name, err := ch.queueName(queue)
	if err != nil {
		return err
	}
	n, err := do(name)
	if err == nil && !noWait {
		ch.c.send(ch.c.begin(ch.id, answer).Uint32(count32(n)))
	}
	return err
}
