package interop

import (
	"context"
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
)

// flinkCopy starts a job of Flink that copies records exactly once. naming is how it names its
// transactions: INCREMENTING takes a new transactional id for each checkpoint, POOLING uses them
// again, and asks the brokers which are open.
func flinkCopy(t *testing.T, b *broker.Broker, from, to, state, naming string) *process {
	t.Helper()
	home, err := jdk()
	if err != nil {
		t.Fatal(err)
	}
	lib, err := kafkaJars("flink-2.2.1")
	if err != nil {
		t.Fatal(err)
	}
	return startProcess(t, "flink", []string{
		filepath.Join(home, "bin", "java"), "-Xmx512m", "-XX:+UseSerialGC", noPerfFile, "--add-opens=java.base/java.util=ALL-UNNAMED", "--add-opens=java.base/java.lang=ALL-UNNAMED",
		"-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
		"-cp", filepath.Join(suite.work, "flink-classes") + ":" + filepath.Join(lib, "*"), "FlinkCopy", b.Addr, from, to, from, state, naming,
	})
}

// TestFlink: a job of Flink copies records. In turn it is killed, and its broker. Each time it goes
// on from its last checkpoint, and commits the transactions of that once more. Readers of committed
// records get each record once.
func TestFlink(t *testing.T) {
	if !suite.full {
		t.Skip("in long runs only (run.sh --long)")
	}
	for _, naming := range []string{"INCREMENTING", "POOLING"} {
		t.Run(naming, func(t *testing.T) { copyWithFlink(t, naming) })
	}
}

func copyWithFlink(t *testing.T, naming string) {
	const rounds, atOnce = 6, 3000
	b := ownBroker(t)
	from, to := newTopic(t, b, "from-flink", 3), newTopic(t, b, "to-flink", 3)
	state := t.TempDir()
	job := flinkCopy(t, b, from, to, state, naming)
	reader := client(t, b, kgo.ConsumeTopics(to), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	seen := map[string]bool{}
	follow := func(until int) {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		for len(seen) < until {
			poll, done := context.WithTimeout(ctx, time.Second)
			fetches := reader.PollFetches(poll)
			done()
			for _, r := range fetches.Records() {
				if seen[string(r.Value)] {
					t.Errorf("%s comes again at offset %d of partition %d", r.Value, r.Offset, r.Partition)
				}
				seen[string(r.Value)] = true
			}
			if ctx.Err() != nil || job.hasEnded() {
				_ = job.cmd.Process.Signal(syscall.SIGQUIT) // it may have ended
				_ = job.cmd.Process.Kill()
				<-job.done
				t.Fatalf("%d of %d records are copied\n%s\nthe broker's log ends:\n%s", len(seen), until, job.out.String(), b.LogTail())
			}
		}
	}
	began := time.Now()
	for round := range rounds {
		t.Logf("%v: %d records are copied", time.Since(began).Round(time.Millisecond), len(seen))
		var values []string
		for i := range atOnce {
			values = append(values, fmt.Sprintf("%d-%d", round, i))
		}
		send(t, b, from, values...)
		follow(round*atOnce + atOnce/2)
		if round%2 == 0 {
			job.end(t, syscall.SIGKILL)
			job = flinkCopy(t, b, from, to, state, naming)
			continue
		}
		if err := b.Kill(); err != nil {
			t.Fatal(err)
		}
		if err := b.Restart(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	follow(rounds * atOnce)
	job.end(t, syscall.SIGKILL)
	if got := valuesOf(t, b, to, kgo.ReadCommitted()); len(got) != rounds*atOnce {
		t.Errorf("%d records are committed, not %d", len(got), rounds*atOnce)
	}
}
