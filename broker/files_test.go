//go:build ci

package broker

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Partitions need no file descriptors while they are idle, so their number does not depend on them.
func TestMorePartitionsThanFiles(t *testing.T) {
	c := dial(t, testServer(t, newTestNode(t), Config{MaxOpenFiles: 100}))
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 10_000
	req.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "wide", NumPartitions: 101, ReplicationFactor: 1}}
	wantCode(t, "101 partitions", ask[*kmsg.CreateTopicsResponse](c, 7, req).Topics[0].ErrorCode, nil)
}

func TestConnectionsLeaveFilesToLogs(t *testing.T) {
	for files, want := range map[int]int{-1: 10_000, 1024: 896, 4096: 3840, 1 << 20: 10_000} {
		if got := testServer(t, newTestNode(t), Config{MaxOpenFiles: files}).cfg.MaxConnections; got != want {
			t.Errorf("%d files allow %d connections, want %d", files, got, want)
		}
	}
}

// Requests that place partitions wait for each other: each would else take the files that
// are left, and the nodes that have least.
func TestPartitionsArePlacedInTurns(t *testing.T) {
	node := newTestNode(t)
	node.topic("there", 1, nil)
	s := testServer(t, node, Config{})
	c := dial(t, s)
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Topics = []kmsg.CreateTopicsRequestTopic{{Topic: "new", NumPartitions: 1, ReplicationFactor: 1}}
	grow := kmsg.NewPtrCreatePartitionsRequest()
	grow.Topics = []kmsg.CreatePartitionsRequestTopic{{Topic: "there", Count: 2}}
	both := func(millis int32, want *kerr.Error) {
		t.Helper()
		create.TimeoutMillis, grow.TimeoutMillis = millis, millis
		wantCode(t, "a topic", ask[*kmsg.CreateTopicsResponse](c, 7, create).Topics[0].ErrorCode, want)
		wantCode(t, "a partition", ask[*kmsg.CreatePartitionsResponse](c, 3, grow).Topics[0].ErrorCode, want)
	}
	done := s.placeAlone(t.Context())
	both(20, kerr.RequestTimedOut)
	if n := node.Image().NumPartitions(); n != 1 {
		t.Errorf("there are %d partitions", n)
	}
	done()
	both(10_000, nil)
}

func contains(s string, parts ...string) bool {
	for _, p := range parts {
		if !strings.Contains(s, p) {
			return false
		}
	}
	return true
}

func deref(s *string) string {
	if s == nil {
		return "nothing"
	}
	return *s
}
