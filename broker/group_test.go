//go:build ci

package broker

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol"
)

// groupPartition is the partition of __consumer_offsets that a group lives in.
var groupPartition = shard.PartitionOf

// TestGroupPartition: tools compute the same from Java's String.hashCode.
func TestGroupPartition(t *testing.T) {
	for group, want := range map[string]int{
		"":                   0,
		"a":                  47, // hash 97
		"Aa":                 12, // hash 2112, as of BB
		"BB":                 12,
		"hello":              22, // hash 99162322
		"billing":            9,  // hash −109829509
		"orders":             31, // hash −1008770331
		"my-group":           12,
		"polygenelubricants": 0,  // the least int32, whose absolute value is none
		"\U0001F600":         49, // hash 1772899 of two UTF-16 units, d83d and de00
	} {
		if got := groupPartition(group, 50); got != want {
			t.Errorf("%q: %d, want %d", group, got, want)
		}
	}
}

// groupBroker is a server with one topic.
func groupBroker(t *testing.T) (*Server, *testNode) {
	t.Helper()
	node := newTestNode(t)
	node.static["offsets.topic.num.partitions"] = "3"
	node.static["group.initial.rebalance.delay.ms"] = "0"
	node.topic("orders", 4, nil)
	return testServer(t, node, Config{}), node
}

// committedGroup is a broker with a group "g" that has committed an offset, and a client.
func committedGroup(t *testing.T, offset int64) (*Server, *testNode, *testClient) {
	t.Helper()
	s, node := groupBroker(t)
	c := dial(t, s)
	findGroup(t, c, "g")
	wantCode(t, "commit", commit(c, "g", offset), nil)
	return s, node, c
}

// findCoordinator waits for the group's coordinator.
func findGroup(t *testing.T, c *testClient, group string) {
	t.Helper()
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKeys = 4, []string{group}
	resp := c.ask(req).(*kmsg.FindCoordinatorResponse)
	if one := resp.Coordinators[0]; one.ErrorCode != 0 || one.NodeID != 1 {
		t.Fatalf("coordinator of %s: %+v", group, one)
	}
}

// A node that has just lost a coordinator names the new one as soon as it is known.
func TestFindCoordinatorThatMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.static["offsets.topic.num.partitions"] = "1"
		s := pipeServer(t, node, Config{})
		_, err := s.groups.CoordinatorOf(t.Context(), "g")
		must(t, err)
		node.follow(2, "r2", 0)
		node.replica(coordinators.OffsetsTopic, 0).setEpoch(2, false)
		began := time.Now()
		time.AfterFunc(50*time.Millisecond, func() {
			node.leader.Store(2)
			node.touch()
		})
		n, err := s.groups.CoordinatorOf(t.Context(), "g")
		must(t, err)
		if took := time.Since(began); n.ID != 2 || took != 50*time.Millisecond {
			t.Errorf("node %d is named after %v; want node 2 after 50 ms", n.ID, took)
		}
		closeServer(t, s, node)
	})
}

// Groups that come while a cluster forms wait for its nodes: their topic would have
// too few replicas for ever.
func TestGroupsWaitForNodes(t *testing.T) {
	node := newTestNode(t)
	node.static["cluster.seeds"] = "a:9093,b:9093"
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKeys = 4, []string{"g"}
	resp := c.ask(req).(*kmsg.FindCoordinatorResponse)
	wantCode(t, "coordinator", resp.Coordinators[0].ErrorCode, kerr.CoordinatorNotAvailable)
	if made := node.Image().Topic(coordinators.OffsetsTopic); made != nil {
		t.Errorf("%s has %d replicas", coordinators.OffsetsTopic, len(made.Partitions[0].Founders))
	}
	node.static["cluster.seeds"] = ""
	node.topic("touch", 1, nil) // settings are computed again with the next metadata
	findGroup(t, c, "g")
}

func commitOf(group string, offset int64) *kmsg.OffsetCommitRequest {
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset = 1, offset
	topic := kmsg.NewOffsetCommitRequestTopic()
	topic.Topic, topic.Partitions = "orders", []kmsg.OffsetCommitRequestTopicPartition{p}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Version, req.Group, req.Topics = 8, group, []kmsg.OffsetCommitRequestTopic{topic}
	return req
}

func commit(c *testClient, group string, offset int64) int16 {
	c.t.Helper()
	return c.ask(commitOf(group, offset)).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
}

// A request that makes more records than one batch takes is committed in several;
// one that makes far more is refused in part.
func TestLargeCommits(t *testing.T) {
	s, _ := groupBroker(t)
	c := dial(t, s)
	group := strings.Repeat("g", 4000)
	findGroup(t, c, group)
	for _, tt := range []struct{ times, taken int }{{6000, 6000}, {20_000, 8000}} {
		taken := 0
		for _, p := range c.ask(largeCommit(group, tt.times)).(*kmsg.OffsetCommitResponse).Topics[0].Partitions {
			if p.ErrorCode == 0 {
				taken++
			} else {
				wantCode(t, "beyond", p.ErrorCode, kerr.InvalidCommitOffsetSize)
			}
		}
		if taken < tt.taken || taken > tt.taken+300 {
			t.Errorf("of %d, %d are taken", tt.times, taken)
		}
		if got := fetched(c.ask(fetchOf(group))); got != int64(taken)-2 {
			t.Errorf("offset %d is committed, want %d", got, taken-2)
		}
	}
}

// largeCommit commits so many offsets of one partition, after offset 0.
func largeCommit(group string, times int) *kmsg.OffsetCommitRequest {
	req := commitOf(group, 0)
	for offset := range int64(times) {
		p := kmsg.NewOffsetCommitRequestTopicPartition()
		p.Partition, p.Offset = 1, offset
		req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
	}
	return req
}

// While the log takes nothing, a coordinator takes so many commits and no more,
// and those hold what they took of the budget for requests.
func TestCommitsThatWaitAreBounded(t *testing.T) {
	s, node := groupBroker(t)
	writer, other := dial(t, s), dial(t, s)
	group := strings.Repeat("g", 4000)
	findGroup(t, writer, group)
	wantCode(t, "commit", commit(writer, group, 1), nil)
	r := shardOf(node, group)
	r.setHold(true)
	large := largeCommit(group, 7000) // 27 MiB of records
	ids := []int32{writer.send(large), writer.send(large)}
	eventually(t, "both are with the coordinator", func() bool {
		return s.groups.Shards.At(groupPartition(group, 3)).Stats().Bytes > shard.MaxGatheredBytes
	})
	if held := s.budget.Used(); held < 2*7000*18 {
		t.Errorf("commits that wait hold %d bytes of the budget", held)
	}
	wantCode(t, "one too many", commit(other, group, 2), kerr.CoordinatorLoadInProgress)
	r.setHold(false)
	for _, id := range ids {
		wantCode(t, "commit that waited", writer.receive(large, id).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, nil)
	}
	wantCode(t, "commit", commit(other, group, 2), nil)
}

func fetchOf(group string) *kmsg.OffsetFetchRequest {
	topic := kmsg.NewOffsetFetchRequestGroupTopic()
	topic.Topic, topic.Partitions = "orders", []int32{1}
	g := kmsg.NewOffsetFetchRequestGroup()
	g.Group, g.Topics = group, []kmsg.OffsetFetchRequestGroupTopic{topic}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version, req.Groups = 8, []kmsg.OffsetFetchRequestGroup{g}
	return req
}

// fetched is the committed offset in an answer, or below −1 an error's code.
func fetched(resp kmsg.Response) int64 {
	g := resp.(*kmsg.OffsetFetchResponse).Groups[0]
	if g.ErrorCode != 0 {
		return -1000 - int64(g.ErrorCode)
	}
	return g.Topics[0].Partitions[0].Offset
}

// shardOf is the replica of the group's partition.
func shardOf(node *testNode, group string) *testReplica {
	return node.replica(coordinators.OffsetsTopic, int32(groupPartition(group, 3)))
}

// A coordinator that cannot read its log has it checked: another replica may be
// sound.
func TestGroupsOfADamagedLog(t *testing.T) {
	node := newTestNode(t)
	node.topic("orders", 4, nil)
	t.Run("before", func(t *testing.T) {
		c := dial(t, testServer(t, node, Config{}))
		findGroup(t, c, "g")
		wantCode(t, "commit", commit(c, "g", 7), nil)
	})
	id := node.Image().Topic(coordinators.OffsetsTopic).ID
	dirs, err := node.fs.List(node.dir)
	must(t, err)
	for _, dir := range dirs {
		if !strings.HasPrefix(dir, id.String()) {
			continue
		}
		files, err := node.fs.List(node.dir + "/" + dir)
		must(t, err)
		for _, name := range files {
			if !strings.HasSuffix(name, ".log") {
				continue
			}
			f, err := node.fs.OpenReadWrite(node.dir + "/" + dir + "/" + name)
			must(t, err)
			if size, err := f.Size(); err == nil && size > 0 {
				_, err = f.WriteAt([]byte{0xff}, size-2)
				must(t, err)
			}
			must(t, f.Close())
		}
	}
	testServer(t, node, Config{})
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for node.doubts.Load() == 0 && wait.For(ctx, time.Millisecond) {
	}
	if ctx.Err() != nil {
		t.Error("the log is not checked")
	}
}

func TestCommitsAreReadBack(t *testing.T) {
	s, node := groupBroker(t)
	c := dial(t, s)
	findGroup(t, c, "g")
	if got := fetched(c.ask(fetchOf("g"))); got != -1 {
		t.Errorf("before any commit: %d", got)
	}
	wantCode(t, "commit", commit(c, "g", 7), nil)
	if got := fetched(c.ask(fetchOf("g"))); got != 7 {
		t.Errorf("offset %d, want 7", got)
	}
	if hw := shardOf(node, "g").HighWatermark(); hw != 1 {
		t.Errorf("%d records in the log, want 1", hw)
	}
}

// An answer must not come before what it tells of is committed, be it of a read
// that saw what is not committed yet.
func TestAnswersWaitForTheCommit(t *testing.T) {
	s, node := groupBroker(t)
	writer, reader, other := dial(t, s), dial(t, s), dial(t, s)
	findGroup(t, writer, "g")
	wantCode(t, "commit", commit(writer, "g", 1), nil)
	r := shardOf(node, "g")
	r.setHold(true)
	first := commitOf("g", 2)
	firstID := writer.send(first)
	eventually(t, "the batch is proposed", func() bool { return r.heldBatches() == 1 })
	read := fetchOf("g")
	readID := reader.send(read)
	second := commitOf("g", 3)
	secondID := other.send(second)
	for _, c := range []*testClient{writer, reader, other} {
		if c.hasAnswer() {
			t.Error("answered before the commit")
		}
	}
	r.setHold(false)
	writer.receive(first, firstID)
	if got := fetched(reader.receive(read, readID)); got != 2 && got != 3 {
		t.Errorf("read %d, want 2 or 3", got)
	}
	other.receive(second, secondID)
	if got := fetched(reader.ask(fetchOf("g"))); got != 3 {
		t.Errorf("offset %d, want 3", got)
	}
}

// What gathers while a batch is under way becomes one batch.
func TestCommitsGather(t *testing.T) {
	s, node, c := committedGroup(t, 1)
	r := shardOf(node, "g")
	r.setHold(true)
	const waiting = 20
	ids := make([]int32, waiting)
	for i := range ids {
		ids[i] = c.send(commitOf("g", int64(i)+10))
	}
	eventually(t, "all are with the coordinator", func() bool {
		stats := s.groups.Shards.At(groupPartition("g", 3)).Stats()
		return stats.Answers == waiting-1 && stats.Gathered == 1
	})
	r.setHold(false)
	for _, id := range ids {
		c.receive(commitOf("g", 0), id)
	}
	if hw := r.HighWatermark(); hw != waiting+1 {
		t.Errorf("%d records, want %d", hw, waiting+1)
	}
}

// A batch that is not committed takes the state with it: it is read anew, and
// says what is in the log.
func TestAFailedBatchIsForgotten(t *testing.T) {
	_, node, c := committedGroup(t, 5)
	r := shardOf(node, "g")
	r.setHold(true)
	second := commitOf("g", 6)
	id := c.send(second)
	eventually(t, "the batch is proposed", func() bool { return r.heldBatches() == 1 })
	r.setFail(errDiskFull)
	r.setHold(false)
	wantCode(t, "commit on a disk that gets full", c.receive(second, id).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode, kerr.CoordinatorNotAvailable)
	r.setFail(nil)
	var got int64
	eventually(t, "the state is read anew", func() bool {
		got = fetched(c.ask(fetchOf("g")))
		return got >= -1
	})
	if got != 5 {
		t.Errorf("offset %d after a failed commit, want 5", got)
	}
	wantCode(t, "commit", commit(c, "g", 8), nil)
}

var errDiskFull = protocol.Errorf(kerr.KafkaStorageError, "the disk is full")

// While the log takes no records, groups stay as they are: the log is not read anew,
// and offsets are served, also by a coordinator that begins then.
func TestCoordinatorsOnAFullDisk(t *testing.T) {
	_, node, c := committedGroup(t, 5)
	member := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	member.Version, member.Group, member.MemberID, member.RebalanceTimeoutMillis = 1, "g", "member", 30_000
	member.SubscribedTopicNames, member.Topics = []string{"orders"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	beat := func() *kmsg.ConsumerGroupHeartbeatResponse {
		return c.ask(member).(*kmsg.ConsumerGroupHeartbeatResponse)
	}
	joined := beat()
	wantCode(t, "join", joined.ErrorCode, nil)
	r := shardOf(node, "g")
	before := r.readsFromStart()
	r.setFail(errDiskFull)
	orders := node.Image().Topic("orders")
	node.mustPropose(&cluster.CreatePartitions{ID: orders.ID, From: 4, Assignment: [][]int32{{1}}}) // the member gets it
	for range 20 {
		wantCode(t, "commit on a full disk", commit(c, "g", 6), kerr.CoordinatorNotAvailable)
		if got := fetched(c.ask(fetchOf("g"))); got != 5 {
			t.Errorf("offset %d on a full disk, want 5", got)
		}
	}
	if n := r.readsFromStart() - before; n != 0 {
		t.Errorf("the log is read anew %d times", n)
	}
	r.setEpoch(2, true)
	node.touch()
	eventually(t, "the new coordinator serves offsets", func() bool { return fetched(c.ask(fetchOf("g"))) == 5 })
	wantCode(t, "heartbeat on a full disk", beat().ErrorCode, kerr.CoordinatorNotAvailable)
	if n := r.readsFromStart() - before; n != 1 {
		t.Errorf("the log is read anew %d times by a new coordinator, want once", n)
	}
	r.setFail(nil)
	member.MemberEpoch, member.SubscribedTopicNames, member.Topics = joined.MemberEpoch, nil, nil
	if resp := beat(); resp.ErrorCode != 0 || resp.MemberEpoch <= joined.MemberEpoch {
		t.Errorf("the member goes on with %+v, was in epoch %d", resp, joined.MemberEpoch)
	}
}

// Offsets of a deleted topic are not those of a new one of its name, also where their
// deletion cannot be written yet.
func TestTopicsOnAFullDisk(t *testing.T) {
	_, node, c := committedGroup(t, 5)
	shardOf(node, "g").setFail(errDiskFull)
	node.mustPropose(&cluster.DeleteTopic{ID: node.Image().Topic("orders").ID})
	node.topic("orders", 4, nil)
	eventually(t, "no offset is committed in the new topic", func() bool { return fetched(c.ask(fetchOf("g"))) == -1 })
}

// No member's session ends while the log takes no records: it could not say so.
func TestMembersOutlastAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.static["offsets.topic.num.partitions"] = "3"
		node.topic("orders", 4, nil)
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		findGroup(t, c, "g")
		joined := join(t, c, "g", "")
		sync := kmsg.NewPtrSyncGroupRequest()
		sync.Version, sync.Group, sync.MemberID, sync.Generation = 3, "g", joined.MemberID, joined.Generation
		wantCode(t, "sync", c.ask(sync).(*kmsg.SyncGroupResponse).ErrorCode, nil)
		beat := kmsg.NewPtrHeartbeatRequest()
		beat.Version, beat.Group, beat.MemberID, beat.Generation = 3, "g", joined.MemberID, joined.Generation
		r := shardOf(node, "g")
		r.setFail(errDiskFull)
		for range 20 {
			time.Sleep(3 * time.Second)
			wantCode(t, "heartbeat on a full disk", c.ask(beat).(*kmsg.HeartbeatResponse).ErrorCode, nil)
		}
		r.setFail(nil)
		wantCode(t, "heartbeat after it", c.ask(beat).(*kmsg.HeartbeatResponse).ErrorCode, nil)
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// A replica that gets what was compacted meanwhile does not see the tombstones of what
// was deleted.
func TestDeletedOffsetsStayDeleted(t *testing.T) {
	s, node, c := committedGroup(t, 5)
	r := shardOf(node, "g")
	r.setEpoch(2, false)
	node.touch()
	shard := s.groups.Shards.At(groupPartition("g", 3))
	eventually(t, "it follows", func() bool { return !shard.Leads() && shard.Stats().Next == 1 })
	r.jump(1)
	r.setEpoch(3, true)
	node.touch()
	var got int64
	eventually(t, "it leads", func() bool {
		got = fetched(c.ask(fetchOf("g")))
		return got >= -1
	})
	if got != -1 {
		t.Errorf("offset %d is back", got)
	}
}

// A list of groups that leaves some out says so.
func TestListsOfGroupsAreWhole(t *testing.T) {
	for _, tt := range []struct{ err, want *kerr.Error }{
		{kerr.CoordinatorLoadInProgress, kerr.CoordinatorLoadInProgress},
		{kerr.CoordinatorNotAvailable, kerr.CoordinatorNotAvailable},
		{kerr.NotCoordinator, nil},
	} {
		req := kmsg.NewPtrListGroupsRequest()
		resp := joinListGroups(req, []kmsg.Response{req.ResponseKind(), listGroupsFailed(req, tt.err)})
		wantCode(t, tt.err.Message, resp.(*kmsg.ListGroupsResponse).ErrorCode, tt.want)
	}
}

// Java's consumers end with an error that they do not expect.
func TestCoordinatorsRefuseWithWhatClientsExpect(t *testing.T) {
	for _, tt := range []struct{ err, fetch, heartbeat, sync *kerr.Error }{
		{kerr.CoordinatorLoadInProgress, kerr.CoordinatorLoadInProgress, nil, kerr.RebalanceInProgress},
		{kerr.CoordinatorNotAvailable, kerr.NotCoordinator, kerr.CoordinatorNotAvailable, kerr.CoordinatorNotAvailable},
		{kerr.NotCoordinator, kerr.NotCoordinator, kerr.NotCoordinator, kerr.NotCoordinator},
	} {
		fetch := offsetFetchFailed(fetchOf("g"), tt.err, false).(*kmsg.OffsetFetchResponse)
		wantCode(t, "OffsetFetch", fetch.Groups[0].ErrorCode, tt.fetch)
		heartbeat := heartbeatFailed(kmsg.NewPtrHeartbeatRequest(), tt.err).(*kmsg.HeartbeatResponse)
		wantCode(t, "Heartbeat", heartbeat.ErrorCode, tt.heartbeat)
		sync := syncGroupFailed(kmsg.NewPtrSyncGroupRequest(), tt.err).(*kmsg.SyncGroupResponse)
		wantCode(t, "SyncGroup", sync.ErrorCode, tt.sync)
	}
}

// Where a group is not found, each partition says so: librdkafka, under whatever name,
// is told what makes it ask again.
func TestRefusedOffsetFetch(t *testing.T) {
	for _, client := range []struct {
		name, version string
		want          *kerr.Error
	}{
		{"apache-kafka-java", "4.1.0", kerr.NotCoordinator},
		{"librdkafka", "2.16.0", kerr.UnstableOffsetCommit},
		{"confluent-kafka-python", "2.16.1-rdkafka-2.16.0", kerr.UnstableOffsetCommit},
	} {
		s, _ := groupBroker(t)
		c := dial(t, s)
		hello := kmsg.NewPtrApiVersionsRequest()
		hello.Version, hello.ClientSoftwareName, hello.ClientSoftwareVersion = 3, client.name, client.version
		c.ask(hello)
		old := kmsg.NewPtrOffsetFetchRequest()
		old.Version, old.Group = 7, "g"
		old.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{1}}}
		one := c.ask(old).(*kmsg.OffsetFetchResponse)
		wantCode(t, client.name+": group, version 7", one.ErrorCode, kerr.NotCoordinator)
		wantCode(t, client.name+": partition, version 7", one.Topics[0].Partitions[0].ErrorCode, client.want)
		many := c.ask(fetchOf("g")).(*kmsg.OffsetFetchResponse).Groups[0]
		wantCode(t, client.name+": group, version 8", many.ErrorCode, kerr.NotCoordinator)
		wantCode(t, client.name+": partition, version 8", many.Topics[0].Partitions[0].ErrorCode, client.want)
	}
}

// Requests that a machine holds are answered when it is thrown away.
func TestJoinsAreAnsweredWhenLeadershipGoes(t *testing.T) {
	s, node := groupBroker(t)
	c, other := dial(t, s), dial(t, s)
	findGroup(t, c, "g")
	first := join(t, c, "g", "")
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation = 3, "g", first.MemberID, first.Generation
	wantCode(t, "sync", c.ask(sync).(*kmsg.SyncGroupResponse).ErrorCode, nil)
	// A second member waits for the first to join again.
	second := joinOf("g", "")
	id := other.send(second)
	resp := other.receive(second, id).(*kmsg.JoinGroupResponse)
	wantCode(t, "join without an id", resp.ErrorCode, kerr.MemberIDRequired)
	second.MemberID = resp.MemberID
	id = other.send(second)
	heartbeat := kmsg.NewPtrHeartbeatRequest()
	heartbeat.Version, heartbeat.Group, heartbeat.MemberID, heartbeat.Generation = 3, "g", first.MemberID, first.Generation
	eventually(t, "the group rebalances", func() bool {
		return c.ask(heartbeat).(*kmsg.HeartbeatResponse).ErrorCode == kerr.RebalanceInProgress.Code
	})
	r := shardOf(node, "g")
	r.setEpoch(2, false)
	node.touch()
	resp = other.receive(second, id).(*kmsg.JoinGroupResponse)
	wantCode(t, "the join that waited", resp.ErrorCode, kerr.NotCoordinator)
	wantCode(t, "a heartbeat", c.ask(heartbeat).(*kmsg.HeartbeatResponse).ErrorCode, kerr.NotCoordinator)
	r.setEpoch(3, true)
	node.touch()
	eventually(t, "the member goes on", func() bool {
		return c.ask(heartbeat).(*kmsg.HeartbeatResponse).ErrorCode == 0
	})
}

func joinOf(group, member string) *kmsg.JoinGroupRequest {
	p := kmsg.NewJoinGroupRequestProtocol()
	meta := kmsg.ConsumerMemberMetadata{Version: 1, Topics: []string{"orders"}}
	p.Name, p.Metadata = "range", meta.AppendTo(nil)
	req := kmsg.NewPtrJoinGroupRequest()
	req.Version, req.Group, req.MemberID, req.ProtocolType = 5, group, member, "consumer"
	req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = 30_000, 30_000
	req.Protocols = []kmsg.JoinGroupRequestProtocol{p}
	return req
}

// join joins as a member, with the id that the coordinator gives.
func join(t *testing.T, c *testClient, group, member string) *kmsg.JoinGroupResponse {
	t.Helper()
	req := joinOf(group, member)
	resp := c.ask(req).(*kmsg.JoinGroupResponse)
	if resp.ErrorCode == kerr.MemberIDRequired.Code {
		req.MemberID = resp.MemberID
		resp = c.ask(req).(*kmsg.JoinGroupResponse)
	}
	wantCode(t, "join", resp.ErrorCode, nil)
	return resp
}

// Closing the server answers what waits, within the drain time-out.
func TestCloseAnswersJoinsThatWait(t *testing.T) {
	node := newTestNode(t)
	node.static["offsets.topic.num.partitions"] = "1"
	node.static["group.initial.rebalance.delay.ms"] = "600000"
	s := testServer(t, node, Config{DrainTimeout: patience / 2})
	c := dial(t, s)
	findGroup(t, c, "g")
	req := joinOf("g", "")
	resp := c.ask(req).(*kmsg.JoinGroupResponse)
	req.MemberID = resp.MemberID
	id := c.send(req)
	eventually(t, "the join waits", func() bool {
		return s.groups.Shards.At(0).Stats().Held == 1
	})
	began := time.Now()
	closeServer(t, s, node)
	if took := time.Since(began); took >= patience/2 {
		t.Errorf("closing took %v", took)
	}
	wantCode(t, "the join", c.receive(req, id).(*kmsg.JoinGroupResponse).ErrorCode, kerr.NotCoordinator)
}

// Clients must not write where groups live, nor change how they are spread.
func TestTheOffsetsTopicIsTheBrokersOwn(t *testing.T) {
	s, _ := groupBroker(t)
	c := dial(t, s)
	findGroup(t, c, "g")
	produce := produceRequest(coordinators.OffsetsTopic, 0, -1, testBatch(t, "x"))
	wantCode(t, "produce", c.ask(produce).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode, kerr.InvalidTopicException)
	topic := kmsg.NewCreatePartitionsRequestTopic()
	topic.Topic, topic.Count = coordinators.OffsetsTopic, 60
	grow := kmsg.NewPtrCreatePartitionsRequest()
	grow.Version, grow.TimeoutMillis, grow.Topics = 2, 10_000, []kmsg.CreatePartitionsRequestTopic{topic}
	wantCode(t, "more partitions", c.ask(grow).(*kmsg.CreatePartitionsResponse).Topics[0].ErrorCode, kerr.InvalidTopicException)
}

// A request about several groups is answered in its order, wherever they live.
func TestRequestsAboutSeveralGroups(t *testing.T) {
	s, _ := groupBroker(t)
	c := dial(t, s)
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Version = 8
	for i := range 12 {
		group := fmt.Sprintf("g%d", i)
		findGroup(t, c, group)
		wantCode(t, "commit", commit(c, group, int64(100+i)), nil)
		req.Groups = append(req.Groups, fetchOf(group).Groups...)
	}
	resp := c.ask(req).(*kmsg.OffsetFetchResponse)
	if len(resp.Groups) != 12 {
		t.Fatalf("%d groups are answered", len(resp.Groups))
	}
	for i, g := range resp.Groups {
		if g.Group != fmt.Sprintf("g%d", i) || g.Topics[0].Partitions[0].Offset != int64(100+i) {
			t.Errorf("group %d: %+v", i, g)
		}
	}
	list := kmsg.NewPtrListGroupsRequest()
	list.Version = 4
	if groups := c.ask(list).(*kmsg.ListGroupsResponse).Groups; len(groups) != 12 {
		t.Errorf("%d groups are listed", len(groups))
	}
	empty := kmsg.NewPtrDescribeGroupsRequest()
	empty.Version = 5
	if groups := c.ask(empty).(*kmsg.DescribeGroupsResponse).Groups; len(groups) != 0 {
		t.Errorf("%d groups are described", len(groups))
	}
}

// Dashboards made for kafka_exporter find what they look for.
func TestMetricsOfGroups(t *testing.T) {
	node := newTestNode(t)
	node.static["offsets.topic.num.partitions"] = "3"
	node.static["group.initial.rebalance.delay.ms"] = "0"
	node.topic("orders", 4, nil)
	reg := prometheus.NewRegistry()
	s := testServer(t, node, Config{Registerer: reg})
	c := dial(t, s)
	findGroup(t, c, "g")
	findGroup(t, c, "working")
	findGroup(t, c, "caf\xe9")
	wantCode(t, "commit of a group whose name is no UTF-8", commit(c, "caf\xe9", 0), nil)
	r := node.replica("orders", 1)
	for range 5 {
		r.produce(t, "x", "y")
	}
	wantCode(t, "commit", commit(c, "g", 4), nil)
	node.replica("orders", 2).produce(t, "x", "y") // was empty when the group committed
	member := join(t, c, "working", "")
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID, sync.Generation = 3, "working", member.MemberID, member.Generation
	wantCode(t, "sync", c.ask(sync).(*kmsg.SyncGroupResponse).ErrorCode, nil)
	got := metricValues(t, reg)
	for name, want := range map[string]float64{
		"kafka_consumergroup_current_offset g 1 orders":   4,
		"kafka_consumergroup_current_offset_sum g orders": 4,
		"kafka_consumergroup_lag g 1 orders":              6,
		"kafka_consumergroup_lag g 2 orders":              2,
		"kafka_consumergroup_lag g 3 orders":              0,
		"kafka_consumergroup_lag_sum g orders":            8,
		"kafka_consumergroup_members g":                   0,
		"kafka_consumergroup_members working":             1,
		`kafka_consumergroup_members "caf\xe9"`:           0,
		"fanfold_group_rebalances_total":                  1,
		"fanfold_groups Empty classic":                    2,
		"fanfold_groups Stable classic":                   1,
	} {
		if v, ok := got[name]; !ok || v != want {
			t.Errorf("%s is %v (there: %v), want %v", name, v, ok, want)
		}
	}
	// The batch's first timestamp is of long ago.
	if age := got["fanfold_consumergroup_lag_seconds g 1 orders"]; age < 60 {
		t.Errorf("time lag is %v s", age)
	}
	wantCode(t, "commit of all", commit(c, "g", 10), nil)
	if age := metricValues(t, reg)["fanfold_consumergroup_lag_seconds g 1 orders"]; age != 0 {
		t.Errorf("time lag is %v s without lag", age)
	}
}

// metricValues are all metrics: name and the values of the labels, by the labels'
// names.
func metricValues(t *testing.T, reg *prometheus.Registry) map[string]float64 {
	t.Helper()
	families, err := reg.Gather()
	must(t, err)
	all := map[string]float64{}
	for _, f := range families {
		for _, m := range f.GetMetric() {
			name := f.GetName()
			for _, l := range m.GetLabel() {
				if l.GetName() != "consumergroup" && l.GetName() != "topic" && l.GetName() != "partition" && l.GetName() != "state" && l.GetName() != "type" {
					continue
				}
				name += " " + l.GetValue()
			}
			all[name] = m.GetGauge().GetValue() + m.GetCounter().GetValue()
		}
	}
	return all
}

// largeJoin joins with so many bytes of metadata.
func largeJoin(c *testClient, group, member string, bytes int) *kmsg.JoinGroupResponse {
	req := joinOf(group, member)
	req.Version = 3 // a member without an id gets in at once
	req.Protocols[0].Metadata = make([]byte, bytes)
	return c.ask(req).(*kmsg.JoinGroupResponse)
}

// boundedMembers are the members of groups g0, g1 and g2, with which there is no
// room for another of 300 KB.
func boundedMembers(t *testing.T) (c *testClient, ids []string) {
	t.Helper()
	node := newTestNode(t)
	node.static["offsets.topic.num.partitions"] = "3"
	node.static["group.initial.rebalance.delay.ms"] = "0"
	node.static["group.max.metadata.bytes"] = "1048576"
	c = dial(t, testServer(t, node, Config{}))
	for i := range 3 {
		group := fmt.Sprintf("g%d", i)
		findGroup(t, c, group)
		resp := largeJoin(c, group, "", 300_000)
		wantCode(t, "join", resp.ErrorCode, nil)
		ids = append(ids, resp.MemberID)
	}
	return c, ids
}

// The members of all groups together are bounded, whatever the number of groups
// and partitions; members that leave make room.
func TestMembersOfAllGroupsAreBounded(t *testing.T) {
	c, members := boundedMembers(t)
	findGroup(t, c, "more")
	wantCode(t, "one too many", largeJoin(c, "more", "", 300_000).ErrorCode, kerr.GroupMaxSizeReached)
	small := joinOf("small", "")
	small.Version = 3
	wantCode(t, "a small one", c.ask(small).(*kmsg.JoinGroupResponse).ErrorCode, nil)
	heartbeat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	heartbeat.Version, heartbeat.Group, heartbeat.MemberID, heartbeat.RebalanceTimeoutMillis = 1, "new", "member", 30_000
	for i := range 10 {
		heartbeat.SubscribedTopicNames = append(heartbeat.SubscribedTopicNames, fmt.Sprintf("%d%s", i, strings.Repeat("t", 30_000)))
	}
	heartbeat.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	wantCode(t, "one of the new protocol", c.ask(heartbeat).(*kmsg.ConsumerGroupHeartbeatResponse).ErrorCode, kerr.GroupMaxSizeReached)
	leave := kmsg.NewPtrLeaveGroupRequest()
	leave.Version, leave.Group, leave.MemberID = 1, "g0", members[0]
	wantCode(t, "leave", c.ask(leave).(*kmsg.LeaveGroupResponse).ErrorCode, nil)
	wantCode(t, "one in its place", largeJoin(c, "more", "", 300_000).ErrorCode, nil)
}

// Members that are in a group are not thrown out for what others take.
func TestMembersStayWhereThereIsNoRoom(t *testing.T) {
	t.Parallel() // it mostly waits
	c, members := boundedMembers(t)
	sync := kmsg.NewPtrSyncGroupRequest()
	sync.Version, sync.Group, sync.MemberID = 2, "g0", members[0]
	for _, tt := range []struct {
		assigned int
		want     *kerr.Error
	}{{600_000, kerr.RebalanceInProgress}, {300_000, nil}} {
		joined := largeJoin(c, "g0", members[0], 500_000)
		wantCode(t, "join with more", joined.ErrorCode, nil)
		sync.Generation = joined.Generation
		sync.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: members[0], MemberAssignment: make([]byte, tt.assigned)}}
		wantCode(t, "sync", c.ask(sync).(*kmsg.SyncGroupResponse).ErrorCode, tt.want)
	}
	wantCode(t, "join with too much", largeJoin(c, "g0", members[0], 1_000_000).ErrorCode, kerr.CoordinatorLoadInProgress)
	heartbeat := kmsg.NewPtrHeartbeatRequest()
	heartbeat.Version, heartbeat.Group, heartbeat.MemberID, heartbeat.Generation = 2, "g0", members[0], sync.Generation
	wantCode(t, "heartbeat", c.ask(heartbeat).(*kmsg.HeartbeatResponse).ErrorCode, nil)
}
