//go:build ci

package simtest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/testing/longtest"
)

// The groups of a coordinator that is down do not count as absent: not in lists, not for a deletion, and not
// for a worker that sets up its group.
func TestGroupsOfACoordinatorThatIsDown(t *testing.T) {
	longtest.FromCI(t, "its simulation of a cluster with faults takes seconds")
	synctest.Test(t, func(t *testing.T) {
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c := New(Config{Seed: 1, Nodes: 3, Static: map[string]string{"offsets.topic.replication.factor": "1", "offsets.topic.num.partitions": "3"}})
		defer func() { check(nil, c.Close()) }()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		check(nil, errors.Join(c.Start(), c.AwaitHealthy(ctx)))
		cl, err := c.Node(1).Admin().Connect(ctx, queueapi.Itself("TEST"))
		check(nil, err)
		defer cl.Close()
		check(admin.CreateQueue(ctx, cl, queuewire.Spec{Queue: admin.Queue{Topic: "first", Group: "first"}}))
		topics, err := cl.Admin.ListTopicsWithInternal(ctx, coordinators.OffsetsTopic)
		check(nil, err)
		groupAt := func(node int32, prefix string) string {
			for i := 0; ; i++ {
				name := fmt.Sprint(prefix, i)
				if topics[coordinators.OffsetsTopic].Partitions[int32(shard.PartitionOf(name, 3))].Leader == node {
					return name
				}
			}
		}
		mine, other := admin.Queue{Topic: "jobs", Group: groupAt(1, "mine")}, admin.Queue{Topic: "jobs", Group: groupAt(3, "other")}
		check(admin.CreateQueue(ctx, cl, queuewire.Spec{Queue: mine, NoDeadLetters: true}))
		check(admin.CreateQueue(ctx, cl, queuewire.Spec{Queue: other, NoDeadLetters: true}))
		// The group of this topic's dead letters will be out of reach.
		late := admin.Queue{Topic: groupAt(3, "dlq.late")[len("dlq."):], Group: groupAt(1, "late")}
		check(cl.Admin.CreateTopic(ctx, 1, 3, nil, late.Topic))
		check(nil, cl.ProduceSync(ctx, &kgo.Record{Topic: late.Topic}).FirstErr())
		check(nil, c.Node(3).Stop())

		if queues, err := admin.ListQueues(ctx, cl); err != nil || len(queues) != 4 || queues[3].Key() != other {
			t.Errorf("the list: %+v, %v", queues, err)
		}
		if _, err := admin.DeleteQueue(ctx, cl, mine, admin.QueueDeletion{Topics: true}); admin.CodeOf(err) != kerr.PolicyViolation {
			t.Errorf("the deletion: %v", err)
		}
		check(admin.FindQueue(ctx, cl, mine))

		worker, err := client.New(client.Config{
			Brokers: []string{c.Address(1)}, Options: []kgo.Opt{kgo.Dialer(c.ClientHost(1).Dialer())}, Logger: slog.New(slog.DiscardHandler),
		})
		check(nil, err)
		defer worker.Close()
		started := make(chan error, 1)
		time.AfterFunc(5*time.Minute, func() { started <- c.Node(3).Start() })
		working, done := context.WithCancel(ctx)
		defer done()
		check(nil, worker.Subscribe(working, late.Topic, func(context.Context, *client.Message) error {
			done()
			return nil
		}, client.Options{Group: late.Group}))
		check(nil, <-started)
		state, err := admin.DescribeQueue(ctx, cl, late, false)
		check(nil, err)
		if state.DeadTopic == "" {
			t.Error("the worker has gone on without dead letters")
		}

		// A verb waits for a coordinator that is back within seconds.
		check(nil, c.Node(3).Stop())
		time.AfterFunc(2*time.Second, func() { started <- c.Node(3).Start() })
		_, err = admin.DescribeQueue(ctx, cl, other, false)
		check(nil, errors.Join(err, <-started))
	})
}
