//go:build ci

package node

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// worker is a member of a share group that accepts all it gets.
type worker struct {
	c    *testCluster
	cl   *kgo.Client
	jobs *jobs

	mu     sync.Mutex
	failed map[int32]error // partitions whose acknowledgements were refused since the last flush
}

// jobs is what all workers have done.
type jobs struct {
	sync.Mutex
	tried map[string]bool // delivered and accepted; the answer may have been lost
	done  map[string]bool // the broker has said that it has the acknowledgement
}

func newWorker(c *testCluster, j *jobs) *worker {
	w := &worker{c: c, jobs: j, failed: map[int32]error{}}
	w.cl = c.client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.ShareMaxRecords(20),
		kgo.ShareAckCallback(func(_ *kgo.Client, all kgo.ShareAckResults) {
			w.mu.Lock()
			defer w.mu.Unlock()
			for _, r := range all {
				if r.Err != nil {
					w.failed[r.Partition] = r.Err
				}
			}
		}))
	return w
}

func (w *worker) run(ctx context.Context) {
	defer w.cl.Close() // it would go on fetching
	for ctx.Err() == nil {
		var got []*kgo.Record
		w.cl.PollRecords(ctx, 50).EachRecord(func(r *kgo.Record) { got = append(got, r) })
		w.cl.MarkAcks(kgo.AckAccept, got...)
		err := w.cl.FlushAcks(ctx)
		w.mu.Lock()
		w.jobs.Lock()
		for _, r := range got {
			w.jobs.tried[string(r.Value)] = true
			if err == nil && w.failed[r.Partition] == nil {
				w.jobs.done[string(r.Value)] = true
			}
		}
		w.jobs.Unlock()
		clear(w.failed)
		w.mu.Unlock()
	}
}

// While nodes are restarted one after the other, each record is worked on, and none
// comes again that was acknowledged.
func TestClusterShareGroup(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		_, err := kadm.NewClient(cl).CreateTopic(t.Context(), 3, 3, nil, "jobs")
		must(t, err)
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "share.auto.offset.reset", Value: kmsg.StringPtr("earliest")},
				// What a lost answer has acquired comes again after that.
				{Name: "share.record.lock.duration.ms", Value: kmsg.StringPtr("5000")},
			},
		}}
		_, err = req.RequestWith(t.Context(), cl)
		must(t, err)
		const count = 3000
		c.publish(cl, "jobs", 0, count/2)

		all := &jobs{tried: map[string]bool{}, done: map[string]bool{}}
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var wg sync.WaitGroup
		for range 3 {
			wg.Go(func() { newWorker(c, all).run(ctx) })
		}
		restart := func(id int32) {
			c.stop(id)
			c.start(id)
			c.eventually("all in sync", c.inSync)
		}
		for id := 1; id <= 3; id++ {
			restart(int32(id))
			c.publish(cl, "jobs", count/2+(id-1)*count/6, count/2+id*count/6)
		}
		// Acknowledgements that a restart has refused are made again when their records come again.
		c.eventually("all records were worked on, and most are acknowledged", func() error {
			all.Lock()
			defer all.Unlock()
			if len(all.tried) < count || len(all.done) < count/2 {
				return fmt.Errorf("of %d, %d were worked on and %d are acknowledged", count, len(all.tried), len(all.done))
			}
			return nil
		})
		stop()
		wg.Wait()
		// Whoever leads now has read the state anew.
		restart(1)
		restart(2)
		late := c.client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
		must(t, late.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Partition: 0, Value: []byte("last")}).FirstErr())
		again := 0
		for last := false; !last; {
			ctx, cancel := context.WithTimeout(t.Context(), patience)
			late.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				last = last || string(r.Value) == "last"
				if all.done[string(r.Value)] {
					again++
				}
			})
			if ctx.Err() != nil {
				t.Fatal("the last record does not come")
			}
			cancel()
		}
		if again > 0 {
			t.Errorf("%d of %d acknowledged records come again", again, len(all.done))
		}
	})
}
