package group

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/machine"
)

// testLogs has the same leader epoch for all partitions.
type testLogs struct {
	epoch           int32
	awaited, wanted bool
}

func (l *testLogs) LeaderEpoch([16]byte, int32) (int32, bool) { return l.epoch, l.awaited }
func (l *testLogs) CheckWanted()                              { l.wanted = true }

// A group commits 100. The next coordinator reads that from its log, when the partition is in
// another epoch. If that has jumped, the log had kept the records below some offset.
func TestOffsetsAreCheckedAfterAJumpOfEpochs(t *testing.T) {
	const jumped = 7 + machine.RestoredEpochs
	for name, c := range map[string]struct {
		atCommit, ofClient, now int32
		kept                    int64 // -1: it is not asked for
		want                    int64
	}{
		"elections":                            {7, -1, 900, -1, 100},
		"records were lost":                    {7, -1, jumped, 60, 60},
		"the copy is of an earlier epoch":      {7, 7, jumped - 3, 60, 60},
		"the group was behind":                 {7, -1, jumped, 140, 100},
		"committed after the jump":             {jumped, -1, jumped + 1, -1, 100},
		"a client that always says epoch 0":    {jumped, 0, jumped, -1, 100},
		"an earlier release, with an epoch":    {0, 7, jumped, 60, 60},
		"an earlier release, without an epoch": {0, 0, jumped, -1, 100},
	} {
		t.Run(name, func(t *testing.T) {
			logs := &testLogs{epoch: c.atCommit}
			first := newTester(t, Topic{ID: [16]byte{1}, Name: "t", Racks: make([][]string, 1)}).m
			first.cfg.Logs = logs
			commit := kmsg.NewPtrOffsetCommitRequest()
			commit.Version, commit.Group = 8, "g"
			commit.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 100, LeaderEpoch: c.ofClient}}}}
			m := New(first.cfg, first.topics)
			for _, r := range first.Step(time.Time{}, &Request{Body: commit}).Records {
				if err := m.Replay(r.Key, r.Value, time.Time{}); err != nil {
					t.Fatal(err)
				}
			}
			fetch := func() Answer {
				return m.Read(&Request{Body: &kmsg.OffsetFetchRequest{Version: 7, Group: "g"}}).Answers[0]
			}
			wantWithheld := func(when string) {
				t.Helper()
				if a := fetch(); a.Refused != kerr.CoordinatorLoadInProgress || !logs.wanted {
					t.Fatalf("%s the answer is %+v, and a check is wanted: %t", when, a, logs.wanted)
				}
				for o := range m.Offsets {
					if !o.Unchecked {
						t.Errorf("%s the offset counts as checked", when)
					}
				}
			}
			if c.kept >= 0 {
				*logs = testLogs{awaited: true}
				wantWithheld("before the epoch is known")
				*logs = testLogs{epoch: c.now}
				m.CheckOffsets(func(LogEpoch) (int64, bool) { return 0, false })
				wantWithheld("before the leader has answered")
			}
			logs.epoch = c.now
			m.CheckOffsets(func(e LogEpoch) (int64, bool) {
				if c.kept < 0 || e.Epoch < 7 || e.Epoch >= c.now {
					t.Errorf("it asks for the end of epoch %d", e.Epoch)
				}
				return c.kept, true
			})
			resp, ok := fetch().Response.(*kmsg.OffsetFetchResponse)
			if !ok || resp.Topics[0].Partitions[0].Offset != c.want {
				t.Errorf("the answer is %+v, want offset %d", resp, c.want)
			}
		})
	}
}
