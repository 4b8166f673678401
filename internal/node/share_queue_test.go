//go:build ci

package node

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// A queue with delays and order by key, on disk and with a client that knows of neither:
// what is for a later time comes then, over a restart too, and each key is in order.
func TestQueueWithDelaysAndOrder(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	b := startBroker(t, dir, nil)
	cl := b.client(t)
	_, err := kadm.NewClient(cl).CreateTopic(t.Context(), 1, 1, nil, "jobs")
	must(t, err)
	groupConfigs(t, cl, "workers", "share.auto.offset.reset", "earliest", "fanfold.delivery.delays", "true", "fanfold.delivery.order", "key",
		"fanfold.retry.backoff.ms", "300")
	due := time.Now().Add(3 * time.Second)
	publish := func(key, value string, headers ...kgo.RecordHeader) {
		t.Helper()
		must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Key: []byte(key), Value: []byte(value), Headers: headers}).FirstErr())
	}
	publish("later", "z", kgo.RecordHeader{Key: "fanfold.deliver.at", Value: fmt.Append(nil, due.UnixMilli())})
	for i := range 5 {
		publish("a", fmt.Sprint("a", i))
		publish("b", fmt.Sprint("b", i))
	}
	work := func(count int, fail string) (got []string) {
		w := b.client(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
		defer w.Close()
		for len(got) < count {
			for _, r := range readTopic(t, w, 1) {
				if string(r.Value) == fail {
					fail = ""
					w.MarkAcks(kgo.AckRelease, r)
					continue
				}
				w.MarkAcks(kgo.AckAccept, r)
				got = append(got, string(r.Value))
			}
			must(t, w.FlushAcks(t.Context()))
		}
		return got
	}
	got := work(6, "a1")
	cl.Close()
	b.stop(t)
	b = startBroker(t, dir, nil)
	defer b.stop(t)
	got = append(got, work(11-len(got), "")...) // the last fetch may have brought more than was asked for
	if early := time.Until(due); early > 0 {
		t.Errorf("the delayed record came %v early", early)
	}
	for _, key := range []string{"a", "b"} {
		of := slices.DeleteFunc(slices.Clone(got), func(v string) bool { return v[:1] != key })
		if !slices.IsSorted(of) || len(of) != 5 {
			t.Errorf("records with key %s came as %v", key, of)
		}
	}
}

// Whichever node is asked, it knows what a group does on the others, and what all groups
// have finished with is deleted there.
func TestClusterPurgeAndRedrive(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		admin := kadm.NewClient(cl)
		_, err := admin.CreateTopic(t.Context(), 3, 3, map[string]*string{"fanfold.delete.finished": kmsg.StringPtr("true")}, "jobs")
		must(t, err)
		groupConfigs(t, cl, "workers", "share.auto.offset.reset", "earliest")
		const count, more = 300, 100
		c.publish(cl, "jobs", 0, count)
		w := c.client(kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"), kgo.ShareMaxRecords(10))
		for done := 0; done < count/2; {
			got := readTopic(t, w, 1)
			w.MarkAcks(kgo.AckAccept, got...)
			must(t, w.FlushAcks(t.Context()))
			done += len(got)
		}
		w.Close()
		c.publish(cl, "jobs", count, count+more)
		ready := func(node int32) (n int64, err error) {
			req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
			g := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: "workers", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{
				{Topic: "jobs", Partitions: []int32{0, 1, 2}},
			}}
			queuewire.Look(&g.UnknownTags, 0, 10)
			req.Groups = append(req.Groups, g)
			resp, err := cl.Broker(int(node)).Request(t.Context(), req)
			if err != nil {
				return 0, err
			}
			for _, p := range resp.(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions {
				v, _, err := queuewire.ViewOf(&p.UnknownTags)
				if err != nil || p.ErrorCode != 0 {
					return 0, fmt.Errorf("partition %d: %w, %w", p.Partition, kerr.ErrorForCode(p.ErrorCode), err)
				}
				n += v.Ready + v.Locked
			}
			return n, nil
		}
		left := map[int32]int64{}
		for _, id := range []int32{1, 2, 3} {
			c.eventually(fmt.Sprintf("node %d answers", id), func() (err error) {
				left[id], err = ready(id)
				return err
			})
		}
		if first := left[1]; first < more || first > more+count/2 || left[2] != first || left[3] != first {
			t.Errorf("the nodes say that so many records are left of %d: %v", count+more, left)
		}
		req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
		topic := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: "jobs"}
		for partition := range int32(3) {
			p := kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: partition}
			queuewire.GiveUp(&p.UnknownTags, math.MaxInt64)
			topic.Partitions = append(topic.Partitions, p)
		}
		req.GroupID, req.Topics = "workers", append(req.Topics, topic)
		c.eventually("all records are given up", func() error {
			resp, err := cl.Broker(3).Request(t.Context(), req)
			if err != nil {
				return err
			}
			given := resp.(*kmsg.AlterShareGroupOffsetsResponse)
			err = kerr.ErrorForCode(given.ErrorCode)
			for _, topic := range given.Topics {
				for _, p := range topic.Partitions {
					err = errors.Join(err, kerr.ErrorForCode(p.ErrorCode))
				}
			}
			return err
		})
		c.eventually("what all groups have finished with is deleted", func() error {
			starts, err := admin.ListStartOffsets(t.Context(), "jobs")
			if err != nil {
				return err
			}
			deleted := int64(0)
			starts.Each(func(o kadm.ListedOffset) { deleted += o.Offset })
			if deleted != count+more {
				return fmt.Errorf("%d of %d are deleted", deleted, count+more)
			}
			return nil
		})
	})
}
