//go:build processes

package main

import (
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
)

// beginShareGroup makes a share group that begins with the first records of a topic.
func beginShareGroup(t *testing.T, address, group, topic string, partitions int32) {
	t.Helper()
	cl, err := kgo.NewClient(kgo.SeedBrokers(address))
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	var begin kadm.Offsets
	for p := range partitions {
		begin.AddOffset(topic, p, 0, -1)
	}
	if answers, err := kadm.NewClient(cl).AlterShareGroupOffsets(t.Context(), group, begin); err != nil || !answers.Ok() {
		t.Fatal(err, answers)
	}
}

// TestShareGroup shows a share group of our own broker while it is read and after, and
// what its deletion would take.
func TestShareGroup(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	s.start()
	useBrokers(t, s.address)
	s.createTopic("t", 2)
	succeed(t, "a\nb\nc\nd\n", "produce", "t", "-p", "0")

	beginShareGroup(t, s.address, "workers", "t", 2)
	cl, err := kgo.NewClient(kgo.SeedBrokers(s.address), kgo.ConsumeTopics("t"), kgo.ShareGroup("workers"), kgo.ShareMaxRecords(2), kgo.ShareMaxRecordsStrict())
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	fetches := cl.PollFetches(t.Context())
	if err := fetches.Err(); err != nil || fetches.NumRecords() != 2 {
		t.Fatal(err, fetches.NumRecords())
	}
	awaitGroup(t, "workers", func(g admin.Group) bool {
		return g.Type == "share" && g.State == "Stable" && len(g.Members) == 1 && len(g.Members[0].Assigned) == 1
	})
	want(t, succeed(t, "", "group", "describe", "workers"), "type         share (KIP-932)", "members      1", "t:0-1")
	fail(t, exitFailed, "has active members", "", "group", "delete", "workers", "--dry-run")
	fail(t, exitFailed, "kafka-share-groups.sh --reset-offsets", "", "group", "reset-offsets", "workers", "--topic", "t", "--to-earliest")
	cl.MarkAcks(kgo.AckAccept, fetches.Records()...)
	if err := cl.FlushAcks(t.Context()); err != nil {
		t.Fatal(err)
	}
	cl.Close()

	awaitGroup(t, "workers", func(g admin.Group) bool {
		return g.State == "Empty" && len(g.Partitions) == 2 && g.Partitions[0].Committed != nil && *g.Partitions[0].Committed == 2
	})
	g := describeOne(t, "workers")
	if p := g.Partitions; *p[0].Lag != 2 || *p[0].End != 4 || *p[1].Lag != 0 || g.Lag != 2 || p[0].LagMillis == nil || g.LagMillis == nil {
		t.Errorf("%+v", g)
	}
	affected := decode[[]admin.DeletedGroup](t, succeed(t, "", "group", "delete", "workers", "--dry-run", "-o", "json"))
	if len(affected) != 1 || affected[0].Result != admin.WouldDelete || *affected[0].Offsets != 2 {
		t.Errorf("%+v", affected)
	}
	names := decode[[]admin.ListedGroup](t, succeed(t, "", "group", "list", "-o", "json"))
	if !slices.ContainsFunc(names, func(l admin.ListedGroup) bool { return l.Name == "workers" && l.Type == "share" }) {
		t.Errorf("after --dry-run: %+v", names)
	}
	want(t, succeed(t, "", "group", "delete", "workers", "--yes"), "deleted workers\n")
	fail(t, exitFailed, `group "workers" does not exist`, "", "group", "describe", "workers")
}
