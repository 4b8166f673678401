//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/wait"
)

// TestQueueLife has users of all protocols create, change, delete and use the same few queues at once, at all
// nodes, while they hang up and nodes fail. The model must explain all answers, each queue must be whole at
// all times, and deleted queues must leave nothing.
func TestQueueLife(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	first := longtest.Seed(t)
	for i := range uint64(longtest.Count(t, 1, 12, 200)) {
		t.Run(fmt.Sprint("seed ", first+i), func(t *testing.T) {
			l := life{seed: first + i, nodes: 3, users: 4, rounds: 8, faults: []string{
				"kill", "blackout", "restart", "cut", "slow link", "pause", "lagging metadata", "isolation", "one-way",
			}}
			if dir, err := l.simulate(t); err != nil {
				t.Errorf("%v\nthe trace is in %s", err, dir)
			} else if err := os.RemoveAll(dir); err != nil {
				t.Error(err)
			}
		})
	}
}

// life describes a run. In each round, some users work on the two queues of a new group.
type life struct {
	seed                 uint64
	nodes, users, rounds int
	faults               []string // nil: none, and nobody hangs up
	actions              []string // nil: each round has its own choice
	serve                func(*node.Node) node.Core
	// patience limits the check, for a search that can try another seed. To refute some histories takes many minutes. 0: no limit.
	patience time.Duration
}

const (
	lifePatience = 20 * time.Second // of a user who does not hang up
	callsOfUser  = 20               // in a round
	// mostUnknown ends a round, because each change without an answer doubles the work of the checker.
	mostUnknown = 5
)

type lifeRun struct {
	life
	cluster *Cluster
	w       *workload
	began   time.Time
	serial  atomic.Int64
	groups  [][]*lifeName
}

// lifeName is a topic and a group, with the history of their queues.
type lifeName struct {
	queuewire.Queue
	unknown atomic.Int32

	mu         sync.Mutex
	calls      []lifeCall
	deliveries map[string][]lifeDelivery // by job
}

type lifeDelivery struct {
	place        string
	acknowledged bool
	start, end   time.Duration
}

func (r *lifeRun) now() time.Duration { return time.Since(r.began) }

// simulate returns what was wrong in a run. The caller removes the directory.
func (l life) simulate(t *testing.T) (dir string, err error) {
	t.Helper()
	if dir, err = os.MkdirTemp("", fmt.Sprintf("fanfold-life-%d-", l.seed)); err != nil {
		t.Fatal(err)
	}
	trace, err := os.Create(filepath.Join(dir, "trace"))
	if err != nil {
		t.Fatal(err)
	}
	defer watch(Simulation{Seed: l.seed, Nodes: l.nodes, Dir: dir})()
	r := &lifeRun{life: l}
	synctest.Test(t, func(t *testing.T) {
		r.began = time.Now()
		r.cluster = New(Config{
			Seed: l.seed, Nodes: l.nodes, HTTP: true, SQS: true, AMQP: true, Serve: l.serve, Trace: NewTrace(trace),
			Network: simnet.Config{SlowOneIn: 100, SlowDelay: 30 * time.Millisecond},
			Static:  map[string]string{"auto.create.topics.enable": "false", "offsets.topic.num.partitions": "2"},
		})
		r.w = newWorkload(r.cluster, l.seed, nil, nil)
		err = errors.Join(r.run(t.Context()), r.cluster.Close(), trace.Close())
	})
	for _, complaint := range slices.Compact(r.w.mu.complaints) {
		err = errors.Join(err, errors.New(complaint))
	}
	var deadline time.Time
	if l.patience > 0 {
		deadline = time.Now().Add(l.patience)
	}
	answers := map[lifeAnswer]int{}
	for _, q := range slices.Concat(r.groups...) {
		for _, c := range q.calls {
			answers[c.answer]++
		}
		if wrong := checkLife(q.history(), deadline); wrong != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", q.Queue, wrong))
		}
	}
	t.Logf("figures: answers %v", answers)
	return dir, err
}

func (r *lifeRun) run(ctx context.Context) error {
	if err := (Simulation{}).heal(r.cluster); err != nil {
		return err
	}
	f, rng := newFaults(r.cluster, r.seed), randOf(r.seed, "rounds")
	f.choose(r.faults)
	for round := range r.rounds {
		var group []*lifeName
		name := fmt.Sprint(lifePrefix, round)
		for _, topic := range []string{name, name + "-second"} {
			group = append(group, &lifeName{Queue: queuewire.Queue{Topic: topic, Group: name}, deliveries: map[string][]lifeDelivery{}})
		}
		r.groups = append(r.groups, group)
		var users sync.WaitGroup
		actions := r.chooseActions(rng)
		for range r.users {
			u := r.newUser()
			users.Go(func() { u.play(ctx, group, actions) })
		}
		if r.faults != nil && round%4 > 0 {
			wait.For(ctx, f.about(200*time.Millisecond))
			f.run(ctx, 2*time.Second, time.Second)
		}
		err := Simulation{}.heal(r.cluster)
		users.Wait()
		if err != nil {
			return err
		}
	}
	return r.finish(ctx)
}

// chooseActions returns each action of a round as often as its weight says. A round has only some, because
// what one may do would hide the faults of another.
func (r *lifeRun) chooseActions(rng *rand.Rand) (chosen []lifeAction) {
	workers := rng.IntN(3) > 0
	for _, a := range lifeActions {
		var wanted bool
		switch {
		case r.actions != nil:
			wanted = slices.Contains(r.actions, a.name)
		case a.verb == verbWork, a.verb == verbJoin:
			wanted = workers && rng.IntN(3) > 0
		default:
			wanted = a.verb == verbDescribe || rng.IntN(5) < 3
		}
		if wanted {
			chosen = append(chosen, slices.Repeat([]lifeAction{a}, a.weight)...)
		}
	}
	return chosen
}

func (u *lifeUser) play(ctx context.Context, group []*lifeName, actions []lifeAction) {
	defer u.close()
	for range callsOfUser {
		a, q, patience := actions[u.rng.IntN(len(actions))], group[u.rng.IntN(4)/3], lifePatience
		if a.verb == verbDeclare { // SQS and AMQP cannot name a group here
			q = group[0]
		}
		if u.faults != nil && u.rng.IntN(12) == 0 {
			patience = time.Duration(u.rng.ExpFloat64() * float64(15*time.Millisecond))
		}
		if max(group[0].unknown.Load(), group[1].unknown.Load()) >= mostUnknown {
			return
		}
		u.act(ctx, a, q, patience)
		for _, other := range group {
			if other != q && (a.verb == verbConfigureGroup || a.verb == verbDeleteGroup) {
				other.record(u.call)
			}
		}
		u.checkWhole()
		wait.For(ctx, time.Duration(1+u.rng.ExpFloat64()*float64(15*time.Millisecond)))
	}
}

// act makes a call at any node, and records it.
func (u *lifeUser) act(ctx context.Context, a lifeAction, q *lifeName, patience time.Duration) lifeAnswer {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	u.q, u.node = q, u.kafka.anyNode()
	u.call = lifeCall{verb: a.verb, start: u.now(), note: fmt.Sprint(a.name, " at node ", u.node), ifEmpty: strings.HasSuffix(a.name, "if empty")}
	answer := a.do(u, ctx)
	u.call.answer, u.call.end = answer, u.now()
	u.cluster.trace("%s: %v", q.Topic, u.call)
	q.record(u.call)
	return answer
}

func (q *lifeName) record(c lifeCall) {
	q.mu.Lock()
	defer q.mu.Unlock()
	switch {
	case c.verb == verbWork, c.verb == verbJoin:
		c.answer, c.end = saidOK, c.start
	case c.verb == verbDescribe && c.end-c.start >= queue.ElectionWait:
		return // the node could not catch up, and shows what it has
	case c.verb == verbProduce && c.answer == saidMissing:
		return // as in Kafka, that may be outdated
	case c.answer != saidNothing:
	case c.verb == verbDescribe, c.verb == verbSend, c.verb == verbProduce:
		return // it promises nothing
	default:
		q.unknown.Add(1)
	}
	q.calls = append(q.calls, c)
}

// mayLag has the calls that go by their node's metadata, and how old that may be.
var mayLag = map[lifeVerb]time.Duration{verbDescribe: 100 * time.Millisecond, verbSend: 100 * time.Millisecond, verbProduce: 6 * time.Second}

// earliest returns from when on a call may take effect. One that may lag can miss a change that has not been
// confirmed yet, or that was made in Kafka's way.
func (q *lifeName) earliest(c lifeCall) time.Duration {
	start, oldest := c.start, c.start-mayLag[c.verb]
	for _, change := range q.calls {
		missed := change.end >= c.start || change.answer == saidNothing
		switch {
		case change.verb == verbWork, change.verb == verbJoin: // these make queues come and go later
			missed = true
		case change.verb == verbConfigureGroup, change.verb == verbDeleteTopic, change.end-change.start > time.Second:
			missed = missed || change.end >= oldest
		}
		if missed && mayLag[change.verb] == 0 && change.answer != saidRefused {
			start = min(start, change.start)
		}
	}
	return max(start, oldest)
}

// history returns the calls, with what the deliveries say about their jobs.
func (q *lifeName) history() []lifeCall {
	calls := slices.Clone(q.calls)
	for i, c := range calls {
		calls[i].neverTaken = c.job != "" && q.deliveries[c.job] == nil
		calls[i].start = q.earliest(c)
		if c.verb == verbConfigureGroup { // it names no version, so a node that gets no answer may apply it twice
			c.optional = true
			calls = append(calls, c)
		}
	}
	bit := uint8(1) // the first eight repeats are checked
	for _, job := range slices.Sorted(maps.Keys(q.deliveries)) {
		all := q.deliveries[job]
		for _, first := range all {
			i := slices.IndexFunc(all, func(d lifeDelivery) bool { return d.place == first.place && d.start > first.end })
			if first.acknowledged && i >= 0 && bit != 0 {
				calls = append(calls,
					lifeCall{verb: verbAcknowledge, answer: saidOK, job: job, repeat: bit, start: first.start, end: first.end},
					lifeCall{verb: verbTakeAgain, answer: saidOK, job: job, repeat: bit, start: all[i].start, end: all[i].end})
				bit <<= 1
			}
		}
	}
	return calls
}
