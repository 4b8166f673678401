//go:build ci || processes

package main

import (
	"context"
	"io"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/client/fanfoldtest"
)

func TestBenchQueue(t *testing.T) {
	t.Parallel()
	useBrokers(t, fanfoldtest.Start(t).Addr())
	succeed(t, "", "queue", "create", "mine")
	succeed(t, "a job\n", "produce", "mine")
	leavesNothing := func() {
		t.Helper()
		for _, kind := range []string{"topic", "group", "queue"} {
			if list := succeed(t, "", kind, "list"); strings.Contains(list, "fanfold-bench") {
				t.Fatalf("left behind: %s", list)
			}
		}
	}
	short := func(flags string) []string {
		return strings.Fields("bench queue --duration 200ms --warmup 0s " + flags)
	}

	out := succeed(t, "", short("--rate 500 --groups 2 --clients 2 --workers 3 --keys 5 --fail-percent 10 --job-time 1ms -c fanfold.delivery.order=key -o json")...)
	r := decode[queueBenchReport](t, out).Result
	if r == nil || len(r.Groups) != 2 || r.Ack == nil || r.Start == nil {
		t.Fatal(out)
	}
	for _, g := range r.Groups {
		if g.Finished != r.Published || !r.CutShort && (g.Finished != 102 || g.Failed != 10) {
			t.Error(out)
		}
	}
	want(t, succeed(t, "", short("--groups 2 -c errors.deadletterqueue.topic.name=dlq.mine -c fanfold.results.keep.ms=60000")...), "jobs/s finished per group", "verified: ")
	want(t, out, "1 replica, fanfold.delivery.order=key")
	want(t, succeed(t, "", short("--rate 1 -o json")...), `"notes"`, "too few")
	fail(t, exitUsage, "--keys", "", short("-c fanfold.delivery.order=key")...)
	fail(t, exitFailed, "no.such", "", short("-c no.such=1")...)
	leavesNothing()

	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	status := make(chan int, 1)
	go func() {
		status <- runFor(t, ctx, short("--duration 1h --rate 100"), strings.NewReader(""), io.Discard, t.Output())
	}()
	await(t, "the run's queue", func() bool { return strings.Contains(fanfold(t, "", "group", "list").stdout, "fanfold-bench") })
	interrupt()
	if got := <-status; got != exitFailed {
		t.Errorf("status %d after an interrupt", got)
	}
	leavesNothing()
	want(t, succeed(t, "", "topic", "list"), "dlq.mine")
	want(t, succeed(t, "", "queue", "peek", "mine"), "a job")
}

func TestBenchQueueRefusesBadFlags(t *testing.T) {
	t.Parallel()
	for _, flags := range []string{
		"--publishers 0", "--workers -1", "--groups 65", "--clients 0", "--rate NaN", "--job-bytes 19", "--fail-percent 101", "--keys -1",
		"--backlog 1000001", "--duration 0s", "--lost-after 0s", "--job-time 1m", "--publishers 5000 --job-bytes 900000",
	} {
		args := strings.Fields("bench queue " + flags)
		fail(t, exitUsage, args[2], "", args...)
	}
}
