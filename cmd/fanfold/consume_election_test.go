//go:build ci || processes

package main

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A new leader tells no offsets until it knows what is committed. The reader waits for that, but
// not for ever.
func TestConsumeDuringAnElection(t *testing.T) {
	t.Parallel()
	cluster := newBroker(t, kfake.SeedTopics(1, "t"))
	seed(t, cluster, numbered("t", 0, 3)...)
	var refusals atomic.Int64
	cluster.ControlKey(int16(kmsg.ListOffsets), func(req kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		resp := req.ResponseKind().(*kmsg.ListOffsetsResponse)
		resp.Topics = []kmsg.ListOffsetsResponseTopic{{
			Topic: "t", Partitions: []kmsg.ListOffsetsResponseTopicPartition{{ErrorCode: kerr.OffsetNotAvailable.Code}},
		}}
		return resp, nil, refusals.Add(-1) >= 0
	})
	refusals.Store(3)
	if got := succeed(t, "", "consume", "t", "-e"); got != "0\n1\n2\n" {
		t.Errorf("the records are %q", got)
	}
	for verb, text := range map[string]string{
		"topic describe t -o json":                      `"start_offset": 0`,
		"group reset-offsets g --topic t --to-earliest": "PARTITION",
	} {
		refusals.Store(3)
		want(t, succeed(t, "", strings.Fields(verb)...), text)
	}
	refusals.Store(1 << 30)
	fail(t, exitFailed, "OFFSET_NOT_AVAILABLE", "", "consume", "t", "-e")
}
