//go:build processes

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/fanfold/fanfold/internal/admin"
)

// TestConsumeShareGroup reads as a member of a share group, which gives it each record once.
func TestConsumeShareGroup(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	succeed(t, "", "queue", "create", "q")
	succeed(t, "a\nb\nc\n", "produce", "q")
	want(t, succeed(t, "", "consume", "q", "--share-group", "q", "-n", "1"), "a\n")
	// The client may have fetched one record more when it ends. It gives that back, and the
	// delivery counts.
	if states, records := peek(t, "q"); states != "ready:b ready:c" || records[0].Deliveries > 1 || records[1].Deliveries != 0 {
		t.Errorf("after one was read: %s, %+v", states, records)
	}
	if got := succeed(t, "", "consume", "q", "--share-group", "q", "-e", "-f", `%o %s\n`); got != "1 b\n2 c\n" {
		t.Errorf("the rest is %q", got)
	}
	if got := succeed(t, "", "consume", "q", "--share-group", "q", "-e"); got != "" {
		t.Errorf("again: %q", got)
	}
	fail(t, exitUsage, "cannot be used together", "", "consume", "q", "--share-group", "q", "--from", "end")
}

// TestShareGroupGetsAllOfAddedPartitions: the topic of a share group that nobody works for gets
// more partitions. The group begins there with the first record, although it has begun at the
// end of the topic.
func TestShareGroupGetsAllOfAddedPartitions(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	s.createTopic("t", 1)
	succeed(t, "old\n", "produce", "t")
	if got := succeed(t, "", "consume", "t", "--share-group", "g", "-e"); got != "" {
		t.Errorf("a new group begins with %q", got)
	}
	succeed(t, "", "topic", "alter", "t", "--partitions", "3")
	succeed(t, "one\n", "produce", "t", "-p", "1")
	succeed(t, "two\n", "produce", "t", "-p", "2")
	awaitQueue(t, "the new partitions count", func(q admin.QueueState) bool { return *q.Ready == 2 }, "t", "--group", "g")
	got := strings.Fields(succeed(t, "", "consume", "t", "--share-group", "g", "-e"))
	if slices.Sort(got); !slices.Equal(got, []string{"one", "two"}) {
		t.Errorf("the group gets %q of the new partitions", got)
	}
}
