//go:build ci

package node

import (
	"context"
	"errors"
	"maps"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// groupConfigs sets configs of a group; pairs are names and values.
func groupConfigs(t *testing.T, cl *kgo.Client, group string, pairs ...string) {
	t.Helper()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}
	for i := 0; i < len(pairs); i += 2 {
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: pairs[i], Value: &pairs[i+1]})
	}
	req.Resources = append(req.Resources, r)
	resp, err := req.RequestWith(t.Context(), cl)
	must(t, err)
	wantCode(t, "group configs", resp.Resources[0].ErrorCode, nil)
}

// readTopic reads as many records of a topic as there should be.
func readTopic(t *testing.T, cl *kgo.Client, count int) []*kgo.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	var all []*kgo.Record
	for len(all) < count {
		fetches := cl.PollFetches(ctx)
		if ctx.Err() != nil {
			t.Fatalf("%d records, want %d", len(all), count)
		}
		all = append(all, fetches.Records()...)
	}
	return all
}

func headersOf(r *kgo.Record) map[string]string {
	all := map[string]string{}
	for _, h := range r.Headers {
		all[h.Key] = string(h.Value)
	}
	return all
}

// A rejected record waits until there is a topic for it, over a restart too, and is then
// written there once, with where it comes from.
func TestDeadLetters(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := startBroker(t, dir, nil)
	cl := b.client(t)
	admin := kadm.NewClient(cl)
	_, err := admin.CreateTopic(t.Context(), 1, 1, nil, "jobs")
	must(t, err)
	groupConfigs(t, cl, "workers", "share.auto.offset.reset", "earliest", "errors.deadletterqueue.topic.name", "dlq.jobs")
	at := time.Now()
	for _, v := range []string{"good", "bad"} {
		r := &kgo.Record{Topic: "jobs", Timestamp: at, Key: []byte("k"), Value: []byte(v), Headers: []kgo.RecordHeader{{Key: "own", Value: []byte("h")}}}
		must(t, cl.ProduceSync(t.Context(), r).FirstErr())
	}
	work := b.client(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	for _, r := range readTopic(t, work, 2) {
		status := kgo.AckAccept
		if string(r.Value) == "bad" {
			status = kgo.AckReject
		}
		work.MarkAcks(status, r)
	}
	must(t, work.FlushAcks(t.Context()))
	work.Close()
	cl.Close()
	b.stop(t)

	b = startBroker(t, dir, nil)
	defer b.stop(t)
	cl = b.client(t, kgo.ConsumeTopics("dlq.jobs"), kgo.MetadataMinAge(10*time.Millisecond))
	defer cl.Close()
	_, err = kadm.NewClient(cl).CreateTopic(t.Context(), 3, 1, map[string]*string{"errors.deadletterqueue.group.enable": kmsg.StringPtr("true")}, "dlq.jobs")
	must(t, err)
	letters := readTopic(t, cl, 1)
	want := map[string]string{
		"own": "h", "__dlq.errors.topic": "jobs", "__dlq.errors.partition": "0", "__dlq.errors.offset": "1", "__dlq.errors.group": "workers",
		"__dlq.errors.delivery.count": "1", "__dlq.errors.message": "Offset rejected by client.",
		"__dlq.errors.topic.id": b.node.Image().Topic("jobs").ID.String(), "__dlq.errors.timestamp": strconv.FormatInt(at.UnixMilli(), 10),
	}
	want[queuewire.DeadHistory] = headersOf(letters[0])[queuewire.DeadHistory]
	if h, _ := queuewire.HistoryOfHeader([]byte(want[queuewire.DeadHistory])).Unpack(); len(h.Attempts) != 1 || h.Attempts[0].Outcome != queuewire.OutcomeRejected {
		t.Errorf("the history is %+v", h)
	}
	if got := letters[0]; string(got.Key) != "k" || string(got.Value) != "bad" || !maps.Equal(headersOf(got), want) {
		t.Errorf("the dead letter is %s: %s, with %v", got.Key, got.Value, headersOf(got))
	}
}

// While nodes are restarted one after the other, each rejected record becomes one dead
// letter.
func TestClusterDeadLetters(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		admin := kadm.NewClient(cl)
		_, err := admin.CreateTopic(t.Context(), 3, 3, nil, "jobs")
		must(t, err)
		_, err = admin.CreateTopic(t.Context(), 2, 3, map[string]*string{"errors.deadletterqueue.group.enable": kmsg.StringPtr("true")}, "dlq.jobs")
		must(t, err)
		groupConfigs(t, cl, "workers", "share.auto.offset.reset", "earliest", "errors.deadletterqueue.topic.name", "dlq.jobs",
			"share.delivery.count.limit", "100", "share.record.lock.duration.ms", "2000")
		const count = 2000
		c.publish(cl, "jobs", 0, count)

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		var workers sync.WaitGroup
		for range 2 {
			workers.Go(func() {
				w := c.client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.ShareMaxRecords(10))
				defer w.Close()
				for ctx.Err() == nil {
					var got []*kgo.Record
					w.PollRecords(ctx, 20).EachRecord(func(r *kgo.Record) { got = append(got, r) })
					w.MarkAcks(kgo.AckReject, got...)
					_ = w.FlushAcks(ctx) // what was not taken comes again
				}
			})
		}
		for id := int32(1); id <= 3; id++ {
			c.stop(id)
			c.start(id)
			c.eventually("all in sync", c.inSync)
		}
		reader := c.client(kgo.ConsumeTopics("dlq.jobs"))
		seen := map[string]int{}
		for _, r := range readTopic(t, reader, count) {
			h := headersOf(r)
			seen[h["__dlq.errors.partition"]+"-"+h["__dlq.errors.offset"]]++
		}
		stop()
		workers.Wait()
		for _, id := range []int32{2, 3} { // who leads then does not know what others wrote
			c.stop(id)
			c.start(id)
			c.eventually("all in sync", c.inSync)
		}
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "dlq.jobs", Partition: 0, Value: []byte("end")}).FirstErr())
		var ends kadm.ListedOffsets
		c.eventually("the ends are known", func() (err error) {
			ends, err = admin.ListEndOffsets(t.Context(), "dlq.jobs")
			return errors.Join(err, ends.Error())
		})
		total := int64(0)
		ends.Each(func(o kadm.ListedOffset) { total += o.Offset })
		if len(seen) != count || total != count+1 {
			t.Errorf("%d of %d records are dead letters, of which there are %s", len(seen), count, strconv.FormatInt(total-1, 10))
		}
		for at, n := range seen {
			if n > 1 {
				t.Errorf("%s has %d dead letters", at, n)
			}
		}
	})
}

// A job that its topic took fits into the dead-letter topic, whatever the limit of that is.
func TestLargeDeadLetters(t *testing.T) {
	t.Parallel()
	b := startBroker(t, t.TempDir(), nil)
	defer b.stop(t)
	cl := b.client(t, kgo.ConsumeTopics("dlq.jobs"), kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer cl.Close()
	admin := kadm.NewClient(cl)
	_, err := admin.CreateTopic(t.Context(), 1, 1, nil, "jobs")
	must(t, err)
	small := map[string]*string{"errors.deadletterqueue.group.enable": kmsg.StringPtr("true"), "max.message.bytes": kmsg.StringPtr("1000")}
	_, err = admin.CreateTopic(t.Context(), 1, 1, small, "dlq.jobs")
	must(t, err)
	groupConfigs(t, cl, "workers", "share.auto.offset.reset", "earliest", "errors.deadletterqueue.topic.name", "dlq.jobs")
	sizes := []int{900, 500_000, 10}
	for _, size := range sizes {
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Value: make([]byte, size)}).FirstErr())
	}
	work := b.client(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	defer work.Close()
	work.MarkAcks(kgo.AckReject, readTopic(t, work, len(sizes))...)
	must(t, work.FlushAcks(t.Context()))
	for i, r := range readTopic(t, cl, len(sizes)) {
		if len(r.Value) != sizes[i] {
			t.Errorf("dead letter %d has %d bytes, want %d", i, len(r.Value), sizes[i])
		}
	}
}
