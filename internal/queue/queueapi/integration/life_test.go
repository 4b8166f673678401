package integration_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/wait"
)

func (g *gateway) create(spec queuewire.Spec) *queuewire.Made {
	g.t.Helper()
	spec.Queue = cmp.Or(spec.Queue, g.queue)
	made, err := g.service().Create(g.t.Context(), anybody, spec)
	g.must(err)
	return made
}

func (g *gateway) deleteKeepingTopic(q queueapi.Queue) {
	g.t.Helper()
	_, err := g.service().Delete(g.t.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: q}})
	g.must(err)
}

func TestNewQueueRevivesNoReceiptAndNoID(t *testing.T) {
	spec := queuewire.Spec{Configs: map[string]string{setting.DedupWindow: "3600000"}}
	withQueue(t, 3, spec, func(g *gateway) {
		g.send(queueapi.Message{Value: []byte("old"), ID: []byte("17")})
		old := g.take(queueapi.Take{Max: 1, Wait: time.Second}, "old")
		g.deleteKeepingTopic(g.queue)
		g.create(spec)
		errs, err := g.service().Settle(g.t.Context(), anybody, g.queue, []string{old[0].Receipt}, queueapi.Outcome{Verdict: queueapi.Ack})
		g.must(err)
		wantKind(g.t, errs[0], queueapi.Invalid)
		if again := g.take(queueapi.Take{Max: 1, Wait: time.Second}, "old"); again[0].Deliveries != 1 {
			g.t.Errorf("the new queue counts %d deliveries", again[0].Deliveries)
		}

		g.deleteKeepingTopic(g.queue)
		spec.From = &queuewire.Position{Kind: queuewire.AtEnd}
		if notes := g.create(spec).Notes; len(notes) != 1 || !strings.Contains(notes[0], "skips 1 record ") {
			g.t.Errorf("the notes are %q", notes)
		}
		g.send(queueapi.Message{Value: []byte("new"), ID: []byte("17")})
		g.take(queueapi.Take{Max: 2, Wait: time.Second}, "new")
	})
}

// The node that deletes has found the queue empty, and stands still before it goes on.
func TestStalledDeletionSparesAQueueThatIsUsedAgain(t *testing.T) {
	withQueue(t, 3, queuewire.Spec{}, func(g *gateway) {
		stalled := false
		_, err := g.cluster.Node(2).Queues().Delete(g.t.Context(), anybody, queueapi.Deletion{
			Delete: queuewire.Delete{Queue: g.queue, Topics: queuewire.DeleteTopics, IfEmpty: true},
			If: func(_ context.Context, e queueapi.Entry) error {
				if e.Sealed && !stalled {
					stalled = true
					g.publish("a1") // it waits until the queue is open again
				}
				return nil
			},
		})
		if e, ok := errors.AsType[*queueapi.Error](err); !ok || e.Cause != queuewire.NotEmpty {
			g.t.Errorf("the deletion ends with %v", err)
		}
		g.takeEach("a1")
	})
}

func TestTakingOverATopicWithFewerReplicasIsReported(t *testing.T) {
	withQueue(t, 3, queuewire.Spec{Replicas: 1}, func(g *gateway) {
		notes := g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "q", Group: "other"}}).Notes
		if len(notes) != 1 || !strings.Contains(notes[0], "has 1 replica of each partition, and that of a new queue would have 3") {
			g.t.Errorf("the notes are %q", notes)
		}
	})
}

func TestLimitOfAGroupNamesItsOtherQueues(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		made := g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "other", Group: "q"}, Configs: map[string]string{setting.Concurrency: "2", setting.TTL: "1000"}})
		if len(made.Notes) != 1 || !strings.HasSuffix(made.Notes[0], setting.Concurrency+", so this also changes its queues on: q") {
			g.t.Errorf("the notes are %q", made.Notes)
		}
		if c := g.service().Config(g.queue); c.Concurrency != 2 || c.TTLMillis != 0 {
			g.t.Errorf("the first queue has the concurrency %d, and a time to live of %d ms", c.Concurrency, c.TTLMillis)
		}
	})
}

func TestRefusedCreationLeavesNothing(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		g.deleteKeepingTopic(g.queue)
		for want, spec := range map[string]queuewire.Spec{
			"only a topic":       {DeadLetterQueue: "q"},
			setting.Deliveries:   {Configs: map[string]string{setting.Deliveries: "many"}},
			"dlq.a b":            {DeadLetters: "dlq.a b"},
			"check its spelling": {Configs: map[string]string{"ttl": "1"}},
		} {
			spec.Queue = queueapi.Queue{Topic: "new", Group: "new"}
			_, err := g.service().Create(g.t.Context(), anybody, spec)
			if wantKind(g.t, err, queueapi.Invalid); err == nil || !strings.Contains(err.Error(), want) {
				g.t.Errorf("the error is %v; want one with %q", err, want)
			}
			if d := g.service().Definitions(); d.Topic("new") != nil || d.Queue(spec.Queue).Queue != nil {
				g.t.Errorf("%v has left something", err)
			}
		}
	})
}

func TestQueuesOfAGroupShareWhatWasSetForItAndTheirDeadLetters(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		local, a, b := g.cluster.Node(1).Local(), queueapi.Queue{Topic: "a", Group: "g"}, queueapi.Queue{Topic: "b", Group: "g"}
		_, err := local.Propose(g.t.Context(), &cluster.AlterGroupConfigs{Group: "g", Ops: []cluster.ConfigOp{{Name: setting.Deliveries, Value: "9"}}})
		g.must(err)
		for _, q := range []queueapi.Queue{a, b} {
			if made := g.create(queuewire.Spec{Queue: q}); made.DeadTopic != "dlq.a" || len(made.Notes) != 1 || g.service().Config(q).DeliveryCountLimit != 9 {
				g.t.Errorf("%s is made as %+v", q, made)
			}
		}
		for _, q := range []queueapi.Queue{a, b} {
			_, err := g.service().Delete(g.t.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: q, Topics: queuewire.DeleteTopics}})
			g.must(err)
			if stays := local.Image().Topic("dlq.a") != nil; stays != (q == a) {
				g.t.Errorf("after the deletion of %s the dead letters stay: %v", q, stays)
			}
		}
	})
}

func TestTheQueueOfDeadLettersGoesWithItsTopic(t *testing.T) {
	withQueue(t, 1, queuewire.Spec{}, func(g *gateway) {
		local := g.cluster.Node(1).Local()
		g.deleteKeepingTopic(g.queue)
		_, err := local.Propose(g.t.Context(), &cluster.DeleteTopic{ID: local.Image().Topic("dlq.q").ID})
		g.must(err)
		if wait.For(g.t.Context(), time.Second); local.Image().NumQueues() > 0 {
			g.t.Error("a queue without a topic is left")
		}
	})
}
