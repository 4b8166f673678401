//go:build ci

package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/wait"
)

// assigned creates a topic of one partition on the nodes named.
func (c *testCluster) assigned(cl *kgo.Client, topic string, nodes ...int32) {
	c.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
		ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: nodes}}}}
	created, err := req.RequestWith(c.t.Context(), cl)
	must(c.t, errors.Join(err, kerr.ErrorForCode(created.Topics[0].ErrorCode)))
}

// A partition that can not commit, since its follower's disk hangs, holds up
// nobody else, however much was sent to it.
func TestClusterPartitionThatCannotCommit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		gate := crashfs.NewGate(func(op crashfs.Op) bool {
			return op.Kind == crashfs.OpSync && strings.HasSuffix(op.Path, ".log") && !strings.HasSuffix(op.Path, "raft.log") // the metadata's
		})
		gate.Open()
		c := newMachine().cluster(t, 3, map[int32]diskFault{2: gate.Inject})
		cl := c.client()
		c.assigned(cl, "pair", 1, 2)
		c.assigned(cl, "alone", 1)
		plain := kgo.ProducerBatchCompression(kgo.NoCompression())
		stuck := c.client(kgo.DisableIdempotentWrite(), plain, kgo.MaxProduceRequestsInflightPerBroker(100))
		c.publish(stuck, "pair", 0, 10)
		c.eventually("all in sync", c.inSync)
		c.awaitPreferred("pair")

		gate.Shut()
		defer gate.Open()
		const large = 900 << 10
		done := make(chan error, 47)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		send := func(producer *kgo.Client) {
			producer.Produce(ctx, &kgo.Record{Topic: "pair", Value: make([]byte, large)}, func(_ *kgo.Record, err error) { done <- err })
		}
		replica, err := c.node(1).Replica(c.node(1).Image().Topic("pair").ID, 0)
		must(t, err)

		// The leader stops reading from one connection soon, so that its requests do not time out.
		const burst, taken = 10, 3
		for range burst {
			send(stuck)
		}
		wait.For(ctx, 2*time.Second)
		if stored := replica.EndOffset() - 10; stored != taken {
			t.Errorf("%d records of one connection are stored, want %d", stored, taken)
		}
		for range cap(done) - burst {
			send(c.client(kgo.DisableIdempotentWrite(), plain))
		}
		c.eventually("those of all connections are stored", func() error {
			if replica.EndOffset() < 10+int64(cap(done)-burst+taken) {
				return fmt.Errorf("the log ends at %d", replica.EndOffset())
			}
			return nil
		})
		soon, stop := context.WithTimeout(t.Context(), patience)
		defer stop()
		if err := c.client(plain).ProduceSync(soon, &kgo.Record{Topic: "alone", Value: make([]byte, large)}).FirstErr(); err != nil {
			t.Errorf("another partition takes nothing: %v", err)
		}
		// Once the backlog is old, the partition refuses more instead of letting it time out too.
		wait.For(ctx, 5*time.Second)
		before := replica.EndOffset()
		late := c.client(kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))
		err = late.ProduceSync(ctx, &kgo.Record{Topic: "pair", Value: []byte("late")}).FirstErr()
		if !errors.Is(err, kerr.NotEnoughReplicas) || replica.EndOffset() != before {
			t.Errorf("a late record gets the error %v, and the log has grown by %d", err, replica.EndOffset()-before)
		}
		if n := len(done); n > 0 {
			t.Errorf("%d records are answered that are on one disk", n)
		}
		gate.Open()
		for range cap(done) {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	})
}
