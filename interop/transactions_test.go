package interop

import (
	"context"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/fanfold/fanfold/interop/broker"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// TestTransactions: four clients copy records from one topic to another in transactions,
// together with the offsets of what they have read. Every third transaction is aborted and
// repeated. Readers of committed records find each record once.
func TestTransactions(t *testing.T) {
	const count = 100
	for name, copyAll := range map[string]func(t *testing.T, from, to string){
		"java": func(t *testing.T, from, to string) {
			named(t, "java").run(t, suite.broker, "transact", "--topic", from, "--to", to, "--group", from, "--id", from, "--count", fmt.Sprint(count))
		},
		"java-consumer-protocol": func(t *testing.T, from, to string) {
			named(t, "java").run(t, suite.broker, "transact", "--topic", from, "--to", to, "--group", from, "--id", from, "--count", fmt.Sprint(count),
				"--set", "group.protocol=consumer")
		},
		"librdkafka": func(t *testing.T, from, to string) {
			ctx, cancel := context.WithTimeout(t.Context(), programTime)
			defer cancel()
			out, err := exec.CommandContext(ctx, filepath.Join(suite.work, "venv", "bin", "python"), "clients/python/transact.py",
				suite.broker.Addr, from, to, from, from, fmt.Sprint(count)).CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		},
		"franz-go": func(t *testing.T, from, to string) { copyWithFranz(t, suite.broker, from, to, count) },
		"sarama":   func(t *testing.T, from, to string) { copyWithSarama(t, suite.broker, from, to, count) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			from, to := newTopic(t, suite.broker, "from-"+name, 2), newTopic(t, suite.broker, "to-"+name, 3)
			var values []string
			for i := range count {
				values = append(values, fmt.Sprintf("%03d", i))
			}
			send(t, suite.broker, from, values...)
			copyAll(t, from, to)
			if got := valuesOf(t, suite.broker, to, kgo.ReadCommitted()); !slices.Equal(got, values) {
				t.Errorf("readers of committed records get %d records: %q", len(got), got)
			}
			if got := valuesOf(t, suite.broker, to, kgo.ReadUncommitted()); len(got) <= count {
				t.Errorf("all have %d records: nothing was aborted", len(got))
			}
			finishedGroup(t, suite.broker, from, from, count)
		})
	}
}

func copyWithFranz(t *testing.T, b *broker.Broker, from, to string, count int) {
	s, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(b.Addr), kgo.TransactionalID(from), kgo.ConsumerGroup(from), kgo.ConsumeTopics(from),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.DefaultProduceTopic(to),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for round := 0; count > 0; round++ {
		records := s.Client().PollRecords(ctx, 10).Records()
		if err := s.Begin(); err != nil {
			t.Fatal(err)
		}
		for _, r := range records {
			s.Produce(ctx, &kgo.Record{Key: r.Key, Value: r.Value}, nil)
		}
		if round%3 == 0 {
			if err := s.Client().Flush(ctx); err != nil {
				t.Fatal(err)
			}
		}
		committed, err := s.End(ctx, kgo.TransactionEndTry(round%3 > 0))
		if err != nil {
			t.Fatal(err)
		}
		if committed {
			count -= len(records)
		}
	}
}

// valuesOf returns the values of a topic, sorted.
func valuesOf(t *testing.T, b *broker.Broker, topic string, level kgo.IsolationLevel) []string {
	t.Helper()
	var values []string
	for _, r := range recordsOf(t, b, topic, level) {
		values = append(values, string(r.Value))
	}
	slices.Sort(values)
	return values
}

// recordsOf returns the records of a topic, those of a partition in their order.
func recordsOf(t *testing.T, b *broker.Broker, topic string, level kgo.IsolationLevel) (records []*kgo.Record) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr), kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(level),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.KeepControlRecords())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topic)
	if err != nil {
		t.Fatal(err)
	}
	left := map[int32]int64{}
	ends.Each(func(o kadm.ListedOffset) {
		if o.Offset > 0 {
			left[o.Partition] = o.Offset
		}
	})
	for len(left) > 0 {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("%s: the end is not reached in partitions %v", topic, left)
		}
		for _, r := range fetches.Records() {
			if !r.Attrs.IsControl() {
				records = append(records, r)
			}
			if r.Offset+1 >= left[r.Partition] {
				delete(left, r.Partition)
			}
		}
	}
	return records
}

// finishedGroup checks that a group has committed all records of a topic.
func finishedGroup(t *testing.T, b *broker.Broker, group, topic string, count int64) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	offsets, err := kadm.NewClient(cl).FetchOffsets(t.Context(), group)
	if err != nil {
		t.Fatal(err)
	}
	committed := int64(0)
	offsets.Each(func(o kadm.OffsetResponse) { committed += o.At })
	if committed != count {
		t.Errorf("group %s has committed %d records of %s, not %d", group, committed, topic, count)
	}
}
