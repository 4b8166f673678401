package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// newPartitionsEvery is how often a reading without an end checks whether its topics have more
// partitions.
const newPartitionsEvery = 5 * time.Second

// A rangeReader reads ranges of offsets into a sink.
type rangeReader struct {
	client  *admin.Client
	plan    *Reading
	ranges  *admin.Ranges
	sink    *countedSink
	warned  bool // that no broker can be reached
	stall   stall
	lastGot time.Time // when the last record came
	listed  time.Time // when the topics' partitions were listed
}

// readRanges reads what lies between the bounds, without a group.
func (plan *Reading) readRanges(ctx context.Context, connect Connect, bounds *bounds, sink Sink) error {
	ranges, err := bounds.ranges()
	if err != nil || ranges.Done() {
		return err
	}
	c, err := connect(ctx, append(plan.fetchOptions(), kgo.ConsumePartitions(ranges.Offsets()))...)
	if err != nil {
		return err
	}
	defer c.Close()
	counted, done := plan.counted(sink)
	defer done()
	return (&rangeReader{client: c, plan: plan, ranges: ranges, sink: counted}).run(ctx)
}

// run reads until the ranges or the count are done or ctx ends.
func (r *rangeReader) run(ctx context.Context) error {
	r.lastGot, r.listed = time.Now(), time.Now()
	for !r.ranges.Done() {
		r.addPartitions(ctx)
		polling, cancel := context.WithTimeout(ctx, admin.IdleAfter)
		fetches := r.client.PollFetches(polling)
		cancel()
		if ctx.Err() != nil {
			return r.plan.interrupted()
		}
		err := r.take(fetches)
		if flushErr := r.sink.Flush(); flushErr != nil && (err == nil || errors.Is(err, errEnough)) {
			return flushErr
		}
		if errors.Is(err, errEnough) {
			return nil
		}
		if err != nil {
			return err
		}
		if fetches.NumRecords() > 0 {
			r.lastGot, r.warned, r.stall = time.Now(), false, stall{}
		} else if err := r.idle(ctx); err != nil {
			return err
		}
	}
	return nil
}

// addPartitions begins to read partitions that were added to the topics, from their start. It
// only does so if all partitions are read and there is no end. After a failure this is tried
// again later.
func (r *rangeReader) addPartitions(ctx context.Context) {
	if r.plan.To != nil || r.plan.Partitions != nil || time.Since(r.listed) < newPartitionsEvery {
		return
	}
	r.listed = time.Now()
	asking, cancel := context.WithTimeout(ctx, r.client.Timeout())
	defer cancel()
	topics, err := r.client.Admin.ListTopicsWithInternal(asking, r.plan.Topics...)
	if err != nil {
		return
	}
	added := admin.Ranges{Pending: make(map[admin.TopicPartition]*admin.OffsetRange)}
	topics.EachPartition(func(d kadm.PartitionDetail) {
		if p := (admin.TopicPartition{Topic: d.Topic, Partition: d.Partition}); r.ranges.Pending[p] == nil {
			added.Pending[p] = &admin.OffsetRange{From: 0, To: -1}
		}
	})
	maps.Copy(r.ranges.Pending, added.Pending)
	r.client.AddConsumePartitions(added.Offsets())
}

// take gives the records of a poll to the sink. Records before an error count. An error behind
// the last record that is wanted does not.
func (r *rangeReader) take(fetches kgo.Fetches) error {
	if err := r.takeRecords(fetches); err != nil {
		return err
	}
	for _, e := range fetches.Errors() {
		if errors.Is(e.Err, context.DeadlineExceeded) && e.Topic == "" {
			continue // nothing came
		}
		if e.Topic != "" && r.ranges.Pending[admin.TopicPartition{Topic: e.Topic, Partition: e.Partition}] == nil {
			continue
		}
		return partitionError(e)
	}
	return nil
}

func (r *rangeReader) takeRecords(fetches kgo.Fetches) error {
	for iter := fetches.RecordIter(); !iter.Done(); {
		record := iter.Next()
		p := admin.TopicPartition{Topic: record.Topic, Partition: record.Partition}
		pending := r.ranges.Pending[p]
		if pending == nil || record.Offset < pending.From {
			continue
		}
		if pending.To < 0 || record.Offset < pending.To {
			pending.From = record.Offset + 1
			if !record.Attrs.IsControl() {
				if err := r.sink.Write(record); err != nil {
					return err
				}
			}
		}
		if pending.To >= 0 && record.Offset+1 >= pending.To {
			r.finish(p)
		}
	}
	return nil
}

// finish stops fetching a partition.
func (r *rangeReader) finish(p admin.TopicPartition) {
	delete(r.ranges.Pending, p)
	r.client.PauseFetchPartitions(map[string][]int32{p.Topic: {p.Partition}})
}

// partitionError explains why a partition cannot be read.
func partitionError(e kgo.FetchError) error {
	var lost *kgo.ErrDataLoss
	if errors.As(e.Err, &lost) {
		return fmt.Errorf("topic %q, partition %d: the broker has lost records: it was read up to offset %d, and its log now continues at %d; to resume: -p %d --from %d",
			e.Topic, e.Partition, lost.ConsumedTo, lost.ResetTo, e.Partition, lost.ResetTo)
	}
	return cmp.Or(admin.Denied(e.Err, "read topic "+e.Topic+" (the consumer role)"), fmt.Errorf("topic %q, partition %d: %s", e.Topic, e.Partition, admin.ProtocolText(e.Err, "")))
}

// idle is called when nothing came for a while. The records that ranges wait for may be gone
// (EmptyRanges), or no broker may be reached. Then a reading with an end fails after --timeout,
// and one without an end says so once and goes on waiting.
func (r *rangeReader) idle(ctx context.Context) error {
	_, dialErr := r.client.DialFailure()
	asking, cancel := context.WithTimeout(ctx, r.client.Timeout())
	defer cancel()
	if dialErr == nil {
		if err := r.stall.look(asking, r.client, r.plan, r.ranges, r.lastGot); err != nil {
			return err
		}
	}
	if r.plan.To == nil && dialErr == nil {
		return nil
	}
	empty, err := r.client.EmptyRanges(asking, r.ranges)
	if ctx.Err() != nil {
		return r.plan.interrupted()
	}
	if err != nil {
		err = r.client.Explain(asking, "wait for records", err)
		if r.plan.bounded() && time.Since(r.lastGot) > r.client.Timeout() {
			return err
		}
		if !r.warned {
			r.warned = true
			r.plan.Warn(fmt.Errorf("%w; trying on", err))
		}
		return nil
	}
	for p := range empty {
		r.finish(p)
	}
	return nil
}
