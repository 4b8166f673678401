//go:build processes

package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/setting"
)

// queueOf is what describe tells of a queue.
func queueOf(t *testing.T, args ...string) admin.QueueState {
	t.Helper()
	return decode[admin.QueueState](t, succeed(t, "", append([]string{"queue", "describe", "-o", "json"}, args...)...))
}

func TestQueueWithoutATopic(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)

	want(t, succeed(t, "", "queue", "create", "a", "--dry-run"), `would create queue "a"`, "dlq.a: would be created")
	want(t, succeed(t, "", "queue", "create", "a", "--max-length", "2"), `created queue "a"`)
	succeed(t, "", "queue", "create", "a", "--group", "second")
	want(t, succeed(t, "", "topic", "delete", "a"), `leaves queue "a" without a topic`, "fanfold queue delete a --group second")
	want(t, succeed(t, "", "queue", "list"), "without a topic")
	want(t, succeed(t, "", "queue", "describe", "a"), "its topic was deleted")
	succeed(t, "", "queue", "delete", "a", "--group", "second")
	fail(t, exitFailed, "there is no queue", "", "queue", "describe", "a", "--group", "second")

	want(t, succeed(t, "", "queue", "create", "a"), `created queue "a"`)
	if q := queueOf(t, "a"); q.NoTopic || slices.ContainsFunc(q.Configs, func(c admin.DescribedConfig) bool { return c.Name == setting.MaxJobs }) {
		t.Errorf("the new queue has inherited: %+v", q)
	}
	want(t, succeed(t, "", "group", "delete", "a"), `deletes queue "a"`)
}

// TestQueueCreate makes a queue, finds what was published before the first worker came, and
// is told what there is when it is made again.
func TestQueueCreate(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)

	fail(t, exitFailed, "fanfold queue create emails", "", "queue", "describe", "emails")
	want(t, succeed(t, "", "queue", "create", "emails", "--visibility", "2s", "-p", "2"),
		`created queue "emails"`, "emails: created, 2 partitions", "dlq.emails: created", "share.record.lock.duration.ms = 2000 (2s)", "share.auto.offset.reset = earliest",
		"fanfold.delivery.delays = true", "share.isolation.level = read_committed", "fanfold.retry.backoff.ms = 1000",
		"fanfold produce emails", "fanfold queue work emails --exec")
	succeed(t, "a\nb\nc\n", "produce", "emails")
	q := queueOf(t, "emails")
	if *q.Ready != 3 || *q.Locked != 0 || len(q.Partitions) != 2 || q.DeadTopic != "dlq.emails" || *q.Dead != 0 || q.Oldest == nil || len(q.Advice) != 1 {
		t.Errorf("%+v", q)
	}
	want(t, succeed(t, "", "queue", "describe", "emails"), "3 jobs ready, and there are no workers", "fanfold queue work emails --exec")
	if l := decode[[]admin.QueueState](t, succeed(t, "", "queue", "list", "em*", "-o", "json")); len(l) != 1 || *l[0].Ready != 3 {
		t.Errorf("%+v", l)
	}

	again := decode[admin.MadeQueue](t, succeed(t, "", "queue", "create", "emails", "-o", "json"))
	if !again.Existed || len(again.Created)+len(again.Changes)+len(again.Notes) != 0 {
		t.Errorf("made again: %+v", again)
	}
	again = decode[admin.MadeQueue](t, succeed(t, "", "queue", "create", "emails", "--max-deliveries", "3", "--partitions", "8", "-o", "json"))
	if !slices.Equal(again.Changes, []admin.TopicChanged{{What: setting.Deliveries, Before: "5", After: "3"}}) || len(again.Notes) != 1 {
		t.Errorf("made again otherwise: %+v", again)
	}
	want(t, succeed(t, "", "queue", "create", "emails", "--order-by-key", "--delays=false"), "fanfold.delivery.delays = false (was true)", "fanfold.delivery.order = key (was none)")
	want(t, succeed(t, "", "queue", "create", "emails", "--order-by-key=false"), "fanfold.delivery.order = none (was key)")
	if q := queueOf(t, "emails"); *q.Ready != 3 {
		t.Errorf("made again, it has %d of 3 records", *q.Ready)
	}

	want(t, succeed(t, "", "queue", "create", "emails", "--group", "audit", "--no-dead-letters"), `created queue "emails" of group "audit"`, "emails: exists", "lost")
	if q := queueOf(t, "emails", "--group", "audit"); *q.Ready != 3 || q.DeadTopic != "" {
		t.Errorf("of another group: %+v", q)
	}
	fail(t, exitFailed, `did you mean: emails, emails --group audit`, "", "queue", "describe", "emails", "-g", "other")
}

// TestQueueCreateRefuses holds what a queue cannot be.
func TestQueueCreateRefuses(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	s.createTopic("t", 1)
	succeed(t, "a\n", "produce", "t")
	succeed(t, "", "consume", "t", "--group", "readers", "-e")
	fail(t, exitFailed, "not a share group", "", "queue", "create", "t", "--group", "readers")
	fail(t, exitFailed, `topic "a/b"`, "", "queue", "create", "a/b")
	fail(t, exitFailed, `topic "a b"`, "", "queue", "create", "a b", "--no-dead-letters")
	fail(t, exitFailed, "choose another with --dead-letters", "", "queue", "create", strings.Repeat("x", 247))
	fail(t, exitFailed, `take dlq.bad`, "", "queue", "create", "x", "--dead-letters", "bad")
	fail(t, exitFailed, "cannot hold its own dead letters", "", "queue", "create", "dlq.x", "--dead-letters", "dlq.x")
	fail(t, exitFailed, "invalid value 30d for --backoff: it must be from", "", "queue", "create", "x", "--backoff", "30d")
	for _, args := range [][]string{
		{"--visibility", "10ms"}, {"--visibility", "13h"}, {"--max-deliveries", "0"}, {"--partitions", "0"}, {"--replicas", "40000"}, {"--dead-letters", "dlq.x", "--no-dead-letters"},
	} {
		fail(t, exitUsage, "--", "", append([]string{"queue", "create", "x"}, args...)...)
	}
	if topics := decode[[]admin.ListedTopic](t, succeed(t, "", "topic", "list", "-o", "json")); len(topics) != 1 {
		t.Errorf("what was refused has made something: %+v", topics)
	}
}

func TestDeletedDeadLetterQueueIsReported(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	const finding = "dlq.q, which protects its dead letters"
	succeed(t, "", "queue", "create", "q")
	want(t, succeed(t, "", "queue", "delete", "dlq.q", "--dry-run"), "topic dlq.q still receives dead letters")
	want(t, succeed(t, "", "queue", "delete", "dlq.q"), "topic dlq.q still receives dead letters")
	want(t, succeed(t, "", "queue", "describe", "q"), finding, "keep them with: fanfold queue create q")

	succeed(t, "", "queue", "create", "q")
	if out := succeed(t, "", "queue", "describe", "q"); strings.Contains(out, finding) {
		t.Errorf("the remedy did not help:\n%s", out)
	}
	for _, name := range []string{"q", "dlq.q"} {
		if out := succeed(t, "", "queue", "delete", name); strings.Contains(out, "warning") {
			t.Errorf("no queue sends dead letters to %s:\n%s", name, out)
		}
	}
}

// TestQueueDelete deletes a group, and the topics of a queue only where that is asked for
// and no other group loses its jobs.
func TestQueueDelete(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q", "--visibility", "9s")
	succeed(t, "", "queue", "create", "q", "--group", "other")
	succeed(t, "a\n", "produce", "q")

	want(t, succeed(t, "", "queue", "delete", "q", "--dry-run"), "would be deleted: group q, with 1 job not finished", "kept with all records: q, dlq.q")
	fail(t, exitFailed, `share group "other" works on topic q too`, "", "queue", "delete", "q", "--topics")
	succeed(t, "", "queue", "describe", "q")
	want(t, succeed(t, "", "queue", "delete", "q", "--group", "other"), "deleted: group other")
	want(t, succeed(t, "", "queue", "delete", "q", "--topics"), "deleted: group q", "deleted: topic q", "deleted: topic dlq.q")
	fail(t, exitFailed, "there is no queue", "", "queue", "delete", "q")
	want(t, succeed(t, "", "queue", "delete", "q", "--if-exists"), "does not exist")
	if made := decode[admin.MadeQueue](t, succeed(t, "", "queue", "create", "q", "-o", "json")); slices.ContainsFunc(made.Changes, func(c admin.TopicChanged) bool { return c.What == setting.Visibility }) || made.Existed {
		t.Errorf("a new queue has what the old one had: %+v", made)
	}
	if q := queueOf(t, "q"); slices.ContainsFunc(q.Configs, func(c admin.DescribedConfig) bool { return c.Name == setting.Visibility }) {
		t.Errorf("a new queue has the settings of the old one: %+v", q.Configs)
	}
}

// awaitQueue polls a queue until it is as it has to be.
func awaitQueue(t *testing.T, what string, ok func(admin.QueueState) bool, args ...string) admin.QueueState {
	t.Helper()
	for began := time.Now(); ; pause(t.Context(), 20*time.Millisecond) {
		q := queueOf(t, args...)
		if ok(q) {
			return q
		}
		if time.Since(began) > readyWithin {
			t.Fatalf("%s: %+v", what, q)
		}
	}
}

// TestNewQueueKeepsOldJobs publishes jobs whose time is long past into a queue that was just
// made, as when they are taken over from another system. Retention deletes such records of
// other topics.
func TestNewQueueKeepsOldJobs(t *testing.T) {
	t.Parallel()
	s := newServer(t, "--set", "log.retention.check.interval.ms=1000")
	s.start()
	useBrokers(t, s.address)
	s.createTopic("other", 1)
	succeed(t, "", "queue", "create", "q", "--max-deliveries", "1")
	for _, topic := range []string{"q", "other"} {
		succeed(t, "old\n", "produce", topic, "--timestamp", "2020-01-01T00:00:00Z")
	}
	awaitDeletion := func() {
		t.Helper()
		for began := time.Now(); succeed(t, "", "consume", "other", "--from", "beginning", "-e") != ""; pause(t.Context(), 100*time.Millisecond) {
			if time.Since(began) > readyWithin {
				t.Fatal("retention deletes nothing")
			}
		}
	}
	awaitDeletion()
	if states, _ := peek(t, "q"); states != "ready:old" {
		t.Fatalf("after retention, the queue has %q", states)
	}

	// It becomes a dead letter, which stays too, whatever the retention of their topic is.
	succeed(t, "", "topic", "alter", "dlq.q", "--config", "retention.ms=1")
	fanfold(t, "", "queue", "work", "q", "-e", "--exec", "exit 1")
	succeed(t, "old\n", "produce", "other", "--timestamp", "2020-01-01T00:00:00Z")
	awaitDeletion()
	if states, _ := peek(t, "q"); states != "dead:old" {
		t.Errorf("after retention, the queue has %q", states)
	}
}

func TestQueueCreateExplainsRetries(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	for _, step := range []struct{ flags, text string }{
		{"--dry-run", "about 15s in total, with 1s to 8s between"},
		{"", "gets 5 attempts, and then becomes a dead letter"},
		{"--max-deliveries 15 --backoff 10s --max-backoff 10m", "about 1h31m in total, with 10s to 10m between"},
		{"--max-deliveries 3 --dry-run", "about 30s in total"},
		{"", "gets 15 attempts"},
		{"-c fanfold.retry.backoff.policy=fixed", "about 2m20s in total, with 10s between"},
		{"--backoff 0", "retried immediately"},
		{"--max-deliveries none", "no limit on attempts"},
		{"--max-deliveries 1 --no-dead-letters", "not retried: it is dropped"},
		{"--order-by-key", "same key run one at a time"},
		{"--ttl 10m", "expires if it waits for more than 10m"},
	} {
		out := succeed(t, "", strings.Fields("queue create q "+step.flags)...)
		beforeConfigs, _, _ := strings.Cut(out, " = ")
		want(t, beforeConfigs, step.text)
	}
	succeed(t, "", "queue", "create", "first")
	want(t, succeed(t, "", "queue", "create", "second", "--group", "first", "--dry-run"), "becomes a dead letter", "about 15s")
}
