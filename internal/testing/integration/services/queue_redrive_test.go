//go:build ci || processes

package services_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/amqp"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// kill makes dead letters of the next jobs.
func (g *queueRig) kill(jobs string) {
	g.T.Helper()
	for name := range strings.FieldsSeq(jobs) {
		g.settle(queueapi.Reject, g.take(queueapi.Take{Max: 1, Wait: time.Second}, name)...)
	}
	g.Pass(time.Second)
}

// finishEach checks that the jobs come one at a time.
func (g *queueRig) finishEach(jobs string) {
	g.T.Helper()
	for name := range strings.FieldsSeq(jobs) {
		g.settle(queueapi.Ack, g.take(queueapi.Take{Max: 9, Wait: time.Second}, name)...)
	}
	g.count(0, 0, 0, 0)
}

func (g *queueRig) redrive(republish bool, back, gone int) {
	g.T.Helper()
	for _, dryRun := range []bool{true, false} {
		r, err := g.Node(g.node).Queues().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 100}, Republish: republish, DryRun: dryRun})
		g.Must(err)
		if r.Jobs != back || r.Gone != gone || (r.Note != "") != (gone > 0) {
			g.T.Fatalf("%+v; want %d jobs and %d gone", r, back, gone)
		}
	}
}

func (g *queueRig) wantDead(jobs string) {
	g.T.Helper()
	records, _, err := g.Node(g.node).Queues().Peek(g.T.Context(), anybody, g.queue, []string{admin.DeadState}, 100)
	g.Must(err)
	var got []string
	for i := range records {
		got = append(got, string(records[i].Record.Value))
	}
	if strings.Join(got, " ") != jobs {
		g.T.Fatalf("the dead jobs are %q, want %q", got, jobs)
	}
}

// deleteBelow removes the records of a partition below an offset.
func (g *queueRig) deleteBelow(partition int32, offset int64) {
	g.asCommand(func(c *admin.Client) {
		var below kadm.Offsets
		below.AddOffset(g.queue.Topic, partition, offset, -1)
		deleted, err := c.Admin.DeleteRecords(g.T.Context(), below)
		g.Must(errors.Join(err, deleted.Error()))
	})
}

func TestRedriveWhereFinishedRecordsAreDeleted(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{TopicConfigs: map[string]string{setting.DeleteFinished: "true"}}, func(g *queueRig) {
		g.publish("a1")
		g.kill("a1")
		g.Pass(30 * time.Second)
		g.asCommand(func(c *admin.Client) {
			page, err := admin.ReadRecords(g.T.Context(), c, "q", 0, -1, 1)
			g.Must(err)
			if page.Start != 1 {
				g.T.Fatalf("the log starts at %d", page.Start)
			}
		})
		g.redrive(false, 1, 0)
		g.wantDead("")
		g.finishEach("a1")
	})
}

func TestCopiesThatOthersWouldGetNeedConsent(t *testing.T) {
	t.Parallel()
	for name, add := range map[string]func(*queueRig){
		"another queue": func(g *queueRig) { g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "q", Group: "other"}}) },
		"a consumer group": func(g *queueRig) {
			g.asCommand(func(c *admin.Client) {
				var at kadm.Offsets
				at.AddOffset("q", 0, 1, -1)
				g.Must(c.Admin.CommitAllOffsets(g.T.Context(), "consumers", at))
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
				g.publish("a1")
				g.kill("a1")
				g.deleteBelow(0, 1)
				add(g)
				for g.node = 3; g.node > 1; g.node-- { // at least one of them is not the coordinator
					g.redrive(false, 0, 1)
				}
				g.wantDead("a1")
				g.redrive(true, 1, 0)
				g.finishEach("a1")
			})
		})
	}
}

func TestCopiesKeepTheOrderOfTheirKey(t *testing.T) {
	t.Parallel()
	for partition := range int32(2) { // one of them is not the one that the key would choose
		withQueue(t, 3, queuewire.Spec{Partitions: 2, Configs: map[string]string{setting.Order: "key"}}, func(g *queueRig) {
			for _, name := range []string{"a1", "a2", "a3", "a4", "a5"} {
				g.send(queueapi.Message{Key: []byte("a"), Value: []byte(name), Partition: &partition})
			}
			g.kill("a1 a2 a3")
			g.deleteBelow(partition, 2)
			g.redrive(false, 3, 0)
			g.kill("a1 a2") // now the copies have dead letters
			g.redrive(false, 2, 0)
			g.failOver()
			g.finishEach("a1 a2 a3 a4 a5")
		})
	}
}

// withCompactedQueue has the dead job a1, which the newer record a2 may replace. The leader does not compact.
func withCompactedQueue(t *testing.T, test func(g *queueRig, follower int32)) {
	t.Helper()
	spec := queuewire.Spec{TopicConfigs: map[string]string{"cleanup.policy": "compact", "segment.ms": "60000", "min.cleanable.dirty.ratio": "0.01"}}
	withQueue(t, 3, spec, func(g *queueRig) {
		g.publish("a1 a2")
		g.kill("a1")
		g.finishEach("a2")
		local := g.Node(1).Local()
		g.node = local.Leader(local.Image().Topic("q").ID, 0).Node
		_, err := local.Propose(g.T.Context(), &cluster.AlterBrokerConfigs{Node: g.node, Ops: []cluster.ConfigOp{{Name: "log.cleaner.backoff.ms", Value: "3600000"}}})
		g.Must(err)
		test(g, g.node%3+1)
	})
}

func TestRedriveKeepsTheDeadLetterIfAFollowerHasCompactedTheJob(t *testing.T) {
	t.Parallel()
	withCompactedQueue(t, func(g *queueRig, _ int32) {
		for range 2 {
			g.Pass(61 * time.Second)
			g.publish("b1")
			g.finishEach("b1")
		}
		g.asCommand(func(c *admin.Client) {
			page, err := admin.ReadRecords(g.T.Context(), c, "q", 0, 0, 1)
			g.Must(err)
			if page.Records[0].Offset != 0 {
				g.T.Fatal("the leader has compacted its log")
			}
		})
		r, err := g.Node(g.node).Queues().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 1}})
		g.Must(err)
		if r.Jobs != 0 || r.Gone != 1 {
			g.T.Fatalf("%+v", r)
		}
		g.count(0, 0, 0, 0)
		g.redrive(true, 1, 0)
		g.failOver()
		g.finishEach("a1")
	})
}

func TestRedriveOfACompactedTopicAsksAllReplicas(t *testing.T) {
	t.Parallel()
	withCompactedQueue(t, func(g *queueRig, follower int32) {
		g.Node(follower).Kill(crashfs.DropAll, true)
		g.Pass(10 * time.Second)
		_, err := g.Node(g.node).Queues().Redrive(g.T.Context(), anybody, jobs.Redrive{Queue: g.queue, Steps: jobs.Steps{Most: 1}})
		if err == nil || !strings.Contains(err.Error(), "compaction") {
			g.T.Fatalf("the redrive ends with %v", err)
		}
		g.count(0, 0, 0, 0)
		g.wantDead("a1")

		g.Must(g.Heal())
		g.Must(g.AwaitHealthy(g.T.Context()))
		g.redrive(false, 1, 0)
		g.Pass(2 * time.Minute)
		g.failOver()
		g.finishEach("a1")
	})
}

func TestDeadLettersThatAMQPRoutes(t *testing.T) {
	t.Parallel()
	s, ctx := startWithQueue(t), t.Context()
	_, err := s.Queues.Create(ctx, anybody, queuewire.Spec{Queue: q, Configs: map[string]string{setting.DeadLettersTo: setting.ToRouter, setting.DeadLetters: "amq.fanout"}})
	must(t, err)
	for _, name := range []string{"parked", "copies", "unbound"} {
		_, err := s.Queues.Create(ctx, anybody, queuewire.Spec{Queue: queueapi.Queue{Topic: name, Group: name}})
		must(t, err)
		if name != "unbound" {
			_, err = s.Exchanges.Bind(ctx, anybody, amqp.Binding{VirtualHost: "/", Source: "amq.fanout", Destination: name}, false)
			must(t, err)
		}
	}
	_, err = s.Queues.Publish(ctx, anybody, q.Topic, []queueapi.Message{{Value: []byte("job")}})
	must(t, err)
	taken, err := s.Queues.Take(ctx, anybody, q, queueapi.Take{Max: 1, Wait: queueapi.MaxWait, Visibility: time.Hour})
	must(t, err)
	errs, err := s.Queues.Settle(ctx, anybody, q, []string{taken[0].Receipt}, queueapi.Outcome{Verdict: queueapi.Reject})
	must(t, errors.Join(append(errs, err)...))
	deadIn := func() (topics []string) {
		records, _, err := s.Queues.Peek(ctx, anybody, q, []string{admin.DeadState}, 10)
		must(t, err)
		for _, r := range admin.QueuedRecordsOf(records) {
			topics = append(topics, r.DeadTopic)
		}
		slices.Sort(topics)
		return topics
	}
	for deadline := time.Now().Add(time.Minute); strings.Join(deadIn(), " ") != "copies parked"; {
		if time.Now().After(deadline) || !wait.For(ctx, 5*time.Millisecond) {
			t.Fatalf("the dead letters are in %q", deadIn())
		}
	}
	for _, from := range []string{"", "unbound"} {
		if _, err := s.Queues.Redrive(ctx, anybody, jobs.Redrive{Queue: q, Steps: jobs.Steps{Most: 1}, From: from}); err == nil || !strings.Contains(err.Error(), "copies, parked") {
			t.Errorf("from %q: %v", from, err)
		}
	}
	call := queuewire.JobCall{Name: queuewire.JobName{Topic: q.Topic, Partition: taken[0].Partition}, Group: q.Group, Action: queuewire.RetryJob}
	if _, err := s.Queues.Job(ctx, anybody, call); err == nil || !strings.Contains(err.Error(), "copies, parked") {
		t.Errorf("a retry that names no queue: %v", err)
	}
	r, err := s.Queues.Redrive(ctx, anybody, jobs.Redrive{Queue: q, Steps: jobs.Steps{Most: 1}, From: "parked"})
	must(t, err)
	if left := deadIn(); r.Jobs != 1 || len(left) != 1 || left[0] != "copies" {
		t.Errorf("%+v; dead letters are left in %q", r, left)
	}
	purged, err := s.Queues.PurgeDeadLetters(ctx, anybody, q)
	must(t, err)
	if left := deadIn(); purged.Jobs != 1 || len(left) != 0 {
		t.Errorf("%+v; dead letters are left in %q", purged, left)
	}
}
