//go:build processes && unix

package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/proctest"
)

const resultsCommand = "test-results-worker"

func init() { programs[resultsCommand] = workForResults }

// A broker and its workers are killed again and again, while the workers take jobs and publish a
// result for each. In the end each job has one result.
func TestKilledBrokerAndWorkersPublishEachResultOnce(t *testing.T) {
	t.Parallel()
	kills, seed := longtest.Count(t, 3, 3, 50), longtest.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	s := newServer(t, "--set", "transaction.state.log.num.partitions=2", "--set", "share.coordinator.state.topic.num.partitions=2",
		"--set", "transaction.abort.timed.out.transaction.cleanup.interval.ms=500")
	s.start()
	on := []string{"--brokers", s.address}
	succeed(t, "", append([]string{"queue", "create", "jobs", "--partitions", "2", "--max-deliveries", "100", "--backoff", "0"}, on...)...)
	succeed(t, "", append([]string{"topic", "create", "results", "--partitions", "2"}, on...)...)
	jobs := 150 * kills
	var text strings.Builder
	for i := range jobs {
		fmt.Fprintln(&text, "job", i)
	}
	succeed(t, text.String(), append([]string{"produce", "jobs"}, on...)...)
	workers := make([]*proctest.Process, 2)
	for i := range workers {
		workers[i] = startProgram(t, proctest.Options{Args: []string{resultsCommand, s.address}, Limit: time.Hour})
	}
	for i := range kills {
		waitFor(s, time.Duration(100+random.IntN(400))*time.Millisecond)
		if w := &workers[i%len(workers)]; i%3 < 2 {
			(*w).Kill()
			*w = startProgram(t, proctest.Options{Args: []string{resultsCommand, s.address}, Limit: time.Hour})
		}
		if i%3 > 0 {
			s.Kill()
			s.launch()
			s.awaitReady()
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for {
		r := fanfold(t, "", append([]string{"consume", "results", "-e", "--isolation", "read_committed"}, on...)...)
		seen := map[string]int{}
		for line := range strings.Lines(r.stdout) {
			if seen[line]++; seen[line] > 1 {
				t.Fatalf("there are two results: %s", line)
			}
		}
		if len(seen) == jobs {
			break
		}
		if !pause(ctx, 200*time.Millisecond) {
			t.Fatalf("%d of %d jobs have results\n%s", len(seen), jobs, fanfold(t, "", append([]string{"queue", "peek", "jobs"}, on...)...).stdout)
		}
	}
}

// workForResults publishes a result for each job until it is killed: os.Args has the broker.
func workForResults() {
	c, err := client.New(client.Config{Brokers: []string{os.Args[2]}})
	if err != nil {
		panic(err)
	}
	panic(c.Subscribe(context.Background(), "jobs", func(ctx context.Context, m *client.Message) error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		err := m.AckWith(ctx, client.Message{Topic: "results", Value: append([]byte("result of "), m.Value...)})
		return client.RetryAfter(10*time.Millisecond, err)
	}, client.Options{Concurrency: 4}))
}
