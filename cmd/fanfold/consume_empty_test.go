//go:build ci || processes

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/protocol/record"
)

// emptyEnd has the fake broker's partition 0 of a topic end as compaction may
// leave it: the records from an offset on are gone, and batches without any
// stand in their place.
func emptyEnd(t *testing.T, cluster *kfake.Cluster, from, end int64) {
	t.Helper()
	cluster.ControlKey(int16(kmsg.Fetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		fetch := req.(*kmsg.FetchRequest)
		if len(fetch.Topics) != 1 || len(fetch.Topics[0].Partitions) != 1 {
			return nil, nil, false
		}
		asked := &fetch.Topics[0].Partitions[0]
		offset := asked.FetchOffset
		if offset < from || offset >= end {
			asked.PartitionMaxBytes = 1 // a batch, and none from there on
			return nil, nil, false
		}
		partition := kmsg.NewFetchResponseTopicPartition()
		partition.HighWatermark, partition.LastStableOffset = end, end
		partition.RecordBatches = record.AppendEmpty(nil, record.Header{Magic: record.Magic, BaseOffset: offset, ProducerID: 1})
		topic := kmsg.NewFetchResponseTopic()
		topic.Topic, topic.TopicID = fetch.Topics[0].Topic, fetch.Topics[0].TopicID
		topic.Partitions = append(topic.Partitions, partition)
		resp := fetch.ResponseKind().(*kmsg.FetchResponse)
		resp.Topics = append(resp.Topics, topic)
		return resp, nil, true
	})
}

func TestConsumeEndsBehindBatchesThatCompactionEmptied(t *testing.T) {
	longtest.FromCI(t, "each of its consumers waits for records that are gone")
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	for _, r := range numbered("t", 0, 8) {
		seed(t, cluster, r) // a batch each
	}
	emptyEnd(t, cluster, 5, 8)
	for _, c := range []struct{ args, want string }{
		{"-e", "01234"},
		{"--to 7", "01234"},
		{"-e --from 6", ""},
		{"-e --group g", "01234"},
		{"-e --group g", ""},
		{"--to 7 --group h --group-protocol consumer", "01234"},
	} {
		if got := succeed(t, "", append([]string{"consume", "t", "-D", ""}, strings.Fields(c.args)...)...); got != c.want {
			t.Errorf("consume %s gives %q, want %q", c.args, got, c.want)
		}
	}
	stop := startMember(t, "consume", "t", "--group", "on")
	defer stop()
	awaitGroup(t, "on", func(g admin.Group) bool {
		return len(g.Partitions) == 1 && g.Partitions[0].Committed != nil && *g.Partitions[0].Committed == 5
	})
	if got := succeed(t, "", "consume", "t", "--group", "on", "-e"); got != "" {
		t.Errorf("beside a member that reads on: %q", got)
	}
	if g := describeOne(t, "g"); g.Lag != 0 {
		t.Errorf("the group has a lag: %+v", g)
	}
	succeed(t, "", "group", "reset-offsets", "g", "--topic", "t", "--to-offset", "6", "--execute")
	start := time.Now()
	if g := describeOne(t, "g"); g.Lag != 2 || g.LagMillis != nil || time.Since(start) > 8*time.Second { // of 10 that it would search
		t.Errorf("after %s: %+v", time.Since(start), g)
	}
}

// TestConsumeEndsBehindAnAbortedTransaction has its marker come after the first
// record of an open one, where a reading of what is committed ends.
func TestConsumeEndsBehindAnAbortedTransaction(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	seed(t, cluster, numbered("t", 0, 1)...)
	begin := func(id string) *kgo.Client {
		cl, err := kgo.NewClient(kgo.SeedBrokers(cluster.ListenAddrs()...), kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute), kgo.DefaultProduceTopic("t"))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(cl.Close)
		if err := cl.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		if err := cl.ProduceSync(t.Context(), kgo.StringRecord(id)).FirstErr(); err != nil {
			t.Fatal(err)
		}
		return cl
	}
	aborted := begin("aborted")
	begin("open")
	if err := aborted.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{nil, {"--group", "g"}} {
		if got := succeed(t, "", append([]string{"consume", "t", "-e"}, args...)...); got != "0\n" {
			t.Errorf("%q: %q", args, got)
		}
	}
}
