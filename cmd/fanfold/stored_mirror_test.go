//go:build processes && unix

package main

import (
	"errors"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/mirrorwire"
	"github.com/fanfold/fanfold/internal/mirror"
)

// openStoredLevel12 opens mirrors whose source is gone. The lists of their records and bounds were made at the source.
func openStoredLevel12(t *testing.T, archive string, fromBackup bool) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	if fromBackup {
		succeed(t, "", "backup", "restore", filepath.Join(s.root, "backups"), "--data-dir", filepath.Join(s.root, "restored"))
		s.dataDir = filepath.Join(s.root, "restored")
	}
	checkStored(t, s.root, s.address, s.start, func() { s.stop() }, s.dataDir) // it writes to the promoted topic
	sample := &storedRelease{t: t, root: s.root, brokers: s.address}

	topics := storedTopics(t, sample.listed("mirrored.json"))
	names := slices.Sorted(maps.Keys(topics))
	records := sample.ask(append([]string{"consume", "-q", "-e", "-f", `%t %p %o %T %K %k %S %s %h\n`}, names...)...)
	compareLines(t, "mirrored records", sortedLines(records), sortedLines(sample.listed("mirrored.txt")))
	now := storedTopics(t, sample.ask(append([]string{"topic", "describe", "-o", "json"}, names...)...))
	for _, name := range names {
		if !slices.Equal(now[name].Partitions, topics[name].Partitions) {
			t.Errorf("%s has %+v, and its source had %+v", name, now[name].Partitions, topics[name].Partitions)
		}
		fail(t, 1, "mirror", "too early\n", "produce", name, "-q", "-k", "a", "--brokers", s.address)
	}
	want(t, sample.ask("topic", "describe", "orders"), "was promoted")

	if err := copyOffset(t, s.address, "audit", "payments"); err != nil {
		t.Errorf("a group with copied offsets takes no further one: %v", err)
	}
	if err := copyOffset(t, s.address, "shipping", "payments"); !errors.Is(err, mirrorwire.ErrMoved) {
		t.Errorf("a group that has moved answers a copied offset with %v", err)
	}

	promoted := decode[[]mirror.Promoted](t, sample.ask("mirror", "promote", "*", "--force", "--from", unusedAddress(t), "-o", "json"))
	if len(promoted) != len(names) {
		t.Fatalf("promoted are %+v, want %v", promoted, names)
	}
	want(t, strings.Join(promoted[0].Notes, "\n"), "the source deleted offsets 3 to 6 of partition 0")
	want(t, sample.ask("queue", "describe", "mail", "-o", "json"), `"ready": 3`, "share.delivery.count.limit")
	for _, name := range names {
		succeed(t, "written today\n", "produce", name, "-q", "-k", "a", "--brokers", s.address)
	}
	if complaints := s.complaints(); len(complaints) > 0 {
		t.Errorf("the broker says %q", complaints)
	}
}

// copyOffset commits the offset 1 as a mirror does.
func copyOffset(t *testing.T, broker, group, topic string) error {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(broker), kgo.RetryTimeout(time.Minute))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	a, err := mirrorwire.Call{List: &mirrorwire.List{Topic: topic}}.Ask(t.Context(), c)
	if err != nil || len(a.Mirrors) != 1 {
		t.Fatalf("ask for the mirror %s: %+v, %v", topic, a, err)
	}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group = group
	req.Topics = []kmsg.OffsetCommitRequestTopic{{
		Topic: topic, TopicID: a.Mirrors[0].ID, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1}},
	}}
	mirrorwire.SetCopy(&req.UnknownTags)
	resp, err := req.RequestWith(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

// openStoredStandby promotes the mirror that testdata/stored/make-level-13-mirror.sh has stored.
func openStoredStandby(t *testing.T, archive string) {
	s := newServer(t, storedArgs...)
	unpack(t, archive, s.root)
	s.start()
	defer s.stop()
	sample := &storedRelease{t: t, root: s.root, brokers: s.address}
	sample.ask("mirror", "promote", "*", "--force", "--from", unusedAddress(t))

	want(t, sample.ask("queue", "describe", "mail", "-o", "json"), `"ready": 1`)
	want(t, sample.ask("job", "show", "mail:0:0", "-o", "json"), "no funds")
	want(t, sample.ask("schedule", "list"), "yearly")
	checkAncestry(t, s.address, "mail")
}

// checkAncestry checks that a mirror knows the topic from which its source was itself mirrored.
func checkAncestry(t *testing.T, brokers, topic string) {
	t.Helper()
	c, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(brokers, ",")...))
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	a, err := mirrorwire.Call{List: &mirrorwire.List{Topic: topic}}.Ask(t.Context(), c)
	if err != nil || len(a.Mirrors) != 1 || len(a.Mirrors[0].SourceAncestry) != 1 {
		t.Errorf("the mirror does not know the source of its source: %+v, %v", a, err)
	}
}
