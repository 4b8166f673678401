//go:build ci

package amqp_test

import (
	"testing"
	"testing/synctest"
	"time"

	rabbit "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
)

// cutOff makes all links of a node silent.
func (s simulation) cutOff(id int) {
	for _, other := range []int{id%3 + 1, (id+1)%3 + 1} {
		s.Net.Block(s.Net.Host(id), s.Net.Host(other))
		s.Net.Block(s.Net.Host(other), s.Net.Host(id))
	}
}

func TestANodeThatIsCutOffClosesItsConsumersFirst(t *testing.T) {
	simulate(t, func(s simulation) {
		for id := 1; id <= 3; id++ {
			first, idle, second := s.at(id), s.at(id), s.at(id%3+1)
			first.declare("q", rabbit.Table{"x-single-active-consumer": id != 2})
			first.send("A")
			next(s.t, first.consume("k"))
			idle.consume("k")
			closed, deliveries := first.conn.NotifyClose(make(chan *rabbit.Error, 1)), second.consume("k")
			s.pass(time.Duration(id) * 1500 * time.Millisecond)
			s.cutOff(id)
			next(s.t, deliveries)
			if len(closed) == 0 {
				s.t.Fatalf("the consumer at node %d still works on the message", id)
			}
			first.fails(rabbit.ConnectionForced, <-closed)
			if s.pass(time.Second); !idle.conn.IsClosed() {
				s.t.Errorf("an idle consumer stays at node %d", id)
			}
			if _, err := rabbit.DialConfig(first.url, rabbit.Config{Dial: first.dial}); err == nil {
				s.t.Errorf("node %d lets its clients come back", id)
			}
			s.heal()
			second.ok(errOf(second.QueueDelete("q", false, false, false)))
			second.ok(second.conn.Close())
		}
	})
}

func TestAQueueExpiresOnlyAfterItsConsumerCouldComeBack(t *testing.T) {
	simulate(t, func(s simulation) {
		c := s.at(3)
		c.declare("q", rabbit.Table{"x-expires": 4000})
		c.consume("k")
		s.pass(5 * time.Second)
		c.closes(rabbit.ConnectionForced, func() error {
			s.cutOff(3)
			return nil
		})
		if s.pass(4 * time.Second); !s.exists("q") {
			s.t.Error("the queue has expired early")
		}
		if s.pass(6 * time.Second); s.exists("q") {
			s.t.Error("the queue does not expire")
		}
	})
}

func TestWorkersOfOtherProtocolsKeepAQueue(t *testing.T) {
	simulate(t, func(s simulation) {
		c, q, service := s.at(1), queueapi.Queue{Topic: "q", Group: "q"}, s.Node(3).Queues()
		take := func(wait time.Duration) []queueapi.Job {
			jobs, err := service.Take(s.t.Context(), queueapi.Caller{}, q, queueapi.Take{Max: 1, Wait: wait, Visibility: time.Hour})
			c.ok(err)
			return jobs
		}
		c.declare("q", rabbit.Table{"x-expires": 2000})
		for range 5 {
			s.pass(time.Second)
			take(0)
		}
		take(5 * time.Second)
		c.send("A")
		job := take(time.Second)[0]
		s.pass(5 * time.Second)
		c.fails(rabbit.PreconditionFailed, errOf(c.channel().QueueDelete("q", true, false, false)))
		c.ok(errOf(service.Settle(s.t.Context(), queueapi.Caller{}, q, []string{job.Receipt}, queueapi.Outcome{Verdict: queueapi.Ack})))
		if s.pass(5 * time.Second); s.exists("q") {
			s.t.Error("the queue does not expire after its worker has left")
		}
	})
}

func TestAnExclusiveConsumerGetsNoRivalWhileItsNodeIsSilent(t *testing.T) {
	simulate(t, func(s simulation) {
		first, rival := s.at(3), s.at(1)
		first.declare("q", nil)
		first.ok(errOf(first.Consume("q", "", false, true, false, false, nil)))
		silence := func() {
			s.Net.Freeze(s.Net.Host(3))
			time.AfterFunc(4*time.Second, func() { s.Net.Thaw(s.Net.Host(3)) })
			s.pass(2 * time.Second)
		}
		silence()
		rival.fails(rabbit.AccessRefused, errOf(rival.channel().Consume("q", "", false, true, false, false, nil)))
		s.pass(5 * time.Second)
		first.ready(0)

		silence() // a plain consumer does not wait
		deliveries := rival.consume("k")
		first.closes(rabbit.ConnectionForced, func() error {
			s.pass(5 * time.Second)
			rival.send("A")
			return nil
		})
		if next(s.t, deliveries).Redelivered {
			s.t.Error("the exclusive consumer has got a message beside another one")
		}
	})
}

func TestANodeThatWasCutOffFencesNobody(t *testing.T) {
	simulate(t, func(s simulation) {
		subscriber := s.at(1)
		subscriber.ok(errOf(subscriber.QueueDeclare("q", false, false, true, false, nil)))
		publisher := s.at(3)
		publisher.send("A")
		s.pass(50 * time.Millisecond)
		s.cutOff(3)
		publisher.send("B")
		s.pass(12 * time.Second)
		s.heal()
		s.pass(10 * time.Second)
		subscriber.get("A")
	})
}

func TestJobsOfManyPartitionsOutlastAnotherNode(t *testing.T) {
	longtest.FromCI(t, "it has many partitions")
	simulate(t, func(s simulation) {
		const partitions = 60
		c, service := s.at(1), s.Node(1).Queues()
		c.ok(errOf(service.Create(s.t.Context(), queueapi.Caller{}, queuewire.Spec{Queue: queueapi.Name{Name: "q"}.Queue(), Partitions: partitions, NoDeadLetters: true})))
		deliveries := c.consume("k")
		for i := range 2 * partitions {
			c.ok(errOf(service.Publish(s.t.Context(), queueapi.Caller{}, "q", []queueapi.Message{{Key: []byte{byte(i)}}})))
			next(s.t, deliveries)
		}
		for id := 2; id <= 3; id++ {
			s.Net.Slow(s.Net.Host(1), s.Net.Host(id), 100*time.Millisecond)
		}
		s.pass(10 * time.Second)
		s.Node(2).Kill(crashfs.KeepAll, true)
		if s.pass(15 * time.Second); c.conn.IsClosed() {
			s.t.Error("the consumer has lost its jobs")
		}
	})
}

// Kafka's clients hang up on a broker that is not listed.
func TestABrokerStaysListedBehindASilentLink(t *testing.T) {
	simulate(t, func(s simulation) {
		s.at(1).declare("q", nil)
		kafka := s.NewClient(2)
		defer kafka.Close()
		s.Net.Block(s.Net.Host(1), s.Net.Host(3))
		s.Net.Block(s.Net.Host(3), s.Net.Host(1))
		for range 30 {
			s.pass(200 * time.Millisecond)
			answer, err := kafka.Ask(s.t.Context(), 1, &kmsg.MetadataRequest{Version: 12}, time.Minute)
			if must(s.t, err); len(answer.(*kmsg.MetadataResponse).Brokers) != 3 {
				s.t.Fatal("a broker is missing")
			}
		}
	})
}

func TestTheVoterOfTwoNodesIsNotCutOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulation{simtest.New(simtest.Config{Seed: 1, Nodes: 2, AMQP: true}), t}
		t.Cleanup(func() { must(t, s.Close()) })
		must(t, s.Start())
		s.heal()
		s.pass(10 * time.Second)
		voter := s.Node(1).Local().Controller()
		c := s.at(int(voter))
		c.ok(errOf(c.QueueDeclare("q", false, false, true, false, nil)))
		must(t, s.Node(3-voter).Stop())
		s.pass(10 * time.Second)
		if !s.at(int(voter)).publisher("q")() {
			t.Error("the message is not confirmed")
		}
		c.get("A")
	})
}
