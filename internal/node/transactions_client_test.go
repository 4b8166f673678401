//go:build ci

package node

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// transact writes records in one transaction, and commits or aborts it.
func transact(ctx context.Context, cl *kgo.Client, commit bool, records ...*kgo.Record) error {
	if err := cl.BeginTransaction(); err != nil {
		return err
	}
	err := cl.ProduceSync(ctx, records...).FirstErr()
	if err != nil || !commit {
		return errors.Join(err, cl.EndTransaction(ctx, kgo.TryAbort))
	}
	return cl.EndTransaction(ctx, kgo.TryCommit)
}

// After compaction no record of an aborted transaction is there, whoever reads, and the log
// shrinks although all of it was written in transactions.
func TestCompactedTopicOfTransactions(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	b := startBroker(t, t.TempDir(), cleanerConfigs)
	defer b.stop(t)
	cl := b.client(t, kgo.TransactionalID("changes"))
	defer cl.Close()
	createCompacted(t, ctx, cl, "state")
	const transactions = 60
	for i := range transactions {
		commit, value := i%3 > 0, "committed"
		if !commit {
			value = "aborted"
		}
		must(t, transact(ctx, cl, commit, &kgo.Record{Topic: "state", Key: fmt.Append(nil, "key ", i%10), Value: fmt.Append(nil, value, " ", i)}))
	}
	p := partitionOf(t, b, "state")
	eventually(t, "the log is compacted", func() bool {
		// Each pass needs something new, and the markers go in the pass after the one that finds them.
		must(t, transact(ctx, cl, true, &kgo.Record{Topic: "state", Key: []byte("more"), Value: []byte("committed")}))
		batches := 0
		must(t, eachBatch(p, false, func(*record.Header, []byte, []protocol.AbortedTransaction) { batches++ }))
		return batches < transactions/3 && p.Log().CleanedOffset() >= 2*transactions
	})
	keys := map[string]bool{}
	must(t, eachBatch(p, false, func(h *record.Header, data []byte, _ []protocol.AbortedTransaction) {
		for r, err := range record.Records(data, record.Limits{}) {
			must(t, err)
			if keys[string(r.Key)] = true; strings.HasPrefix(string(r.Value), "aborted") {
				t.Errorf("%s is %q at offset %d", r.Key, r.Value, h.RecordOffset(r))
			}
		}
	}))
	if len(keys) < 11 {
		t.Errorf("%d keys: %v", len(keys), keys)
	}
	_, err := committedValues(p)
	must(t, err)
}

// Producers write transactions while the nodes are restarted one after the other. Readers of
// committed records see each transaction as a whole or not at all, on every replica.
func TestClusterTransactionsOfClients(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		m := newMachine() // with a faster network, thousands of transactions would fit between the restarts
		m.host = simnet.New(simnet.Config{MinDelay: time.Millisecond, MaxDelay: 5 * time.Millisecond}).Host(1)
		c := m.cluster(t, 3, nil)
		admin := kadm.NewClient(c.client())
		_, err := admin.CreateTopic(t.Context(), 3, 3, nil, "t")
		must(t, err)
		ctx, stop := context.WithTimeout(t.Context(), patience)
		defer stop()
		var mu sync.Mutex
		committed := map[string]bool{} // false: the client does not know
		aborted := map[string]bool{}
		var producers sync.WaitGroup
		restarted := make(chan struct{})
		for id := range 3 {
			producers.Go(func() {
				cl := c.client(kgo.TransactionalID(fmt.Sprint("producer ", id)), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.MetadataMinAge(50*time.Millisecond))
				for i := 0; ctx.Err() == nil; i++ {
					select {
					case <-restarted:
						return
					default:
					}
					value, commit := fmt.Sprint(id, "-", i), i%3 > 0
					var records []*kgo.Record
					for partition := range int32(3) {
						records = append(records, &kgo.Record{Topic: "t", Partition: partition, Value: []byte(value)})
					}
					err := transact(ctx, cl, commit, records...)
					mu.Lock()
					if commit {
						committed[value] = err == nil
					} else {
						aborted[value] = true
					}
					mu.Unlock()
					if err != nil {
						t.Logf("transaction %s: %v", value, err)
					}
				}
			})
		}
		for id := int32(1); id <= 3; id++ {
			c.stop(id)
			c.start(id)
			c.eventually("all in sync", c.inSync)
		}
		c.eventually("there is enough to check", func() error {
			mu.Lock()
			defer mu.Unlock()
			known := 0
			for _, certain := range committed {
				if certain {
					known++
				}
			}
			if known < 5 {
				return fmt.Errorf("only %d transactions are committed", known)
			}
			return nil
		})
		close(restarted)
		producers.Wait()
		id := c.node(1).Image().Topic("t").ID
		for node := int32(1); node <= 3; node++ {
			c.eventually(fmt.Sprintf("node %d has all", node), func() error {
				seen := map[string]int{}
				for partition := range int32(3) {
					r, err := c.node(node).Replica(id, partition)
					if err != nil {
						return err
					}
					if stable := r.(TransactionalReplica).LastStableOffset(); stable != r.HighWatermark() {
						return fmt.Errorf("partition %d is decided up to %d of %d", partition, stable, r.HighWatermark())
					}
					values, err := committedValues(r)
					if err != nil {
						return err
					}
					for _, v := range values {
						seen[v]++
					}
				}
				for v, certain := range committed {
					if n := seen[v]; certain && n != 3 || n != 0 && n != 3 {
						return fmt.Errorf("transaction %s is in %d of 3 partitions; committed: %t", v, n, certain)
					}
				}
				for v := range aborted {
					if seen[v] > 0 {
						return fmt.Errorf("transaction %s was aborted, and is in %d partitions", v, seen[v])
					}
				}
				return nil
			})
		}
	})
}

// A partition that was never added to a transaction takes nothing of it. If a topic of a
// transaction is deleted, the others are committed.
func TestTransactionOfADeletedTopic(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	b := startBroker(t, t.TempDir(), nil)
	defer b.stop(t)
	cl := b.client(t, kgo.TransactionalID("orders"))
	defer cl.Close()
	admin := kadm.NewClient(cl)
	for _, topic := range []string{"stays", "goes", "apart"} {
		_, err := admin.CreateTopic(ctx, 1, 1, nil, topic)
		must(t, err)
	}
	must(t, cl.BeginTransaction())
	must(t, cl.ProduceSync(ctx, &kgo.Record{Topic: "stays", Value: []byte("a")}, &kgo.Record{Topic: "goes", Value: []byte("b")}).FirstErr())
	id, epoch, err := cl.ProducerID(ctx)
	must(t, err)
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis, req.TransactionID = -1, 10_000, kmsg.StringPtr("orders")
	req.Topics = []kmsg.ProduceRequestTopic{{Topic: "apart", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: transactionalBatch(t, id, epoch, 0, "x")}}}}
	v := kversion.Stable()
	v.SetMaxKeyVersion(0, 11)
	old := b.client(t, kgo.MaxVersions(v))
	defer old.Close()
	resp, err := old.Broker(1).Request(ctx, req)
	must(t, err)
	wantCode(t, "a partition that is not in the transaction", resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode, kerr.TransactionAbortable)
	if end := partitionOf(t, b, "apart").EndOffset(); end != 0 {
		t.Errorf("%d records are in its log", end)
	}
	_, err = admin.DeleteTopic(ctx, "goes")
	must(t, err)
	must(t, cl.EndTransaction(ctx, kgo.TryCommit))
	must(t, transact(ctx, cl, true, &kgo.Record{Topic: "stays", Value: []byte("next")}))
	eventually(t, "all is decided", func() bool { return partitionOf(t, b, "stays").LastStableOffset() == 4 })
}
