package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// Limits for reading the oldest unread records. Only one record of each partition is
// needed, but a broker returns the whole batch.
const (
	timeLagWithin         = 10 * time.Second
	timeLagPartitionBytes = 1 << 10
	timeLagFetchBytes     = 4 << 20
)

// fillTimeLag finds the age of the oldest unread record of each partition, and of all. It
// reads one record of each partition with a lag. Each request asks for several partitions,
// and each broker gets one request at a time. If a partition does not return its record in
// time, its age stays unknown.
func (s *Group) fillTimeLag(ctx context.Context, c *Client) error {
	unread := make(map[TopicPartition]*GroupPartition)
	r := Ranges{Pending: make(map[TopicPartition]*OffsetRange)}
	for i := range s.Partitions {
		p := &s.Partitions[i]
		if p.Lag == nil || *p.Lag == 0 || p.Start == nil || *p.Start == *p.End {
			continue
		}
		from := *p.Start
		if p.Committed != nil {
			from = max(from, *p.Committed)
		}
		at := TopicPartition{p.Topic, p.Partition}
		unread[at], r.Pending[at] = p, &OffsetRange{from, *p.End}
	}
	unreadable := topicsWithout(ctx, c, kmsg.ACLOperationRead, r.Topics()...)
	maps.DeleteFunc(r.Pending, func(at TopicPartition, _ *OffsetRange) bool { return unreadable[at.Topic] })
	transactional := Ranges{Pending: make(map[TopicPartition]*OffsetRange)}
	if len(r.Pending) > 0 {
		if err := c.readFirst(ctx, &r, func(at TopicPartition, record *kgo.Record) {
			unread[at].LagMillis = new(c.ageMillis(record))
			if record.Attrs.IsTransactional() {
				transactional.Pending[at] = &OffsetRange{record.Offset, *unread[at].End}
			}
		}); err != nil {
			return err
		}
	}
	for at, age := range c.committedAges(ctx, &transactional) {
		unread[at].LagMillis = &age
	}
	for i := range s.Partitions {
		if age := s.Partitions[i].LagMillis; age != nil && (s.LagMillis == nil || *age > *s.LagMillis) {
			s.LagMillis = age
		}
	}
	return nil
}

func (c *Client) ageMillis(record *kgo.Record) int64 {
	return max(c.Now().Sub(record.Timestamp).Milliseconds(), 0)
}

// committedAges returns the age of the first record of each range that is neither aborted nor a transaction marker, or 0
// if there is none. Most clients do not commit past those, so they are no sign of a slow reader. A range is left out if
// it cannot be read in time, or if an open transaction blocks it.
func (c *Client) committedAges(ctx context.Context, r *Ranges) map[TopicPartition]int64 {
	if r.Done() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, min(c.options.Timeout, timeLagWithin))
	defer cancel()
	topics, err := c.Admin.ListTopicsWithInternal(ctx, r.Topics()...)
	if err != nil {
		return nil
	}
	ages := map[TopicPartition]int64{}
	for at, unread := range r.Pending {
		if age, ok := c.committedAge(ctx, logOf(topics[at.Topic]), at.Partition, *unread); ok {
			ages[at] = age
		}
	}
	return ages
}

func (c *Client) committedAge(ctx context.Context, log *jobs.Log, partition int32, r OffsetRange) (millis int64, ok bool) {
	for r.From < r.To {
		fetched, err := c.fetch(ctx, jobs.Fetch{Log: log, Partition: partition, Offset: r.From, Bytes: emptyFetchBytes, Committed: true})
		if err != nil || fetched.Next <= r.From {
			return 0, false
		}
		for _, record := range fetched.Records {
			if !record.Attrs.IsControl() {
				return c.ageMillis(record), true
			}
		}
		r.From = fetched.Next
	}
	return 0, true
}

// readFirst reads the first record of each range that has one.
func (c *Client) readFirst(ctx context.Context, r *Ranges, got func(TopicPartition, *kgo.Record)) error {
	reader, err := Connect(ctx, c.options, append(slices.Clone(c.more),
		kgo.ConsumePartitions(r.Offsets()),
		kgo.FetchMaxBytes(timeLagFetchBytes),
		kgo.FetchMaxPartitionBytes(timeLagPartitionBytes),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.KeepControlRecords(), // there may be nothing else left
	)...)
	if err != nil {
		return err
	}
	defer reader.Close()
	ctx, cancel := context.WithTimeout(ctx, min(c.options.Timeout, timeLagWithin))
	defer cancel()
	for !r.Done() {
		polling, stop := context.WithTimeout(ctx, IdleAfter)
		fetches := reader.PollFetches(polling)
		stop()
		if ctx.Err() != nil {
			return nil
		}
		if fetches.NumRecords() == 0 {
			// If this fails, the next time may succeed.
			empty, _ := reader.EmptyRanges(ctx, r)
			for at := range empty {
				delete(r.Pending, at)
			}
		}
		fetches.EachPartition(func(f kgo.FetchTopicPartition) {
			at := TopicPartition{f.Topic, f.Partition}
			wanted := r.Pending[at]
			if wanted == nil {
				return
			}
			found := f.Err != nil
			for _, record := range f.Records {
				if record.Offset >= wanted.From {
					got(at, record)
					found = true
					break
				}
			}
			if found {
				delete(r.Pending, at)
				reader.PauseFetchPartitions(map[string][]int32{f.Topic: {f.Partition}})
			}
		})
	}
	return nil
}
