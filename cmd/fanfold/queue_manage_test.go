//go:build processes

package main

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// holdJob takes one job of a queue, and has it until the test ends.
func holdJob(t *testing.T, s *server, queue string) {
	t.Helper()
	c := s.client(kgo.ConsumeTopics(queue), kgo.ShareGroup(queue), kgo.ShareMaxRecords(1), kgo.ShareMaxRecordsStrict())
	for c.PollRecords(t.Context(), 1).NumRecords() == 0 {
		if t.Context().Err() != nil {
			t.Fatal("no job came")
		}
	}
}

func peek(t *testing.T, args ...string) (states string, records []admin.QueuedRecord) {
	t.Helper()
	records = decode[[]admin.QueuedRecord](t, succeed(t, "", append([]string{"queue", "peek", "-o", "json"}, args...)...))
	for _, r := range records {
		states += r.State + ":" + *r.Value + " "
	}
	return strings.TrimSpace(states), records
}

// TestQueueManagement looks at jobs in each state without changing any, pauses, purges and
// rewinds.
func TestQueueManagement(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q", "--max-deliveries", "1", "--visibility", "1h")
	succeed(t, "bad\n", "produce", "q")
	fanfold(t, "", "queue", "work", "q", "-e", "--exec", "exit 1")
	awaitQueue(t, "a dead letter", func(q admin.QueueState) bool { return *q.Dead == 1 && *q.Dying == 0 }, "q")
	succeed(t, "a\nb\nc\n", "produce", "q")
	holdJob(t, s, "q")

	states, records := peek(t, "q")
	if states != "dead:bad locked:a ready:b ready:c" {
		t.Fatalf("peek shows %s", states)
	}
	if dead := records[0]; dead.Topic != "q" || dead.Offset != 0 || dead.Deliveries != 1 || dead.Reason == "" || dead.DeadTopic != "dlq.q" || len(dead.Headers) != 0 {
		t.Errorf("a dead letter: %+v", dead)
	}
	if locked := records[1]; locked.Until == nil || locked.Member == "" || locked.Deliveries != 1 {
		t.Errorf("a job that is worked on: %+v", locked)
	}
	if states, _ := peek(t, "q", "--state", "ready", "-n", "1"); states != "ready:b" {
		t.Errorf("the first that is ready: %s", states)
	}
	want(t, succeed(t, "", "queue", "peek", "q", "--state", "locked"), "locked for ", "by ")
	fail(t, exitUsage, "must be one of ready, locked, delayed, retrying, blocked, dead", "", "queue", "peek", "q", "--state", "lost")

	want(t, succeed(t, "", "queue", "pause", "q"), "resume it with: fanfold queue resume q")
	want(t, succeed(t, "", "queue", "pause", "q"), "is already paused")
	if q := queueOf(t, "q"); !q.Paused || !strings.Contains(strings.Join(q.Advice, "\n"), "paused") {
		t.Errorf("a queue that pauses: %+v", q)
	}
	want(t, succeed(t, "", "queue", "resume", "q"), "resumed")
	want(t, succeed(t, "", "queue", "resume", "q"), "is not paused")

	want(t, succeed(t, "", "queue", "purge", "q", "--dry-run"), "would be purged: 2 jobs; 1 stay with their workers")
	want(t, succeed(t, "", "queue", "purge", "q", "--partition", "0", "--offset", "2"), "purged: 1 job\n")
	if states, _ := peek(t, "q", "--state", "ready,locked"); states != "locked:a ready:c" {
		t.Errorf("after b was given up: %s", states)
	}
	want(t, succeed(t, "", "queue", "purge", "q"), "purged: 1 job; 1 stay")
	if states, _ := peek(t, "q"); states != "dead:bad locked:a" {
		t.Errorf("after a purge: %s", states)
	}
	want(t, succeed(t, "", "queue", "purge", "dlq.q"), "purged: 1 job")
	if states, _ := peek(t, "q"); states != "locked:a" {
		t.Errorf("after the dead letters are forgotten: %s", states)
	}

	succeed(t, "", "queue", "create", "later", "--delays")
	succeed(t, "x\ny\n", "produce", "later", "--header", "fanfold.deliver.after=1h")
	succeed(t, "now\n", "produce", "later")
	want(t, succeed(t, "", "queue", "work", "later", "-e", "--exec", "cat"), "now")
	if states, _ := peek(t, "later"); states != "delayed:x delayed:y" {
		t.Errorf("two jobs are for later: %s", states)
	}
	want(t, succeed(t, "", "queue", "purge", "later", "--partition", "0", "--offset", "1"), "purged: 1 job\n")
	if states, _ := peek(t, "later"); states != "delayed:x" {
		t.Errorf("after one was cancelled: %s", states)
	}
	want(t, succeed(t, "", "queue", "purge", "later"), "purged: 1 job\n")
	if states, _ := peek(t, "later"); states != "" {
		t.Errorf("after all were purged: %s", states)
	}

	succeed(t, "", "queue", "create", "ranges", "--partitions", "1")
	succeed(t, "a\nb\nc\nd\ne\n", "produce", "ranges")
	want(t, succeed(t, "", "queue", "purge", "ranges", "-p", "0", "--offset", "2"), "purged: 1 job\n")
	want(t, succeed(t, "", "queue", "purge", "ranges", "-p", "0", "--offset", "1-3", "--dry-run"), "would be purged: 2 jobs\n")
	want(t, succeed(t, "", "queue", "purge", "ranges", "-p", "0", "--offset", "1-3"), "purged: 2 jobs\n")
	for _, bad := range []string{"-1", "3-1", "1-", "x"} {
		fail(t, exitUsage, "FIRST-LAST", "", "queue", "purge", "ranges", "-p", "0", "--offset="+bad)
	}
	fail(t, exitUsage, "needs both", "", "queue", "purge", "q", "--offset", "2")
	fail(t, exitFailed, "has not started reading partition 7", "", "queue", "purge", "q", "--offset", "2", "--partition", "7")
}

// TestQueueRewind has a queue begin anew, but not under its workers.
func TestQueueRewind(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q")
	succeed(t, "a\nb\nc\n", "produce", "q")
	want(t, succeedQuietly(t, "queue", "work", "q", "-e", "--exec", "true"), "3 done")
	fail(t, exitUsage, "--to", "", "queue", "rewind", "q")
	moved := decode[[]jobs.RewoundPartition](t, succeed(t, "", "queue", "rewind", "q", "--to", "-2", "--dry-run", "-o", "json"))
	if len(moved) != 1 || moved[0] != (jobs.RewoundPartition{Partition: 0, Before: 3, After: 1}) {
		t.Errorf("%+v", moved)
	}
	if q := queueOf(t, "q"); *q.Ready != 0 {
		t.Errorf("--dry-run has made %d jobs ready", *q.Ready)
	}
	succeed(t, "", "queue", "rewind", "q", "--to", "1")
	if states, _ := peek(t, "q"); states != "ready:b ready:c" {
		t.Errorf("after a rewind: %s", states)
	}
	holdJob(t, s, "q")
	fail(t, exitFailed, "has active members", "", "queue", "rewind", "q", "--to", "beginning")
}

// succeedQuietly runs a verb that tells of its success on standard error, which it returns.
func succeedQuietly(t *testing.T, args ...string) string {
	t.Helper()
	r := fanfold(t, "", args...)
	if r.status != exitOK {
		t.Fatalf("fanfold %q: %+v", args, r)
	}
	return r.stderr
}
