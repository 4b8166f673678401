//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/amqp/frame"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/amqpwire"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/replication/peer"
)

// outageKind is a fault in which no process ends.
type outageKind string

const (
	silentLink outageKind = "silent link"
	oneWayLink outageKind = "link that is silent one way"
	frozenNode outageKind = "frozen node" // its clients do not hear it either
	cutOffNode outageKind = "node that is cut off"
)

const (
	// longOutage is long enough for jobs and the single active consumer to move to other nodes.
	longOutage = 5 * queueapi.HoldFor / 2
	// briefOutage is too short to cost any consumer its connection.
	briefOutage = 2 * time.Second
	// toldWithin is how soon after its outage a node must have closed the consumers that have lost their jobs.
	toldWithin = 2 * time.Second
)

// What the checker finds.
var (
	errTwoOwners = errors.New("two consumers have one job")
	errTwoActive = errors.New("two single active consumers work at once")
	errDismissed = errors.New("a consumer has lost its connection without need")
	errStuck     = errors.New("jobs are stuck")
)

// span is a time at a node, counted from the beginning of the story.
type span struct {
	node     int32
	from, to time.Duration
}

func (s span) String() string { return fmt.Sprintf("node %d from %v to %v", s.node, s.from, s.to) }

type outage struct {
	kind outageKind
	span
}

// jobAttempt lasts from a delivery until the consumer acknowledges it, or hears that its connection is closed.
type jobAttempt struct {
	queue ownedQueue
	job   string
	span
}

type dismissal struct {
	why error
	span
}

type ownedQueue struct {
	name   string
	single bool // it has a single active consumer
	slow   bool // its jobs last through an outage; others begin and end during it
	jobs   int  // for each outage
}

// Each node has two consumers of each queue, so some are always free to take a slow job that comes back.
var ownedQueues = []ownedQueue{
	{name: "a", slow: true, jobs: 3},
	{name: "b", slow: true, jobs: 3},
	{name: "c", slow: true, jobs: 3},
	{name: "single", single: true, slow: true, jobs: 2},
	{name: "brisk", jobs: 24},
	{name: "single-brisk", single: true, jobs: 8},
}

// ownerStory has consumers of AMQP on three nodes, and one outage after the other.
type ownerStory struct {
	amqpCluster
	began   time.Time
	busy    atomic.Bool // slow jobs go on
	outages []outage

	mu         sync.Mutex
	attempts   []jobAttempt
	dismissals []dismissal
}

// A job belongs to its consumer, and a consumer that loses it is told first.
func TestAMQPJobsHaveOneOwner(t *testing.T) {
	longtest.FromCI(t, "it simulates minutes of a cluster")
	first := longtest.Seed(t)
	for i := range uint64(longtest.Count(t, 1, 1, 20)) {
		t.Run(fmt.Sprint("seed ", first+i), func(t *testing.T) {
			kinds := []outageKind{silentLink, oneWayLink, frozenNode, cutOffNode}
			if err := tellOwners(t, Config{Seed: first + i}, kinds, longtest.Size(t, 0, 2, 6)); err != nil {
				t.Error(err)
			}
		})
	}
}

// unawareNode never notices that it is cut off.
type unawareNode struct{ *node.Node }

func (unawareNode) Alive(int32) bool { return true }

// directNode makes no calls through a relay.
type directNode struct{ *node.Node }

func (n directNode) Ask(to int32, request []byte, done peercall.Reply) {
	if _, relayed := n.Relays()[to]; relayed {
		done(nil, peer.ErrNotConnected)
		return
	}
	n.Node.Ask(to, request, done)
}

func TestPlantedFaultsOfOwners(t *testing.T) {
	longtest.FromCI(t, "it runs simulations until one finds the fault")
	for _, p := range []struct {
		name  string
		serve func(*node.Node) node.Core
		kind  outageKind
		want  error
	}{
		{"a node that is cut off tells nobody", func(n *node.Node) node.Core { return unawareNode{n} }, cutOffNode, errTwoOwners},
		{"leases are not renewed through a relay", func(n *node.Node) node.Core { return directNode{n} }, silentLink, errDismissed},
	} {
		t.Run(p.name, func(t *testing.T) {
			const tries = 10
			for seed := range uint64(tries) {
				if errors.Is(tellOwners(t, Config{Seed: seed, Serve: p.serve}, []outageKind{p.kind}, 0), p.want) {
					return
				}
			}
			t.Fatalf("%d runs have not found it", tries)
		})
	}
}

// tellOwners runs a long outage of each kind at the node of the single active consumer, and then more of any
// length at any node. It returns what was wrong.
func tellOwners(t *testing.T, cfg Config, kinds []outageKind, more int) (wrong error) {
	synctest.Test(t, func(t *testing.T) {
		cfg.Nodes, cfg.AMQP = 3, true
		s := &ownerStory{amqpCluster: amqpCluster{t: t, Cluster: New(cfg)}, began: time.Now()}
		t.Cleanup(func() { s.must(s.Close()) })
		s.heal()
		stop := s.startConsumers()
		defer stop()
		rng := randOf(cfg.Seed, "faults")
		for i := 0; i < len(kinds)+more && wrong == nil; i++ {
			s.addJobs(i)
			wait.For(t.Context(), time.Second+upTo(rng, 2*time.Second))
			if i < len(kinds) {
				s.disturb(rng, kinds[i], s.activeNode(), longOutage)
			} else {
				s.disturb(rng, kinds[rng.IntN(len(kinds))], 1+rng.Int32N(3), upTo(rng, 3*queueapi.HoldFor/2))
			}
			wrong = s.finishJobs()
		}
		stop()
		wrong = errors.Join(wrong, s.checkAttempts(), s.checkDismissals(), s.checkTakeovers())
		for _, o := range s.outages {
			t.Logf("%s: %v", o.kind, o.span)
		}
		t.Logf("%d deliveries, %d connections closed", len(s.attempts), len(s.dismissals))
	})
	return wrong
}

func upTo(rng *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(most)))
}

func (s *ownerStory) now() time.Duration { return time.Since(s.began) }

func (s *ownerStory) startConsumers() (stop func()) {
	for _, q := range ownedQueues {
		s.client(1, amqpwire.Declare(q.name, amqpwire.Durable, frame.Table{"x-single-active-consumer": q.single}))
	}
	ctx, cancel := context.WithCancel(s.t.Context())
	var consumers sync.WaitGroup
	for _, q := range ownedQueues {
		for i := range int32(6) {
			consumers.Go(func() {
				for rng := randOf(s.cfg.Seed, fmt.Sprint(q.name, i)); wait.For(ctx, upTo(rng, time.Second)); {
					s.consume(ctx, rng, q, i%3+1)
				}
			})
		}
	}
	wait.For(ctx, 2*time.Second)
	return func() {
		cancel()
		consumers.Wait()
	}
}

// consume works on one job at a time, until its connection ends.
func (s *ownerStory) consume(ctx context.Context, rng *rand.Rand, q ownedQueue, at int32) {
	client, err := s.dial(ctx, 2, at)
	if err != nil {
		return
	}
	defer func() { _ = client.Close() }() // the node may have done that
	if client.Do(ctx, amqpwire.Prefetch(1), amqpwire.Consume(q.name, false)) != nil {
		return
	}
	for err == nil {
		err = s.work(ctx, client, q, at, upTo(rng, 4*time.Second))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() == nil {
		s.dismissals = append(s.dismissals, dismissal{err, span{at, s.now(), s.now()}})
	}
}

// work does the next job, and stops it at once if the connection is closed.
func (s *ownerStory) work(ctx context.Context, client *amqpwire.Client, q ownedQueue, at int32, lasts time.Duration) error {
	r, err := client.Await(ctx, frame.BasicDeliver)
	if err != nil {
		return err
	}
	s.mu.Lock()
	i := len(s.attempts)
	s.attempts = append(s.attempts, jobAttempt{q, string(r.Body), span{node: at, from: s.now()}})
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.attempts[i].to = s.now()
	}()
	for s.busy.Load() && (q.slow || time.Since(r.At) < lasts) {
		step, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		_, err := client.Await(step)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			return err
		}
	}
	tag, _ := r.Delivery()
	client.Send(amqpwire.Ack(tag))
	return nil
}

// activeNode returns where the slow single active consumer is.
func (s *ownerStory) activeNode() int32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	i := slices.IndexFunc(s.attempts, func(h jobAttempt) bool { return h.queue.single && h.queue.slow && h.to == 0 })
	if i < 0 {
		s.t.Fatalf("at %v, no single active consumer has a job", s.now())
	}
	return s.attempts[i].node
}

func (s *ownerStory) addJobs(round int) {
	s.busy.Store(true)
	publisher := s.client(1, amqpwire.Confirms())
	for _, q := range ownedQueues {
		for i := range q.jobs {
			s.publish(publisher, "", q.name, fmt.Sprintf("%s/%d/%d", q.name, round, i))
		}
	}
}

func (s *ownerStory) disturb(rng *rand.Rand, kind outageKind, at int32, lasts time.Duration) {
	s.outages = append(s.outages, outage{kind, span{at, s.now(), s.now() + lasts}})
	own, other := s.Node(at).host, s.Node((at+rng.Int32N(2))%3+1).host
	switch kind {
	case silentLink:
		s.Net.Block(own, other)
		s.Net.Block(other, own)
	case oneWayLink:
		if rng.IntN(2) == 0 {
			own, other = other, own
		}
		s.Net.Block(own, other)
	case frozenNode:
		s.Net.Freeze(own)
	case cutOffNode:
		s.cutOff(at)
	}
	wait.For(s.t.Context(), lasts)
	s.heal()
	wait.For(s.t.Context(), queueapi.HoldFor) // leaders and routes go back, and leases must survive that too
}

func (s *ownerStory) finishJobs() error {
	s.busy.Store(false)
	ctx, cancel := context.WithTimeout(s.t.Context(), 2*queueapi.HoldFor)
	defer cancel()
	for _, q := range ownedQueues {
		for s.left(q.name) > 0 {
			if !wait.For(ctx, 300*time.Millisecond) {
				return fmt.Errorf("%w in %s at %v", errStuck, q.name, s.now())
			}
		}
	}
	return nil
}

// during reports whether a span lies within an outage of its node that is not brief, or just after it.
func (s *ownerStory) during(kind outageKind, p span) bool {
	return slices.ContainsFunc(s.outages, func(o outage) bool {
		return o.kind == kind && o.node == p.node && o.from+briefOutage <= min(p.from, o.to) && p.to <= o.to+toldWithin
	})
}

// checkAttempts allows two at once only while the node of one of them is frozen, because it can tell nobody.
func (s *ownerStory) checkAttempts() (wrong error) {
	for i, a := range s.attempts {
		for _, b := range s.attempts[i+1:] {
			from, to := b.from, min(a.to, b.to)
			switch {
			case a.queue != b.queue || from >= to:
			case s.during(frozenNode, span{a.node, from, to}) != s.during(frozenNode, span{b.node, from, to}):
			case a.job == b.job:
				wrong = errors.Join(wrong, fmt.Errorf("%w: %s is at %v, and at %v", errTwoOwners, a.job, a.span, b.span))
			case a.queue.single:
				wrong = errors.Join(wrong, fmt.Errorf("%w: %s is at %v, and %s at %v", errTwoActive, a.job, a.span, b.job, b.span))
			}
		}
	}
	return wrong
}

func (s *ownerStory) checkDismissals() (wrong error) {
	for _, d := range s.dismissals {
		closed, ok := errors.AsType[*amqpwire.Closed](d.why)
		switch {
		case !s.during(frozenNode, d.span) && !s.during(cutOffNode, d.span):
			wrong = errors.Join(wrong, fmt.Errorf("%w: node %d at %v: %w", errDismissed, d.node, d.to, d.why))
		case !ok || closed.Code != 320:
			wrong = errors.Join(wrong, fmt.Errorf("node %d closes a consumer at %v, and not with 320: %w", d.node, d.to, d.why))
		}
	}
	return wrong
}

// checkTakeovers checks that the slow jobs of a node that stays away go to other nodes meanwhile.
func (s *ownerStory) checkTakeovers() (wrong error) {
	for _, o := range s.outages {
		if o.kind == silentLink || o.kind == oneWayLink || o.to-o.from < longOutage {
			continue
		}
		for i, a := range s.attempts {
			held := a.queue.slow && a.node == o.node && a.from < o.from && o.from < a.to
			if held && !slices.ContainsFunc(s.attempts[i+1:], func(b jobAttempt) bool { return b.job == a.job && b.from < o.to }) {
				wrong = errors.Join(wrong, fmt.Errorf("%w: nobody takes over %s from %v", errStuck, a.job, a.span))
			}
		}
	}
	return wrong
}
