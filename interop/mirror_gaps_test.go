package interop

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
	"github.com/fanfold/fanfold/protocol/record"
)

const gapsTopic = "gaps"

// The partitions of gapsTopic.
const (
	withHoles      int32 = iota // of Kafka's compaction: within batches, at their ends, and between them
	withAborts                  // at the start, in the middle and at the end, also within an open transaction
	onlyAborts                  // no committed record
	startInBatch                // records were deleted up to the middle of a batch
	startInAborted              // the same in an aborted batch
	farStart                    // it begins at farOffset
	farHole                     // it has a few records, and goes on at farOffset
	withoutRecords              // it is empty
	gapsPartitions              // how many there are
)

const (
	farOffset       = 5_000_000_000
	smallFetchBytes = 300                    // a few small batches
	shortestWait    = 100 * time.Millisecond // that a client's program lets a fetch wait for records
)

// gapsWriter writes batches of numbers to gapsTopic. Their keys differ in size, so that small fetches end anywhere.
type gapsWriter struct {
	t      *testing.T
	cl     *kgo.Client
	random *rand.Rand
	at     time.Time // of the records; zero is now
}

func newGapsWriter(t *testing.T, b *broker.Broker, opts ...kgo.Opt) *gapsWriter {
	t.Helper()
	opts = append(opts, kgo.DefaultProduceTopic(gapsTopic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.MetadataMinAge(100*time.Millisecond))
	return &gapsWriter{t: t, cl: client(t, b, opts...), random: rand.New(rand.NewPCG(1, 1))}
}

// records has a record for each letter of a pattern. Those for x have the same key, and all others their own.
func (w *gapsWriter) records(partition int32, pattern string) (records []*kgo.Record) {
	for _, letter := range pattern {
		number := strconv.Itoa(w.random.IntN(1 << 30))
		key := "x"
		if letter != 'x' {
			key = number + strings.Repeat(".", w.random.IntN(100))
		}
		records = append(records, &kgo.Record{Partition: partition, Key: []byte(key), Value: []byte(number), Timestamp: w.at})
	}
	return records
}

// write writes a batch for each pattern.
func (w *gapsWriter) write(partition int32, patterns ...string) {
	w.t.Helper()
	for _, pattern := range patterns {
		if err := w.cl.ProduceSync(w.t.Context(), w.records(partition, pattern)...).FirstErr(); err != nil {
			w.t.Fatal(err)
		}
	}
}

// transact writes a transaction with three records in each partition. If there is a writer in between, that writes
// before the transaction ends.
func (w *gapsWriter) transact(outcome kgo.TransactionEndTry, between *gapsWriter, partitions ...int32) {
	w.t.Helper()
	if err := w.cl.BeginTransaction(); err != nil {
		w.t.Fatal(err)
	}
	for _, partition := range partitions {
		w.write(partition, "ooo")
		if between != nil {
			between.write(partition, "o")
		}
	}
	if err := w.cl.EndTransaction(w.t.Context(), outcome); err != nil {
		w.t.Fatal(err)
	}
}

// beginGaps creates the topic, and has Kafka compact it. Then it turns compaction off, so that both clusters keep the same holes.
func beginGaps(t *testing.T, kafka *broker.Broker) {
	t.Helper()
	createTopic(t, kafka, gapsTopic, gapsPartitions, map[string]*string{
		"cleanup.policy": new("compact"), "segment.ms": new("3600000"), "min.cleanable.dirty.ratio": new("0"),
	})
	w := newGapsWriter(t, kafka, kgo.DisableIdempotentWrite())
	w.write(farHole, "oo", "o")
	w.at = time.Now().Add(-2 * time.Hour)
	w.write(withHoles, "xx", "o", strings.Repeat("x", 100_000))
	for range 10 {
		w.write(withHoles, "o", "x", "oxo", "xxx", "x", "oxxx", "xo", "xx")
	}
	w.at = time.Time{}
	w.write(withHoles, "o") // it begins a new segment, and the one before can be compacted
	eventually(t, "Kafka does not compact", func() string {
		if left := len(recordsOf(t, kafka, gapsTopic, kgo.ReadCommitted())); left > 100 {
			return fmt.Sprint(left, " records are left")
		}
		return ""
	})
	alterTopic(t, kafka, gapsTopic, "cleanup.policy", "delete")
}

// placeFarSegments makes two logs go on at farOffset. Kafka must not run.
func placeFarSegments(t *testing.T, logDir string) {
	t.Helper()
	for _, partition := range []int32{farStart, farHole} {
		segment := filepath.Join(logDir, fmt.Sprintf("%s-%d/%020d.log", gapsTopic, partition, int64(farOffset)))
		if err := os.WriteFile(segment, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// finishGaps writes the other partitions.
func finishGaps(t *testing.T, kafka *broker.Broker) {
	t.Helper()
	plain := newGapsWriter(t, kafka)
	shop := newGapsWriter(t, kafka, kgo.TransactionalID("gaps"))
	shop.transact(kgo.TryAbort, nil, withAborts, onlyAborts)
	shop.transact(kgo.TryAbort, plain, startInAborted)
	for range 5 {
		shop.transact(kgo.TryCommit, nil, withAborts)
		shop.transact(kgo.TryAbort, plain, withAborts)
		shop.transact(kgo.TryAbort, plain, withAborts)
		shop.transact(kgo.TryAbort, nil, withAborts, onlyAborts)
	}
	for _, partition := range []int32{startInBatch, farStart, farHole} {
		plain.write(partition, "oooo", "o")
	}
	awaitMarkers(t, kafka)

	starts := kadm.Offsets{}
	starts.AddOffset(gapsTopic, startInBatch, 2, -1)
	starts.AddOffset(gapsTopic, startInAborted, 1, -1)
	starts.AddOffset(gapsTopic, farStart, farOffset, -1)
	deleted, err := admin(t, kafka).DeleteRecords(t.Context(), starts)
	if err != nil || deleted.Error() != nil {
		t.Fatal(err, deleted.Error())
	}
}

// testMirroredGaps has each client read a mirror of gapsTopic, in several ways, and wait at its end for more.
func testMirroredGaps(t *testing.T, kafka *broker.Broker) {
	gate := newGate(t)
	node := startNodes(t, 1, withoutDelay, gate.address())[0]
	gate.to.Store(&node.Addr)
	startMirror(t, append(named(t, "fanfold").argv, "mirror", "run", gapsTopic, "--from", kafka.Addr, "--brokers", node.Addr))
	awaitCopy(t, node, endsOf(t, kafka, gapsTopic), 0)
	checkAnswersHaveGaps(t, node)

	var followers []*follower
	for _, p := range programs(t) {
		for _, f := range []fetching{
			{1, "read_uncommitted"}, {smallFetchBytes, "read_uncommitted"}, {smallFetchBytes, "read_committed"}, {1 << 20, "read_committed"},
		} {
			followers = append(followers, startFollower(t, node, p.name, gapsTopic, fmt.Sprint(p.name, "-", f.bytes, "-", f.isolation), f))
		}
	}
	awaitAll := func() {
		t.Helper()
		want := recordsOf(t, kafka, gapsTopic, kgo.ReadCommitted())
		for _, f := range followers {
			f.await(t, want)
		}
	}
	awaitAll()
	awaitNoSpinning(t, gate)

	plain := newGapsWriter(t, kafka)
	shop := newGapsWriter(t, kafka, kgo.TransactionalID("gaps"))
	for partition := range gapsPartitions {
		shop.transact(kgo.TryAbort, plain, partition)
	}
	awaitMarkers(t, kafka)
	awaitAll()
	awaitNoSpinning(t, gate)
	awaitAll() // none has begun again
	for _, f := range followers {
		f.process.end(t, syscall.SIGKILL)
	}
}

// awaitNoSpinning waits for a second in which no client fetches much more often than its time to wait explains.
func awaitNoSpinning(t *testing.T, g *gate) {
	t.Helper()
	eventually(t, "a client spins at the end of the log", func() string {
		began := time.Now()
		g.mostFetches()
		<-time.After(time.Second)
		if most := g.mostFetches(); most == 0 || most > 2*int(time.Since(began)/shortestWait) {
			return fmt.Sprintf("%d fetches in %v on one connection", most, time.Since(began))
		}
		return ""
	})
}

// checkAnswersHaveGaps reads as a client with small fetches does. The answers must have the forms that are hard for clients.
func checkAnswersHaveGaps(t *testing.T, node *broker.Broker) {
	t.Helper()
	cl := client(t, node)
	topics, err := kadm.NewClient(cl).ListTopics(t.Context(), gapsTopic)
	if err != nil {
		t.Fatal(err)
	}
	var forms []string
	for _, partition := range []int32{withHoles, withAborts} {
		end := endsOf(t, node, gapsTopic)[gapsTopic][partition].Offset
		for offset := int64(0); offset < end; {
			var form string
			form, offset = answerAt(t, cl, topics[gapsTopic].ID, partition, offset)
			forms = append(forms, "["+form+"]")
		}
	}
	all := strings.Join(forms, " ")
	t.Logf("answers with (r)ecords, (m)arkers and (e)mpty batches: %s", all)
	for _, want := range []string{"re]", "me]", "[er", "[m", "ere"} {
		if !strings.Contains(all, want) {
			t.Fatalf("no answer has %s", want)
		}
	}
}

// answerAt returns a letter for each batch of a small fetch, and the offset after them.
func answerAt(t *testing.T, cl *kgo.Client, id kadm.TopicID, partition int32, offset int64) (form string, next int64) {
	t.Helper()
	req := fetchRequest(gapsTopic, id, 0)
	asked := &req.Topics[0].Partitions[0]
	asked.Partition = partition
	asked.FetchOffset = offset
	asked.PartitionMaxBytes = smallFetchBytes
	resp, err := req.RequestWith(t.Context(), cl)
	if err != nil {
		t.Fatal(err)
	}
	for rest := resp.Topics[0].Partitions[0].RecordBatches; ; {
		h, err := record.ParseHeader(rest)
		if err != nil || h.Bytes() > len(rest) {
			break
		}
		switch {
		case h.Records == 0:
			form += "e"
		case h.IsControl():
			form += "m"
		default:
			form += "r"
		}
		next = h.NextOffset()
		rest = rest[h.Bytes():]
	}
	if next <= offset {
		t.Fatalf("partition %d has no batch at offset %d: %+v", partition, offset, resp)
	}
	return form, next
}
