//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// amqpCluster is a healthy cluster with AMQP, which is closed at the end of its test.
type amqpCluster struct {
	*Cluster
	t    *testing.T
	used *atomic.Int64 // of the 10 GiB of each disk
}

func newAMQPCluster(t *testing.T, seed uint64, nodes int) amqpCluster {
	c := amqpCluster{t: t, used: &atomic.Int64{}}
	space := func(string) (total, free int64, _ error) { return 10 << 30, 10<<30 - c.used.Load(), nil }
	c.Cluster = New(Config{Seed: seed, Nodes: nodes, AMQP: true, Space: space})
	t.Cleanup(func() { c.must(c.Close()) })
	c.heal()
	return c
}

func (c amqpCluster) must(err error) {
	if c.t.Helper(); err != nil {
		c.t.Fatal(err)
	}
}

func (c amqpCluster) heal() {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	c.must(errors.Join(c.Heal(), c.AwaitHealthy(ctx)))
}

func (c amqpCluster) cutOff(node int32) {
	for _, other := range c.nodes {
		c.Net.Block(c.Node(node).host, other.host)
		c.Net.Block(other.host, c.Node(node).host)
	}
}

func (c amqpCluster) leaderOf(queue string) int32 {
	n := c.Node(1).Local()
	return max(1, n.Leader(n.Image().Topic(queue).ID, 0).Node)
}

func (c amqpCluster) connect(ctx context.Context, host uint32, node int32) (*amqpwire.Client, error) {
	nc, err := c.ClientHost(host).Dial(ctx, fmt.Sprintf("%s:%d", c.Node(node).host.IP(), AMQPPort))
	if err != nil {
		return nil, err
	}
	return amqpwire.New(nc), nil
}

func (c amqpCluster) dial(ctx context.Context, host uint32, node int32) (*amqpwire.Client, error) {
	client, err := c.connect(ctx, host, node)
	if err != nil {
		return nil, err
	}
	if err := client.Open(ctx, 0); err != nil {
		return nil, errors.Join(err, client.Close())
	}
	return client, nil
}

// client returns a client of a node that has called these methods.
func (c amqpCluster) client(node int32, methods ...frame.Writer) *amqpwire.Client {
	c.t.Helper()
	client, err := c.dial(c.t.Context(), 1, node)
	c.must(err)
	c.t.Cleanup(func() { _ = client.Close() }) // a test may have done that
	c.must(client.Do(c.t.Context(), methods...))
	return client
}

// next waits up to a minute for a method.
func (c amqpCluster) next(client *amqpwire.Client, methods ...frame.Method) (*amqpwire.Reply, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	return client.Await(ctx, methods...)
}

// publish returns when a message is confirmed.
func (c amqpCluster) publish(client *amqpwire.Client, exchange, key, body string) {
	c.t.Helper()
	client.Publish(exchange, key, &frame.Properties{}, []byte(body))
	_, err := c.next(client, frame.BasicAck)
	c.must(err)
}

func (c amqpCluster) receive(client *amqpwire.Client, body string) *amqpwire.Reply {
	c.t.Helper()
	r, err := c.next(client, frame.BasicDeliver)
	if c.must(err); string(r.Body) != body {
		c.t.Fatalf("got %q, want %q", r.Body, body)
	}
	return r
}

// quiet checks that a client gets nothing for some time.
func (c amqpCluster) quiet(client *amqpwire.Client, last time.Duration) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(c.t.Context(), last)
	defer cancel()
	if r, err := client.Await(ctx, frame.BasicDeliver, frame.BasicAck); !errors.Is(err, context.DeadlineExceeded) {
		c.t.Fatalf("got %v, %v", r, err)
	}
}

func (c amqpCluster) closedWith(code uint16, err error) {
	c.t.Helper()
	if closed, ok := errors.AsType[*amqpwire.Closed](err); !ok || closed.Code != code {
		c.t.Fatalf("the error is %v; want the code %d", err, code)
	}
}

// The stories share a cluster, and leave it healthy.
func TestAMQPOnThreeNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newAMQPCluster(t, 1, 3)
		for _, story := range []func(amqpCluster){
			repliesFromAnotherNode, consumersOnSeveralNodes, oneActiveConsumer, aMessageStaysThroughAFailover, anIdleQueueGetsBackInSync,
			aNodeThatLagsConfirmsNothing, aDeclarationMeetsTheExpiry, aHandoverRefusesNoMessage, nodesTakeTurns,
		} {
			story(c)
			c.heal()
		}
	})
}

func repliesFromAnotherNode(c amqpCluster) {
	const replyTo = "amq.rabbitmq.reply-to"
	server := c.client(2, amqpwire.Confirms(), amqpwire.Declare("rpc", amqpwire.Exclusive, nil), amqpwire.Consume("rpc", true))
	caller := c.client(1, amqpwire.Consume(replyTo, true))
	caller.Publish("", "rpc", &frame.Properties{frame.ReplyTo: []byte(replyTo)}, []byte("question"))
	c.publish(server, "", string(c.receive(server, "question").Properties[frame.ReplyTo]), "answer")
	c.receive(caller, "answer")
	c.closedWith(405, c.client(3).Do(c.t.Context(), amqpwire.Declare("rpc", amqpwire.Passive, nil)))
	c.must(server.Do(c.t.Context(), amqpwire.Method(frame.ConnectionClose).Uint16(200).Short("").Uint32(0)))
	c.closedWith(404, c.client(3).Do(c.t.Context(), amqpwire.Declare("rpc", amqpwire.Passive, nil)))
}

// An auto-delete queue goes with its last consumer on any node, and a deletion cancels consumers everywhere.
func consumersOnSeveralNodes(c amqpCluster) {
	ctx, cancel := c.t.Context(), amqpwire.Method(frame.BasicCancel).Short("auto").Bits()
	one := c.client(1, amqpwire.Declare("auto", amqpwire.AutoDelete, nil), amqpwire.Consume("auto", false))
	two := c.client(2, amqpwire.Consume("auto", false))
	c.must(one.Do(ctx, cancel, amqpwire.Declare("auto", amqpwire.Passive, nil)))
	c.must(two.Do(ctx, cancel))
	c.closedWith(404, one.Do(ctx, amqpwire.Declare("auto", amqpwire.Passive, nil)))

	c.must(two.Do(ctx, amqpwire.Declare("gone", amqpwire.Durable, nil), amqpwire.Consume("gone", false)))
	c.client(3, amqpwire.Method(frame.QueueDelete).Uint16(0).Short("gone").Bits())
	_, err := c.next(two, frame.BasicCancel)
	c.must(err)
}

// Then a consumer with a higher priority gets all, at any node.
func nodesTakeTurns(c amqpCluster) {
	publisher := c.client(1, amqpwire.Confirms(), amqpwire.Declare("turns", 0, nil))
	var consumers []*amqpwire.Client
	for node := range int32(3) {
		consumers = append(consumers, c.client(node+1, amqpwire.Consume("turns", true), amqpwire.Prefetch(0)))
	}
	each := func(messages int, to ...*amqpwire.Client) {
		for range messages * len(to) {
			c.publish(publisher, "", "turns", "A")
		}
		for _, consumer := range to {
			for range messages {
				c.receive(consumer, "A")
			}
		}
	}
	each(5, consumers...)
	urgent := amqpwire.Method(frame.BasicConsume).Uint16(0).Short("turns").Short("").Bits(false, true).Table(frame.Table{"x-priority": int32(1)})
	each(5, c.client(c.leaderOf("turns")%3+1, urgent, amqpwire.Prefetch(0)))
}

func oneActiveConsumer(c amqpCluster) {
	first := c.client(1, amqpwire.Declare("one", amqpwire.Durable, frame.Table{"x-single-active-consumer": true}), amqpwire.Consume("one", false))
	publisher := c.client(3, amqpwire.Confirms())
	c.publish(publisher, "", "one", "A")
	c.receive(first, "A")
	second := c.client(2, amqpwire.Consume("one", false))
	c.publish(publisher, "", "one", "B")
	c.receive(first, "B")
	c.quiet(second, time.Second)
	c.must(first.Close())
	c.receive(second, "A")
	c.receive(second, "B")
}

func aMessageStaysThroughAFailover(c amqpCluster) {
	c.publish(c.client(1, amqpwire.Confirms(), amqpwire.Declare("held", amqpwire.Durable, nil)), "", "held", "A")
	leader := c.leaderOf("held")
	worker := c.client(leader%3+1, amqpwire.Consume("held", false))
	tag, _ := c.receive(worker, "A").Delivery()
	other := c.client((leader+1)%3+1, amqpwire.Consume("held", false))
	c.Node(leader).Kill(crashfs.DropAll, true)
	c.quiet(other, 3*queueapi.HoldFor)
	worker.Send(amqpwire.Reject(tag, true))
	c.must(worker.Do(c.t.Context(), amqpwire.Method(frame.ChannelClose).Uint16(200).Short("").Uint32(0)))
	if _, again := c.receive(other, "A").Delivery(); !again {
		c.t.Error("it is not marked as redelivered")
	}
}

// The others delete the finished message meanwhile, so the replica fetches segments, and no entry follows.
func anIdleQueueGetsBackInSync(c amqpCluster) {
	worker := c.client(3, amqpwire.Confirms(), amqpwire.Declare("idle", 0, nil), amqpwire.Consume("idle", true))
	c.publish(worker, "", "idle", "A")
	c.receive(worker, "A")
	wait.For(c.t.Context(), time.Second)
	c.cutOff(c.leaderOf("idle"))
	wait.For(c.t.Context(), 10*time.Second)
	began := time.Now()
	if c.heal(); time.Since(began) > 10*time.Second {
		c.t.Errorf("it takes %v until all replicas are in sync", time.Since(began))
	}
}

// A leader that stops in order passes on the messages that wait for it. Both other nodes publish, so that some do.
func aHandoverRefusesNoMessage(c amqpCluster) {
	c.publish(c.client(1, amqpwire.Confirms(), amqpwire.Declare("busy", amqpwire.Durable, nil)), "", "busy", "A")
	leader := c.leaderOf("busy")
	publishers := []*amqpwire.Client{c.client(leader%3+1, amqpwire.Confirms()), c.client((leader+1)%3+1, amqpwire.Confirms())}
	var stopped atomic.Bool
	results := make(chan error, len(publishers))
	for _, p := range publishers {
		go func() {
			var err error
			for n := 0; n < 20 && !stopped.Load() && err == nil; n++ {
				p.Publish("", "busy", &frame.Properties{}, []byte("B"))
				_, err = c.next(p, frame.BasicAck)
			}
			results <- err
		}()
	}
	err := c.Node(leader).Stop()
	stopped.Store(true)
	c.must(errors.Join(err, <-results, <-results))
}

func aNodeThatLagsConfirmsNothing(c amqpCluster) {
	publisher := c.client(3, amqpwire.Confirms())
	c.publish(publisher, "amq.fanout", "", "before")
	binder := c.client(1, amqpwire.Declare("late", amqpwire.Durable, nil))
	c.cutOff(3)
	c.must(binder.Do(c.t.Context(), amqpwire.Bind("late", "amq.fanout"), amqpwire.Consume("late", true)))
	publisher.Publish("amq.fanout", "", &frame.Properties{}, []byte("after"))
	c.quiet(publisher, 2*time.Second)
	c.heal()
	c.receive(binder, "after")
}

// delayQueue declares a queue whose messages move on to another one, and which expires soon after them.
func delayQueue(name, to string) frame.Writer {
	return amqpwire.Declare(name, 0, frame.Table{
		"x-dead-letter-exchange": "", "x-dead-letter-routing-key": to, "x-message-ttl": int32(100), "x-expires": int32(200),
	})
}

// Node 1 deletes the queue while node 2 declares it again. The pauses pass over that moment.
func aDeclarationMeetsTheExpiry(c amqpCluster) {
	worker := c.client(3, amqpwire.Declare("due", 0, nil), amqpwire.Consume("due", true))
	client := c.client(2, amqpwire.Confirms())
	for pause := 190 * time.Millisecond; pause < 270*time.Millisecond; pause += 4 * time.Millisecond {
		c.must(client.Do(c.t.Context(), delayQueue("due.delay", "due")))
		wait.For(c.t.Context(), pause)
		c.must(client.Do(c.t.Context(), delayQueue("due.delay", "due")))
		c.publish(client, "", "due.delay", pause.String())
		c.receive(worker, pause.String())
	}
}

// The stories share a node.
func TestAMQPInTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newAMQPCluster(t, 1, 1)
		for _, story := range []func(amqpCluster){silentClientsAreCutOff, timesOfAQueue, deadLettersKeepTheirQueue, aFullDiskBlocks, aRestartKeepsWhatIsDurable} {
			story(c)
		}
	})
}

func silentClientsAreCutOff(c amqpCluster) {
	for name, within := range map[string]time.Duration{"login": 10 * time.Second, "heartbeat": 3 * time.Second} {
		client, err := c.connect(c.t.Context(), 1, 1)
		if c.must(err); name == "heartbeat" {
			c.must(client.Open(c.t.Context(), 1))
		}
		began := time.Now()
		if _, err := c.next(client); !errors.Is(err, io.EOF) || time.Since(began) > within+time.Second || time.Since(began) < within-time.Second {
			c.t.Errorf("without a %s: %v after %v", name, err, time.Since(began))
		}
		c.must(client.Close())
	}
}

func timesOfAQueue(c amqpCluster) {
	ctx := c.t.Context()
	client := c.client(1, amqpwire.Confirms(), amqpwire.Declare("slow", 0, frame.Table{"x-consumer-timeout": int32(2000), "x-expires": int32(1000)}), amqpwire.Consume("slow", false))
	c.publish(client, "", "slow", "A")
	c.receive(client, "A")
	_, err := c.next(client)
	c.closedWith(406, err)
	client = c.client(1, amqpwire.Declare("slow", amqpwire.Passive, nil)) // its consumer has kept it
	wait.For(ctx, 1500*time.Millisecond)
	c.closedWith(404, client.Do(ctx, amqpwire.Declare("slow", amqpwire.Passive, nil)))
}

func deadLettersKeepTheirQueue(c amqpCluster) {
	ctx := c.t.Context()
	client := c.client(1, amqpwire.Confirms(), amqpwire.Declare("narrow", 0, frame.Table{"x-max-length": int32(1), "x-overflow": "reject-publish"}))
	c.publish(client, "", "narrow", "A")
	c.must(client.Do(ctx, delayQueue("narrow.delay", "narrow")))
	c.publish(client, "", "narrow.delay", "B")
	wait.For(ctx, 2*time.Second)
	worker := c.client(1, amqpwire.Consume("narrow", true))
	c.receive(worker, "A")
	c.receive(worker, "B")
	wait.For(ctx, 3*time.Second)
	c.closedWith(404, client.Do(ctx, amqpwire.Declare("narrow.delay", amqpwire.Passive, nil)))
}

func aFullDiskBlocks(c amqpCluster) {
	client := c.client(1, amqpwire.Confirms(), amqpwire.Declare("full", amqpwire.Durable, nil))
	c.publish(client, "", "full", "A")
	c.used.Store(10<<30 - 100<<20)
	c.must(c.Node(1).Stop()) // otherwise it looks at its disk only after some more megabytes
	c.must(c.Start())
	wait.For(c.t.Context(), 5*time.Second)
	client = c.client(1, amqpwire.Confirms())
	client.Publish("", "full", &frame.Properties{}, []byte("B"))
	_, err := c.next(client, frame.ConnectionBlocked)
	c.must(err)
	c.quiet(client, 3*time.Second)
	worker := c.client(1, amqpwire.Consume("full", false))
	tag, _ := c.receive(worker, "A").Delivery()
	worker.Send(amqpwire.Ack(tag))
	c.quiet(worker, 2*queueapi.HoldFor)
	c.used.Store(0)
	for _, m := range []frame.Method{frame.BasicAck, frame.ConnectionUnblocked} {
		_, err := c.next(client, m)
		c.must(err)
	}
	c.receive(worker, "B")
	c.quiet(worker, time.Second)
}

func aRestartKeepsWhatIsDurable(c amqpCluster) {
	client := c.client(1, amqpwire.Confirms(), amqpwire.Declare("mine", amqpwire.Exclusive, nil),
		amqpwire.Declare("kept", amqpwire.Durable, nil), amqpwire.Bind("kept", "amq.fanout"), amqpwire.Consume("kept", false))
	c.publish(client, "amq.fanout", "", "A")
	c.receive(client, "A")
	c.must(c.Node(1).Stop())
	_, err := c.next(client)
	c.closedWith(320, err)
	c.heal()
	client = c.client(1, amqpwire.Confirms(), amqpwire.Declare("mine", amqpwire.Exclusive, nil))
	c.publish(client, "amq.fanout", "", "B")
	c.must(client.Do(c.t.Context(), amqpwire.Consume("kept", false)))
	if _, again := c.receive(client, "A").Delivery(); !again {
		c.t.Error("it is not marked as redelivered")
	}
	c.receive(client, "B")
}
