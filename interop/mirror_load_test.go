package interop

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// mirrorLoad is five producers, each with another codec, that write to the topics orders and state. They outlive a
// kill of their broker. The test compares with what the broker has, so it does not matter which writes have failed.
type mirrorLoad struct {
	stopping atomic.Bool
	numbers  atomic.Int64
	running  sync.WaitGroup
}

func startMirrorLoad(t *testing.T, b *broker.Broker) *mirrorLoad {
	t.Helper()
	l := &mirrorLoad{}
	for _, opts := range [][]kgo.Opt{
		{kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.DisableIdempotentWrite()},
		{kgo.ProducerBatchCompression(kgo.GzipCompression()), kgo.DisableIdempotentWrite()},
		{kgo.ProducerBatchCompression(kgo.SnappyCompression())},
		{kgo.ProducerBatchCompression(kgo.Lz4Compression()), kgo.TransactionalID("first")},
		{kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.TransactionalID("second")},
	} {
		opts = append(opts, kgo.SeedBrokers(b.Addr), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(100*time.Millisecond))
		l.running.Go(func() {
			for t.Context().Err() == nil {
				err := l.produce(t.Context(), opts)
				if err == nil {
					return
				}
				t.Logf("a producer begins again: %v", err) // which aborts its open transaction
			}
		})
	}
	t.Cleanup(l.running.Wait)
	return l
}

// produce writes until the load is stopped, or until an error. It aborts every third transaction.
func (l *mirrorLoad) produce(ctx context.Context, opts []kgo.Opt) error {
	cl, err := kgo.NewClient(opts...)
	if err != nil {
		return err
	}
	defer cl.Close()
	id, _ := cl.OptValue(kgo.TransactionalID).(string)
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for round := 0; ; round++ {
		<-tick.C
		if id == "" {
			err = cl.ProduceSync(ctx, l.records()...).FirstErr()
		} else {
			err = transact(ctx, cl, round%3 != 1, l.records())
		}
		if err != nil || l.stopping.Load() {
			return err
		}
	}
}

// transact writes records in one transaction.
func transact(ctx context.Context, cl *kgo.Client, outcome kgo.TransactionEndTry, records []*kgo.Record) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	return cl.EndTransaction(ctx, outcome)
}

func (l *mirrorLoad) records() (records []*kgo.Record) {
	for range 12 {
		n := l.numbers.Add(1)
		order := &kgo.Record{
			Topic: "orders", Partition: int32(n % orderPartitions), Value: strconv.AppendInt(nil, n, 10),
			Headers: []kgo.RecordHeader{{Key: "trace", Value: []byte(strings.Repeat("compressible ", 8))}, {Key: "trace", Value: []byte{}}, {Key: "null"}},
		}
		if n%10 != 0 {
			order.Key = []byte{0xff, byte(n)}
		}
		state := &kgo.Record{Topic: "state", Partition: order.Partition, Key: fmt.Append(nil, n%100)}
		if n%7 != 0 {
			state.Value = order.Value
		}
		records = append(records, order, state)
	}
	return records
}

// stop returns when no producer writes or has an open transaction.
func (l *mirrorLoad) stop(t *testing.T, b *broker.Broker) {
	t.Helper()
	l.stopping.Store(true)
	l.running.Wait()
	awaitMarkers(t, b)
}
