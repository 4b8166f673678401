package interop

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// transactionsTool is the class of Kafka's kafka-transactions.sh.
const transactionsTool = "org.apache.kafka.tools.TransactionsCommand"

// TestTransactionTools has kafka-transactions.sh do all that it can, on a cluster of three nodes.
func TestTransactionTools(t *testing.T) {
	k := toolsAlone(t)
	// One replica: if its node is away, nobody coordinates its transactions, and they hang.
	nodes := startNodes(t, 3, map[string]string{"transaction.state.log.replication.factor": "1", "transaction.state.log.min.isr": "1"})
	k.b = nodes[0]
	topic := newTopic(t, k.b, "transactional", 2)
	tool := func(args ...string) string {
		t.Helper()
		return k.run("", transactionsTool, args...)
	}

	payments := k.openTransaction("payments", topic)
	k.want(tool("list"), `(?m)^payments\s+[123]\s+\d+\s+Ongoing`)
	k.want(tool("list", "--transactional-id-pattern", "pay.*", "--duration-filter", "1"), `payments`)
	if out := tool("list", "--duration-filter", "3600000"); strings.Contains(out, "payments") {
		t.Errorf("it is not open for an hour:\n%s", out)
	}
	k.want(tool("describe", "--transactional-id", "payments"), `payments\s+\d+\s+0\s+Ongoing\s+300000\s+.*`+topic+`-[01],`+topic+`-[01]`)
	k.want(tool("describe-producers", "--topic", topic, "--partition", "1"), `(?m)^\d+\s+0\s+-1\s+0\s+\d+\s+0\s*$`)
	for node := range 3 {
		id := strconv.Itoa(node + 1)
		k.want(tool("describe-producers", "--topic", topic, "--partition", "1", "--broker-id", id), `(?m)^\d+\s+0\s+-1\s+0\s+\d+\s+0\s*$`)
		// Its coordinator knows it, so it does not hang.
		k.hanging(nil, "--broker-id", id)
	}
	k.hanging(nil, "--topic", topic)

	tool("forceTerminateTransaction", "--transactionalId", "payments")
	if err := payments.EndTransaction(t.Context(), kgo.TryCommit); err == nil {
		t.Error("the producer commits what was aborted")
	}
	if got := valuesOf(t, k.b, topic, kgo.ReadCommitted()); len(got) != 0 {
		t.Errorf("readers of committed records get %q", got)
	}

	// Another node's transactions hang while it is away. The tool ends them in each partition.
	id, away := k.coordinatedElsewhere(nodes)
	k.openTransaction(id, topic)
	if err := away.Kill(); err != nil {
		t.Fatal(err)
	}
	starts := k.hanging([]string{topic + "-0", topic + "-1"}, "--topic", topic)
	k.hanging([]string{topic + "-1"}, "--topic", topic, "--partition", "1")
	tool("abort", "--topic", topic, "--partition", "0", "--start-offset", starts[topic+"-0"])
	k.hanging([]string{topic + "-1"}, "--topic", topic)
	tool("abort", "--topic", topic, "--partition", "1", "--start-offset", starts[topic+"-1"])
	k.hanging(nil, "--topic", topic)
	send(t, k.b, topic, "after")
	if got := valuesOf(t, k.b, topic, kgo.ReadCommitted()); !slices.Equal(got, []string{"after"}) {
		t.Errorf("readers of committed records get %q", got)
	}

	// When the coordinator is back, it ends the transaction once more, which changes nothing.
	if err := away.Restart(t.Context()); err != nil {
		t.Fatal(err)
	}
	tool("forceTerminateTransaction", "--transactionalId", id)
	if got := valuesOf(t, k.b, topic, kgo.ReadCommitted()); !slices.Equal(got, []string{"after"}) {
		t.Errorf("when the coordinator is back, readers of committed records get %q", got)
	}
}

// openTransaction writes a record to each of two partitions, and leaves the transaction open.
func (k *kafkaTools) openTransaction(id, topic string) *kgo.Client {
	k.t.Helper()
	cl := client(k.t, k.b, kgo.TransactionalID(id), kgo.TransactionTimeout(5*time.Minute), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err := cl.BeginTransaction(); err != nil {
		k.t.Fatal(err)
	}
	for p := range int32(2) {
		if err := cl.ProduceSync(k.t.Context(), &kgo.Record{Topic: topic, Partition: p, Value: []byte("open")}).FirstErr(); err != nil {
			k.t.Fatal(err)
		}
	}
	return cl
}

// hanging has find-hanging find exactly these partitions, and returns where their transactions
// begin.
func (k *kafkaTools) hanging(want []string, args ...string) map[string]string {
	k.t.Helper()
	// By default it leaves out transactions with a record of the last 15 minutes.
	out := k.run("", transactionsTool, append([]string{"find-hanging", "--max-transaction-timeout", "0"}, args...)...)
	starts := map[string]string{}
	for _, m := range regexp.MustCompile(`(?m)^(\S+)\s+(\d+)\s+\d+\s+\d+\s+-?\d+\s+(\d+)\s+\d+\s+\d+\s*$`).FindAllStringSubmatch(out, -1) {
		starts[m[1]+"-"+m[2]] = m[3]
	}
	if !slices.Equal(slices.Sorted(maps.Keys(starts)), want) {
		k.t.Errorf("%v hang, not %v:\n%s", starts, want, out)
	}
	return starts
}

// coordinatedElsewhere returns a transactional id, and the node that coordinates it, which is not
// the tools' own.
func (k *kafkaTools) coordinatedElsewhere(nodes []*broker.Broker) (string, *broker.Broker) {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), time.Minute)
	defer cancel()
	for i := 0; ctx.Err() == nil; i++ {
		id := fmt.Sprintf("orders-%d", i)
		found := admin(k.t, k.b).FindTxnCoordinators(ctx, id)
		if c := found[id]; c.Err == nil && c.NodeID > 1 {
			return id, nodes[c.NodeID-1]
		}
	}
	k.t.Fatal("the first node coordinates all transactions")
	return "", nil
}
