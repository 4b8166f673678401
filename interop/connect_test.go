package interop

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// connectWorker is a worker of Kafka Connect.
type connectWorker struct {
	*process
	t       *testing.T
	address string // of its REST interface
}

// connectSettings are a worker's, in distributed mode. The sessions are short, so that a new
// worker soon takes over from one that was killed.
const connectSettings = `bootstrap.servers=%s
listeners=http://%s
group.id=connect
exactly.once.source.support=enabled
session.timeout.ms=2000
heartbeat.interval.ms=500
scheduled.rebalance.max.delay.ms=0
config.storage.topic=connect-configs
offset.storage.topic=connect-offsets
status.storage.topic=connect-status
config.storage.replication.factor=-1
offset.storage.replication.factor=-1
status.storage.replication.factor=-1
offset.storage.partitions=1
status.storage.partitions=1
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
plugin.discovery=service_load
`

// connectBroker is the broker's settings for such sessions.
var connectBroker = map[string]string{"group.initial.rebalance.delay.ms": "0", "group.min.session.timeout.ms": "1000"}

// lineSource is the connector of clients/connect. It has a transaction for each time that it
// reads some lines.
const lineSource = `{
	"connector.class": "LineSource", "tasks.max": "1", "file": %q, "topic": %q,
	"exactly.once.support": "required", "transaction.boundary": "poll"
}`

func startConnect(t *testing.T, b *broker.Broker) *connectWorker {
	t.Helper()
	home, err := jdk()
	if err != nil {
		t.Fatal(err)
	}
	lib, err := kafkaJars("kafka-connect-4.4.0")
	if err != nil {
		t.Fatal(err)
	}
	w := &connectWorker{t: t}
	if w.address, err = broker.FreeAddress(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "worker.properties")
	if err := os.WriteFile(file, fmt.Appendf(nil, connectSettings, b.Addr, w.address), 0o600); err != nil {
		t.Fatal(err)
	}
	w.process = startProcess(t, "connect", []string{
		filepath.Join(home, "bin", "java"), "-Xmx256m", "-XX:+UseSerialGC", noPerfFile, "-XX:TieredStopAtLevel=1", "-cp", filepath.Join(suite.work, "connect-classes") + ":" + filepath.Join(lib, "*"),
		"-Dlog4j2.configurationFile=" + abs(t, "broker/kafka/log4j2.properties"), "org.apache.kafka.connect.cli.ConnectDistributed", file,
	})
	return w
}

// put sends the worker a connector's configuration, until it takes it.
func (w *connectWorker) put(connector, config string) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), 4*time.Minute)
	defer cancel()
	for {
		_, err := w.ask(ctx, http.MethodPut, connector+"/config", config)
		if err == nil {
			return
		}
		select {
		case <-time.After(100 * time.Millisecond):
		case err := <-w.done:
			w.t.Fatalf("the worker has ended: %v\n%s", err, w.out.String())
		case <-ctx.Done():
			w.t.Fatalf("the worker does not take the connector: %v", err)
		}
	}
}

// ask sends a request about connectors to the REST interface.
func (w *connectWorker) ask(ctx context.Context, method, path, body string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, method, "http://"+w.address+"/connectors/"+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	said, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode >= 300 {
		err = fmt.Errorf("%s: %s", resp.Status, said)
	}
	return string(said), err
}

// earlyCommit is the error of Java's producer when it has sent a commit before the records, which
// it does now and then (docs/guides/transactions.md). Errors of Produce have other texts.
const earlyCommit = "InvalidTxnStateException: The producer attempted a transactional operation in an invalid state"

// restartAfterEarlyCommit does what an operator does if a task has ended with that error, and
// reports whether it had.
func (w *connectWorker) restartAfterEarlyCommit(ctx context.Context, connector string) bool {
	status, _ := w.ask(ctx, http.MethodGet, connector+"/tasks/0/status", "") // a new worker does not answer yet
	if !strings.Contains(status, earlyCommit) {
		return false
	}
	_, err := w.ask(ctx, http.MethodPost, connector+"/tasks/0/restart", "")
	w.t.Logf("the producer has sent a commit too early; the restart of its task says: %v", err)
	return err == nil
}

// TestConnect: a worker of Kafka Connect copies a file, exactly once. It is killed in the middle,
// and another one goes on. Readers of committed records get every line once, and in order.
func TestConnect(t *testing.T) {
	lines, kills := 10_000, 1
	if suite.full {
		lines, kills = 200_000, 3
	}
	b := ownBrokerOf(t, suite.kind.With(connectBroker))
	topic := newTopic(t, b, "lines", 1)
	file := filepath.Join(t.TempDir(), "lines")
	var text strings.Builder
	for i := range lines {
		fmt.Fprintf(&text, "line %d\n", i)
	}
	if err := os.WriteFile(file, []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	worker := startConnect(t, b)
	worker.put("file", fmt.Sprintf(lineSource, file, topic))
	reader := client(t, b, kgo.ConsumeTopics(topic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	next, restarts := 0, 0
	read := func(until int) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for next < until {
			soon, cancel := context.WithTimeout(ctx, 5*time.Second)
			records := reader.PollFetches(soon).Records()
			cancel()
			// That is rare. If it happens more often, the broker is to blame.
			if len(records) == 0 && restarts < kills && worker.restartAfterEarlyCommit(ctx, "file") {
				restarts++
			}
			for _, r := range records {
				if want := fmt.Sprintf("line %d", next); string(r.Value) != want {
					t.Fatalf("%q comes at offset %d, and not %q", r.Value, r.Offset, want)
				}
				next++
			}
			if ctx.Err() != nil {
				worker.end(t, syscall.SIGKILL)
				t.Fatalf("%d of %d lines have come\n%s\nthe broker's log ends:\n%s", next, lines, worker.out.String(), b.LogTail())
			}
		}
	}
	for kill := range kills {
		read(lines * (kill + 1) / (kills + 2))
		worker.end(t, syscall.SIGKILL)
		t.Logf("%v: a worker was killed after %d of %d lines", time.Since(began).Round(time.Millisecond), next, lines)
		worker = startConnect(t, b)
	}
	read(lines)
	worker.end(t, syscall.SIGTERM)
	if all := recordsOf(t, b, topic, kgo.ReadCommitted()); len(all) != lines {
		t.Errorf("%d lines are committed, not %d", len(all), lines)
	}
}
