//go:build ci

package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// transactionWrite is a batch of a transaction, or a marker, until it is answered. The
// coordinator always says that the partition is in the transaction.
type transactionWrite chan error

func (w transactionWrite) Produced(_ int, r partition.ProduceResult) { w <- r.Err }
func (transactionWrite) Released(int)                                {}
func (transactionWrite) TransactionalID() string                     { return "orders" }
func (transactionWrite) Verify(_ int, v *partition.Verification)     { go v.Done(nil) }
func (w transactionWrite) within(d time.Duration) error {
	select {
	case err := <-w:
		return err
	case <-time.After(d):
		return errors.New("no answer")
	}
}

const writeWithin = patience

// transactionalBatch is one record of a producer's transaction.
func transactionalBatch(t testing.TB, producer int64, epoch int16, sequence int32, value string) []byte {
	t.Helper()
	b, err := record.NewBuilder(record.None, 0)
	must(t, err)
	b.SetProducer(producer, epoch, sequence)
	b.SetTransactional()
	b.Append(time.Now().UnixMilli(), nil, []byte(value), nil)
	raw, err := b.Build(nil)
	must(t, err)
	return raw
}

// writeTransactional writes a record of a producer's transaction.
func writeTransactional(t testing.TB, r Replica, producer int64, epoch int16, sequence int32, value string) error {
	t.Helper()
	w := make(transactionWrite, 1)
	r.Produce(transactionalBatch(t, producer, epoch, sequence, value), partition.AcksAll, 0, w)
	return w.within(writeWithin)
}

func endTransaction(r Replica, producer int64, epoch int16, commit bool) error {
	w := make(transactionWrite, 1)
	r.(TransactionalReplica).EndTransaction(partition.AnyEpoch, record.Marker{ProducerID: producer, ProducerEpoch: epoch, Commit: commit}, 2, 0, w)
	return w.within(writeWithin)
}

// committedValues is what a reader of committed records gets. It also compares that with what
// the whole log says, read from its start.
func committedValues(r Replica) (values []string, err error) {
	type ended struct {
		marker int64
		commit bool
	}
	var batches []record.Header
	ends := map[int64][]ended{}
	byOffset := map[int64]string{}
	err = eachBatch(r, false, func(h *record.Header, data []byte, _ []protocol.AbortedTransaction) {
		if m, ok := record.ParseMarker(h, data[record.HeaderBytes:]); h.IsControl() && ok {
			ends[h.ProducerID] = append(ends[h.ProducerID], ended{h.BaseOffset, m.Commit})
			return
		}
		batches = append(batches, *h)
		for rec := range record.Records(data, record.Limits{}) {
			byOffset[h.BaseOffset] = string(rec.Value)
		}
	})
	if err != nil {
		return nil, err
	}
	var want []string
	for _, h := range batches {
		if h.IsTransactional() {
			i := slices.IndexFunc(ends[h.ProducerID], func(e ended) bool { return e.marker > h.BaseOffset })
			if i < 0 {
				break // readers wait here
			}
			if !ends[h.ProducerID][i].commit {
				continue
			}
		}
		want = append(want, byOffset[h.BaseOffset])
	}
	err = eachBatch(r, true, func(h *record.Header, _ []byte, aborted []protocol.AbortedTransaction) {
		hidden := slices.ContainsFunc(aborted, func(a protocol.AbortedTransaction) bool {
			return a.ProducerID == h.ProducerID && a.FirstOffset <= h.BaseOffset && h.BaseOffset < a.LastOffset
		})
		if !h.IsControl() && !hidden {
			values = append(values, byOffset[h.BaseOffset])
		}
	})
	if err == nil && !slices.Equal(values, want) {
		err = fmt.Errorf("readers of committed records get %q, the log says %q", values, want)
	}
	return values, err
}

func eachBatch(r Replica, committed bool, f func(h *record.Header, data []byte, aborted []protocol.AbortedTransaction)) error {
	for from := r.LogStartOffset(); ; {
		got := r.Read(partition.FetchRequest{Offset: from, MaxBytes: 1 << 10, AtLeastOne: true, CurrentLeaderEpoch: -1, LastFetchedEpoch: -1, Committed: committed})
		b := make([]byte, got.Records.Len())
		if len(b) > 0 {
			_, got.Err = got.Records.ReadAt(b, 0)
		}
		got.Records.Release()
		if got.Err != nil || len(b) == 0 {
			return got.Err
		}
		for len(b) > 0 {
			h, err := record.ParseHeader(b)
			if err != nil {
				return err
			}
			f(&h, b[:h.Bytes()], got.Aborted)
			from, b = h.NextOffset(), b[h.Bytes():]
		}
	}
}

// Every replica knows the same of transactions, whoever leads and whoever was away.
func TestClusterTransactions(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := newTestCluster(t, 3)
		cl := c.client()
		c.assigned(cl, "t", 1, 2, 3)
		id := c.node(1).Image().Topic("t").ID
		c.eventually("all in sync", c.inSync)
		// leader returns one that stays: leadership goes back to node 1 when that is in sync.
		leader := func() (node int32, r Replica) {
			c.eventually("a leader serves", func() error {
				for _, node = range c.running() {
					var err error
					if r, err = c.node(node).Replica(id, 0); err == nil && r.Serving() && (node == 1 || !slices.Contains(c.running(), 1)) {
						return nil
					}
				}
				return errors.New("nobody does, or node 1 is about to")
			})
			return node, r
		}
		everywhere := func(stable, end int64, want ...string) {
			t.Helper()
			for _, node := range c.running() {
				c.eventually(fmt.Sprintf("node %d knows", node), func() error {
					r, err := c.node(node).Replica(id, 0)
					if err != nil {
						return err
					}
					if s := r.(TransactionalReplica).LastStableOffset(); s != stable || r.HighWatermark() != end {
						return fmt.Errorf("stable up to %d of %d, want %d of %d", s, r.HighWatermark(), stable, end)
					}
					values, err := committedValues(r)
					if err == nil && !slices.Equal(values, want) {
						err = fmt.Errorf("there is %q, want %q", values, want)
					}
					return err
				})
			}
		}
		first, r := leader()
		must(t, writeTransactional(t, r, 1, 0, 0, "aborted"))
		must(t, writeTransactional(t, r, 2, 0, 0, "committed"))
		must(t, endTransaction(r, 2, 1, true))
		everywhere(0, 3)

		c.stop(first)
		_, r = leader()
		everywhere(0, 3)
		must(t, writeTransactional(t, r, 1, 0, 1, "aborted too"))
		must(t, endTransaction(r, 1, 1, false))
		must(t, writeTransactional(t, r, 3, 0, 0, "open"))
		c.start(first)
		everywhere(5, 6, "committed")

		reader := c.client(kgo.ConsumeTopics("t"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
		ctx, cancel := context.WithTimeout(t.Context(), writeWithin)
		defer cancel()
		var got []string
		next := func(n int) {
			t.Helper()
			for len(got) < n && ctx.Err() == nil {
				reader.PollFetches(ctx).EachRecord(func(r *kgo.Record) { got = append(got, string(r.Value)) })
			}
		}
		next(1)
		_, r = leader()
		must(t, endTransaction(r, 3, 1, true))
		next(2)
		if want := []string{"committed", "open"}; !slices.Equal(got, want) {
			t.Errorf("a client reads %q, want %q", got, want)
		}
	})
}

// loneNode runs one replica on a disk in memory.
type loneNode struct {
	node  *replication.Node
	group *replication.Group
	part  *partition.Partition
}

func openLone(fsys vfs.FS) (n *loneNode, err error) {
	quiet := slog.New(slog.DiscardHandler)
	n = &loneNode{part: partition.New("1-1", partition.Config{
		MaxMessageBytes: 1 << 20, TimestampBeforeMaxMillis: math.MaxInt64, TimestampAfterMaxMillis: math.MaxInt64,
		MinInsyncReplicas: 1, RetentionMillis: -1, RetentionBytes: -1, ProducerExpiration: time.Hour,
	}, time.Now, nil)}
	if n.node, err = replication.OpenNode(replication.NodeConfig{NodeID: 1, FS: fsys, Dir: "/node", Logger: quiet}); err != nil {
		return nil, err
	}
	n.group, err = n.node.OpenGroup(context.Background(), replication.GroupConfig{
		ID: replication.GroupID{Topic: [16]byte{1}}, Dir: "/node/replica", ServerID: "1-1", Founders: []string{"1-1"},
		Machine: n.part, Logger: quiet, Limits: log.Limits{SegmentBytes: 400},
	})
	if err != nil {
		return nil, errors.Join(err, n.node.Close())
	}
	n.part.Bind(n.group)
	return n, nil
}

// serves waits until the replica leads.
func (n *loneNode) serves() bool {
	for range 1000 {
		if n.part.Serving() {
			return true
		}
		time.Sleep(10 * time.Millisecond) // virtual time
	}
	return false
}

// After a power loss at any moment, what is known of transactions agrees with the log, and no
// acknowledged marker is missing.
func TestTransactionsSurviveCrashes(t *testing.T) {
	seed := longtest.Seed(t)
	points := int64(0)
	for crashed := true; crashed && !t.Failed(); points++ {
		synctest.Test(t, func(t *testing.T) {
			crashed = crashTransactions(t, points+1, rand.New(rand.NewPCG(seed, uint64(points))))
		})
	}
	t.Logf("%d calls of the disk", points)
}

const crashedWrites = 30

// crashTransactions cuts the power at the disk's call of that number. It returns false if there
// were not that many.
func crashTransactions(t *testing.T, at int64, rng *rand.Rand) bool {
	disk := crashfs.NewMem(crashfs.MemOptions{})
	must(t, disk.MkdirAll("/node"))
	must(t, disk.SyncDir("/"))
	var after atomic.Pointer[crashfs.Mem]
	n, err := openLone(crashfs.NewErrors(disk, func(op crashfs.Op) error {
		if op.Seq == at {
			after.Store(disk.Crash(crashfs.Random, rng))
		}
		return nil
	}))
	var values []string // that are committed, acknowledged
	if err == nil && n.serves() {
		for i := 0; i < crashedWrites && err == nil; i++ {
			producer, epoch := int64(1+i%3), int16(i/3)
			if err = writeTransactional(t, n.part, producer, epoch, 0, fmt.Sprint(i)); err != nil {
				break
			}
			if err = endTransaction(n.part, producer, epoch+1, i%2 == 0); err == nil && i%2 == 0 {
				values = append(values, fmt.Sprint(i))
			}
		}
	}
	if n != nil {
		_ = n.node.Close() // its disk may be gone
	}
	crashed := after.Load()
	if crashed == nil {
		crashed = disk
		if len(values) != crashedWrites/2 {
			t.Errorf("without a crash %d transactions are committed: %v", len(values), err)
		}
	}
	if n, err = openLone(crashed); err != nil {
		t.Fatalf("crash at call %d: %v", at, err)
	}
	defer func() { must(t, n.node.Close()) }()
	if !n.serves() {
		t.Fatalf("crash at call %d: the replica does not serve: %v", at, n.part.Offline())
	}
	got, err := committedValues(n.part)
	if err != nil || len(got) < len(values) || !slices.Equal(got[:len(values)], values) {
		t.Errorf("crash at call %d: committed are %q, %v; acknowledged were %q", at, got, err, values)
	}
	return crashed != disk
}

// A share group that wants committed records gets these alone, and each once it is committed.
func TestQueueOfCommittedRecords(t *testing.T) {
	b := startBroker(t, t.TempDir(), nil)
	defer b.stop(t)
	cl := b.client(t)
	defer cl.Close()
	_, err := kadm.NewClient(cl).CreateTopic(t.Context(), 1, 1, nil, "jobs")
	must(t, err)
	groupConfigs(t, cl, "workers", "share.auto.offset.reset", "earliest", "share.isolation.level", "read_committed")
	r, err := b.node.Replica(b.node.Image().Topic("jobs").ID, 0)
	must(t, err)
	must(t, writeTransactional(t, r, 1, 0, 0, "aborted"))
	must(t, cl.ProduceSync(t.Context(), &kgo.Record{Topic: "jobs", Value: []byte("plain")}).FirstErr())
	must(t, writeTransactional(t, r, 1, 0, 1, "aborted too"))
	must(t, writeTransactional(t, r, 2, 0, 0, "committed"))
	w := b.client(t, kgo.ShareGroup("workers"), kgo.ConsumeTopics("jobs"))
	defer w.Close()
	ctx, cancel := context.WithTimeout(t.Context(), writeWithin)
	defer cancel()
	took := make(chan string, 10)
	var worker sync.WaitGroup
	defer worker.Wait()
	defer cancel()
	worker.Go(func() {
		for ctx.Err() == nil {
			w.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
				w.MarkAcks(kgo.AckAccept, r)
				took <- string(r.Value)
			})
			_ = w.FlushAcks(ctx) // if it fails, the record comes again, and the test fails
		}
	})
	must(t, endTransaction(r, 2, 1, true))
	if len(took) > 0 {
		t.Errorf("%q came while an older transaction was open", <-took)
	}
	must(t, endTransaction(r, 1, 1, false))
	for _, want := range []string{"plain", "committed"} {
		select {
		case got := <-took:
			if got != want {
				t.Errorf("%q came, want %q", got, want)
			}
		case <-ctx.Done():
			t.Fatalf("%q did not come", want)
		}
	}
}
