//go:build ci

package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/client/fanfoldtest"
	"github.com/fanfold/fanfold/internal/wait"
)

func TestResultsAndEndings(t *testing.T) {
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{KeepResults: time.Hour, DedupWindow: time.Hour}))
	large := strings.Repeat("x", 200<<10)
	work(t, func(ctx context.Context) error {
		return c.Subscribe(ctx, "q", func(_ context.Context, m *client.Message) error {
			switch string(m.Value) {
			case "dead":
				m.SetResult("ignored")
				return client.Reject(errors.New("no such user"))
			case "NaN":
				m.SetResult(math.NaN())
			case "too large":
				m.SetResult(large + large)
			case "large":
				m.SetResult(large)
			}
			return nil
		}, client.Options{Concurrency: 20})
	})
	resultOf := func(job client.Published) (value string, _ error) {
		must(t, job.Err)
		result, err := c.Jobs("").Wait(t.Context(), job.Ref)
		if err == nil {
			err = result.Decode(&value)
		}
		return value, err
	}
	for value, want := range map[string]struct {
		err  error
		text string
	}{
		"dead": {client.ErrJobDead, "no such user"}, "NaN": {client.ErrNoValue, "NaN"},
		"too large": {client.ErrNoValue, "256 KiB"}, "nothing": {client.ErrNoValue, "did not set one"},
	} {
		m := client.Message{Topic: "q", Value: []byte(value), ID: value}
		for _, job := range c.PublishJobs(t.Context(), m, m) { // one of them is a duplicate
			if _, err := resultOf(job); !errors.Is(err, want.err) || !strings.Contains(err.Error(), want.text) {
				t.Errorf("%s: %v, want %v", value, err, want)
			}
		}
	}
	for _, job := range c.PublishJobs(t.Context(), slices.Repeat([]client.Message{{Topic: "q", Value: []byte("large")}}, 20)...) {
		if value, err := resultOf(job); value != large {
			t.Errorf("%s has %d bytes: %v", job.Name, len(value), err)
		}
	}
	cancelled := c.PublishJobs(t.Context(), client.Message{Topic: "q", Delay: time.Hour})[0]
	_, err := c.Jobs("").Cancel(t.Context(), cancelled.Ref)
	must(t, err)
	if _, err := resultOf(cancelled); !errors.Is(err, client.ErrNoResult) {
		t.Errorf("a cancelled job: %v", err)
	}
	cancelled.Ref += "0"
	if _, err := resultOf(cancelled); !errors.Is(err, client.ErrNoJob) {
		t.Errorf("another job's handle: %v", err)
	}
}

// There are more waits than connections for them, so some share a watch.
func TestWaitsSurviveBrokerFailures(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		const count = 200
		cluster, c := startCluster(t, "jobs", 3)
		must(t, c.CreateQueue(t.Context(), "jobs", client.QueueOptions{KeepResults: time.Hour}))
		ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
		defer cancel()
		var waits sync.WaitGroup
		defer waits.Wait()
		for _, value := range numbered(count) {
			job := c.PublishJobs(ctx, client.Message{Topic: "jobs", Key: []byte(value), Value: []byte(value)})[0]
			must(t, job.Err)
			waits.Go(func() {
				if r, err := c.Jobs("").Wait(ctx, job.Ref); err != nil || string(r.Value) != value || r.Duration < 100*time.Millisecond {
					t.Errorf("job %s has the result %+v: %v", value, r, err)
				}
			})
		}
		seen := newTally()
		work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "jobs", func(_ context.Context, m *client.Message) error {
				wait.For(ctx, 100*time.Millisecond) // the job's work
				m.SetResult(json.RawMessage(m.Value))
				seen.add(m)
				return nil
			}, client.Options{Concurrency: 2})
		})
		failInTurn(t, cluster, seen, count, 10)
	})
}

func TestSkippedRepeatRecordsNoResult(t *testing.T) {
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{KeepResults: time.Hour}))
	handler := client.Idempotent(client.NewMemoryStore(10), func(context.Context, *client.Message) error { return nil })
	work(t, func(ctx context.Context) error { return c.Subscribe(ctx, "q", handler, client.Options{}) })
	for _, want := range []error{nil, client.ErrNoResult} {
		name, err := c.PublishJob(t.Context(), client.Message{Topic: "q", ID: "same"})
		must(t, err)
		if _, err := c.Jobs("").Wait(t.Context(), name); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", name, err, want)
		}
	}
}

// All of these acks are due at once, and have more tagged fields than a broker accepts in one request.
func TestManyResultsAtOnce(t *testing.T) {
	const count = 12_000
	c := fanfoldtest.Start(t).Client()
	must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{KeepResults: time.Hour, Partitions: 1, Visibility: time.Hour}))
	publish(t, c, "q", numbered(count)...)
	seen := newTally()
	work(t, func(ctx context.Context) error {
		return c.SubscribeBatch(ctx, "q", func(_ context.Context, batch []*client.Message) client.Failed {
			for _, m := range batch {
				m.SetResult(m.Offset)
				seen.add(m)
			}
			return nil
		}, client.Options{Concurrency: 1, BatchSize: count, BatchWait: 5 * time.Second})
	})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for offset := count - 1; offset >= 0; offset -= 499 {
		r, err := c.Jobs("").Wait(ctx, fmt.Sprint("q:0:", offset))
		if err != nil || string(r.Value) != fmt.Sprint(offset) || seen.repeated() > 0 {
			t.Fatalf("job %d has the result %+v, %v, after %d repeats", offset, r, err, seen.repeated())
		}
	}
}

func TestRenewalsDoNotWaitForResults(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		_, c := startCluster(t, "other", 1)
		admin := kadm.NewClient(c.Kafka())
		deleteResults := func() {
			_, err := admin.DeleteTopic(t.Context(), "results.q")
			must(t, err)
		}
		must(t, c.CreateQueue(t.Context(), "q", client.QueueOptions{Partitions: 1, KeepResults: time.Hour, Visibility: 6 * time.Second}))
		deleteResults()
		_, err := admin.CreateTopic(t.Context(), 1, 3, nil, "results.q") // it is not the queue's, so no result can be stored
		must(t, err)
		jobs := c.PublishJobs(t.Context(), client.Message{Topic: "q", Value: []byte("1m")}, client.Message{Topic: "q", Value: []byte("2s")})
		ran := make(chan error, 10)
		stop := work(t, func(ctx context.Context) error {
			return c.Subscribe(ctx, "q", func(ctx context.Context, m *client.Message) error {
				takes, _ := time.ParseDuration(string(m.Value))
				wait.For(ctx, takes)
				ran <- context.Cause(ctx)
				return nil
			}, client.Options{Concurrency: 2})
		})
		must(t, errors.Join(<-ran, <-ran))
		deleteResults()
		for _, job := range jobs {
			if result, err := c.Jobs("").Wait(t.Context(), job.Ref); err != nil || result.Attempt != 1 {
				t.Errorf("%s: %+v, %v", job.Ref, result, err)
			}
		}
		stop()
	})
}
