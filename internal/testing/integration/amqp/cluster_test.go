//go:build ci

package amqp_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// simulation is three nodes in virtual time.
type simulation struct {
	*simtest.Cluster
	t *testing.T
}

func simulate(t *testing.T, test func(simulation)) { simulateFrom(t, "", test) }

// simulateFrom starts the nodes on the disks in an archive, unless that is "".
func simulateFrom(t *testing.T, archive string, test func(simulation)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulation{simtest.New(simtest.Config{Seed: 1, Nodes: 3, AMQP: true, Metrics: true}), t}
		t.Cleanup(func() { must(t, s.Close()) })
		if archive != "" {
			must(t, s.LoadDisks(t.Context(), archive))
		}
		must(t, s.Start())
		s.heal()
		test(s)
	})
}

func (s simulation) heal() {
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	must(s.t, s.Heal())
	must(s.t, s.AwaitHealthy(ctx))
}

func (s simulation) pass(d time.Duration) { wait.For(s.t.Context(), d) }

func (s simulation) at(id int) *client {
	dial := func(_, address string) (net.Conn, error) { return s.ClientHost(1).Dial(s.t.Context(), address) }
	return (&client{t: s.t, url: "amqp://guest:guest@" + s.Net.Host(id).IP(), dial: dial}).connect()
}

func (s simulation) exists(name string) bool {
	return s.Node(2).Queues().Definitions().Named(queueapi.Name{Name: name}).Works()
}

func TestDeclarationsAtOnceDisturbNoMessage(t *testing.T) {
	simulate(t, func(s simulation) {
		var wg sync.WaitGroup
		for i := range 6 {
			c := s.at(i%3 + 1)
			wg.Go(func() {
				c.fill("A")
				c.ok(c.get("A").Ack(false))
				c.ok(c.Close())
			})
		}
		wg.Wait()
		s.pass(2 * queueapi.HoldFor)
		s.at(1).ready(0)
	})
}

// Each archive has an empty queue q of its type, declared at feature level 7.
func TestOnlyAClassicQueueKeepsAFailingMessageInFront(t *testing.T) {
	for kind, order := range map[string]string{"classic": "bad bad bad bad bad bad", "quorum": "bad bad bad A B bad"} {
		for age, archive := range map[string]string{"new": "", "upgraded": "testdata/level-7-" + kind + ".tar.gz"} {
			t.Run(age+" "+kind, func(t *testing.T) {
				simulateFrom(t, archive, func(s simulation) {
					c := s.at(1)
					c.declare("q", rabbit.Table{"x-queue-type": kind})
					c.send("bad A B")
					for want := range strings.FieldsSeq(order) {
						s.pass(time.Second)
						if d := c.get(want); want == "bad" {
							c.ok(d.Reject(true))
						} else {
							c.ok(d.Ack(false))
						}
					}
				})
			})
		}
	}
}

func TestAFullQueueHoldsUpOnlyItsOwnDeadLetters(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(1)
		c.declare("q", rabbit.Table{"x-max-length": int32(1), "x-overflow": "reject-publish"})
		c.declare("other", nil)
		c.declare("wait", rabbit.Table{"x-message-ttl": int32(200), "x-dead-letter-exchange": ""})
		c.ok(c.ExchangeDeclare("later", "fanout", true, false, false, false, nil))
		c.ok(c.QueueBind("wait", "", "later", false, nil))
		c.send("A")
		for _, to := range []string{"q", "other", "other"} {
			s.pass(5 * time.Second)
			c.ok(c.publish("later", to, rabbit.Publishing{Body: []byte("B")}))
		}
		s.pass(5 * time.Second)
		if q, err := c.passive("other"); err != nil || q.Messages != 2 {
			s.t.Fatalf("the other queue is %+v, %v", q, err)
		}
		c.ok(c.get("A").Ack(false))
		s.pass(time.Minute)
		c.get("B")
		c.get("")
	})
}

// Each round shifts the two calls against each other, so that each of them wins some.
func TestAConditionalDeleteAndAUseExcludeEachOther(t *testing.T) {
	simulate(t, func(s simulation) {
		c, other := s.at(1), s.at(2)
		publish := other.publisher("q")
		consume := func() bool { return errOf(other.channel().Consume("q", "", false, false, false, false, nil)) == nil }
		for ifEmpty, use := range map[bool]func() bool{true: publish, false: consume} {
			outcomes := map[bool]bool{}
			for i := range 16 {
				c.declare("q", nil)
				used := make(chan bool, 1)
				go func() {
					s.pass(time.Duration(i*i) * 300 * time.Microsecond)
					used <- use()
				}()
				deleted := errOf(c.channel().QueueDelete("q", !ifEmpty, ifEmpty, false)) == nil
				if <-used && deleted {
					s.t.Errorf("if-empty %v, round %d: the queue was used, and deleted", ifEmpty, i)
				}
				outcomes[deleted] = true
				c.ok(errOf(c.QueueDelete("q", false, false, false)))
			}
			if len(outcomes) < 2 {
				s.t.Errorf("if-empty %v: the calls have not met: %v", ifEmpty, outcomes)
			}
		}
	})
}

func TestANodeThatStallsInAnAutoDeleteSparesTheNextConsumer(t *testing.T) {
	simulate(t, func(s simulation) {
		use := func(c *client, i int) *client {
			c.ok(errOf(c.QueueDeclare(fmt.Sprint("q", i), true, true, false, false, nil)))
			c.ok(errOf(c.Consume(fmt.Sprint("q", i), "k", false, false, false, false, nil)))
			return c
		}
		var first []*client
		for i := range 10 {
			first = append(first, use(s.at(3), i))
		}
		for _, c := range first {
			c.ok(c.Cancel("k", true))
			s.pass(3 * time.Millisecond)
		}
		s.Net.Pause(s.Net.Host(3))
		s.pass(5 * time.Second)
		for i := range first {
			use(s.at(1), i)
		}
		s.Net.Thaw(s.Net.Host(3))
		s.pass(10 * time.Second)
		for i := range first {
			if !s.exists(fmt.Sprint("q", i)) {
				s.t.Errorf("q%d was deleted under its consumer", i)
			}
		}
	})
}

func TestOnlyTheMajorityLetsQueuesExpire(t *testing.T) {
	simulate(t, func(s simulation) {
		c, expires := s.at(2), rabbit.Table{"x-expires": 2000}
		c.declare("q", expires)
		c.consume("k")
		c.declare("unused", expires)
		for _, id := range []int{2, 3} {
			s.Net.Block(s.Net.Host(1), s.Net.Host(id))
			s.Net.Block(s.Net.Host(id), s.Net.Host(1))
		}
		s.pass(15 * time.Second)
		if s.exists("unused") {
			s.t.Error("no queue expires while a node is away")
		}
		s.heal()
		s.pass(10 * time.Second)
		c.ready(0)
	})
}

func TestAQueueOnAMirrorExpiresOnlyAfterThePromotion(t *testing.T) {
	simulate(t, func(s simulation) {
		s.at(1).declare("q", rabbit.Table{"x-expires": 10_000})
		operator := s.operator()
		made, err := operator.CallMirrors(s.t.Context(), mirrorwire.Call{Follow: []mirrorwire.Follow{{Topic: "q", Starts: []int64{0}}}})
		must(s.t, err)
		s.pass(time.Minute)
		_, err = operator.CallMirrors(s.t.Context(), mirrorwire.Call{Promote: []mirrorwire.Promote{{ID: made.Mirrors[0].ID, Ends: []int64{0}}}})
		must(s.t, err)
		if s.pass(5 * time.Second); !s.exists("q") {
			s.t.Error("the time as a mirror has counted")
		}
		if s.pass(10 * time.Second); s.exists("q") {
			s.t.Error("the queue does not expire")
		}
	})
}

// The archive was written at feature level 7. It has the queue dead, and the queue q with the arguments below, a binding
// to amq.fanout and the message A. The declaration of the queue half was interrupted before its definition was stored.
func TestQueuesOutlastTheRiseToEntries(t *testing.T) {
	simulateFrom(t, "testdata/level-7-queues.tar.gz", func(s simulation) {
		c := s.at(1)
		arguments := withDeadLetters(rabbit.Table{"x-expires": 600_000, "x-single-active-consumer": true})
		c.ready(1)
		c.fails(rabbit.PreconditionFailed, errOf(s.at(2).QueueDelete("q", false, true, false)))
		deliveries := c.consume("k")
		held := next(s.t, deliveries)
		c.fails(rabbit.PreconditionFailed, errOf(s.at(2).QueueDelete("q", true, false, false)))

		image := s.Node(1).Local().Image
		s.pass(10 * time.Second)
		if !image().QueuesComplete() {
			s.t.Fatal("the queues have no entries")
		}
		other := s.at(3)
		other.declare("q", arguments)
		other.declare("half", rabbit.Table{"x-max-length": 5, "x-expires": 60_000})
		other.ok(other.publish("amq.fanout", "", rabbit.Publishing{Body: []byte("B")}))
		if d := next(s.t, deliveries); string(d.Body) != "B" {
			s.t.Errorf("the consumer has got %q", d.Body)
		}
		c.ok(held.Reject(false))
		other.dies("A", "rejected")
		other.ok(errOf(other.QueueDelete("q", false, false, false)))
		c.isCancelled(deliveries)
		if image().Topic("q") != nil {
			s.t.Error("the queue's topic stays")
		}
	})
}
