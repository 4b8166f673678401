package interop

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/interop/broker"
	"github.com/fanfold/fanfold/interop/group"
)

// fetching is how a client fetches.
type fetching struct {
	bytes     int // for each partition
	isolation string
}

// follower is a client's program that reads a topic of numbers as the only member of a group.
type follower struct {
	*groupMember
	log     *group.Log
	records []*kgo.Record // that it has handled
}

func startFollower(t *testing.T, b *broker.Broker, client, topic, groupName string, f fetching) *follower {
	t.Helper()
	p := named(t, client)
	bytes := strconv.Itoa(f.bytes)
	argv := p.command(b, "member", []string{
		"--topic", topic, "--group", groupName, "--name", client, "--protocol", "eager",
		"--session", millis(workWithin), "--heartbeat", millis(groupHeartbeat), // it must not be thrown out on a busy machine
		"--set", "max.partition.fetch.bytes=" + bytes, "--set", "isolation.level=" + f.isolation,
	})
	if p.fanfold {
		argv = append(p.command(b, "consume", []string{"--topic", topic}), "--group", groupName, "--fetch-max-bytes", bytes,
			"--isolation", f.isolation, "--format", `{"event":"record","partition":%p,"offset":%o,"number":%s}\n`)
	}
	events, err := os.Create(filepath.Join(t.TempDir(), "events"))
	if err != nil {
		t.Fatal(err)
	}
	defer events.Close()
	log, err := group.OpenLog(events.Name())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = log.Close() })
	return &follower{groupMember: startMember(t, groupName, argv, events), log: log}
}

// handled returns all records so far, with their partitions, offsets and values.
func (f *follower) handled(t *testing.T) []*kgo.Record {
	t.Helper()
	events, err := f.log.Read()
	if err != nil {
		t.Fatalf("%s: %v", f.process.name, err)
	}
	for _, e := range events {
		if e.Event == group.Handled {
			f.records = append(f.records, &kgo.Record{Partition: e.Partition, Offset: e.Offset, Value: strconv.AppendInt(nil, e.Number, 10)})
		}
	}
	if !f.ended && f.process.hasEnded() {
		t.Fatalf("%s has ended:\n%s", f.process.name, &f.stderr)
	}
	return f.records
}

func (f *follower) awaitSome(t *testing.T) {
	t.Helper()
	eventually(t, f.process.name+" does not read", func() string {
		if len(f.handled(t)) == 0 {
			return "it has no record"
		}
		return ""
	})
}

// await waits until the follower has handled these records, each once, and no others.
func (f *follower) await(t *testing.T, want []*kgo.Record) {
	t.Helper()
	value := func(r *kgo.Record) string { return string(r.Value) }
	eventually(t, f.process.name+" does not read what the source has", func() string {
		got := f.handled(t)
		d := firstDifference(linesOf(got, value), linesOf(want, value))
		if d != "" && len(got) >= len(want) {
			t.Fatalf("%s: %s", f.process.name, d)
		}
		return d
	})
}

// leave lets the member commit and leave its group.
func (f *follower) leave(t *testing.T) {
	t.Helper()
	_ = f.stdin.Close()
	f.ended = true
	if _, err := f.process.wait(); err != nil {
		t.Fatalf("%v\n%s", err, &f.stderr)
	}
}

// linesOf describes records in the order of their partitions and offsets.
func linesOf(records []*kgo.Record, describe func(*kgo.Record) string) (lines []string) {
	for _, r := range slices.SortedFunc(slices.Values(records), func(a, b *kgo.Record) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	}) {
		lines = append(lines, fmt.Sprintf("partition %d offset %d: %s", r.Partition, r.Offset, describe(r)))
	}
	return lines
}

// firstDifference is empty if the lists are equal.
func firstDifference(got, want []string) string {
	same := 0
	for same < min(len(got), len(want)) && got[same] == want[same] {
		same++
	}
	if same == len(got) && same == len(want) {
		return ""
	}
	from := func(lines []string) []string { return lines[same:min(same+1, len(lines))] }
	return fmt.Sprintf("%d records, want %d; the first difference is %.500q, want %.500q", len(got), len(want), from(got), from(want))
}
