//go:build ci || processes

package services_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

// ways are the two implementations of jobs.Cluster.
var ways = map[string]func(*queueRig) jobs.Cluster{
	"node":  func(g *queueRig) jobs.Cluster { return g.service().Cluster(g.T.Context(), anybody) },
	"kafka": func(g *queueRig) jobs.Cluster { return g.Connect().Cluster() },
}

func bothWays(t *testing.T, nodes int, spec queuewire.Spec, test func(g *queueRig, open func() jobs.Cluster)) {
	t.Helper()
	for name, open := range ways {
		t.Run(name, func(t *testing.T) {
			withQueue(t, nodes, spec, func(g *queueRig) { test(g, func() jobs.Cluster { return open(g) }) })
		})
	}
}

// watched calls before ahead of each read and change. If that fails, so does the method.
type watched struct {
	jobs.Cluster
	before func(method string) error
}

func (w watched) Read(ctx context.Context, f jobs.Fetch) (jobs.Fetched, error) {
	if err := w.before("read"); err != nil {
		return jobs.Fetched{}, err
	}
	return w.Cluster.Read(ctx, f)
}

func (w watched) Change(ctx context.Context, q jobs.Queue, spans []jobs.Span, how jobs.How) ([]queuewire.SpanResult, error) {
	if len(spans) > 0 {
		if err := w.before("change"); err != nil {
			return nil, err
		}
	}
	return w.Cluster.Change(ctx, q, spans, how)
}

func (g *queueRig) redriveWith(step jobs.Stepper, r jobs.Redrive) (*jobs.Redriven, error) {
	r.Queue = g.queue
	return r.Run(g.T.Context(), step)
}

// inEveryState leaves a1 dead, b1 locked, b2 blocked, c1 ready and d1 delayed. a1 has died a second after it was published.
func (g *queueRig) inEveryState() (published int64) {
	published = time.Now().UnixMilli()
	g.publish("a1 b1 b2 c1")
	g.send(queueapi.Message{Key: []byte("d"), Value: []byte("d1"), Delay: 24 * time.Hour})
	g.Pass(time.Second)
	g.kill("a1")
	g.takeEach("b1")
	return published
}

var byKey = queuewire.Spec{Configs: map[string]string{setting.Order: "key"}}

func TestAllWaysShowTheSameJobs(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, byKey, func(g *queueRig) {
		published := g.inEveryState()
		want, _, err := g.service().Peek(g.T.Context(), anybody, g.queue, jobs.States(), 10)
		g.Must(err)
		var states []string
		for i := range want {
			states = append(states, fmt.Sprintf("%s %s", want[i].Record.Value, want[i].State))
		}
		if got := strings.Join(states, ", "); got != "b1 locked, b2 blocked, c1 ready, d1 delayed, a1 dead" {
			g.T.Fatal(got)
		}
		if dead, shown := want[4].Record.Timestamp, g.job(0, show, queuewire.Dead).Record.Timestamp; dead != shown || dead >= published+1000 {
			g.T.Errorf("a job of %d has the timestamp %d in a peek, and %d by its name", published, dead, shown)
		}
		c := g.Connect()
		for name, pager := range map[string]jobs.Pager{"node": jobs.PagesOf(ways["node"](g)), "kafka": jobs.PagesOf(c.Cluster()), "calls": c.PeekJobs} {
			oneByOne := func(ctx context.Context, ask queuewire.PeekJobs) (queuewire.Peeked, error) {
				ask.Most = 1
				return pager(ctx, ask)
			}
			got, notes, err := jobs.Peek(g.T.Context(), oneByOne, g.queue, jobs.States(), 10)
			if err != nil || notes != nil || !reflect.DeepEqual(admin.QueuedRecordsOf(got), admin.QueuedRecordsOf(want)) {
				g.T.Errorf("%s: %+v, %q, %v", name, got, notes, err)
			}
		}
	})
}

func TestBothWaysKnowTheOffsetsOfATopic(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1 a2")
		g.Pass(time.Second)
		later := time.Now().UnixMilli()
		g.publish("a3")
		g.deleteBelow(0, 1)
		open := g.Connect(kgo.TransactionalID("open"))
		g.Must(open.BeginTransaction())
		g.Must(open.ProduceSync(g.T.Context(), &kgo.Record{Topic: g.queue.Topic}).FirstErr())
		for name, way := range ways {
			for committed, end := range map[bool]int64{false: 4, true: 3} {
				log, err := jobs.LogOf(g.T.Context(), way(g), g.queue.Topic, jobs.Want{Offsets: true, Committed: committed, Time: &later})
				g.Must(err)
				if p := log.Partitions[0]; p.Err != nil || p.Start != 1 || p.AtTime != 2 || p.End != end {
					g.T.Errorf("%s, committed %v: %+v", name, committed, p)
				}
			}
		}
	})
}

func TestRedriveSelectsAndStops(t *testing.T) {
	t.Parallel()
	bothWays(t, 1, queuewire.Spec{}, func(g *queueRig, open func() jobs.Cluster) {
		g.publish("a1 b1 a2 a3 c1")
		g.kill("a1 b1 a2 a3 c1")
		g.deleteBelow(0, 1)
		step := jobs.StepsOf(open(), 0)
		r, err := g.redriveWith(step, jobs.Redrive{Key: []byte("a"), Steps: jobs.Steps{Most: 2}})
		if err != nil || r.Jobs != 2 || r.Complete {
			g.T.Fatalf("%+v, %v", r, err)
		}
		g.wantDead("b1 a3 c1")
		g.takeEach("a2 a1") // the copy is at the end
		if r, err := g.redriveWith(step, jobs.Redrive{Reason: "no such reason"}); err != nil || r.Jobs != 0 || !r.Complete {
			g.T.Fatalf("%+v, %v", r, err)
		}
		if purged, err := steps.PurgeDead(g.T.Context(), step, g.queue, false); err != nil || purged.Jobs != 3 {
			g.T.Fatalf("%+v, %v", purged, err)
		}
		g.wantDead("")
	})
}

// A redrive holds the dead letters, and then takes three stored steps. It ends before each, and a program of the other kind goes on.
func TestRedriveThatCrashesLosesAndRepeatsNothing(t *testing.T) {
	t.Parallel()
	for crashes, resumes := range map[string]string{"node": "kafka", "kafka": "node"} {
		t.Run(crashes, func(t *testing.T) {
			withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
				for done := range 4 {
					g.publish("a1 b1")
					g.kill("a1 b1")
					left := done
					crashing := watched{ways[crashes](g), func(method string) error {
						if method == "change" {
							left--
						}
						if left < 0 {
							return errors.New("the program is dead")
						}
						return nil
					}}
					if _, err := g.redriveWith(jobs.StepsOf(crashing, 0), jobs.Redrive{}); err == nil {
						g.T.Fatalf("it needs only %d changes", done)
					}
					g.take(queueapi.Take{Max: 9}, "")
					_, err := g.redriveWith(jobs.StepsOf(ways[resumes](g), 0), jobs.Redrive{})
					g.Must(err)
					g.wantDead("")
					if done == 3 { // no dead letter is left that would lead to them
						g.count(0, 0, 0, 2)
						for _, offset := range []int64{6, 7} {
							if due := time.Until(time.UnixMilli(g.job(offset, show, queuewire.Delayed).UntilMillis)); due > 10*time.Minute {
								g.T.Errorf("a job is held back for %v", due)
							}
							g.job(offset, queuewire.JobCall{Action: queuewire.RunJob}, queuewire.Ready)
						}
					}
					g.settle(queueapi.Ack, g.takeEach("a1 b1")...)
					g.count(0, 0, 0, 0)
				}
			})
		})
	}
}

func TestBothWaysRedriveAtOnce(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1 b1 c1 d1 e1 f1")
		g.kill("a1 b1 c1 d1 e1 f1")
		g.deleteBelow(0, 3)
		var all sync.WaitGroup
		back := make([]int, 3)
		for i, step := range []jobs.Stepper{jobs.StepsOf(ways["node"](g), 0), jobs.StepsOf(ways["kafka"](g), 0), g.Connect().ChangeJobs} {
			all.Go(func() {
				if r, err := g.redriveWith(step, jobs.Redrive{Steps: jobs.Steps{Rate: 10}}); err != nil {
					g.T.Error(err)
				} else {
					back[i] = r.Jobs
				}
			})
		}
		all.Wait()
		if back[0]+back[1]+back[2] != 6 {
			g.T.Errorf("they have redriven %v", back)
		}
		g.wantDead("")
		g.count(6, 0, 0, 0)
	})
}

func TestRedriveFollowsALeaderThatMoves(t *testing.T) {
	t.Parallel()
	// The calls read the dead letters, hold them, read the jobs, and take the three steps.
	for at, topic := range []string{"dlq.q", "dlq.q", "q", "q", "dlq.q", "q"} {
		t.Run(fmt.Sprint("call ", at), func(t *testing.T) {
			if at != 2 {
				longtest.FromCI(t, "it starts two clusters for each call")
			}
			bothWays(t, 3, queuewire.Spec{}, func(g *queueRig, open func() jobs.Cluster) {
				g.publish("a1 b1")
				g.kill("a1 b1")
				leader := g.LeaderOf(topic)
				g.node = leader.ID%3 + 1
				calls := 0
				moving := watched{open(), func(string) error {
					if calls++; calls == at+1 {
						return leader.Stop()
					}
					return nil
				}}
				if r, err := g.redriveWith(jobs.StepsOf(moving, 0), jobs.Redrive{}); err != nil || r.Jobs != 2 || calls != 6 {
					g.T.Fatalf("after %d calls: %+v, %v", calls, r, err)
				}
				g.wantDead("")
				g.count(2, 0, 0, 0)
			})
		})
	}
}

func TestNodeReadsAtTheNextLeaderAfterACrash(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		g.publish("a1")
		leader := g.LeaderOf(g.queue.Topic)
		g.node = leader.ID%3 + 1
		crashing := watched{ways["node"](g), func(string) error {
			leader.Kill(crashfs.DropAll, true)
			return nil
		}}
		if r, err := jobs.ReadRecord(g.T.Context(), crashing, g.queue.Topic, 0, 0); err != nil || string(r.Value) != "a1" {
			g.T.Errorf("%+v, %v", r, err)
		}
	})
}

// kafkaRequests counts the requests that all nodes have answered, by their names.
func (g *queueRig) kafkaRequests() map[string]uint64 {
	counts := map[string]uint64{}
	for n := range g.Nodes {
		families, err := g.Node(n + 1).Metrics().Gather()
		g.Must(err)
		for _, f := range families {
			for _, m := range f.GetMetric() {
				if f.GetName() == "fanfold_request_seconds" {
					counts[m.GetLabel()[0].GetValue()] += m.GetHistogram().GetSampleCount()
				}
			}
		}
	}
	return counts
}

func TestRoutesOfJobsSendNoKafkaRequestButFetch(t *testing.T) {
	t.Parallel()
	simrig.Run(t, simtest.Config{Seed: 1, Nodes: 3, Metrics: true, HTTP: true, Trace: simtest.NewTrace(io.Discard)}, func(r *simrig.Rig) {
		g := &queueRig{r, 1, q}
		g.create(queuewire.Spec{Queue: q, Partitions: 1})
		g.publish("a1 a2 a3 a4 a5 a6 b1")
		g.kill("a1 a2 a3 a4 a5 a6")
		before := g.kafkaRequests()
		for _, call := range [][3]string{
			{"GET", "queues/q/messages?state=dead&state=ready"},
			{"GET", "queues/q/jobs?q=a"},
			{"GET", "queues/q"},
			{"GET", "jobs/q:0:0"},
			{"POST", "jobs/q:0:0/retry"},
			{"POST", "jobs/q:0:1/retry", `{"value":"fixed"}`},
			{"DELETE", "jobs/q:0:2"},
			{"POST", "queues/q/redrive?max=2"},
			{"POST", "queues/q/purge?dead=true"},
			{"POST", "jobs/q:0:6/reschedule?delay=1h"},
			{"POST", "jobs/q:0:6/run"},
			{"POST", "jobs/q:0:6/cancel"},
		} {
			g.Call(call[0], call[1], call[2])
		}
		sent := g.kafkaRequests()
		maps.DeleteFunc(sent, func(name string, n uint64) bool { return n == before[name] })
		if len(sent) != 1 || sent["Fetch"] == 0 {
			g.T.Errorf("the nodes have answered %v; before: %v", sent, before)
		}
		g.count(4, 0, 0, 0)
	})
}
