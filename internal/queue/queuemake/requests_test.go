package queuemake

import (
	"context"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// listedOffsets is a broker whose group has these partitions of the topic jobs.
type listedOffsets []kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition

func (l listedOffsets) Request(context.Context, kmsg.Request) (kmsg.Response, error) {
	return &kmsg.DescribeShareGroupOffsetsResponse{Groups: []kmsg.DescribeShareGroupOffsetsResponseGroup{
		{Topics: []kmsg.DescribeShareGroupOffsetsResponseGroupTopic{{Topic: "jobs", Partitions: l}}},
	}}, nil
}

// A creation that is repeated must set the offset that the first one has not. It must leave a partition
// alone of which nothing is known now, or finished jobs would run again.
func TestPartitionWithoutOffsetHasNotBegun(t *testing.T) {
	begun, _, err := brokers{to: listedOffsets{
		{Partition: 0, StartOffset: 0},
		{Partition: 1, StartOffset: -1},
		{Partition: 2, StartOffset: -1, ErrorCode: kerr.LeaderNotAvailable.Code},
	}}.begun(t.Context(), "workers")
	if err != nil || !slices.Equal(begun["jobs"], []int32{0, 2}) {
		t.Errorf("it has begun with %v, %v", begun, err)
	}
}
