//go:build ci

package broker

import (
	"maps"
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
)

// view asks how the group is in partition 0.
func (s *sharer) view(from int64) queuewire.View {
	s.t.Helper()
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	g := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: "workers", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "jobs", Partitions: []int32{0}}}}
	queuewire.Look(&g.UnknownTags, from, 100)
	req.Version, req.Groups = 1, append(req.Groups, g)
	p := s.ask(req).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0].Topics[0].Partitions[0]
	wantCode(s.t.(*testing.T), "look", p.ErrorCode, nil)
	v, _, err := queuewire.ViewOf(&p.UnknownTags)
	must(s.t, err)
	return v
}

// Who looks sees what every record is doing, and takes none. Records can be given up while
// the group has members; a group that pauses delivers nothing, and goes on afterwards.
func TestPurgeRedriveAndPause(t *testing.T) {
	s, topic := shareBroker(t)
	beginEarliest(t, s)
	_, err := s.groups.CoordinatorOf(t.Context(), "workers")
	must(t, err)
	wantCode(t, "produce", producedPartition(t, dial(t, s).ask(produceRequest("jobs", 0, -1, testBatch(t, "a", "b", "c", "d", "e", "f")))).ErrorCode, nil)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	a.beat(0)
	if v := a.view(0); len(v.Runs) != 0 || v.Counts != (queuewire.Counts{}) {
		t.Errorf("before anybody has read: %+v", v)
	}
	if got := a.fetchSome(2); len(got) != 2 {
		t.Fatalf("a has %v", got)
	}
	delay := kmsg.NewShareFetchRequestTopicPartitionAcknowledgementBatch()
	delay.FirstOffset, delay.LastOffset, delay.AcknowledgeTypes = 1, 1, []int8{2}
	queuewire.Delay(&delay.UnknownTags, time.Hour)
	a.fetch(0, delay)
	v := a.view(0)
	if want := (queuewire.Counts{Ready: 4, Locked: 1, Delayed: 1, Retrying: 1, Oldest: time.UnixMilli(1_700_000_000_000)}); v.Counts != want {
		t.Errorf("counts are %+v, want %+v", v.Counts, want)
	}
	if len(v.Runs) != 3 || v.Runs[0].State != queuewire.Locked || v.Runs[0].Member != "a" || time.Until(v.Runs[0].Until) > 30*time.Second ||
		v.Runs[1].State != queuewire.Delayed || v.Runs[1].Deliveries != 1 || time.Until(v.Runs[1].Until) < 59*time.Minute ||
		v.Runs[2] != (queuewire.Run{First: 2, Last: 5}) {
		t.Errorf("who looks sees %+v", v.Runs)
	}
	if v := a.view(4); len(v.Runs) != 1 || v.Runs[0].First != 4 {
		t.Errorf("from offset 4 on, who looks sees %+v", v.Runs)
	}

	alter := func(how func(*kmsg.Tags, int64), first, last int64, want *kerr.Error) {
		t.Helper()
		req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
		p := kmsg.AlterShareGroupOffsetsRequestTopicPartition{StartOffset: first}
		how(&p.UnknownTags, last)
		req.GroupID, req.Topics = "workers", []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{p}}}
		resp := a.ask(req).(*kmsg.AlterShareGroupOffsetsResponse)
		wantCode(t, "altering", resp.ErrorCode, nil)
		wantCode(t, "altering a partition", resp.Topics[0].Partitions[0].ErrorCode, want)
	}
	alter(queuewire.GiveUp, 1, 3, nil)
	setPaused := func(value string) {
		t.Helper()
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: "workers",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "fanfold.paused", Value: &value}},
		}}
		wantCode(t, "pause", a.ask(req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode, nil)
	}
	setPaused("true")
	eventually(t, "the group pauses", func() bool { return s.queues.GroupConfig("workers").Paused })
	s.queues.Hub.Reconfigure() // as the next change of the metadata has it done
	if got := acquired(t, a.fetch(9, accept(0, 0))); len(got) != 0 {
		t.Errorf("a has %v of a group that pauses", got)
	}
	setPaused("false")
	if got := a.fetchSome(9); !maps.Equal(got, map[int64]int16{4: 1, 5: 1}) {
		t.Errorf("a has %v; 0 was accepted, 1 to 3 were given up", got)
	}
	alter(queuewire.GiveUp, 0, math.MaxInt64, nil)
	if v := a.view(0); v.Ready != 0 || v.Locked != 2 {
		t.Errorf("after all was given up: %+v", v)
	}

	// What is finished can come again, for this group; what a worker has stays with it.
	alter(queuewire.BringBack, 1, 6, kerr.OffsetOutOfRange)
	alter(queuewire.BringBack, 1, 5, nil)
	if got := a.fetchSome(9); !maps.Equal(got, map[int64]int16{1: 1, 2: 1, 3: 1}) {
		t.Errorf("a has %v, of what was brought back", got)
	}

	// Or later, unless somebody ends that.
	later := func(d time.Duration) func(*kmsg.Tags, int64) {
		return func(partition *kmsg.Tags, last int64) { queuewire.BringBackLater(partition, last, d) }
	}
	alter(later(2*queuewire.MaxDelay), 0, 0, kerr.InvalidRequest)
	alter(later(time.Hour), 0, 0, nil)
	if v := a.view(0); v.Delayed != 1 || v.Ready != 0 {
		t.Errorf("what was brought back for later: %+v", v)
	}
	alter(queuewire.BringBack, 0, 0, nil)
	if got := a.fetchSome(9); !maps.Equal(got, map[int64]int16{0: 1}) {
		t.Errorf("a has %v, of what was brought back at once after all", got)
	}
}
