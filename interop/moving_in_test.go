package interop

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// printedBlock is the first block of docs/guides/moving-in.md in a language, with the test's addresses.
func printedBlock(t *testing.T, language string, addresses ...string) block {
	t.Helper()
	all := blocksOf(readPage(t, "moving-in.md", addresses...))
	i := slices.IndexFunc(all, func(b block) bool { return b.language == language })
	if i < 0 {
		t.Fatalf("docs/guides/moving-in.md has no block of %s", language)
	}
	return all[i]
}

// mirrorMakerSettings needs the addresses of the old cluster and of the new one.
const mirrorMakerSettings = `clusters = old, new
old.bootstrap.servers = %s
new.bootstrap.servers = %s
old->new.enabled = true

# Topics keep their names. Records of aborted transactions are left out.
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
old.consumer.isolation.level = read_committed

# Offsets of consumer groups, as exact and as fresh as possible.
sync.group.offsets.enabled = true
offset.lag.max = 0
new.offset.flush.interval.ms = 5000
sync.group.offsets.interval.seconds = 5
emit.checkpoints.interval.seconds = 5
refresh.groups.interval.seconds = 30

# Write nothing to the old cluster, and copy no ACLs.
offset-syncs.topic.location = target
emit.heartbeats.enabled = false
sync.topic.acls.enabled = false

replication.factor = 3
checkpoints.topic.replication.factor = 3
offset-syncs.topic.replication.factor = 3
config.storage.replication.factor = 3
offset.storage.replication.factor = 3
status.storage.replication.factor = 3
`

// TestMirrorMaker moves from Apache Kafka to three nodes with MirrorMaker 2. All committed records arrive as they were.
// A group that had finished goes on with the first new record, and one that was behind skips none.
func TestMirrorMaker(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	kafka, err := referenceKind()
	if err != nil {
		t.Fatal(err)
	}
	old, moved := startOwn(t, kafka.With(withoutDelay)), startNodes(t, 3, withoutDelay)[0]
	configs := map[string]*string{"retention.ms": new("-1"), "segment.bytes": new("104857600"), "max.message.bytes": new("2000000")}
	createTopic(t, old, "orders", orderPartitions, configs)
	writeOrders(t, old, 0, 300, kgo.TryCommit)
	writeOrders(t, old, 300, 330, kgo.TryAbort) // so that the copy has other offsets
	writeOrders(t, old, 330, 600, kgo.TryCommit)
	before := recordsOf(t, old, "orders", kgo.ReadCommitted())
	commitAfter(t, old, "billing", before)
	commitAfter(t, old, "behind", slices.DeleteFunc(before, func(r *kgo.Record) bool { return orderNumber(r) >= 450 }))

	settings := fmt.Sprintf(mirrorMakerSettings, old.Addr, moved.Addr)
	mirror := startProcess(t, "MirrorMaker", []string{
		kafka.Java, "-Xmx512m", "-XX:+UseSerialGC", noPerfFile, "-XX:TieredStopAtLevel=1", "-cp", inCache(t, "kafka-mirror-4.3.1", "lib", "*"),
		"-Dlog4j2.configurationFile=" + kafka.Log4j2, "org.apache.kafka.connect.mirror.MirrorMaker", written(t, "mirror.properties", settings),
	})
	stop := sync.OnceFunc(func() {
		if !mirror.hasEnded() {
			mirror.end(t, syscall.SIGTERM)
		}
		t.Logf("MirrorMaker has logged:\n%s", mirror.out.String())
	})
	defer stop()
	eventually(t, "the group does not arrive", func() string { return lagOf(t, moved, "billing") })

	writeOrders(t, old, 600, 900, kgo.TryCommit) // while MirrorMaker runs
	want := recordsOf(t, old, "orders", kgo.ReadCommitted())
	commitAfter(t, old, "billing", want)
	finishedAt := time.Now()
	eventually(t, "the copy is not complete", func() string {
		if got := recordsOf(t, moved, "orders", kgo.ReadUncommitted()); len(got) < len(want) {
			return fmt.Sprintf("%d of %d records", len(got), len(want))
		}
		return lagOf(t, moved, "billing")
	})
	t.Logf("records and offsets have arrived %v after the group has finished", time.Since(finishedAt).Round(time.Second))
	stop()

	if got := recordsOf(t, moved, "orders", kgo.ReadUncommitted()); !slices.Equal(contentsOf(got), contentsOf(want)) {
		t.Errorf("the copy differs:\n%q\nwant\n%q", contentsOf(got), contentsOf(want))
	}
	if topics, err := admin(t, old).ListTopics(t.Context()); err != nil || len(topics) != 1 {
		t.Errorf("MirrorMaker must write nothing to Kafka, which has the topics %q, %v", topics.Names(), err)
	}
	checkConfigs(t, moved, "orders", configs)
	writeOrders(t, moved, 900, 930, kgo.TryCommit)
	if got := ordersRead(t, moved, "billing", 930); got[0] != 900 || len(got) != 30 {
		t.Errorf("the group that had finished reads %v", got)
	}
	got := ordersRead(t, moved, "behind", 930)
	again := slices.Index(got, 450)
	t.Logf("the group that was behind reads %d of its 420 finished records again", again)
	if again < 0 || len(got)-again != 930-450 || again == 420 {
		t.Errorf("the group that was behind reads %v", got)
	}
}

const orderPartitions = 3

// writeOrders writes the orders with the numbers from first to before end, in one transaction. An order's
// timestamp is its number after orderEpoch.
func writeOrders(t *testing.T, b *broker.Broker, first, end int, outcome kgo.TransactionEndTry) {
	t.Helper()
	cl := client(t, b, kgo.TransactionalID("shop"), kgo.DefaultProduceTopic("orders"), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	var records []*kgo.Record
	for n := first; n < end; n++ {
		r := &kgo.Record{
			Partition: int32(n % orderPartitions), Timestamp: time.UnixMilli(orderEpoch + int64(n)),
			Key: []byte{0xff, byte(n)}, Value: fmt.Append(nil, "order ", n),
			Headers: []kgo.RecordHeader{{Key: "trace", Value: []byte{0, 0xfe}}, {Key: "trace", Value: []byte{}}, {Key: "null"}},
		}
		switch n % 10 {
		case 1:
			r.Key = nil
		case 2:
			r.Value = nil
		}
		records = append(records, r)
	}
	if err := transact(t.Context(), cl, outcome, records); err != nil {
		t.Fatal(err)
	}
	awaitMarkers(t, b)
}

// awaitMarkers waits for the markers of all transactions that were ended. Kafka writes them after it has answered.
func awaitMarkers(t *testing.T, b *broker.Broker) {
	t.Helper()
	adm := admin(t, b)
	eventually(t, "the transaction does not end", func() string {
		open, err := adm.ListTransactions(t.Context(), nil, []string{"PrepareCommit", "PrepareAbort"})
		if err != nil || len(open) > 0 {
			return fmt.Sprint(open, err)
		}
		return ""
	})
}

const orderEpoch = 1_700_000_000_000 // ms since 1970

func orderNumber(r *kgo.Record) int { return int(r.Timestamp.UnixMilli() - orderEpoch) }

// commitAfter commits for a group that it has read these records.
func commitAfter(t *testing.T, b *broker.Broker, group string, records []*kgo.Record) {
	t.Helper()
	offsets := kadm.Offsets{}
	for _, r := range records {
		offsets.AddOffset(r.Topic, r.Partition, r.Offset+1, -1) // the highest stays
	}
	if err := admin(t, b).CommitAllOffsets(t.Context(), group, offsets); err != nil {
		t.Fatal(err)
	}
}

// lagOf says why a group is not at the end of each partition of orders, or nothing if it is.
func lagOf(t *testing.T, b *broker.Broker, group string) string {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(b.Addr))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	adm := kadm.NewClient(cl)
	committed, err := adm.FetchOffsets(t.Context(), group)
	if err != nil {
		return err.Error()
	}
	ends, err := adm.ListEndOffsets(t.Context(), "orders")
	if err != nil {
		return err.Error()
	}
	for p := range int32(orderPartitions) {
		at, ok := committed.Lookup("orders", p)
		if end, _ := ends.Lookup("orders", p); !ok || at.At != end.Offset {
			return fmt.Sprintf("partition %d ends at %d, and the group is at %d", p, end.Offset, at.At)
		}
	}
	return ""
}

// contentsOf describes records without their offsets, partition by partition and in their order.
func contentsOf(records []*kgo.Record) (all []string) {
	records = slices.Clone(records)
	slices.SortStableFunc(records, func(a, b *kgo.Record) int { return int(a.Partition - b.Partition) })
	for _, r := range records {
		all = append(all, fmt.Sprintf("%d %d %#v %#v %#v", r.Partition, r.Timestamp.UnixMilli(), r.Key, r.Value, r.Headers))
	}
	return all
}

func checkConfigs(t *testing.T, b *broker.Broker, topic string, want map[string]*string) {
	t.Helper()
	described, err := admin(t, b).DescribeTopicConfigs(t.Context(), topic)
	if err != nil {
		t.Fatal(err)
	}
	for _, config := range described[0].Configs {
		if value := want[config.Key]; value != nil && config.MaybeValue() != *value {
			t.Errorf("%s is %s, want %s", config.Key, config.MaybeValue(), *value)
		}
	}
}

// ordersRead joins a group, and reads until each partition has given its last order before end. It returns
// the numbers of the orders, sorted.
func ordersRead(t *testing.T, b *broker.Broker, group string, end int) (numbers []int) {
	t.Helper()
	member := client(t, b, kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	ctx, cancel := context.WithTimeout(t.Context(), workWithin)
	defer cancel()
	for finished := 0; finished < orderPartitions; {
		fetches := member.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("group %s has read %v: %v", group, numbers, err)
		}
		for _, r := range fetches.Records() {
			n := orderNumber(r)
			if numbers = append(numbers, n); n >= end-orderPartitions {
				finished++
			}
		}
	}
	slices.Sort(numbers)
	return numbers
}

// TestMovingFromSQS runs the program of docs/guides/moving-in.md. A second Fanfold stands in for SQS.
func TestMovingFromSQS(t *testing.T) {
	if !suite.full {
		t.Skip("belongs to the long run")
	}
	old, moved := startAWSBroker(t, t.TempDir()), startAWSBroker(t, t.TempDir())
	program := printedBlock(t, "python", "http://localhost:9324", moved.endpoint)
	python, checks := filepath.Join(suite.work, "venv", "bin", "python"), abs(t, "clients/aws/python/moving.py")
	env := append([]string{"AWS_ENDPOINT_URL=" + old.endpoint, "AWS_DEFAULT_REGION=us-east-1"}, dummyKey...)

	old.run(t, dummyKey, python, checks, "fill")
	runPrinted(t, program, env, "queues")
	runPrinted(t, program, env, "queues") // it can be repeated
	if out := runPrinted(t, program, env, "messages"); strings.Count(out, " 0 left\n") != 3 {
		t.Errorf("it prints\n%s", out)
	}
	// The last step sets AWS_ENDPOINT_URL to Fanfold. The program must not move its messages in a circle then.
	refusal := block{"python", "import sys\ntry: exec(sys.argv.pop(1))\nexcept SystemExit as e: print(e)"}
	env[0] = "AWS_ENDPOINT_URL=" + moved.endpoint
	if out := runPrinted(t, refusal, env, program.text, "messages"); !strings.Contains(out, "lead to Fanfold") {
		t.Errorf("with Fanfold as the source it prints\n%s", out)
	}
	moved.run(t, dummyKey, python, checks, "check")
}
