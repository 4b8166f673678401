package main

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queuewire"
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
	want(t, work("exit 1"), "4 released")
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

	// As a redrive leaves it that was killed before its letter was finished with: no worker
	// gets the job before the next redrive.
	a := newTestApp(t, nil, &output{}, &output{})
	a.brokers, a.timeout = []string{s.address}, readyWithin
	c, err := a.connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	hold := func(partition *kmsg.Tags, last int64) { queuewire.BringBackLater(partition, last, time.Minute) }
	if failures, err := admin.SteerQueue(t.Context(), c, admin.Queue{Topic: "q", Group: "q"}, []admin.OffsetSpan{{Partition: 0, First: 0, Last: 0}}, hold); err != nil || len(failures) > 0 {
		t.Fatal(err, failures)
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
		t.Errorf("a letter without its record: %s", states)
	}
	want(t, succeed(t, "", "queue", "redrive", "q", "--republish"), "redriven: 1 job\n")
	if states, records := peek(t, "q"); states != "ready:lost" || len(records[0].Headers) != 0 || records[0].Deliveries != 0 {
		t.Errorf("a job that was published anew: %s, %+v", states, records)
	}
	fail(t, exitFailed, "keeps no dead letters", "", "queue", "redrive", "dlq.q")
	fail(t, exitUsage, "--rate", "", "queue", "redrive", "q", "--rate", "0")
}
