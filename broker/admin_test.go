//go:build ci

package broker

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/host"
)

func ptr[T any](v T) *T { return &v }

func wantCode(t *testing.T, what string, code int16, want *kerr.Error) {
	t.Helper()
	if got := kerr.TypedErrorForCode(code); got != want {
		t.Errorf("%s: answered %v; want %v", what, got, want)
	}
}

// metadataOf asks for topics by name.
func metadataOf(version int16, create bool, names ...string) *kmsg.MetadataRequest {
	r := kmsg.NewPtrMetadataRequest()
	r.SetVersion(version)
	r.AllowAutoTopicCreation = create
	r.Topics = []kmsg.MetadataRequestTopic{}
	for _, name := range names {
		r.Topics = append(r.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	return r
}

func TestMetadataDescribesTheCluster(t *testing.T) {
	node := newTestNode(t)
	topic := node.topic("t", 2, nil)
	node.topic("u", 1, nil)
	c := dial(t, testServer(t, node, Config{}))
	req := metadataOf(13, false, "t")
	req.IncludeTopicAuthorizedOperations = true
	resp := ask[*kmsg.MetadataResponse](c, 13, req)
	if len(resp.Brokers) != 1 || resp.Brokers[0].Host != "kafka.example" || resp.Brokers[0].Port != 9092 || *resp.Brokers[0].Rack != "r1" {
		t.Errorf("brokers are %+v", resp.Brokers)
	}
	if *resp.ClusterID != testClusterID || resp.ControllerID != 1 || resp.AuthorizedOperations != noOperations {
		t.Errorf("answered %+v", resp)
	}
	if len(resp.Topics) != 1 || resp.Topics[0].TopicID != topic.ID || resp.Topics[0].AuthorizedOperations != 3576 {
		t.Fatalf("topics are %+v", resp.Topics)
	}
	for i, p := range resp.Topics[0].Partitions {
		if p.Partition != int32(i) || p.Leader != 1 || p.LeaderEpoch != 1 || !slices.Equal(p.Replicas, []int32{1}) || !slices.Equal(p.ISR, []int32{1}) {
			t.Errorf("partition %d is %+v", i, p)
		}
	}
	byID := kmsg.NewPtrMetadataRequest()
	byID.Topics = []kmsg.MetadataRequestTopic{{TopicID: topic.ID}, {TopicID: host.NewTopicID()}}
	resp = ask[*kmsg.MetadataResponse](c, 12, byID)
	if *resp.Topics[0].Topic != "t" {
		t.Errorf("the id is of topic %v", *resp.Topics[0].Topic)
	}
	wantCode(t, "an id that is none", resp.Topics[1].ErrorCode, kerr.UnknownTopicID)
	resp = ask[*kmsg.MetadataResponse](c, 11, byID)
	wantCode(t, "an id in a version without", resp.Topics[0].ErrorCode, kerr.InvalidRequest)

	for version, topics := range map[int16][]kmsg.MetadataRequestTopic{0: {}, 1: nil, 13: nil} {
		all := kmsg.NewPtrMetadataRequest()
		all.Topics = topics
		if resp := ask[*kmsg.MetadataResponse](c, version, all); len(resp.Topics) != 2 {
			t.Errorf("version %d: %d topics; want all", version, len(resp.Topics))
		}
	}
	if resp := ask[*kmsg.MetadataResponse](c, 1, metadataOf(1, true)); len(resp.Topics) != 0 {
		t.Errorf("%d topics; want none", len(resp.Topics))
	}
}

// While replicas are moved this node may lead where the metadata's replicas are gone:
// it says so as long as it hears from a majority.
func TestMetadataOfLeaderBesideItsReplicas(t *testing.T) {
	node := newTestNode(t)
	for id := int32(2); id <= 3; id++ {
		node.mustPropose(&cluster.RegisterNode{Node: cluster.Node{ID: id, Directory: [16]byte{byte(id)}, MinFeatureLevel: lowestFeatureLevel, MaxFeatureLevel: featureLevel}})
	}
	cmd, err := cluster.NewCreateTopic(node.Image(), host.NewTopicID(), 1, cluster.TopicSpec{
		Name: "t", Partitions: -1, ReplicationFactor: -1, Assignment: []cluster.PartitionReplicas{{Nodes: []int32{2, 3}}},
	}, cluster.Defaults{})
	must(t, err)
	node.mustPropose(cmd)
	c := dial(t, testServer(t, node, Config{}))
	for unsure, want := range map[bool]*kerr.Error{false: nil, true: kerr.LeaderNotAvailable} {
		node.unsure.Store(unsure)
		p := ask[*kmsg.MetadataResponse](c, 13, metadataOf(13, false, "t")).Topics[0].Partitions[0]
		wantCode(t, fmt.Sprintf("unsure: %v: leader %d", unsure, p.Leader), p.ErrorCode, want)
	}
}

func TestMetadataCreatesTopics(t *testing.T) {
	node := newTestNode(t)
	node.static["num.partitions"] = "3"
	s := testServer(t, node, Config{})
	c := dial(t, s)
	cases := []struct {
		version int16
		create  bool
		name    string
		want    *kerr.Error
	}{
		{3, false, "before-the-flag", nil},
		{4, true, "asked-for", nil},
		{4, false, "not-asked-for", kerr.UnknownTopicOrPartition},
		{9, true, "bad name", kerr.InvalidTopicException},
		{9, true, "asked.for", kerr.InvalidTopicException}, // collides
		{9, true, "__consumer_offsets", kerr.UnknownTopicOrPartition},
		{0, true, strings.Repeat("x", 250), kerr.InvalidTopicException},
	}
	node.topic("asked_for", 1, nil)
	for _, tc := range cases {
		resp := ask[*kmsg.MetadataResponse](c, tc.version, metadataOf(tc.version, tc.create, tc.name))
		wantCode(t, tc.name, resp.Topics[0].ErrorCode, tc.want)
		if tc.want == nil && (len(resp.Topics[0].Partitions) != 3 || resp.Topics[0].Partitions[0].Leader != 1) {
			t.Errorf("%s: created as %+v", tc.name, resp.Topics[0])
		}
	}
	node.mustPropose(&cluster.AlterBrokerConfigs{Node: cluster.AllNodes, Ops: []cluster.ConfigOp{
		{Kind: cluster.ConfigSet, Name: "auto.create.topics.enable", Value: "false"},
	}})
	resp := ask[*kmsg.MetadataResponse](c, 9, metadataOf(9, true, "too-late"))
	wantCode(t, "creation switched off", resp.Topics[0].ErrorCode, kerr.UnknownTopicOrPartition)
}

// A created topic is answered when it serves; one that does not come to serve
// is said to have no leader yet.
func TestMetadataWaitsForNewTopics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		wait := make(chan struct{})
		node.mu.notReady = wait
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		began := time.Now()
		resp := ask[*kmsg.MetadataResponse](c, 9, metadataOf(9, true, "slow"))
		wantCode(t, "a topic that does not serve", resp.Topics[0].ErrorCode, kerr.LeaderNotAvailable)
		if took := time.Since(began); took != answerWithin {
			t.Errorf("answered after %v; want %v", took, answerWithin)
		}
		req := metadataOf(9, true, "soon")
		id := c.send(req)
		time.AfterFunc(time.Second, func() { close(wait) })
		resp = c.receive(req, id).(*kmsg.MetadataResponse)
		wantCode(t, "a topic that serves", resp.Topics[0].ErrorCode, nil)
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

func TestCreateTopics(t *testing.T) {
	node := newTestNode(t)
	node.topic("there", 1, nil)
	s := testServer(t, node, Config{})
	c := dial(t, s)
	topic := func(name string, change func(*kmsg.CreateTopicsRequestTopic)) kmsg.CreateTopicsRequestTopic {
		r := kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: 2, ReplicationFactor: 1}
		if change != nil {
			change(&r)
		}
		return r
	}
	config := func(name, value string) func(*kmsg.CreateTopicsRequestTopic) {
		return func(r *kmsg.CreateTopicsRequestTopic) {
			r.Configs = append(r.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: name, Value: &value})
		}
	}
	cases := []struct {
		topic kmsg.CreateTopicsRequestTopic
		want  *kerr.Error
		text  string
	}{
		{topic("plain", nil), nil, ""},
		{topic("defaults", func(r *kmsg.CreateTopicsRequestTopic) { r.NumPartitions, r.ReplicationFactor = -1, -1 }), nil, ""},
		{topic("assigned", func(r *kmsg.CreateTopicsRequestTopic) {
			r.NumPartitions, r.ReplicationFactor = -1, -1
			r.ReplicaAssignment = []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Partition: 1, Replicas: []int32{1}}, {Partition: 0, Replicas: []int32{1}}}
		}), nil, ""},
		{topic("configured", config("retention.ms", "1000")), nil, ""},
		{topic("there", nil), kerr.TopicAlreadyExists, "exists"},
		{topic("bad/name", nil), kerr.InvalidTopicException, "other than ASCII"},
		{topic("__consumer_offsets", nil), kerr.InvalidTopicException, "reserved"},
		{topic("none", func(r *kmsg.CreateTopicsRequestTopic) { r.NumPartitions = 0 }), kerr.InvalidPartitions, "non-positive value: 0"},
		{topic("many", func(r *kmsg.CreateTopicsRequestTopic) { r.ReplicationFactor = 3 }), kerr.InvalidReplicationFactor, "cannot be reached"},
		{topic("unknown-config", config("retention.msec", "1")), kerr.InvalidConfig, `did you mean "retention.ms"`},
		{topic("bad-config", config("retention.ms", "a week")), kerr.InvalidConfig, "retention.ms"},
		{topic("compacted", config("cleanup.policy", "compacted")), kerr.InvalidConfig, "cleanup.policy"},
	}
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 5000
	for _, tc := range cases {
		req.Topics = append(req.Topics, tc.topic)
	}
	resp := ask[*kmsg.CreateTopicsResponse](c, 7, req)
	for i, tc := range cases {
		out := resp.Topics[i]
		wantCode(t, tc.topic.Topic, out.ErrorCode, tc.want)
		if tc.want != nil {
			if out.ErrorMessage == nil || !strings.Contains(*out.ErrorMessage, tc.text) {
				t.Errorf("%s: the message is %v; want %q in it", tc.topic.Topic, out.ErrorMessage, tc.text)
			}
			continue
		}
		made := node.Image().Topic(tc.topic.Topic)
		if made == nil || out.TopicID != made.ID || int(out.NumPartitions) != len(made.Partitions) || out.ReplicationFactor != 1 {
			t.Errorf("%s: answered %+v", tc.topic.Topic, out)
		}
		if len(out.Configs) < 20 {
			t.Errorf("%s: %d configs are named", tc.topic.Topic, len(out.Configs))
		}
		for _, cfg := range out.Configs {
			if own := cfg.Source == 1; own != (tc.topic.Topic == "configured" && cfg.Name == "retention.ms") {
				t.Errorf("%s: %s has source %d", tc.topic.Topic, cfg.Name, cfg.Source)
			}
		}
	}

	twice := kmsg.NewPtrCreateTopicsRequest()
	twice.TimeoutMillis = 5000
	twice.Topics = []kmsg.CreateTopicsRequestTopic{topic("twice", nil), topic("once", nil), topic("twice", nil)}
	resp = ask[*kmsg.CreateTopicsResponse](c, 7, twice)
	if len(resp.Topics) != 2 || resp.Topics[0].ErrorCode != kerr.InvalidRequest.Code || resp.Topics[1].ErrorCode != 0 {
		t.Errorf("a topic named twice is answered %+v", resp.Topics)
	}

	only := kmsg.NewPtrCreateTopicsRequest()
	only.ValidateOnly = true
	only.Topics = []kmsg.CreateTopicsRequestTopic{topic("checked", nil), topic("there", nil)}
	resp = ask[*kmsg.CreateTopicsResponse](c, 7, only)
	wantCode(t, "a valid topic", resp.Topics[0].ErrorCode, nil)
	wantCode(t, "a topic that exists", resp.Topics[1].ErrorCode, kerr.TopicAlreadyExists)
	if node.Image().Topic("checked") != nil || resp.Topics[0].NumPartitions != 2 {
		t.Error("validating creates the topic, or does not describe it")
	}
}

// What was created is answered as that, in time, also where it has no leaders yet.
func TestCreatedWithoutLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := newTestNode(t)
		node.mu.notReady = make(chan struct{})
		s := pipeServer(t, node, Config{})
		c := dialPipe(t, s)
		for timeout, within := range map[time.Duration]time.Duration{3 * time.Second: 1500 * time.Millisecond, time.Minute: answerWithin} {
			began := time.Now()
			create := kmsg.NewPtrCreateTopicsRequest()
			create.TimeoutMillis = int32(timeout.Milliseconds())
			grow := kmsg.NewPtrCreatePartitionsRequest()
			grow.TimeoutMillis = create.TimeoutMillis
			for _, name := range []string{"a-" + timeout.String(), "b-" + timeout.String()} {
				create.Topics = append(create.Topics, kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: 1, ReplicationFactor: 1})
				grow.Topics = append(grow.Topics, kmsg.CreatePartitionsRequestTopic{Topic: name, Count: 2})
			}
			for _, topic := range ask[*kmsg.CreateTopicsResponse](c, 7, create).Topics {
				wantCode(t, "create "+topic.Topic, topic.ErrorCode, nil)
			}
			for _, topic := range ask[*kmsg.CreatePartitionsResponse](c, 3, grow).Topics {
				wantCode(t, "grow "+topic.Topic, topic.ErrorCode, nil)
			}
			if took := time.Since(began); took != 2*within {
				t.Errorf("with a time-out of %v both took %v; want %v", timeout, took, 2*within)
			}
		}
		_ = c.nc.Close()
		closeServer(t, s, node)
	})
}

// A topic for which a request's time-out left no time is said not to be there.
func TestCreateTopicsTimesOut(t *testing.T) {
	node := newTestNode(t)
	node.mu.refuse = context.DeadlineExceeded
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "late", NumPartitions: 1, ReplicationFactor: 1}}
	topic := ask[*kmsg.CreateTopicsResponse](c, 7, req).Topics[0]
	wantCode(t, "a topic that was not proposed", topic.ErrorCode, kerr.RequestTimedOut)
	if !contains(deref(topic.ErrorMessage), "nothing was changed") {
		t.Errorf("it says %q", deref(topic.ErrorMessage))
	}
}

func TestDeleteTopics(t *testing.T) {
	node := newTestNode(t)
	a, b := node.topic("a", 1, nil), node.topic("b", 1, nil)
	node.mustPropose(&cluster.CreateTopic{Name: "__own", ID: host.NewTopicID(), Assignment: [][]int32{{1}}, Internal: true})
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.TimeoutMillis = 1000
	req.Topics = []kmsg.DeleteTopicsRequestTopic{
		{Topic: ptr("a")}, {TopicID: b.ID}, {Topic: ptr("none")}, {TopicID: host.NewTopicID()},
		{Topic: ptr("a"), TopicID: a.ID}, {}, {Topic: ptr("__own")},
	}
	resp := ask[*kmsg.DeleteTopicsResponse](c, 6, req)
	for i, want := range []*kerr.Error{
		nil, nil, kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InvalidRequest, kerr.InvalidRequest, kerr.InvalidTopicException,
	} {
		wantCode(t, "topic "+string(rune('0'+i)), resp.Topics[i].ErrorCode, want)
	}
	if *resp.Topics[1].Topic != "b" || resp.Topics[0].TopicID != a.ID {
		t.Errorf("answered %+v", resp.Topics[:2])
	}
	if node.Image().NumTopics() != 1 {
		t.Errorf("%d topics are left; want 1", node.Image().NumTopics())
	}
	twice := node.topic("twice", 1, nil)
	for version, topics := range map[int16][]kmsg.DeleteTopicsRequestTopic{
		5: {{Topic: ptr("twice")}, {Topic: ptr("twice")}},
		6: {{TopicID: twice.ID}, {Topic: ptr("twice")}},
	} {
		req.Topics, req.TopicNames = topics, []string{"twice", "twice"}
		resp = ask[*kmsg.DeleteTopicsResponse](c, version, req)
		if len(resp.Topics) != 1 || resp.Topics[0].ErrorCode != kerr.InvalidRequest.Code || node.Image().Topic("twice") == nil {
			t.Errorf("version %d: a topic named twice is answered %+v", version, resp.Topics)
		}
	}
	node.topic("kept", 1, nil)
	node.static["delete.topic.enable"] = "false"
	node.topic("another", 1, nil) // a new image: the setting is seen
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: ptr("kept")}}
	wantCode(t, "deletion switched off", ask[*kmsg.DeleteTopicsResponse](c, 6, req).Topics[0].ErrorCode, kerr.TopicDeletionDisabled)
}

func TestDeleteRecords(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 2, nil)
	node.replica("t", 0).produce(t, "a", "b", "c")
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrDeleteRecordsRequest()
	req.TimeoutMillis = 1000
	for _, offset := range []int64{2, 9, -1} {
		req.Topics = append(req.Topics, kmsg.DeleteRecordsRequestTopic{Topic: "t",
			Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Partition: 0, Offset: offset}}})
	}
	req.Topics = append(req.Topics, kmsg.DeleteRecordsRequestTopic{Topic: "none", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{}}})
	resp := ask[*kmsg.DeleteRecordsResponse](c, 2, req)
	for i, want := range []struct {
		err *kerr.Error
		low int64
	}{{nil, 2}, {kerr.OffsetOutOfRange, -1}, {nil, 3}, {kerr.UnknownTopicOrPartition, -1}} {
		p := resp.Topics[i].Partitions[0]
		wantCode(t, "partition", p.ErrorCode, want.err)
		if p.LowWatermark != want.low {
			t.Errorf("the low watermark is %d; want %d", p.LowWatermark, want.low)
		}
	}
}

func TestListOffsets(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	r := node.replica("t", 0)
	r.produce(t, "a", "b") // at 1,700,000,000,000 ms and one later
	r.produce(t, "c")
	r.DeleteRecords(1, func(int64, error) {})
	c := dial(t, testServer(t, node, Config{}))
	const t0 = 1_700_000_000_000
	cases := []struct {
		version   int16
		timestamp int64
		want      *kerr.Error
		offset    int64
		at        int64
	}{
		{1, -1, nil, 3, -1},
		{11, -1, nil, 3, -1},
		{1, -2, nil, 1, -1},
		{1, t0 + 1, nil, 1, t0 + 1},
		{11, t0 + 2, nil, -1, -1},
		{7, -3, nil, 1, t0 + 1},
		{6, -3, kerr.UnsupportedVersion, -1, -1},
		{8, -4, nil, 1, -1},
		{7, -4, kerr.UnsupportedVersion, -1, -1},
		{9, -5, nil, -1, -1},
		{8, -5, kerr.UnsupportedVersion, -1, -1},
		{11, -6, nil, -1, -1},
		{10, -6, kerr.UnsupportedVersion, -1, -1},
		{11, -7, kerr.UnsupportedVersion, -1, -1},
	}
	for _, tc := range cases {
		req := kmsg.NewPtrListOffsetsRequest()
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Timestamp = tc.timestamp
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
		out := ask[*kmsg.ListOffsetsResponse](c, tc.version, req).Topics[0].Partitions[0]
		wantCode(t, "a look-up", out.ErrorCode, tc.want)
		if out.Offset != tc.offset || out.Timestamp != tc.at {
			t.Errorf("version %d, timestamp %d: offset %d at %d; want %d at %d", tc.version, tc.timestamp, out.Offset, out.Timestamp, tc.offset, tc.at)
		}
	}
}

// TestOldListOffsets is version 0, as old clients of librdkafka ask.
func TestOldListOffsets(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	r := node.replica("t", 0)
	r.produce(t, "a", "b") // at 1,700,000,000,000 ms and one later
	r.produce(t, "c")
	r.DeleteRecords(1, func(int64, error) {})
	c := dial(t, testServer(t, node, Config{}))
	for _, tc := range []struct {
		timestamp int64
		most      int32
		want      []int64
	}{{-1, 1, []int64{3}}, {-2, 1, []int64{1}}, {-1, 5, []int64{3}}, {-1, 0, nil}, {1_700_000_000_001, 1, []int64{1}}, {1_800_000_000_000, 1, []int64{3}}} {
		req := kmsg.NewPtrListOffsetsRequest()
		p := kmsg.NewListOffsetsRequestTopicPartition()
		p.Timestamp, p.MaxNumOffsets = tc.timestamp, tc.most
		req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "t", Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
		out := ask[*kmsg.ListOffsetsResponse](c, 0, req).Topics[0].Partitions[0]
		if out.ErrorCode != 0 || !slices.Equal(out.OldStyleOffsets, tc.want) {
			t.Errorf("%d offsets before %d: %v, %v; want %v", tc.most, tc.timestamp, out.OldStyleOffsets, kerr.ErrorForCode(out.ErrorCode), tc.want)
		}
	}
}

func TestCreatePartitions(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 2, nil)
	c := dial(t, testServer(t, node, Config{}))
	grow := func(count int32, validate bool, names ...string) []kmsg.CreatePartitionsResponseTopic {
		req := kmsg.NewPtrCreatePartitionsRequest()
		req.TimeoutMillis, req.ValidateOnly = 1000, validate
		for _, name := range names {
			req.Topics = append(req.Topics, kmsg.CreatePartitionsRequestTopic{Topic: name, Count: count})
		}
		return ask[*kmsg.CreatePartitionsResponse](c, 3, req).Topics
	}
	wantCode(t, "more", grow(4, true, "t")[0].ErrorCode, nil)
	if n := len(node.Image().Topic("t").Partitions); n != 2 {
		t.Errorf("validating made %d partitions", n)
	}
	wantCode(t, "more", grow(4, false, "t")[0].ErrorCode, nil)
	if n := len(node.Image().Topic("t").Partitions); n != 4 {
		t.Errorf("there are %d partitions; want 4", n)
	}
	wantCode(t, "fewer", grow(3, false, "t")[0].ErrorCode, kerr.InvalidPartitions)
	wantCode(t, "as many", grow(4, false, "t")[0].ErrorCode, kerr.InvalidPartitions)
	wantCode(t, "no topic", grow(4, false, "none")[0].ErrorCode, kerr.UnknownTopicOrPartition)
	twice := grow(5, false, "t", "t")
	if len(twice) != 1 || twice[0].ErrorCode != kerr.InvalidRequest.Code || len(node.Image().Topic("t").Partitions) != 4 {
		t.Errorf("a topic named twice is answered %+v", twice)
	}
}

func TestDescribeTopicPartitionsInPages(t *testing.T) {
	node := newTestNode(t)
	for _, name := range []string{"a", "b", "c"} {
		node.topic(name, 3, nil)
	}
	c := dial(t, testServer(t, node, Config{}))
	pages := func(limit int32, names ...string) (seen []string) {
		req := kmsg.NewPtrDescribeTopicPartitionsRequest()
		req.ResponsePartitionLimit = limit
		for _, name := range names {
			req.Topics = append(req.Topics, kmsg.DescribeTopicPartitionsRequestTopic{Topic: name})
		}
		for range 20 {
			resp := ask[*kmsg.DescribeTopicPartitionsResponse](c, 0, req)
			page := 0
			for _, topic := range resp.Topics {
				if err := kerr.TypedErrorForCode(topic.ErrorCode); err != nil {
					seen = append(seen, *topic.Topic+" "+err.Message)
				}
				for _, p := range topic.Partitions {
					seen = append(seen, *topic.Topic+string(rune('0'+p.Partition)))
					page++
				}
			}
			if page > int(limit) {
				t.Fatalf("a page has %d partitions; at most %d are asked for", page, limit)
			}
			if resp.NextCursor == nil {
				return seen
			}
			req.Cursor = &kmsg.DescribeTopicPartitionsRequestCursor{Topic: resp.NextCursor.Topic, Partition: resp.NextCursor.Partition}
		}
		t.Fatal("the pages do not end")
		return nil
	}
	all := []string{"a0", "a1", "a2", "b0", "b1", "b2", "c0", "c1", "c2"}
	for _, limit := range []int32{1, 2, 3, 4, 9, 100} {
		if got := pages(limit); !slices.Equal(got, all) {
			t.Errorf("in pages of %d: %v", limit, got)
		}
	}
	if got := pages(2, "c", "a", "none", "c"); !slices.Equal(got, []string{"a0", "a1", "a2", "c0", "c1", "c2", "none UNKNOWN_TOPIC_OR_PARTITION"}) {
		t.Errorf("by name: %v", got)
	}
}

func TestDescribeCluster(t *testing.T) {
	node := newTestNode(t)
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrDescribeClusterRequest()
	req.IncludeClusterAuthorizedOperations = true
	resp := ask[*kmsg.DescribeClusterResponse](c, 2, req)
	if resp.ClusterID != testClusterID || resp.ControllerID != 1 || len(resp.Brokers) != 1 || resp.ClusterAuthorizedOperations != 8096 {
		t.Errorf("answered %+v", resp)
	}
	for kind, want := range map[int8]*kerr.Error{2: kerr.MismatchedEndpointType, 3: kerr.UnsupportedEndpointType} {
		req.EndpointType = kind
		wantCode(t, "another endpoint", ask[*kmsg.DescribeClusterResponse](c, 1, req).ErrorCode, want)
	}
}

func TestDescribeLogDirs(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 2, nil)
	node.topic("u", 1, nil)
	node.replica("t", 1).produce(t, "a")
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrDescribeLogDirsRequest()
	resp := ask[*kmsg.DescribeLogDirsResponse](c, 4, req)
	if d := resp.Dirs[0]; d.Dir != "/data" || d.TotalBytes != 1000 || d.UsableBytes != 500 || len(d.Topics) != 2 {
		t.Errorf("answered %+v", d)
	}
	req.Topics = []kmsg.DescribeLogDirsRequestTopic{{Topic: "t", Partitions: []int32{1, 7}}, {Topic: "none", Partitions: []int32{0}}}
	resp = ask[*kmsg.DescribeLogDirsResponse](c, 4, req)
	if d := resp.Dirs[0]; len(d.Topics) != 1 || len(d.Topics[0].Partitions) != 1 || d.Topics[0].Partitions[0].Size == 0 {
		t.Errorf("answered %+v", d)
	}
}

// Replicas are where the one directory is, also those that are still to come.
func TestAlterReplicaLogDirs(t *testing.T) {
	node := newTestNode(t)
	node.follow(2, "r2", 0)
	id := host.NewTopicID()
	node.mustPropose(&cluster.CreateTopic{Name: "t", ID: id, Assignment: [][]int32{{1}, {2}, {2}}})
	node.mustPropose(&cluster.ReassignPartitions{Items: []cluster.Reassignment{{Topic: id, Partition: 1, Nodes: []int32{1}}}})
	c := dial(t, testServer(t, node, Config{}))
	dir := ask[*kmsg.DescribeLogDirsResponse](c, 4, kmsg.NewPtrDescribeLogDirsRequest()).Dirs[0].Dir
	req := kmsg.NewPtrAlterReplicaLogDirsRequest()
	req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{
		{Dir: dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: "t", Partitions: []int32{0, 1, 2, 3}}}},
		{Dir: dir + "/", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: "t", Partitions: []int32{0}}}},
	}
	resp := ask[*kmsg.AlterReplicaLogDirsResponse](c, 2, req)
	wants := []*kerr.Error{nil, nil, kerr.ReplicaNotAvailable, kerr.UnknownTopicOrPartition, kerr.LogDirNotFound}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(wants) {
		t.Fatalf("answered %+v", resp.Topics)
	}
	for i, want := range wants {
		p := resp.Topics[0].Partitions[i]
		wantCode(t, fmt.Sprintf("answer %d, of partition %d", i, p.Partition), p.ErrorCode, want)
	}
}

func TestInitProducerID(t *testing.T) {
	node := newTestNode(t)
	c := dial(t, testServer(t, node, Config{}))
	req := kmsg.NewPtrInitProducerIDRequest()
	first := ask[*kmsg.InitProducerIDResponse](c, 5, req)
	second := ask[*kmsg.InitProducerIDResponse](c, 0, req)
	if first.ErrorCode != 0 || second.ErrorCode != 0 || first.ProducerID == second.ProducerID || first.ProducerEpoch != 0 {
		t.Errorf("ids are %d and %d", first.ProducerID, second.ProducerID)
	}
	cases := []struct {
		what  string
		id    *string
		pid   int64
		epoch int16
		want  *kerr.Error
	}{
		{"an id that is used up", nil, 7, 32767, nil},
		{"an id without an epoch", nil, 7, -1, kerr.InvalidRequest},
		{"an epoch without an id", nil, -1, 1, kerr.InvalidRequest},
		{"a transactional id without a time-out", ptr("tx"), -1, -1, kerr.NotCoordinator}, // nobody has asked for its coordinator yet
		{"an empty transactional id", ptr(""), -1, -1, kerr.InvalidRequest},
	}
	for _, tc := range cases {
		req := kmsg.NewPtrInitProducerIDRequest()
		req.TransactionalID, req.ProducerID, req.ProducerEpoch = tc.id, tc.pid, tc.epoch
		wantCode(t, tc.what, ask[*kmsg.InitProducerIDResponse](c, 5, req).ErrorCode, tc.want)
	}
}

// A change that the metadata refuses is answered with its error.
func TestMetadataThatTakesNoChanges(t *testing.T) {
	node := newTestNode(t)
	node.topic("t", 1, nil)
	c := dial(t, testServer(t, node, Config{}))
	node.mu.refuse = context.DeadlineExceeded
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.Topics = []kmsg.DeleteTopicsRequestTopic{{Topic: ptr("t")}}
	wantCode(t, "a passed deadline", ask[*kmsg.DeleteTopicsResponse](c, 6, req).Topics[0].ErrorCode, kerr.RequestTimedOut)
	node.mu.refuse = errTest
	wantCode(t, "another failure", ask[*kmsg.DeleteTopicsResponse](c, 6, req).Topics[0].ErrorCode, kerr.UnknownServerError)
}
