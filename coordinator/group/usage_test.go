package group

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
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

func newUsageTester(t *testing.T) *tester {
	cfg := testConfig()
	cfg.RecordsUsage = func() bool { return true }
	cfg.ConsumerSessionTimeout = time.Hour
	return newTesterWith(t, cfg, fakeTopic("a", 1, 0), fakeTopic("b", 1, 0))
}

// usages returns the usage of group g, here and at the next coordinator.
func (t *tester) usages() (both []Usage) {
	next := New(t.cfg, t.topics)
	for _, r := range t.log {
		if err := next.Replay(r.Key, r.Value, t.now); err != nil {
			t.Fatal(err)
		}
	}
	next.Activate(t.now)
	return slices.AppendSeq(slices.Collect(t.m.Usages), next.Usages)
}

// wantReads checks the topics to which group g subscribes, and how many of its offsets are in use.
func (t *tester) wantReads(offsets int, topics ...string) {
	t.Helper()
	for _, u := range t.usages() {
		if slices.Sort(u.Subscribed); !slices.Equal(u.Subscribed, topics) || len(u.Offsets) != offsets {
			t.Errorf("the usage is %+v, want %q and %d offsets", u, topics, offsets)
		}
	}
}

func (t *tester) commitAlone(topic string, reset bool) {
	commit := kmsg.NewPtrOffsetCommitRequest()
	commit.Version, commit.Group = 8, "g"
	commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 100}}}}
	if reset {
		queuewire.SetReset(&commit.UnknownTags)
	}
	t.step(&Request{Body: commit})
	t.after(time.Second)
}

func TestGroupRemembersItsTopics(t *testing.T) {
	tt := newUsageTester(t)
	tt.commitAlone("a", false)
	first, second := tt.member("1", "a").join(), tt.member("2", "b", "later", "\xff").join()
	tt.after(time.Minute)
	first.leave(-1)
	tt.after(time.Minute)
	second.leave(-1)
	tt.after(time.Hour)
	tt.wantReads(1, "a", "b", "later")

	third := tt.member("3", "b").join()
	tt.after(forgetTopicAfter + time.Minute)
	third.leave(-1)
	tt.wantReads(0, "b")

	tt.after(tt.cfg.OffsetsRetention + time.Hour)
	if left := tt.usages(); len(left) > 0 {
		t.Errorf("after its expiry, the group is %+v", left)
	}
}

func TestTopicsAreRecordedOnlyAtTheirFeatureLevel(t *testing.T) {
	tt := newUsageTester(t)
	raised := false
	tt.m.cfg.RecordsUsage = func() bool { return raised }
	member := tt.member("1", "a").join()
	if slices.ContainsFunc(tt.log, func(r Record) bool { return slices.Equal(r.Key, knownTopicsKey("g")) }) {
		t.Error("the topics are recorded too early")
	}
	raised = true
	tt.after(tt.cfg.OffsetsCheckInterval)
	member.leave(-1)
	tt.wantReads(0, "a")
}

func TestResetsAreNoReader(t *testing.T) {
	tt := newUsageTester(t)
	for _, reset := range []bool{true, true, false, true} {
		tt.commitAlone("a", reset)
		for _, u := range tt.usages() {
			if !u.CommittedAlone.IsZero() {
				t.Fatalf("the usage is %+v", u)
			}
		}
	}
}
