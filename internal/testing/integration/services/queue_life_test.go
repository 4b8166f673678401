//go:build ci || processes

package services_test

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

func (g *queueRig) create(spec queuewire.Spec) *queuewire.Made {
	g.T.Helper()
	spec.Queue = cmp.Or(spec.Queue, g.queue)
	made, err := g.service().Create(g.T.Context(), anybody, spec)
	g.Must(err)
	return made
}

func (g *queueRig) deleteKeepingTopic(q queueapi.Queue) {
	g.T.Helper()
	_, err := g.service().Delete(g.T.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: q}})
	g.Must(err)
}

func TestNewQueueRevivesNoReceiptAndNoID(t *testing.T) {
	t.Parallel()
	spec := queuewire.Spec{Configs: map[string]string{setting.DedupWindow: "3600000"}}
	withQueue(t, 3, spec, func(g *queueRig) {
		g.send(queueapi.Message{Value: []byte("old"), ID: []byte("17")})
		old := g.take(queueapi.Take{Max: 1, Wait: time.Second}, "old")
		g.deleteKeepingTopic(g.queue)
		g.create(spec)
		errs, err := g.service().Settle(g.T.Context(), anybody, g.queue, []string{old[0].Receipt}, queueapi.Outcome{Verdict: queueapi.Ack})
		g.Must(err)
		wantKind(g.T, errs[0], queueapi.Invalid)
		if again := g.take(queueapi.Take{Max: 1, Wait: time.Second}, "old"); again[0].Deliveries != 1 {
			g.T.Errorf("the new queue counts %d deliveries", again[0].Deliveries)
		}

		g.deleteKeepingTopic(g.queue)
		spec.From = &queuewire.Position{Kind: queuewire.AtEnd}
		if notes := g.create(spec).Notes; len(notes) != 1 || !strings.Contains(notes[0], "skips 1 record ") {
			g.T.Errorf("the notes are %q", notes)
		}
		g.send(queueapi.Message{Value: []byte("new"), ID: []byte("17")})
		g.take(queueapi.Take{Max: 2, Wait: time.Second}, "new")
	})
}

// The node that deletes has found the queue empty, and stands still before it goes on.
func TestStalledDeletionSparesAQueueThatIsUsedAgain(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		stalled := false
		_, err := g.Node(2).Queues().Delete(g.T.Context(), anybody, queueapi.Deletion{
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
			g.T.Errorf("the deletion ends with %v", err)
		}
		g.takeEach("a1")
	})
}

func TestTakingOverATopicWithFewerReplicasIsReported(t *testing.T) {
	t.Parallel()
	for nodes, want := range map[int]string{
		2: "has 1 replica of each partition, and that of a new queue would have 2", // by the setting of simulated nodes
		3: "has only 1 replica, so the loss of one node can stop its jobs; to fix that, run: fanfold cluster protect",
	} {
		withQueue(t, nodes, queuewire.Spec{Replicas: 1}, func(g *queueRig) {
			notes := g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "q", Group: "other"}}).Notes
			if len(notes) != 1 || !strings.Contains(notes[0], want) {
				g.T.Errorf("on %d nodes the notes are %q", nodes, notes)
			}
		})
	}
}

func TestLimitOfAGroupNamesItsOtherQueues(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		made := g.create(queuewire.Spec{Queue: queueapi.Queue{Topic: "other", Group: "q"}, Configs: map[string]string{setting.Concurrency: "2", setting.TTL: "1000"}})
		if len(made.Notes) != 1 || !strings.HasSuffix(made.Notes[0], setting.Concurrency+", so this also changes its queues on: q") {
			g.T.Errorf("the notes are %q", made.Notes)
		}
		if c := g.service().Config(g.queue); c.Concurrency != 2 || c.TTLMillis != 0 {
			g.T.Errorf("the first queue has the concurrency %d, and a time to live of %d ms", c.Concurrency, c.TTLMillis)
		}
	})
}

func TestRefusedCreationLeavesNothing(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.deleteKeepingTopic(g.queue)
		for want, spec := range map[string]queuewire.Spec{
			"only a topic":       {DeadLetterQueue: "q"},
			setting.Deliveries:   {Configs: map[string]string{setting.Deliveries: "many"}},
			"dlq.a b":            {DeadLetters: "dlq.a b"},
			"check its spelling": {Configs: map[string]string{"ttl": "1"}},
		} {
			spec.Queue = queueapi.Queue{Topic: "new", Group: "new"}
			_, err := g.service().Create(g.T.Context(), anybody, spec)
			if wantKind(g.T, err, queueapi.Invalid); err == nil || !strings.Contains(err.Error(), want) {
				g.T.Errorf("the error is %v; want one with %q", err, want)
			}
			if d := g.service().Definitions(); d.Topic("new") != nil || d.Queue(spec.Queue).Queue != nil {
				g.T.Errorf("%v has left something", err)
			}
		}
	})
}

func TestQueuesOfAGroupShareWhatWasSetForItAndTheirDeadLetters(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		local, a, b := g.Node(1).Local(), queueapi.Queue{Topic: "a", Group: "g"}, queueapi.Queue{Topic: "b", Group: "g"}
		_, err := local.Propose(g.T.Context(), &cluster.AlterGroupConfigs{Group: "g", Ops: []cluster.ConfigOp{{Name: setting.Deliveries, Value: "9"}}})
		g.Must(err)
		for _, q := range []queueapi.Queue{a, b} {
			if made := g.create(queuewire.Spec{Queue: q}); made.DeadTopic != "dlq.a" || len(made.Notes) != 1 || g.service().Config(q).DeliveryCountLimit != 9 {
				g.T.Errorf("%s is made as %+v", q, made)
			}
		}
		for _, q := range []queueapi.Queue{a, b} {
			_, err := g.service().Delete(g.T.Context(), anybody, queueapi.Deletion{Delete: queuewire.Delete{Queue: q, Topics: queuewire.DeleteTopics}})
			g.Must(err)
			if stays := local.Image().Topic("dlq.a") != nil; stays != (q == a) {
				g.T.Errorf("after the deletion of %s the dead letters stay: %v", q, stays)
			}
		}
	})
}

func TestTheQueueOfDeadLettersGoesWithItsTopic(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		local := g.Node(1).Local()
		g.deleteKeepingTopic(g.queue)
		_, err := local.Propose(g.T.Context(), &cluster.DeleteTopic{ID: local.Image().Topic("dlq.q").ID})
		g.Must(err)
		if g.Pass(time.Second); local.Image().NumQueues() > 0 {
			g.T.Error("a queue without a topic is left")
		}
	})
}
