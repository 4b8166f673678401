//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// access is how clients reach one server, or those of a cluster.
type access struct {
	t         *testing.T
	addresses []string
	replicas  int16     // of each topic
	login     []kgo.Opt // TLS and SASL; nil: none
}

// promising is the least number of acks that a producer asks for whose
// acknowledgement promises that a record is kept when any one broker is killed.
func (a *access) promising() int {
	if a.replicas > 1 {
		return 2 // which stands for all
	}
	return 1
}

// client is a client of the servers, which is closed with the test. It finds a
// server again within a moment of its restart.
func (a *access) client(opts ...kgo.Opt) *kgo.Client {
	a.t.Helper()
	c, err := a.newClient(opts...)
	if err != nil {
		a.t.Fatal(err)
	}
	a.t.Cleanup(c.Close)
	return c
}

func (a *access) newClient(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(a.addresses...),
		kgo.AlwaysRetryEOF(),
		kgo.MetadataMinAge(20 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.RequestTimeoutOverhead(5 * time.Second),
		kgo.FetchMaxWait(200 * time.Millisecond),
	}, a.login, opts)...)
}

// admin is an administrator's client of the servers.
func (a *access) admin() *kadm.Client { return kadm.NewClient(a.client()) }

// createTopic creates a topic; pairs are names and values of configs.
func (a *access) createTopic(topic string, partitions int32, pairs ...string) {
	a.t.Helper()
	configs := map[string]*string{}
	for i := 0; i < len(pairs); i += 2 {
		configs[pairs[i]] = &pairs[i+1]
	}
	ctx, cancel := context.WithTimeout(a.t.Context(), readyWithin)
	defer cancel()
	c, err := a.newClient()
	if err != nil {
		a.t.Fatal(err)
	}
	defer c.Close()
	err = insist(ctx, func() error {
		_, err := kadm.NewClient(c).CreateTopic(ctx, partitions, a.replicas, configs, topic)
		return err
	})
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) { // by an attempt whose answer was lost
		a.t.Fatalf("create topic %s: %v", topic, err)
	}
}

// insist asks again as long as the answer is an error that passes: a leader may be new, or there
// may be none for a moment. The client itself gives up after half a second.
func insist(ctx context.Context, ask func() error) error {
	ctx, cancel := context.WithTimeout(ctx, readyWithin)
	defer cancel()
	for {
		err := ask()
		var refused *kerr.Error
		if !errors.As(err, &refused) || !refused.Retriable || !pause(ctx, 20*time.Millisecond) {
			return err
		}
	}
}

// endOffsets are the ends of a topic's partitions.
func endOffsets(ctx context.Context, admin *kadm.Client, topic string) (offsets map[int32]int64, err error) {
	err = insist(ctx, func() error {
		offsets, err = offsetsOf(admin.ListEndOffsets(ctx, topic))
		return err
	})
	return offsets, err
}

// startOffsets are the starts of a topic's partitions.
func startOffsets(ctx context.Context, admin *kadm.Client, topic string) (offsets map[int32]int64, err error) {
	err = insist(ctx, func() error {
		offsets, err = offsetsOf(admin.ListStartOffsets(ctx, topic))
		return err
	})
	return offsets, err
}

func offsetsOf(listed kadm.ListedOffsets, err error) (map[int32]int64, error) {
	if err == nil {
		err = listed.Error()
	}
	if err != nil {
		return nil, err
	}
	offsets := map[int32]int64{}
	listed.Each(func(o kadm.ListedOffset) { offsets[o.Partition] = o.Offset })
	if len(offsets) == 0 {
		return nil, fmt.Errorf("no partition is listed")
	}
	return offsets, nil
}

// readAll reads a topic's partitions from their starts to their ends as they
// are now, and returns both.
func (a *access) readAll(ctx context.Context, topic string, each func(*kgo.Record), opts ...kgo.Opt) (starts, ends map[int32]int64, err error) {
	c, err := a.newClient()
	if err != nil {
		return nil, nil, err
	}
	defer c.Close()
	admin := kadm.NewClient(c)
	if ends, err = endOffsets(ctx, admin, topic); err != nil {
		return nil, nil, fmt.Errorf("list ends: %w", err)
	}
	if starts, err = startOffsets(ctx, admin, topic); err != nil {
		return nil, nil, fmt.Errorf("list starts: %w", err)
	}
	from, waiting := map[int32]kgo.Offset{}, 0
	for p, end := range ends {
		if starts[p] < end {
			from[p] = kgo.NewOffset().At(starts[p])
			waiting++
		}
	}
	if waiting == 0 {
		return starts, ends, nil
	}
	reader, err := a.newClient(append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}), kgo.ConsumeResetOffset(kgo.NoResetOffset()))...)
	if err != nil {
		return nil, nil, err
	}
	defer reader.Close()
	for waiting > 0 {
		fetches := reader.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			return nil, nil, fmt.Errorf("read %s-%d: %w", e.Topic, e.Partition, e.Err)
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Offset >= ends[r.Partition] {
				return
			}
			each(r)
			if r.Offset == ends[r.Partition]-1 {
				waiting--
			}
		})
	}
	return starts, ends, nil
}
