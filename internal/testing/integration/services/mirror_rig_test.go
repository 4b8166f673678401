//go:build ci || processes

package services_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
	"github.com/fanfold/fanfold/protocol/record"
)

// mirrorRig is two clusters in virtual time.
type mirrorRig struct {
	t              *testing.T
	source, target *simrig.Rig
}

func withMirrors(t *testing.T, nodes int, test func(*testing.T, *mirrorRig)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := func() *simrig.Rig {
			return simrig.Start(t, nil, simtest.Config{Seed: longtest.Seed(t), Nodes: nodes, SQS: true, Static: map[string]string{
				"log.retention.check.interval.ms": "1000", "log.cleaner.backoff.ms": "1000", "offsets.retention.check.interval.ms": "1000",
			}})
		}
		test(t, &mirrorRig{t: t, source: start(), target: start()})
	})
}

func (r *mirrorRig) config(topics ...string) mirror.Config {
	return mirror.Config{
		Source: r.source.Connect(mirror.ClientOptions()...), Target: r.target.Connect(mirror.ClientOptions()...),
		From: r.source.Addresses(), Topics: mirror.Choice{Include: topics}, Note: r.t.Logf,
	}
}

// run runs a mirror until stop is called, or the test ends.
func (r *mirrorRig) run(cfg mirror.Config) (stop func()) {
	m, err := mirror.New(r.t.Context(), cfg)
	must(r.t, err)
	ctx, cancel := context.WithCancel(r.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := m.Run(ctx); err != nil && ctx.Err() == nil {
			r.t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	r.t.Cleanup(stop)
	return stop
}

func (r *mirrorRig) status() *mirror.Status {
	s, err := mirror.StatusOf(r.t.Context(), r.target.Client, mirror.Choice{})
	must(r.t, err)
	return s
}

// statusOf is empty for a topic that is no mirror.
func (r *mirrorRig) statusOf(topic string) *admin.MirrorStatus {
	for _, s := range r.status().Topics {
		if s.Topic == topic {
			return s
		}
	}
	return &admin.MirrorStatus{}
}

// awaitText waits until the status of a topic has a problem or a note with a text.
func (r *mirrorRig) awaitText(topic, text string) {
	r.t.Helper()
	r.target.Await("the status of "+topic+" says: "+text, func() bool {
		s := r.statusOf(topic)
		return strings.Contains(strings.Join(slices.Concat(s.Problems, s.Notes), "\n"), text)
	})
}

func (r *mirrorRig) awaitGroup(group string, state mirrorwire.GroupState) {
	r.t.Helper()
	r.awaitWhy(group, state, "")
}

func (r *mirrorRig) awaitWhy(group string, state mirrorwire.GroupState, why string) {
	r.t.Helper()
	r.target.Await(fmt.Sprint("group ", group, " is ", state, " ", why), func() bool {
		return slices.ContainsFunc(r.status().Groups, func(g mirror.GroupStatus) bool {
			return g.Group == group && g.State == state && strings.Contains(g.Why, why)
		})
	})
}

// bounds returns the start and the end of each partition.
func bounds(r *simrig.Rig, topic string) (text string) {
	r.Client.PurgeTopicsFromClient(topic) // its partitions may have changed
	starts, _ := r.Client.Admin.ListStartOffsets(r.T.Context(), topic)
	ends, _ := r.Client.Admin.ListEndOffsets(r.T.Context(), topic)
	for number := range int32(len(ends[topic])) {
		text += fmt.Sprintf("%d-%d ", starts[topic][number].Offset, ends[topic][number].Offset)
	}
	return text
}

// contents returns all that a reader of committed records sees.
func contents(r *simrig.Rig, topic string) []string {
	var lines []string
	for _, rec := range r.Read(topic) {
		lines = append(lines, fmt.Sprintf("%d %020d %d/%d codec %d %q %.20q %d %q", rec.Partition, rec.Offset, rec.Timestamp.UnixMilli(),
			rec.Attrs.TimestampType(), rec.Attrs.CompressionType(), rec.Key, rec.Value, len(rec.Value), rec.Headers))
	}
	slices.Sort(lines)
	return lines
}

// awaitSame waits until the copy starts and ends as its source does, and compares their records.
func (r *mirrorRig) awaitSame(topic string, records int) {
	r.t.Helper()
	r.target.Await(topic+" is copied", func() bool {
		return r.statusOf(topic).State == admin.MirrorInSync && bounds(r.target, topic) == bounds(r.source, topic)
	})
	got := contents(r.target, topic)
	if want := contents(r.source, topic); !slices.Equal(got, want) || len(got) != records {
		r.t.Fatalf("the copy of %s has\n%s\nwant %d records:\n%s", topic, strings.Join(got, "\n"), records, strings.Join(want, "\n"))
	}
}

// write publishes one batch.
func write(c *admin.Client, t *testing.T, topic string, partition int32, values ...string) error {
	t.Helper()
	records := make([]*kgo.Record, len(values))
	for i, value := range values {
		records[i] = &kgo.Record{Topic: topic, Partition: partition, Key: []byte(value[:1]), Value: []byte(value), Headers: []kgo.RecordHeader{{Key: "null"}}}
	}
	return c.ProduceSync(t.Context(), records...).FirstErr()
}

func transact(c *admin.Client, t *testing.T, topic string, end kgo.TransactionEndTry, values ...string) {
	t.Helper()
	must(t, c.BeginTransaction())
	must(t, write(c, t, topic, 0, values...))
	must(t, c.EndTransaction(t.Context(), end))
}

// sendBatch sends a batch as it is to a cluster of one node, and returns the broker's error with its message.
func sendBatch(r *simrig.Rig, topic string, asCopy bool, batch []byte) error {
	req := kmsg.NewPtrProduceRequest()
	req.TimeoutMillis = 5000
	id := r.Node(1).Local().Image().Topic(topic).ID
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: topic, TopicID: id, Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}
	if asCopy {
		mirrorwire.SetCopy(&req.UnknownTags)
	}
	resp, err := req.RequestWith(r.T.Context(), r.Client.Broker(1))
	r.Must(err)
	if answer := resp.Topics[0].Partitions[0]; answer.ErrorCode != 0 {
		return fmt.Errorf("%w: %s", kerr.ErrorForCode(answer.ErrorCode), *answer.ErrorMessage)
	}
	return nil
}

func batchAt(t *testing.T, base int64, codec record.Codec, values ...string) []byte {
	t.Helper()
	b, err := record.NewBuilder(codec, 0)
	must(t, err)
	b.SetBaseOffset(base)
	for _, value := range values {
		b.Append(time.Now().UnixMilli(), []byte("key"), []byte(value), nil)
	}
	batch, err := b.Build(nil)
	must(t, err)
	return batch
}

func deleteBefore(r *simrig.Rig, topic string, partition int32, offset int64) error {
	deleted, err := r.Client.Admin.DeleteRecords(r.T.Context(), kadm.Offsets{topic: {partition: {Topic: topic, Partition: partition, At: offset}}})
	r.Must(err)
	return deleted.Error()
}

func commitAt(r *simrig.Rig, group string, offset int64) {
	r.Must(r.Client.Admin.CommitAllOffsets(r.T.Context(), group, kadm.Offsets{"orders": {0: {Topic: "orders", At: offset, LeaderEpoch: 57, Metadata: "note"}}}))
}

func committedAt(r *simrig.Rig, group string) kadm.Offset {
	offsets, _ := r.Client.Admin.Client.FetchOffsets(r.T.Context(), group) // a group that does not exist has none
	return offsets["orders"][0].Offset
}

func (r *mirrorRig) promote(cfg mirror.Config, opts mirror.PromoteOptions, topics ...string) ([]mirror.Promoted, error) {
	mirrors, err := mirror.Promotable(r.t.Context(), cfg.Target, mirror.Choice{Include: topics}, r.t.Logf)
	must(r.t, err)
	opts.Quiet = 5 * time.Second
	return mirror.Promote(r.t.Context(), cfg, mirrors, opts)
}
