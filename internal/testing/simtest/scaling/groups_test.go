//go:build ci

package scaling

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/testing/simtest/simrig"
)

const (
	readers = "readers"
	// measured is long enough for a coordinator to load its groups and look at them.
	measured = 45 * time.Second
)

// groupLoop has a consumer group whose requests the test sends, so that it decides on each commit.
type groupLoop struct {
	*loop
	*simrig.Rig
}

func simulateGroup(t *testing.T, nodes int, test func(groupLoop)) {
	simulate(t, setup{nodes: nodes, metrics: true}, func(l *loop) {
		g := groupLoop{l, &simrig.Rig{T: l.t, Nodes: int32(nodes), Cluster: l.Cluster}}
		g.Client = g.Connect()
		defer g.Client.Close()
		g.CreateTopic("first", 2)
		g.CreateTopic("second", 1)
		test(g)
	})
}

func (g groupLoop) produce(topic string, partition int32, records int) {
	for range records {
		g.must(g.Client.ProduceSync(g.ctx, &kgo.Record{Topic: topic, Partition: partition}).FirstErr())
	}
}

func (g groupLoop) commit(offset int64) {
	var offsets kadm.Offsets
	offsets.AddOffset("first", 0, offset, -1)
	g.must(g.Client.Admin.CommitAllOffsets(g.ctx, readers, offsets))
}

// join adds a member of the classic protocol that needs no heartbeats.
func (g groupLoop) join(topics ...string) (leave func()) {
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = readers, "consumer", 1_800_000, 10_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: topics}).AppendTo(nil)}}
	joined, err := join.RequestWith(g.ctx, g.Client)
	g.must(err)
	join.MemberID = joined.MemberID
	joined, err = join.RequestWith(g.ctx, g.Client)
	g.must(err)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Group, sync.MemberID, sync.Generation = readers, join.MemberID, joined.Generation
	synced, err := sync.RequestWith(g.ctx, g.Client)
	g.must(err)
	g.must(kerr.ErrorForCode(synced.ErrorCode))
	return func() {
		req := kmsg.NewPtrLeaveGroupRequest()
		req.Group, req.Members = readers, []kmsg.LeaveGroupRequestMember{{MemberID: join.MemberID}}
		_, err := req.RequestWith(g.ctx, g.Client)
		g.must(err)
	}
}

func (g groupLoop) restartAll() {
	for id := range g.Rig.Nodes {
		n := g.loop.Node(id + 1)
		g.must(n.Stop())
		g.must(n.Start())
		g.must(g.loop.AwaitHealthy(g.ctx))
	}
}

func (g groupLoop) wantActive(want int) {
	g.t.Helper()
	g.advance(measured)
	g.grpc.CloseIdleConnections() // the node may have restarted
	if active, known := g.askScaler("IsActive", field(3, field(1, "group")+field(2, readers)), 0); !known || active != want {
		g.t.Errorf("KEDA gets %d, %v, want %d: %+v", active, known, want, g.adviceFor(readers))
	}
}

func TestKEDAWakesAGroupForATopicWithoutCommits(t *testing.T) {
	for name, commits := range map[string]bool{"only topic": false, "second topic": true} {
		t.Run(name, func(t *testing.T) {
			simulateGroup(t, 3, func(g groupLoop) {
				if commits {
					g.commit(0)
				}
				g.join("first", "second")()
				g.restartAll()
				g.wantActive(0)
				g.produce("second", 0, 1)
				g.advance(2 * time.Minute) // the record no longer counts as an arrival
				g.wantActive(1)
			})
		})
	}
}

func TestLagOfAPartitionWithoutCommit(t *testing.T) {
	simulateGroup(t, 1, func(g groupLoop) {
		want := func(lag int64) {
			g.t.Helper()
			g.advance(measured)
			if a, sum := g.adviceFor(readers), g.Gauge("kafka_consumergroup_lag_sum"); a.Waiting != lag || sum != float64(lag) {
				g.t.Errorf("the sum of the lag is %v, want %d. The advice is %+v", sum, lag, a)
			}
		}
		g.produce("first", 0, 3)
		g.produce("first", 1, 20)
		g.commit(1)
		leave := g.join("first")
		want(2) // the member may have skipped the old records
		g.produce("first", 1, 5)
		want(7)
		found, err := admin.Readers(g.ctx, g.Client, "first")
		if g.must(err); len(found) != 1 || found[0].Backlog != nil {
			g.t.Errorf("a client cannot know where the member began, but lists %+v", found)
		}
		leave()
		want(27)
	})
}

func TestResetsDoNotHideAStoppedGroup(t *testing.T) {
	simulateGroup(t, 1, func(g groupLoop) {
		g.produce("first", 0, 10)
		g.commit(9)
		for range 3 {
			g.advance(time.Second)
			_, failures, err := admin.ResetOffsets(g.ctx, g.Client, &admin.ResetPlan{Group: readers, Target: admin.ByShift, Shift: -1, Execute: true})
			if g.must(err); len(failures) > 0 {
				g.t.Fatal(failures)
			}
		}
		for range 2 {
			g.advance(measured)
			if a := g.adviceFor(readers); a.State != advice.Nobody || a.Waiting != 4 {
				g.t.Errorf("the advice is %+v", a)
			}
			g.restartAll()
		}
	})
}
