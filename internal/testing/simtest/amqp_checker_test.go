//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// amqpStory has publishers and workers of AMQP on three nodes that fail. An exchange feeds the queues a
// and b, and the dead letters of a go to the queue dead.
type amqpStory struct {
	amqpCluster
	began time.Time

	mu     sync.Mutex
	events []history.Event
	at     map[uint32]int32 // the node of each connection
	faults []amqpFault
}

// amqpFault is a time in which a node may not have stored an acknowledgement, or kept a message for its client.
type amqpFault struct {
	node     int32
	from, to int64
}

// Nothing that was confirmed is lost, also as a dead letter. A message stays with its channel, and does not come
// again after its acknowledgement, unless the client's own node fails.
func TestAMQPKeepsItsPromises(t *testing.T) {
	first := longtest.Seed(t)
	for i := range longtest.Count(t, 1, 1, 60) {
		t.Run(fmt.Sprint("seed ", first+uint64(i)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &amqpStory{amqpCluster: newAMQPCluster(t, first+uint64(i), 3), began: time.Now(), at: map[uint32]int32{}}
				s.tell()
				s.check()
			})
		})
	}
}

func (s *amqpStory) now() int64 { return int64(time.Since(s.began)) }

func (s *amqpStory) note(e history.Event) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.events = append(s.events, e)
}

func (s *amqpStory) tell() {
	s.must(s.client(1).Do(s.t.Context(),
		amqpwire.Declare("a", amqpwire.Durable, frame.Table{"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"}),
		amqpwire.Declare("b", amqpwire.Durable, nil), amqpwire.Declare("dead", amqpwire.Durable, nil),
		amqpwire.Bind("a", "amq.fanout"), amqpwire.Bind("b", "amq.fanout")))
	working, stopWork := context.WithTimeout(s.t.Context(), 5*time.Minute)
	defer stopWork()
	publishing, stopPublishing := context.WithCancel(working)
	var publishers, workers sync.WaitGroup
	for i, queue := range []string{"a", "a", "a", "b", "b", "dead"} {
		workers.Go(func() {
			s.reconnect(working, uint32(10+i), func(u *amqpUser) error { return u.work(working, queue) })
		})
	}
	for i := range uint32(2) {
		publishers.Go(func() {
			s.reconnect(publishing, 20+i, func(u *amqpUser) error { return u.publish(publishing) })
		})
	}
	s.disturb(randOf(s.cfg.Seed, "faults"))
	stopPublishing()
	publishers.Wait()
	for s.left("a")+s.left("b")+s.left("dead") > 0 && wait.For(working, time.Second) {
	}
	for _, queue := range []string{"a", "b"} {
		s.note(history.Event{Kind: history.Left, Queue: queue, Number: s.left(queue)})
	}
	stopWork()
	workers.Wait()
}

func (c amqpCluster) left(queue string) int64 {
	n, err := c.Node(1).Queues().Count(c.t.Context(), queueapi.Itself("test"), queueapi.Queue{Topic: queue, Group: queue})
	c.must(err)
	return n.Ready + n.Locked + n.Delayed + n.Dead
}

// disturb begins with the leader of a, and sometimes takes the power from all nodes.
func (s *amqpStory) disturb(rng *rand.Rand) {
	for i := range 3 {
		wait.For(s.t.Context(), time.Duration(rng.Int64N(int64(4*time.Second)))+time.Second)
		victims, from := []*Node{s.Node(1 + rng.Int32N(3))}, s.now()
		if i == 0 {
			victims[0] = s.Node(s.leaderOf("a"))
		}
		switch n := victims[0]; rng.IntN(8) {
		case 0, 1, 2:
			n.Kill(crashfs.DropAll, false)
		case 3, 4:
			s.must(n.Stop())
		case 5:
			for _, n := range s.nodes {
				n.Kill(crashfs.DropAll, false)
			}
			victims = s.nodes
		default:
			s.cutOff(n.ID)
		}
		wait.For(s.t.Context(), []time.Duration{time.Second, 3 * time.Second, 11 * time.Second}[rng.IntN(3)])
		s.heal()
		for _, n := range victims {
			s.faults = append(s.faults, amqpFault{n.ID, from, s.now()})
		}
	}
}

// amqpUser is one connection of a publisher or a worker.
type amqpUser struct {
	*amqpwire.Client
	s      *amqpStory
	rng    *rand.Rand
	number uint32
}

// reconnect calls use with one connection after the other, each to any node.
func (s *amqpStory) reconnect(ctx context.Context, host uint32, use func(*amqpUser) error) {
	rng := rand.New(rand.NewPCG(s.cfg.Seed, uint64(host)))
	for number := host * 1000; wait.For(ctx, 200*time.Millisecond); number++ {
		node := 1 + rng.Int32N(3)
		c, err := s.dial(ctx, host, node)
		if err != nil {
			continue
		}
		s.mu.Lock()
		s.at[number] = node
		s.mu.Unlock()
		if closed, ok := errors.AsType[*amqpwire.Closed](use(&amqpUser{c, s, rng, number})); ok {
			s.note(history.Event{Kind: history.FetchFailed, Client: number, Key: closed.Text, Start: s.now(), End: s.now()})
		}
		_ = c.Close() // the node may have done that
	}
}

func (u *amqpUser) publish(ctx context.Context) error {
	err := u.Do(ctx, amqpwire.Confirms())
	for sent := uint64(0); err == nil && wait.For(ctx, time.Duration(u.rng.Int64N(int64(2*time.Second)))); {
		open, start := map[uint64]bool{}, u.s.now()
		note := func(n uint64, outcome history.Outcome) {
			for _, queue := range []string{"a", "b"} {
				u.s.note(history.Event{Kind: history.Published, Queue: queue, Job: history.ValueOf(u.number, n), Outcome: outcome, Start: start, End: u.s.now()})
			}
			delete(open, n)
		}
		for range 1 + u.rng.IntN(4) {
			sent++
			open[sent] = true
			u.Publish("amq.fanout", "", &frame.Properties{}, history.AppendPayload(nil, history.ValueOf(u.number, sent), history.MinPayloadBytes))
		}
		for len(open) > 0 {
			var r *amqpwire.Reply
			if r, err = u.Await(ctx, frame.BasicAck, frame.BasicNack); err != nil {
				break
			}
			tag, multiple := r.Args.Uint64(), r.Args.Bits()[0]
			for n := range open {
				if n == tag || multiple && n < tag {
					note(n, outcomeOf(r.Method == frame.BasicAck))
				}
			}
		}
		for n := range open {
			note(n, history.Unknown)
		}
	}
	return err
}

// work takes messages until the worker dies. It keeps some for longer than a lease lasts.
func (u *amqpUser) work(ctx context.Context, queue string) error {
	prefetch := amqpwire.Prefetch(1 + u.rng.IntN(8))
	if err := u.Do(ctx, prefetch, amqpwire.Consume(queue, false)); err != nil {
		return err
	}
	for {
		r, err := u.Await(ctx, frame.BasicDeliver)
		if err != nil {
			return err
		}
		tag, again := r.Delivery()
		got := int64(r.At.Sub(u.s.began))
		e := history.Event{Kind: history.Delivered, Queue: queue, Job: history.ParsePayload(r.Body), Client: u.number, Start: got, End: got, Open: again}
		if queue == "dead" {
			u.s.note(history.Event{Kind: history.DeadLetter, Queue: "a", Job: e.Job, End: got, Open: true})
			u.Send(amqpwire.Ack(tag))
			continue
		}
		u.s.note(e)
		if wait.For(ctx, time.Duration(u.rng.Int64N(int64(50*time.Millisecond)))); u.rng.IntN(60) == 0 {
			wait.For(ctx, queueapi.HoldFor*3/2)
		}
		e.Kind, e.Open, e.Verdict, e.Number = history.Settled, false, history.Renew, u.s.now()-got
		u.s.note(e) // the gateway does that for it
		e.Start, e.Number = u.s.now(), 0
		switch pick := u.rng.IntN(100); {
		case pick < 3:
			return nil
		case pick < 15:
			e.Verdict = history.Release
			u.Send(amqpwire.Reject(tag, true))
		case pick < 35 && queue == "a":
			e.Verdict = history.Reject
			u.Send(amqpwire.Reject(tag, false))
		default:
			e.Verdict = history.Accept
			u.Send(amqpwire.Ack(tag))
		}
		e.Outcome = history.Unknown
		if u.rng.IntN(2) == 0 {
			err = u.Do(ctx, prefetch)
			e.Outcome = outcomeOf(err == nil)
		}
		e.End = u.s.now() + int64(queueapi.HoldFor) // it may be on its way for so long
		if e.Outcome == history.OK {
			e.End = e.Start
		}
		if u.s.note(e); err != nil {
			return err
		}
	}
}

// troubled reports whether a client's own node has failed around an event.
func (s *amqpStory) troubled(e history.Event) bool {
	return slices.ContainsFunc(s.faults, func(f amqpFault) bool {
		return f.node == s.at[e.Client] && f.from <= e.End+e.Number+int64(queueapi.HoldFor) && e.Start <= f.to+int64(2*queueapi.HoldFor)
	})
}

func (s *amqpStory) check() {
	type job struct {
		queue string
		value history.Value
	}
	first := map[job]int64{}
	for _, e := range s.events {
		if at, seen := first[job{e.Queue, e.Job}]; e.Kind == history.Delivered && (!seen || e.Start < at) {
			first[job{e.Queue, e.Job}] = e.Start
		}
	}
	for i, e := range s.events {
		switch {
		case e.Kind == history.Settled && s.troubled(e):
			s.events[i].Outcome, s.events[i].End = history.Unknown, s.now()
		case e.Kind == history.FetchFailed && !s.troubled(e):
			s.t.Errorf("at %v, node %d has not failed, and closes its client: %s", time.Duration(e.Start), s.at[e.Client], e.Key)
		case e.Kind == history.Delivered && !e.Open && e.Start > first[job{e.Queue, e.Job}]:
			s.t.Errorf("%v of %s comes again, and is not marked", e.Job, e.Queue)
		}
	}
	r := history.CheckPromises(history.PromiseOptions{Lock: queueapi.HoldFor, MaxAnomalies: 10}, s.events)
	for _, a := range r.Anomalies {
		s.t.Error(a)
	}
	if s.t.Logf("%d confirmed, %d deliveries, %d dead letters, faults %v", r.Acked, r.Delivered, r.Letters, s.faults); r.Acked == 0 || r.Delivered < r.Acked {
		s.t.Error("too little has happened")
	}
}
