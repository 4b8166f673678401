//go:build ci

package amqp_test

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/wait"
)

// wired is a client without heartbeats that can stop reading its socket.
type wired struct {
	*amqpwire.Client
	t      *testing.T
	paused *atomic.Bool
	queue  string // that it reads
}

type pausable struct {
	net.Conn
	t      *testing.T
	paused atomic.Bool
}

func (p *pausable) Read(b []byte) (int, error) {
	for p.paused.Load() {
		if !wait.For(p.t.Context(), 10*time.Millisecond) {
			return 0, net.ErrClosed
		}
	}
	return p.Conn.Read(b)
}

func (s simulation) wired(id int, methods ...frame.Writer) wired {
	nc, err := s.ClientHost(1).Dial(s.t.Context(), s.Net.Host(id).IP()+":5672")
	must(s.t, err)
	p := &pausable{Conn: nc, t: s.t}
	c := wired{Client: amqpwire.New(p), t: s.t, paused: &p.paused}
	s.t.Cleanup(func() { _ = c.Close() })
	must(s.t, c.Open(s.t.Context(), 0))
	must(s.t, c.Do(s.t.Context(), methods...))
	return c
}

func (s simulation) subscriber(id int, queue string) wired {
	c := s.wired(id, amqpwire.Declare(queue, amqpwire.Exclusive, nil), amqpwire.Consume(queue, true))
	c.queue = queue
	return c
}

// caller returns a consumer of direct reply-to. It learns its name through a queue, which it deletes again.
func (s simulation) caller(id int, queue string) wired {
	const replyTo = "amq.rabbitmq.reply-to"
	c := s.subscriber(id, queue)
	must(s.t, c.Do(s.t.Context(), amqpwire.Consume(replyTo, true)))
	c.Publish("", queue, &frame.Properties{frame.ReplyTo: []byte(replyTo)}, nil)
	c.queue = string(c.next(frame.BasicDeliver).Properties[frame.ReplyTo])
	must(s.t, c.Do(s.t.Context(), amqpwire.Delete(queue)))
	return c
}

var readerKinds = map[string]func(simulation, int, string) wired{"exclusive": simulation.subscriber, "reply": simulation.caller}

func (c wired) await(methods ...frame.Method) (*amqpwire.Reply, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), 40*time.Second)
	defer cancel()
	return c.Await(ctx, methods...)
}

func (c wired) next(m frame.Method) *amqpwire.Reply {
	c.t.Helper()
	r, err := c.await(m)
	must(c.t, err)
	return r
}

func (c wired) isClosed(code uint16) {
	c.t.Helper()
	_, err := c.await()
	if closed, ok := errors.AsType[*amqpwire.Closed](err); !ok || closed.Code != code {
		c.t.Fatalf("the client gets %v; want the code %d", err, code)
	}
}

func numbered(i, size int) []byte {
	body := make([]byte, max(size, 4))
	binary.BigEndian.PutUint32(body, uint32(i))
	return body
}

// stream publishes numbered messages in the background, each when the last is confirmed.
func (s simulation) stream(id int, exchange, key string, n, size int) (confirmed *atomic.Int64) {
	c, confirmed := s.wired(id, amqpwire.Confirms()), new(atomic.Int64)
	go func() {
		for i := range n {
			c.Publish(exchange, key, &frame.Properties{}, numbered(i, size))
			if errOf(c.await(frame.BasicAck)) != nil {
				return
			}
			confirmed.Add(1)
		}
	}()
	return confirmed
}

// after checks how many messages of a stream are confirmed after some time.
func (s simulation) after(d time.Duration, confirmed *atomic.Int64, least, most int64) {
	s.t.Helper()
	s.pass(d)
	if n := confirmed.Load(); n < least || n > most {
		s.t.Fatalf("%d messages are confirmed; want %d to %d", n, least, most)
	}
}

func (c wired) getsAll(n int) {
	c.t.Helper()
	for i := range uint32(n) {
		if got := binary.BigEndian.Uint32(c.next(frame.BasicDeliver).Body); got != i {
			c.t.Fatalf("got message %d, want %d", got, i)
		}
	}
}

// With smallBudget, a client's share on node 1 is 16 large messages. As many fit into its connection.
const large = 256 << 10

func (s simulation) smallBudget() { s.Node(1).Queues().Memory.Leaving = 20 * large }

func TestOnlyThePublishersOfASlowReaderWait(t *testing.T) {
	for kind, open := range readerKinds {
		t.Run(kind, func(t *testing.T) {
			simulate(t, func(s simulation) {
				s.smallBudget()
				s.Node(1).Queues().Memory.Leaving += 16 * large // for those in the connection
				slow, other := open(s, 1, "slow"), open(s, 1, "other")
				for from := 1; from <= 2; from++ {
					slow.paused.Store(true)
					s.after(2*time.Second, s.stream(from, "", slow.queue, 45, large), 30, 36)
					s.after(time.Second, s.stream(from, "", other.queue, 3, large), 3, 3)
					other.getsAll(3)
					slow.paused.Store(false)
					slow.getsAll(45)
				}
			})
		})
	}
}

func TestClientsThatDoNotReadShareTheMemory(t *testing.T) {
	simulate(t, func(s simulation) {
		const stalled, messages, size = 24, 90, 500_000
		memory := budget.NewFair(12 << 20)
		s.Node(1).Queues().Memory.Deliveries = memory
		s.wired(1, amqpwire.Declare("big", amqpwire.Durable, nil), amqpwire.Declare("other", amqpwire.Durable, nil))
		var all []wired
		for range stalled {
			c := s.wired(1, amqpwire.Consume("big", true))
			c.paused.Store(true)
			all = append(all, c)
		}
		s.after(10*time.Second, s.stream(1, "", "big", messages, size), messages, messages)
		if memory.Used() == 0 || memory.Used() > memory.Size()/2 {
			s.t.Fatalf("the deliveries have %d bytes, after %d waits", memory.Used(), memory.Waits())
		}
		rest := memory.Claim(budget.Owner{})
		rest.Force(memory.Size())
		s.after(10*time.Second, s.stream(1, "", "other", 40, 10_000), 40, 40)
		s.wired(1, amqpwire.Consume("other", true)).getsAll(40) // small messages need no room
		rest.Release()

		for _, c := range all {
			c.paused.Store(false)
		}
		s.pass(5 * time.Second)
		got := map[uint32]int{}
		for _, c := range all {
			ctx, cancel := context.WithTimeout(s.t.Context(), 100*time.Millisecond)
			for r, err := c.Await(ctx, frame.BasicDeliver); err == nil; r, err = c.Await(ctx, frame.BasicDeliver) {
				got[binary.BigEndian.Uint32(r.Body)]++
			}
			cancel()
		}
		for i := range uint32(messages) {
			if got[i] != 1 {
				s.t.Errorf("message %d has come %d times", i, got[i])
			}
		}
		if memory.Used() != 0 {
			s.t.Errorf("%d bytes stay taken", memory.Used())
		}
	})
}

func TestAReaderThatStaysBehindIsClosed(t *testing.T) {
	simulate(t, func(s simulation) {
		s.smallBudget()
		idle := s.wired(1, amqpwire.Declare("q", amqpwire.Exclusive, nil))
		confirmed := s.stream(2, "", "q", 20, large)
		s.after(29*time.Second, confirmed, 16, 16)
		s.after(3*time.Second, confirmed, 20, 20)
		idle.isClosed(506)
		s.wired(1, amqpwire.Declare("next", amqpwire.Exclusive, nil))
		s.after(time.Second, s.stream(1, "", "next", 20, large), 16, 16)
	})
}

func TestAReaderDoesNotWaitForItself(t *testing.T) {
	simulate(t, func(s simulation) {
		s.smallBudget()
		c := s.wired(1, amqpwire.Declare("q", amqpwire.Exclusive, nil), amqpwire.Prefetch(1), amqpwire.Consume("q", false))
		publish := func(n int) {
			for i := range n {
				c.Publish("", "q", &frame.Properties{}, numbered(i, large))
			}
		}
		publish(20)
		for range 20 {
			tag, _ := c.next(frame.BasicDeliver).Delivery()
			c.Send(amqpwire.Ack(tag))
		}
		began := time.Now()
		publish(23)
		c.isClosed(506)
		if took := time.Since(began); took > 5*time.Second {
			s.t.Errorf("it has exceeded the node's budget for %v", took)
		}
	})
}

func TestABodyCountsOnceForAllItsQueues(t *testing.T) {
	simulate(t, func(s simulation) {
		s.smallBudget()
		var all []wired
		for i := range 6 {
			q := fmt.Sprint(i)
			all = append(all, s.wired(1, amqpwire.Declare(q, amqpwire.Exclusive, nil), amqpwire.Bind(q, "amq.fanout")))
		}
		for from := 1; from <= 2; from++ {
			s.after(time.Second, s.stream(from, "amq.fanout", "", 6, large), 6, 6)
		}
		for i, c := range all {
			must(s.t, c.Do(s.t.Context(), amqpwire.Consume(fmt.Sprint(i), true)))
			c.getsAll(6)
			c.getsAll(6)
		}
	})
}

// dying declares a stored queue whose messages become dead letters for another queue at once.
func dying(name, to string) frame.Writer {
	return amqpwire.Declare(name, amqpwire.Durable, frame.Table{"x-message-ttl": int64(1), "x-dead-letter-exchange": "", "x-dead-letter-routing-key": to})
}

func TestDeadLettersWaitForASlowReader(t *testing.T) {
	simulate(t, func(s simulation) {
		s.smallBudget()
		c := s.wired(1, amqpwire.Declare("q", amqpwire.Exclusive, nil), dying("source", "q"))
		s.after(12*time.Second, s.stream(2, "", "source", 26, large), 26, 26)
		must(s.t, c.Do(s.t.Context(), amqpwire.Consume("q", true)))
		c.getsAll(26)
	})
}
