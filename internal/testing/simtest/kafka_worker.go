package simtest

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/history"
	"github.com/fanfold/fanfold/internal/wait"
)

// kafkaWorker is a member of a share group by franz-go's share consumer, which has its
// partitions from the group's coordinator. Its clients live for a while each.
type kafkaWorker struct {
	w     *workload
	rng   *rand.Rand
	topic *Topic
}

// run works until ctx ends.
func (k *kafkaWorker) run(ctx context.Context) {
	for ctx.Err() == nil {
		began := k.w.history.Now()
		c, number, err := k.w.newKafka(
			kgo.ShareGroup(k.topic.group()), kgo.ConsumeTopics(k.topic.Name), kgo.ShareMaxRecords(20), kgo.FetchMaxWait(200*time.Millisecond),
		)
		if err != nil {
			k.w.complain("a worker of franz-go: %v", err)
			return
		}
		life, cancel := context.WithTimeout(ctx, 2*time.Second+time.Duration(k.rng.ExpFloat64()*float64(5*time.Second)))
		for life.Err() == nil {
			k.work(life, c, number, began)
		}
		cancel()
		c.Close()
	}
}

// work accepts or releases what a poll gives. What became of that is not known.
func (k *kafkaWorker) work(ctx context.Context, c *kgo.Client, number uint32, began int64) {
	for _, r := range c.PollRecords(ctx, 20).Records() {
		op := history.Op{
			Kind: history.Deliver, Client: number, Topic: r.Topic, Partition: r.Partition, Offset: r.Offset,
			Value: history.ParsePayload(r.Value), To: int64(r.DeliveryCount()), Start: began,
		}
		k.w.history.Append(op)
		verdict := history.Accept
		if k.rng.IntN(5) == 0 {
			verdict = history.Release
		}
		r.Ack(kgo.AckStatus(verdict))
		op.Kind, op.Outcome, op.Value, op.To, op.Start = history.Settle, history.Unknown, 0, int64(verdict), 0
		k.w.history.Append(op)
	}
	wait.For(ctx, time.Duration(k.rng.ExpFloat64()*float64(20*time.Millisecond)))
}
