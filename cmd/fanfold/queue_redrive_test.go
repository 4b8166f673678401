//go:build processes

package main

import (
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// TestQueueRedrive has dead letters worked on again: by their own group, once, and also after
// a redrive that ended between its two steps.
func TestQueueRedrive(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q", "--max-deliveries", "1")
	succeed(t, "", "queue", "create", "q", "--group", "audit")
	succeed(t, "k1:a\nk2:b\nk2:c\nk3:d\n", "produce", "q", "-K", ":")
	want(t, succeedQuietly(t, "queue", "work", "q", "-g", "audit", "-e", "--exec", "true"), "4 done")
	work := func(command string) string { return succeedQuietly(t, "queue", "work", "q", "-e", "--exec", command) }
	want(t, work("exit 1"), "4 nacked")
	awaitQueue(t, "four dead letters", func(q admin.QueueState) bool { return *q.Dead == 4 && *q.Dying == 0 }, "q")

	want(t, succeed(t, "", "queue", "redrive", "q", "--dry-run"), "would be redriven: 4 jobs")
	want(t, succeed(t, "", "queue", "redrive", "q", "--key", "k2", "--dry-run"), "would be redriven: 2 jobs")
	want(t, succeed(t, "", "queue", "redrive", "q", "--reason", "no such reason"), "redriven: 0 jobs")
	want(t, succeed(t, "", "queue", "redrive", "q", "--key", "k2"), "redriven: 2 jobs")
	if states, _ := peek(t, "q"); states != "ready:b ready:c dead:a dead:d" && states != "dead:a ready:b ready:c dead:d" {
		t.Errorf("after two were redriven: %s", states)
	}
	if q := queueOf(t, "q", "-g", "audit"); *q.Ready != 0 {
		t.Errorf("another group gets %d jobs again", *q.Ready)
	}
	want(t, work("true"), "2 jobs in", "2 done")

	// As a redrive leaves it that was killed before its dead letter was finished with: no worker
	// gets the job before the next redrive.
	a := newTestApp(t, nil, &output{}, &output{})
	a.brokers, a.timeout = []string{s.address}, readyWithin
	c, err := a.connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	hold := func(partition *kmsg.Tags, last int64) { queuewire.BringBackLater(partition, last, time.Minute) }
	if err := jobs.ChangeSpans(t.Context(), c.Cluster(), admin.Queue{Topic: "q", Group: "q"}, []jobs.Span{{Partition: 0, First: 0, Last: 0}}, hold); err != nil {
		t.Fatal(err)
	}
	want(t, work("true"), "0 jobs")
	began := time.Now()
	want(t, succeed(t, "", "queue", "redrive", "q", "--rate", "4"), "redriven: 2 jobs")
	if took := time.Since(began); took < 450*time.Millisecond {
		t.Errorf("2 jobs at 4 a second took %v", took)
	}
	want(t, work("true"), "2 jobs in", "2 done")
	if states, _ := peek(t, "q"); states != "" {
		t.Errorf("at the end there are %s", states)
	}

	// What retention has removed stays a dead letter.
	succeed(t, "lost\n", "produce", "q")
	work("exit 1")
	awaitQueue(t, "a dead letter", func(q admin.QueueState) bool { return *q.Dead == 1 && *q.Dying == 0 }, "q")
	var all kadm.Offsets
	all.AddOffset("q", 0, 5, -1)
	if _, err := c.Admin.DeleteRecords(t.Context(), all); err != nil {
		t.Fatal(err)
	}
	want(t, succeed(t, "", "queue", "redrive", "q"), "redriven: 0 jobs; of 1 the topic does not have the record any more")
	if states, _ := peek(t, "q"); states != "dead:lost" {
		t.Errorf("a dead letter without its record: %s", states)
	}
	want(t, succeed(t, "", "queue", "redrive", "q", "--republish"), "redriven: 1 job\n")
	if states, records := peek(t, "q"); states != "ready:lost" || len(records[0].Headers) != 1 || records[0].Headers[0].Key != queuewire.HeaderOrigin || records[0].Deliveries != 0 {
		t.Errorf("a job that was published anew: %s, %+v", states, records)
	}
	fail(t, exitFailed, "keeps no dead letters", "", "queue", "redrive", "dlq.q")
	fail(t, exitFailed, "there is no queue", "", "queue", "redrive", "typo")
	fail(t, exitUsage, "--rate", "", "queue", "redrive", "q", "--rate", "0")
}

// rejectAll makes dead letters of all jobs of a queue, and waits until it has so many.
func rejectAll(t *testing.T, dead int64, queue ...string) {
	t.Helper()
	succeedQuietly(t, append([]string{"queue", "work", "-e", "--exec", "exit 1", "--on-failure", "reject"}, queue...)...)
	awaitQueue(t, "dead letters", func(q admin.QueueState) bool { return *q.Dead == dead && *q.Dying == 0 }, queue...)
}

// After a topic was created again, another job has the offset of a dead letter.
func TestRedriveAfterTopicIsCreatedAgain(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q")
	succeed(t, "old\n", "produce", "q")
	rejectAll(t, 1, "q")
	succeed(t, "", "topic", "delete", "q", "--yes")
	succeed(t, "", "queue", "create", "q")
	succeed(t, "new\n", "produce", "q")
	succeed(t, "", "queue", "purge", "q")
	want(t, succeed(t, "", "queue", "redrive", "q", "--dry-run"), "would be redriven: 0 jobs; of 1 the topic does not have")
	want(t, succeed(t, "", "queue", "redrive", "q"), "redriven: 0 jobs; of 1 the topic does not have")
	want(t, succeed(t, "", "queue", "redrive", "q", "--republish"), "redriven: 1 job\n")
	if states, _ := peek(t, "q"); states != "ready:old" {
		t.Errorf("the queue has %s", states)
	}
}

// A redrive does not take the dead letters that are written while it runs.
func TestRedriveEnds(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q")
	a := newTestApp(t, nil, &output{}, &output{})
	a.brokers, a.timeout = []string{s.address}, readyWithin
	c, err := a.connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	const dead = 1000 // for several steps
	addDeadLetters := func(count int) {
		var deadLetters []*kgo.Record
		for range count {
			r := &kgo.Record{Topic: "dlq.q", Value: []byte("job")}
			for name, value := range map[string]string{queuewire.DeadTopic: "q", queuewire.DeadGroup: "q", queuewire.DeadPartition: "0", queuewire.DeadOffset: "0", queuewire.DeadTopicID: "other"} {
				r.Headers = append(r.Headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
			}
			deadLetters = append(deadLetters, r)
		}
		if err := c.ProduceSync(t.Context(), deadLetters...).FirstErr(); err != nil {
			t.Fatal(err)
		}
	}
	addDeadLetters(dead)
	r := jobs.Redrive{Queue: admin.Queue{Topic: "q", Group: "q"}, Republish: true}
	r.Progress = func(queuewire.ChangedJobs) { addDeadLetters(1) }
	if result, err := r.Run(t.Context(), c.ChangeJobs); err != nil || result.Jobs != dead || !result.Complete {
		t.Errorf("%+v, %v", result, err)
	}
}

// Groups of one topic have one dead-letter topic, and each has only its own dead letters there.
func TestDeadLettersOfOtherGroups(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q", "-g", "charging")
	succeed(t, "", "queue", "create", "q", "-g", "shipping")
	succeed(t, "a\nb\n", "produce", "q")
	rejectAll(t, 2, "q", "-g", "charging")
	if q := queueOf(t, "q", "-g", "shipping"); *q.Dead != 0 || strings.Contains(strings.Join(q.Advice, ""), "dead letters") {
		t.Errorf("a group where nothing failed has %d dead letters: %v", *q.Dead, q.Advice)
	}
	rejectAll(t, 2, "q", "-g", "shipping")
	want(t, succeed(t, "", "queue", "purge", "q", "-g", "shipping", "--dead-letters", "--dry-run"), "would be purged: 2 jobs")
	want(t, succeed(t, "", "queue", "purge", "q", "-g", "shipping", "--dead-letters"), "purged: 2 jobs")
	for group, left := range map[string]string{"charging": "dead:a dead:b", "shipping": ""} {
		if states, _ := peek(t, "q", "-g", group); states != left {
			t.Errorf("%s has %q, want %q", group, states, left)
		}
	}
	succeed(t, "", "queue", "create", "other", "--dead-letters", "dlq.q")
	fail(t, exitFailed, "has its dead letters in topic dlq.q", "", "queue", "delete", "other", "--topics")
}

// More partitions break order by key, so they need a yes.
func TestPartitionsOfOrderedQueue(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q")
	succeed(t, "", "topic", "alter", "q", "-p", "2")
	want(t, succeed(t, "", "queue", "create", "q", "--order-by-key", "-p", "3"), "break the order by key")
	fail(t, exitFailed, "again with --yes; nothing was changed", "", "topic", "alter", "q", "-p", "3")
	succeed(t, "", "topic", "alter", "q", "-p", "2")
	want(t, succeedQuietly(t, "topic", "alter", "q", "-p", "3", "--yes"), `warning: queue "q" delivers in order by key`)
}
