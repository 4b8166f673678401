//go:build ci || processes

package services_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// withClient calls use with a Kafka client of the gateway's node.
func (g *queueRig) withClient(use func(context.Context, *admin.Client) error) {
	g.T.Helper()
	c, err := g.Node(g.node).Admin().Connect(g.T.Context(), queueapi.Itself("TEST"))
	g.Must(err)
	defer c.Close()
	g.Must(use(g.T.Context(), c))
}

// describe returns what `queue describe` shows.
func (g *queueRig) describe() (s *admin.QueueState) {
	g.T.Helper()
	g.withClient(func(ctx context.Context, c *admin.Client) (err error) {
		s, err = admin.DescribeQueue(ctx, c, g.queue, false)
		return err
	})
	return s
}

// The time to live counts from the publish, as in a standard queue of SQS.
func TestJobsDoNotExpireBeforeTheyAreDue(t *testing.T) {
	t.Parallel()
	spec := queuewire.Spec{Configs: map[string]string{setting.TTL: "10000", setting.TTLFrom: "published", setting.OnExpiry: "drop"}}
	withQueue(t, 1, spec, func(g *queueRig) {
		g.send(
			queueapi.Message{Value: []byte("shorter"), Delay: 6 * time.Second},
			queueapi.Message{Value: []byte("equal"), Delay: 10 * time.Second},
			queueapi.Message{Value: []byte("longer"), Delay: 30 * time.Second},
			queueapi.Message{Value: []byte("not-taken"), Delay: 30 * time.Second},
		)
		g.Pass(12 * time.Second)
		g.take(queueapi.Take{Max: 10}, "equal")
		g.Pass(23 * time.Second)
		g.take(queueapi.Take{Max: 1}, "longer")
		g.count(1, 0, 2, 0)
		g.Pass(10 * time.Second)
		g.count(0, 0, 2, 0)
	})
}

func TestDelayBeyondTheRetentionOfTheTopic(t *testing.T) {
	t.Parallel()
	spec := queuewire.Spec{Configs: map[string]string{setting.Spare: "false"}, TopicConfigs: map[string]string{"retention.ms": "60000"}}
	withQueue(t, 1, spec, func(g *queueRig) {
		late := []queueapi.Message{{Delay: time.Minute}, {Headers: []queueapi.Header{{Key: []byte("fanfold.deliver.after"), Value: []byte("2h")}}}}
		results, err := g.service().Publish(g.T.Context(), anybody, g.queue.Topic, late)
		g.Must(err)
		for _, r := range results {
			wantKind(g.T, r.Err, queueapi.Invalid)
		}
		warned := func() bool { return strings.Contains(g.describe().Partitions[0].Warning, "retention of 1m") }
		g.send(queueapi.Message{Delay: 59 * time.Second})
		if warned() {
			g.T.Error("a delay within the retention is reported")
		}
		g.withClient(func(ctx context.Context, c *admin.Client) error {
			return c.ProduceSync(ctx, &kgo.Record{Topic: g.queue.Topic, Headers: []kgo.RecordHeader{{Key: "fanfold.deliver.after", Value: []byte("2h")}}}).FirstErr()
		})
		if !warned() {
			g.T.Error("the delay of a Kafka producer is not reported")
		}
		_, err = g.service().Create(g.T.Context(), anybody, queuewire.Spec{Queue: queueapi.Queue{Topic: g.queue.Topic, Group: "keeps"}})
		g.Must(err)
		g.send(late...)
	})
}

func TestTurningDelaysOff(t *testing.T) {
	t.Parallel()
	withQueue(t, 3, queuewire.Spec{}, func(g *queueRig) {
		const month = 30 * 24 * time.Hour
		g.send(queueapi.Message{Value: []byte("stored"), Delay: month}, queueapi.Message{Value: []byte("now")})
		g.settle(queueapi.Ack, g.take(queueapi.Take{Max: 1}, "now")...)
		g.send(queueapi.Message{Value: []byte("unread"), Delay: month}, queueapi.Message{Value: []byte("ready")})
		turnOff := func(dryRun bool) {
			spec := queuewire.Spec{Queue: g.queue, Configs: map[string]string{setting.Delays: "false"}, DryRun: dryRun}
			made, err := g.service().Create(g.T.Context(), anybody, spec)
			g.Must(err)
			if made.RunsEarly.Total() != "2 jobs" || made.Removes != nil {
				g.T.Errorf("the change runs %v early, and removes %v", made.RunsEarly, made.Removes)
			}
			g.Pass(time.Second)
		}
		turnOff(true)
		g.count(1, 0, 0, 2)
		turnOff(false)
		g.count(3, 0, 0, 0)
		g.failOver()
		g.take(queueapi.Take{Max: 10}, "stored unread ready")
	})
}

// A deleted queue has the default configs, in which delays are off.
func TestDeletingAQueueEndsNoDelays(t *testing.T) {
	t.Parallel()
	withQueue(t, 1, queuewire.Spec{}, func(g *queueRig) {
		g.send(queueapi.Message{Delay: time.Hour})
		taken := make(chan []queueapi.Job, 1)
		go func() {
			jobs, _ := g.service().Take(g.T.Context(), anybody, g.queue, queueapi.Take{Max: 1, Wait: 10 * time.Second}) // it may report the deletion
			taken <- jobs
		}()
		g.Pass(time.Second)
		g.deleteKeepingTopic(g.queue)
		if jobs := <-taken; len(jobs) > 0 {
			g.T.Errorf("the waiting worker gets %+v", jobs)
		}
	})
}
