//go:build ci

package node

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestRequestsWithoutTime is about time-outs that leave no time, as some clients send
// them. Changes of the metadata do not begin then; what has begun is waited for, though
// the disk takes longer.
func TestRequestsWithoutTime(t *testing.T) {
	b := startBroker(t, t.TempDir(), nil)
	defer b.stop(t)
	c := b.client(t)
	defer c.Close()
	_, err := kadm.NewClient(c).CreateTopic(t.Context(), 1, 1, nil, "t")
	must(t, err)
	must(t, c.ProduceSync(t.Context(), &kgo.Record{Topic: "t"}, &kgo.Record{Topic: "t"}, &kgo.Record{Topic: "t"}).FirstErr())
	for n, millis := range []int32{0, -1, 60_000} {
		want := kerr.RequestTimedOut
		if millis > 0 {
			want = nil
		}
		remove := kmsg.NewPtrDeleteRecordsRequest()
		remove.TimeoutMillis = millis
		remove.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: int64(n + 1)}}}}
		removed, err := remove.RequestWith(t.Context(), c)
		must(t, err)
		if p := removed.Topics[0].Partitions[0]; p.ErrorCode != 0 || p.LowWatermark != int64(n+1) {
			t.Errorf("records deleted within %d ms: %v, the log starts at %d", millis, kerr.ErrorForCode(p.ErrorCode), p.LowWatermark)
		}
		create := kmsg.NewPtrCreateTopicsRequest()
		create.TimeoutMillis = millis
		create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}}
		created, err := create.RequestWith(t.Context(), c)
		must(t, err)
		wantCode(t, "create", created.Topics[0].ErrorCode, want)
		if made := b.node.Image().Topic("new") != nil; made != (want == nil) {
			t.Errorf("the topic is made within %d ms: %v", millis, made)
		}
		elect := kmsg.NewPtrElectLeadersRequest()
		elect.TimeoutMillis, elect.Topics = millis, []kmsg.ElectLeadersRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		elected, err := elect.RequestWith(t.Context(), c)
		must(t, err)
		wantCode(t, "elect", elected.ErrorCode, want)
		drop := kmsg.NewPtrDeleteTopicsRequest()
		drop.TimeoutMillis, drop.TopicNames, drop.Topics = millis, []string{"t"}, []kmsg.DeleteTopicsRequestTopic{{Topic: kmsg.StringPtr("t")}}
		dropped, err := drop.RequestWith(t.Context(), c)
		must(t, err)
		wantCode(t, "delete", dropped.Topics[0].ErrorCode, want)
	}
}
