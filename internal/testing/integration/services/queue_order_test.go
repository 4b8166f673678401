//go:build ci || processes

package services_test

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// queueRig calls the service of a node, in a cluster in virtual time that has one queue.
type queueRig struct {
	*simrig.Rig
	node  int32
	queue queueapi.Queue
}

func withQueue(t *testing.T, nodes int, spec queuewire.Spec, test func(*queueRig)) {
	t.Helper()
	simrig.Run(t, simtest.Config{Seed: 1, Nodes: nodes, Metrics: true, Trace: simtest.NewTrace(io.Discard)}, func(r *simrig.Rig) {
		g := &queueRig{r, 1, q}
		spec.Queue, spec.Partitions = g.queue, max(1, spec.Partitions)
		_, err := g.service().Create(g.T.Context(), anybody, spec)
		g.Must(err)
		test(g)
	})
}

func (g *queueRig) service() *queueapi.Service { return g.Node(g.node).Queues() }

func (g *queueRig) send(messages ...queueapi.Message) {
	g.T.Helper()
	results, err := g.service().Publish(g.T.Context(), anybody, g.queue.Topic, messages)
	g.Must(err)
	for _, r := range results {
		g.Must(r.Err)
	}
}

// publish sends jobs such as "a1 b1". The first letter is the key, and each ! raises the priority.
func (g *queueRig) publish(jobs string) {
	g.T.Helper()
	var all []queueapi.Message
	for name := range strings.FieldsSeq(jobs) {
		all = append(all, queueapi.Message{Key: []byte(name[:1]), Value: []byte(name), Priority: uint8(strings.Count(name, "!"))})
	}
	g.send(all...)
}

// take checks which jobs a take gets.
func (g *queueRig) take(take queueapi.Take, want string) []queueapi.Job {
	g.T.Helper()
	take.Visibility = time.Hour
	jobs, err := g.service().Take(g.T.Context(), anybody, g.queue, take)
	g.Must(err)
	var got []string
	for i := range jobs {
		got = append(got, string(jobs[i].Value[:min(len(jobs[i].Value), 10)]))
	}
	if !slices.Equal(got, strings.Fields(want)) {
		g.T.Fatalf("the take has %q, want %q", got, want)
	}
	return jobs
}

// takeEach checks the order in which single takes get jobs.
func (g *queueRig) takeEach(want string) (jobs []queueapi.Job) {
	g.T.Helper()
	for name := range strings.FieldsSeq(want) {
		jobs = append(jobs, g.take(queueapi.Take{Max: 1}, name)...)
	}
	return jobs
}

func (g *queueRig) settle(verdict queueapi.Verdict, jobs ...queueapi.Job) {
	g.T.Helper()
	for i := range jobs {
		errs, err := g.service().Settle(g.T.Context(), anybody, g.queue, []string{jobs[i].Receipt}, queueapi.Outcome{Verdict: verdict, Time: queueapi.NoDelay})
		g.Must(err)
		g.Must(errs[0])
	}
}

func (g *queueRig) count(ready, blocked, locked, delayed int64) {
	g.T.Helper()
	c, err := g.service().Count(g.T.Context(), anybody, g.queue)
	g.Must(err)
	if got, want := [...]int64{c.Ready, c.Blocked, c.Locked, c.Delayed}, [...]int64{ready, blocked, locked, delayed}; got != want {
		g.T.Fatalf("ready, blocked, locked and delayed are %v, want %v", got, want)
	}
}

// failOver kills the leader of the first partition, and goes on at another node.
func (g *queueRig) failOver() {
	local := g.Node(g.node).Local()
	leader := local.Leader(local.Image().Topic(g.queue.Topic).ID, 0).Node
	g.Node(leader).Kill(crashfs.DropAll, true)
	g.node = leader%3 + 1
	g.Pass(10 * time.Second)
}

func TestSeveralJobsOfAKey(t *testing.T) {
	t.Parallel()
	for _, fair := range []bool{false, true} {
		withQueue(t, 3, queuewire.Spec{Configs: map[string]string{setting.Order: "key", setting.Fair: fmt.Sprint(fair)}}, func(g *queueRig) {
			three := queueapi.Take{Max: 3, SameKey: true}
			g.publish("a1 b1 a2 b2 a3 a4")
			a := g.take(three, "a1 a2 a3")
			g.settle(queueapi.Ack, g.take(three, "b1 b2")...)
			g.settle(queueapi.Release, a[0])
			again := g.take(three, "a1") // a2 and a3 hide only a4
			g.failOver()
			g.take(three, "")
			g.count(0, 1, 3, 0)
			g.settle(queueapi.Return, a[2])
			g.take(three, "")
			g.settle(queueapi.Release, a[1])
			g.take(three, "")
			g.settle(queueapi.Release, again...)
			a = g.take(three, "a1 a2 a3")
			g.settle(queueapi.Ack, a[0], a[2])
			g.take(three, "")
			g.settle(queueapi.Release, a[1])
			g.take(queueapi.Take{Max: 3}, "a2")
		})
	}
}

// If a job does not fit into the answer, a smaller one behind it must not pass it.
func TestLargeJobsOfAKeyKeepTheirOrder(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{Configs: map[string]string{setting.Order: "key"}}, func(g *queueRig) {
		for i := range 5 {
			g.send(queueapi.Message{Key: []byte("a"), Value: fmt.Appendf(nil, "large-job%d%900000s", i, "")})
		}
		g.publish("a-small")
		var got []int64
		for len(got) < 6 {
			jobs, err := g.service().Take(g.T.Context(), anybody, g.queue, queueapi.Take{Max: 10, SameKey: true, Wait: time.Second})
			g.Must(err)
			for i := range jobs {
				got = append(got, jobs[i].Offset)
			}
			g.settle(queueapi.Ack, jobs...)
		}
		if !slices.IsSorted(got) {
			g.T.Errorf("the order is %v", got)
		}
	})
}

func TestReleasedJobHasItsOldPlace(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		spec         queuewire.Spec
		first, again string
	}{
		{queuewire.Spec{}, "a1 a2! a3", "a1 a2! a3 b1! a4"},
		{queuewire.Spec{Configs: map[string]string{setting.Priorities: "true"}}, "a2! b1! a1", "a2! b1! a1 a3 a4"},
		{queuewire.Spec{Configs: map[string]string{setting.Fair: "true"}}, "a1 b1! a2!", "b1! a1 a2! a3 a4"},
	} {
		withQueue(t, 1, c.spec, func(g *queueRig) {
			g.publish("a1 a2! a3 b1! a4")
			jobs := g.takeEach(c.first)
			g.settle(queueapi.Release, jobs[2], jobs[0])
			g.settle(queueapi.Return, jobs[1])
			g.takeEach(c.again)
		})
	}
}

func TestCountIsExact(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{Configs: map[string]string{setting.Order: "key"}, Partitions: 3}, func(g *queueRig) {
		g.count(0, 0, 0, 0)
		g.publish("a1 a2 a3")
		job := g.takeEach("a1")
		g.publish("b1 c1 d1 d2")
		g.send(queueapi.Message{Delay: time.Hour})
		g.count(3, 3, 1, 1)
		g.failOver()
		g.count(3, 3, 1, 1)
		g.settle(queueapi.Ack, job...)
		g.count(4, 2, 0, 1)
		if _, err := g.service().Count(g.T.Context(), anybody, queueapi.Queue{Topic: "q", Group: "other"}); err == nil {
			g.T.Error("a queue that does not exist is counted")
		}
	})
}

func TestPasswordResetPassesANewsletter(t *testing.T) {
	t.Parallel()
	letters := longtest.Count(t, 3000, 3000, 1_000_000)
	for _, c := range []struct{ nodes, partitions int }{{1, 4}, {3, 1}} {
		withQueue(t, c.nodes, queuewire.Spec{Configs: map[string]string{setting.Priorities: "true"}, Partitions: int32(c.partitions)}, func(g *queueRig) {
			for range letters / queueapi.MaxBatch {
				g.send(slices.Repeat([]queueapi.Message{{Value: []byte("newsletter")}}, queueapi.MaxBatch)...)
			}
			g.count(int64(letters), 0, 0, 0)
			for range c.partitions + 1 {
				g.takeEach("newsletter")
				g.send(queueapi.Message{Value: []byte("reset"), Priority: 9})
				g.take(queueapi.Take{Max: 10}, "reset")
			}
			if g.publish("a-reset!"); c.nodes > 1 {
				g.failOver()
				_, err := g.service().Count(g.T.Context(), anybody, g.queue) // the new leader has read all
				g.Must(err)
			}
			g.takeEach("a-reset! newsletter")
		})
	}
}

func TestPriorityThatCannotBeReadIsRefused(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		high := queueapi.Message{Headers: []queueapi.Header{{Key: []byte("fanfold.priority"), Value: []byte("high")}}}
		results, err := g.service().Publish(g.T.Context(), anybody, "q", []queueapi.Message{high})
		if g.Must(err); results[0].Err == nil || !strings.Contains(results[0].Err.Error(), "0 to 255") {
			g.T.Errorf("the result is %+v", results[0])
		}
	})
}
