package group

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// The next coordinator must know a reader that assigns its partitions at once, and not after two more checkpoints.
func TestCommitsWithoutMembersFollowFromTheLog(t *testing.T) {
	first := newTester(t, Topic{ID: [16]byte{1}, Name: "t", Racks: make([][]string, 1)}).m
	next := New(first.cfg, first.topics)
	began := time.UnixMilli(1e12)
	for i, want := range []time.Time{{}, began, began.Add(time.Minute)} {
		commit := kmsg.NewPtrOffsetCommitRequest()
		commit.Version, commit.Group = 8, "g"
		commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 100}}}}
		now := began.Add(time.Duration(i) * time.Minute)
		for _, r := range first.Step(now, &Request{Body: commit}).Records {
			if err := next.Replay(r.Key, r.Value, now); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range []*Machine{first, next} {
			var got Usage
			for got = range m.Usages {
				break
			}
			if got.ID != "g" || !got.CommittedAlone.Equal(want) {
				t.Errorf("after %d commits: %+v, want %v", i+1, got, want)
			}
		}
	}
}
