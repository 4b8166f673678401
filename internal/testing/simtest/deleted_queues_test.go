//go:build ci

package simtest

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// Retention keeps a record for as long as any queue has not finished it, so the mark of a deleted queue must stay too.
func TestDeletionIsRememberedWhileItsJobsAreStored(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster takes seconds")
	onClusterWithQueues(t, 1, 2, func(ctx context.Context, t *testing.T, c *Cluster, cl *admin.Client) {
		must := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		producer, err := kgo.NewClient(kgo.SeedBrokers(c.Addresses()...), kgo.Dialer(c.ClientHost(1).Dialer()))
		must(nil, err)
		must(nil, producer.ProduceSync(ctx, &kgo.Record{Topic: "jobs0"}, &kgo.Record{Topic: "jobs1"}).FirstErr())
		producer.Close()
		stored, removed := admin.Queue{Topic: "jobs0", Group: "jobs0"}, admin.Queue{Topic: "jobs1", Group: "jobs1"}
		must(admin.CreateQueue(ctx, cl, queuewire.Spec{Queue: admin.Queue{Topic: stored.Topic, Group: "without-workers"}}))
		must(admin.DeleteQueue(ctx, cl, stored, admin.QueueDeletion{}))
		must(admin.DeleteQueue(ctx, cl, removed, admin.QueueDeletion{}))

		// A node checks the marks when it starts. The first check stores their time, the second one comes before
		// retention has run, and the third one after it.
		n := c.Node(1)
		for _, step := range []struct{ stops, runs time.Duration }{{0, 5 * time.Second}, {40 * 24 * time.Hour, 7 * time.Minute}, {0, 5 * time.Second}} {
			must(nil, n.Stop())
			n.StepClock(step.stops)
			must(nil, errors.Join(n.Start(), c.AwaitHealthy(ctx)))
			wait.For(ctx, step.runs)
		}
		later, err := n.Admin().Connect(ctx, queueapi.Itself("TEST"))
		must(nil, err)
		defer later.Close()
		if _, err := admin.CreateQueue(ctx, later, queuewire.Spec{Queue: stored, KeepDeleted: true}); queuewire.CauseOf(err) != queuewire.WasDeleted {
			t.Errorf("declaring the queue whose old jobs are still stored: %v", err)
		}
		must(admin.CreateQueue(ctx, later, queuewire.Spec{Queue: removed, KeepDeleted: true}))
	})
}

func TestMetricsOfADeletedQueueEndWithIt(t *testing.T) {
	withHealthy(t, Config{Seed: 1, Nodes: 1, AMQP: true, HTTP: true, Metrics: true}, func(c amqpCluster) {
		series := func() (count int) {
			families, err := c.Node(1).Metrics().Gather()
			c.must(err)
			for _, family := range families {
				count += strings.Count(family.String(), `"one-pod"`)
			}
			return count
		}
		c.callHTTP(1, http.MethodPut, "/v1/queues/jobs?group=one-pod", "{}")
		c.wantPublish(1, "jobs")
		c.callHTTP(1, http.MethodPost, "/v1/queues/jobs/take?group=one-pod&wait=1s", "")
		if series() == 0 {
			c.t.Fatal("the queue has no metrics")
		}
		c.callHTTP(1, http.MethodDelete, "/v1/queues/jobs?group=one-pod", "")
		c.pass(time.Minute)
		if left := series(); left > 0 {
			c.t.Errorf("%d series are left", left)
		}
	})
}
