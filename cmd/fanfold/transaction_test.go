//go:build processes

package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// transactional returns a producer with a transactional id, which writes to the partitions
// that its records name.
func transactional(t *testing.T, addresses, id string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(addresses, ",")...), kgo.TransactionalID(id), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.TransactionTimeout(30 * time.Second),
	}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// begin begins a transaction, and writes a value to each partition.
func begin(t *testing.T, cl *kgo.Client, topic, value string, partitions int32) {
	t.Helper()
	if err := cl.BeginTransaction(); err != nil {
		t.Fatal(err)
	}
	var records []*kgo.Record
	for p := range partitions {
		records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: []byte(value)})
	}
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
}

// committed reads a topic to its end, as a reader of committed records. It waits until all
// partitions know how the transactions have ended.
func committed(t *testing.T, topic string) []string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	for succeed(t, "", "transaction", "list", "--open", "-o", "json") != "[]\n" {
		if !pause(ctx, 20*time.Millisecond) {
			t.Fatalf("transactions do not end:\n%s", succeed(t, "", "transaction", "list"))
		}
	}
	values := strings.Fields(succeed(t, "", "consume", topic, "-e", "--isolation", "read_committed"))
	slices.Sort(values)
	return values
}

// TestTransactions looks at transactions of a broker, and aborts one.
func TestTransactions(t *testing.T) {
	t.Parallel()
	s := newServer(t, "--set", "group.initial.rebalance.delay.ms=0")
	s.start()
	useBrokers(t, s.address)
	s.createTopic("orders", 2)
	want(t, succeed(t, "", "transaction", "find-hanging"), "No transaction hangs.")
	if out := succeed(t, "", "transaction", "list", "-o", "json"); out != "[]\n" {
		t.Errorf("before the first transaction: %s", out)
	}

	cl := transactional(t, s.address, "payments-3")
	begin(t, cl, "orders", "paid", 2)
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err != nil {
		t.Fatal(err)
	}
	if got := committed(t, "orders"); !slices.Equal(got, []string{"paid", "paid"}) {
		t.Errorf("committed: %q", got)
	}
	succeed(t, "", "consume", "orders", "--group", "billing", "-e")

	// What readers skip does not hide for what they wait.
	for range 2 {
		begin(t, cl, "orders", "aborted", 1)
		if err := cl.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
			t.Fatal(err)
		}
	}
	begin(t, cl, "orders", "late", 1)
	want(t, succeed(t, "", "transaction", "list", "--open"), "payments-3", "Ongoing", "30s")
	want(t, succeed(t, "", "transaction", "describe", "payments-3"), "orders:0\n", "open for")
	want(t, succeed(t, "", "group", "describe", "billing"), "offset 6 waits for transaction payments-3, open for ")
	list := decode[[]admin.Transaction](t, succeed(t, "", "transaction", "list", "-o", "json"))
	if len(list) != 1 || list[0].ID != "payments-3" || list[0].OpenMillis == nil || list[0].ProducerEpoch != 3 {
		t.Errorf("%+v", list)
	}
	want(t, succeed(t, "", "transaction", "find-hanging", "--silent-for", "0s"), "No transaction hangs.")

	// A group that has got nothing yet waits too.
	s.createTopic("refunds", 1)
	if err := cl.ProduceSync(t.Context(), &kgo.Record{Topic: "refunds", Value: []byte("late")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	stop := startMember(t, "consume", "refunds", "--group", "new")
	awaitGroup(t, "new", func(g admin.Group) bool {
		return len(g.Partitions) == 1 && strings.HasPrefix(g.Partitions[0].Note, "nothing committed; offset 0 waits for transaction payments-3")
	})
	stop()

	want(t, succeed(t, "", "transaction", "abort", "payments-3"), "payments-3: aborted its transaction")
	if err := cl.EndTransaction(t.Context(), kgo.TryCommit); err == nil {
		t.Error("the producer commits what was aborted")
	}
	if got := committed(t, "orders"); !slices.Equal(got, []string{"paid", "paid"}) {
		t.Errorf("committed after the abort: %q", got)
	}
	fail(t, 1, `transactional id "nobody" is not known`, "", "transaction", "describe", "nobody")
	fail(t, 1, `transactional id "nobody" is not known`, "", "transaction", "abort", "nobody")
	fail(t, 1, "no transaction is open from offset 7 on", "", "transaction", "abort", "--topic", "orders", "--partition", "0", "--start-offset", "7")
	fail(t, 2, "name a transactional id", "", "transaction", "abort")
	s.stop()
	if lines := s.complaints(); len(lines) > 0 {
		t.Errorf("the broker complains: %q", lines)
	}
}

// A transaction that takes longer than its time-out is aborted, although its producer writes
// all the time.
func TestTransactionTimesOut(t *testing.T) {
	t.Parallel()
	s := newServer(t, "--set", "transaction.abort.timed.out.transaction.cleanup.interval.ms=100")
	s.start()
	useBrokers(t, s.address)
	s.createTopic("orders", 1)
	cl := transactional(t, s.address, "slow", kgo.TransactionTimeout(time.Second))
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	err := cl.BeginTransaction()
	for err == nil && pause(ctx, 50*time.Millisecond) {
		err = cl.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("late")}).FirstErr()
	}
	if !errors.Is(err, kerr.InvalidProducerEpoch) && !errors.Is(err, kerr.ProducerFenced) && !errors.Is(err, kerr.TransactionAbortable) {
		t.Fatalf("writing past the time-out ends with %v", err)
	}
	if err := cl.EndTransaction(t.Context(), kgo.TryAbort); err != nil {
		t.Errorf("a late abort: %v", err)
	}
	await(t, "the producer goes on", func() bool { // a busy machine may take longer than a second again
		err := cl.BeginTransaction()
		if err == nil {
			err = cl.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("again")}).FirstErr()
		}
		if err == nil {
			err = cl.EndTransaction(ctx, kgo.TryCommit)
		}
		if err != nil {
			t.Logf("the next transaction: %v, %v", err, cl.EndTransaction(ctx, kgo.TryAbort))
		}
		return err == nil
	})
	if got := fmt.Sprint(committed(t, "orders")); got != "[again]" {
		t.Errorf("committed: %s", got)
	}
}

// A member of a group copies records in transactions, together with its offsets. What it has
// aborted is read again. A broker that was killed still knows the offsets.
func TestOffsetsInTransactions(t *testing.T) {
	t.Parallel()
	const count = 10
	s := newServer(t, "--set", "group.initial.rebalance.delay.ms=0")
	s.start()
	useBrokers(t, s.address)
	s.createTopic("from", 1)
	s.createTopic("to", 1)
	succeed(t, strings.Repeat("order\n", count), "produce", "from")
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(s.address), kgo.TransactionalID("copier"), kgo.ConsumerGroup("copiers"), kgo.ConsumeTopics("from"),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer session.Close()
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	for left, round := count, 0; left > 0; round++ {
		records := session.Client().PollRecords(ctx, count/2).Records()
		if err := session.Begin(); err != nil {
			t.Fatal(err)
		}
		for _, r := range records {
			session.Produce(ctx, &kgo.Record{Topic: "to", Value: r.Value}, nil)
		}
		if err := session.Client().Flush(ctx); err != nil {
			t.Fatal(err)
		}
		done, err := session.End(ctx, kgo.TransactionEndTry(round != 1))
		if err != nil {
			t.Fatal(err)
		}
		if done {
			left -= len(records)
		}
	}
	check := func() {
		t.Helper()
		if got := committed(t, "to"); len(got) != count {
			t.Errorf("%d records are copied, not %d", len(got), count)
		}
		if at := describeOne(t, "copiers").Partitions[0].Committed; at == nil || *at != count {
			t.Errorf("the group has committed %v, not %d", at, count)
		}
	}
	check()
	s.Kill()
	s.start()
	check()
}
