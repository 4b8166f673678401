//go:build processes

package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/admin"
)

func libraryClient(t *testing.T, cfg client.Config) *client.Client {
	t.Helper()
	c, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// All nodes are restarted in turn under a long job. It runs once, although another worker waits.
func TestRollingRestartUnderALongJobOfTheLibrary(t *testing.T) {
	t.Parallel()
	nodes := clusterWith(t, 3, "--set", "offsets.topic.num.partitions=1", "--set", "share.coordinator.state.topic.num.partitions=1")
	awaitStatus(t, exitOK, "nodes       3 up\n")
	want(t, succeed(t, "", "queue", "create", "jobs", "--visibility", "3s", "-p", "1"),
		"topic         jobs: created, 1 partition, 3 replicas", "dlq.jobs: created, 1 partition, 3 replicas")
	succeed(t, "long\n", "produce", "jobs")

	ctx, cancel := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	defer workers.Wait()
	defer cancel()
	var runs atomic.Int32
	var job atomic.Pointer[client.Message]
	finish := make(chan struct{})
	for range 2 {
		c := libraryClient(t, client.Config{Brokers: []string{nodes[0].address, nodes[1].address, nodes[2].address}})
		workers.Go(func() {
			err := c.Subscribe(ctx, "jobs", func(running context.Context, m *client.Message) error {
				runs.Add(1)
				job.Store(m)
				select {
				case <-running.Done():
					t.Errorf("the job was stopped: %v", context.Cause(running))
				case <-finish:
				case <-ctx.Done():
				}
				return nil
			}, client.Options{})
			if err != nil {
				t.Error(err)
			}
		})
	}
	await(t, "the job begins", func() bool { return job.Load() != nil })
	for _, s := range nodes {
		s.stop()
		s.start()
		awaitStatus(t, exitOK, "nodes       3 up\n", "all in sync")
		before := job.Load().Deadline()
		await(t, "the lock is extended", func() bool { return t.Failed() || job.Load().Deadline().After(before) })
	}
	close(finish)
	if err := job.Load().Wait(ctx); err != nil {
		t.Errorf("its acknowledgement: %v", err)
	}
	if q := queueOf(t, "jobs"); runs.Load() != 1 || *q.Ready+*q.Locked+*q.Delayed != 0 {
		t.Errorf("the job ran %d times, and the queue is %+v", runs.Load(), q)
	}
}

// The jobs of a deleted queue do not run again, until somebody makes the queue again.
func TestWorkerAfterQueueDelete(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q")
	succeed(t, "a\n", "produce", "q")
	succeed(t, "", "queue", "delete", "q")
	ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
	defer cancel()
	err := libraryClient(t, client.Config{Brokers: []string{s.address}}).Subscribe(ctx, "q", func(context.Context, *client.Message) error {
		cancel()
		return nil
	}, client.Options{})
	want(t, fmt.Sprint(err), "the queue was deleted", "fanfold queue create q")
	want(t, succeed(t, "", "queue", "create", "q"), "share.auto.offset.reset = earliest")
	awaitQueue(t, "the job is there", func(q admin.QueueState) bool { return q.Ready != nil && *q.Ready == 1 }, "q")
}

// A wrong login or wrong TLS is an error of each call, and no reason to wait.
func TestLibraryWithWrongSecurity(t *testing.T) {
	t.Parallel()
	s := newSecuredServer(t, nil)
	security, err := (&app{securityFlags: securityFlags{user: "admin", passwordFile: s.password, authorities: s.authority()}}).clientSecurity()
	if err != nil {
		t.Fatal(err)
	}
	at := []string{s.address}
	if err := libraryClient(t, client.Config{Brokers: at, TLS: security.TLS, User: "admin", Password: "secret"}).CreateQueue(t.Context(), "jobs", client.QueueOptions{}); err != nil {
		t.Fatal(err)
	}
	var all sync.WaitGroup
	for says, cfg := range map[string]client.Config{
		"SASL_AUTHENTICATION_FAILED": {Brokers: at, TLS: security.TLS, User: "admin", Password: "wrong"},
		"certificate":                {Brokers: at, TLS: &tls.Config{}, User: "admin", Password: "secret"},
		"is TLS missing":             {Brokers: at, User: "admin", Password: "secret"},
		"is SASL missing":            {Brokers: at, TLS: security.TLS},
	} {
		c := libraryClient(t, cfg)
		for name, call := range map[string]func(context.Context) error{
			"Publish":   func(ctx context.Context) error { return c.Publish(ctx, client.Message{Topic: "jobs"}) },
			"Subscribe": func(ctx context.Context) error { return c.Subscribe(ctx, "jobs", nil, client.Options{}) },
			"SubscribeInOrder": func(ctx context.Context) error {
				return c.SubscribeInOrder(ctx, "jobs", nil, client.Options{Group: "readers"})
			},
		} {
			all.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), readyWithin)
				defer cancel()
				if err := call(ctx); ctx.Err() != nil || !strings.Contains(fmt.Sprint(err), says) {
					t.Errorf("%s does not say %q in time: %v", name, says, err)
				}
			})
		}
	}
	all.Wait()
}
