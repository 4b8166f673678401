//go:build ci || processes

package services_test

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/testing/storetest"
)

func TestSlowStoreServesAllPartitions(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		const partitions, rounds = 50, 3 // more objects than the cache has room for
		r.CreateTopic(topic, partitions, tiered()...)
		for range rounds {
			for p := range int32(partitions) {
				r.Must(r.Client.ProduceSync(r.T.Context(), &kgo.Record{Topic: topic, Partition: p}).FirstErr())
			}
			r.Pass(10 * time.Second)
		}
		r.CreateTopic("local", 1)
		r.Publish("local", 1)
		gets, began := r.watch("GET", storetest.Delay(3*time.Second)), time.Now()
		c := r.Connect(kgo.ConsumeTopics(topic, "local"), kgo.FetchMaxWait(500*time.Millisecond))
		r.want("local records", len(r.poll(c, 3)), 3)
		r.want("they came at once", time.Since(began) < time.Second, true)
		for left := partitions * rounds; left > 0; {
			got := len(r.poll(c, 1))
			r.want("it goes on, within the cache's limit", got > 0 && r.Gauge("fanfold_tiered_cache_bytes") <= 16<<20, true)
			left -= got
		}
		r.want("downloads", len(gets()), len(r.keys()))
		r.Await("the cache is emptied", func() bool {
			r.Pass(time.Until(began.Add(8 * time.Minute)))
			return r.Gauge("fanfold_tiered_cache_bytes") == 0
		})
	})
}

func TestAbortedTransactionOverManyObjects(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(2)
		c := r.Connect(kgo.TransactionalID("shop"), kgo.TransactionTimeout(time.Minute))
		r.Must(c.BeginTransaction())
		for range 6 {
			r.Must(c.ProduceSync(r.T.Context(), &kgo.Record{Topic: topic}).FirstErr())
			r.write(2)
		}
		r.Pass(30 * time.Second)
		r.want("the last upload while it is open", r.offset(latestTiered), 1)
		r.want("the status says why", r.Node(1).Local().TierStatus().OpenTransaction, true)
		r.Must(r.alter("local.retention.ms=30000"))
		r.Must(c.EndTransaction(r.T.Context(), kgo.TryAbort))
		r.write(1)
		r.Await("only the marker and one record are local", func() bool { return r.offset(earliestLocal) == 20 })
		gets := r.watch("GET", storetest.Delay(0))
		for offset := range r.offset(latest) {
			r.wantFrom(offset)
		}
		r.want("no more downloads than objects", len(gets()) <= len(r.keys()), true)
		r.awaitDropped()
		r.blackOut()
		r.Mend()
		r.wantFrom(0)
		r.Republish(r.BackUp(storetest.New()), admin.Queue{Topic: topic}, "again")
		r.want("committed records in a backup", len(r.Read("again")), len(r.written))
	})
}

func TestOffsetsAgreeWithModel(t *testing.T) {
	t.Parallel()
	withStore(t, 3, func(r *tieredRig) {
		r.fill(10)
		epoch := r.leading().LeaderEpoch()
		r.failOver()
		r.write(11)
		r.awaitDropped()
		r.checkTimes(0)
		r.Must(r.alter("local.retention.ms=-1"))
		r.write(2)
		for _, start := range []int64{0, 2, 7} {
			r.deleteBefore(start)
			for timestamp, want := range map[int64]int64{latest: 23, earliest: start, earliestLocal: 21, latestTiered: 20, earliestPending: 21} {
				r.want(fmt.Sprint("the offset of ", timestamp), r.offset(timestamp), want)
			}
			r.checkTimes(start)
			r.wantFrom(start)
			ends, err := r.Connect().Admin.OffsetForLeaderEpoch(r.T.Context(), kadm.OffsetForLeaderEpochRequest{topic: {0: epoch}})
			r.Must(err)
			r.want("the end of the first epoch", ends[topic][0].EndOffset, 10)
		}
	})
}

func (r *tieredRig) checkTimes(startTiered int64) {
	r.T.Helper()
	kept := r.written[startTiered:]
	newest := slices.MaxFunc(kept, func(a, b *kgo.Record) int { return cmp.Compare(a.Timestamp.UnixMilli(), b.Timestamp.UnixMilli()) })
	r.want("the offset of the largest time", r.offset(largestTime), newest.Offset)
	r.want("the offset after it", r.offset(newest.Timestamp.UnixMilli()+1), -1)
	for _, rec := range r.written {
		at := rec.Timestamp.UnixMilli()
		first := slices.IndexFunc(kept, func(k *kgo.Record) bool { return k.Timestamp.UnixMilli() >= at })
		r.want(fmt.Sprint("the offset of ", at), r.offset(at), kept[first].Offset)
	}
}

func TestRecordFromTheFutureLeavesTheDisk(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.CreateTopic(topic, 1, tiered()...)
		r.written = []*kgo.Record{{Topic: topic, Timestamp: time.Now().Add(50 * time.Minute)}}
		r.Must(r.Client.ProduceSync(r.T.Context(), r.written...).FirstErr())
		r.awaitDropped()
		r.wantFrom(0)
	})
}

func TestLookUpsByTimeWhileStoreIsDown(t *testing.T) {
	t.Parallel()
	withStore(t, 1, func(r *tieredRig) {
		r.fill(3)
		r.Pass(time.Minute)
		since := time.Now().Add(-10 * time.Second)
		r.write(3)
		r.awaitDropped()
		r.store.SetFault(storetest.Fail)
		ctx := r.T.Context()
		ends, err := r.Client.Admin.ListEndOffsets(ctx, topic)
		r.Must(err)
		_, err = admin.Resolve(ctx, r.Client, []string{topic}, admin.Position{Kind: admin.AtTime, N: since.UnixMilli()}, nil, ends)
		r.wantText(err, "SlowDown")

		host, _, _ := strings.Cut(r.Address(1), ":")
		conn, err := amqp.DialConfig("amqp://"+host, amqp.Config{Dial: func(network, address string) (net.Conn, error) {
			return r.ClientHost(3).Dialer()(ctx, network, address)
		}})
		r.Must(err)
		defer conn.Close()
		ch, err := conn.Channel()
		r.Must(err)
		r.Must(ch.Qos(1, 0, false))
		deliveries, err := ch.Consume(topic, "", false, false, false, false, amqp.Table{"x-stream-offset": since})
		r.Must(err)
		r.Pass(time.Minute)
		r.store.SetFault(nil)
		r.want("the stream's first offset", (<-deliveries).Headers["x-stream-offset"], 3)
	})
}
