package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// membership tracks whether a reader can still be a member of its group. The group gives a silent member's partitions
// to others after the session timeout, but franz-go reports that only once it reaches the coordinator again.
type membership struct {
	began   time.Time
	heard   atomic.Int64 // when the last request to the coordinator that got a response was sent, as a time since began
	timeout atomic.Int64 // the session timeout; 0: not known yet
	doubted atomic.Bool  // a lane has found the timeout exceeded, and the coordinator has not responded since
}

// OnBrokerE2E is called by franz-go after each request.
func (m *membership) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	switch kmsg.Key(key) {
	case kmsg.Heartbeat, kmsg.ConsumerGroupHeartbeat, kmsg.JoinGroup, kmsg.SyncGroup:
	default:
		return
	}
	// The first response after a silence may say that the member was removed, and franz-go needs a moment to act on it.
	if e2e.Err() == nil && !m.doubted.Swap(false) {
		m.heard.Store(int64(time.Since(m.began) - e2e.DurationE2E()))
	}
}

// awaitMembership waits while other members may have the reader's partitions. It returns false if ctx ends first.
func (r *reader) awaitMembership(ctx context.Context) bool {
	m := &r.membership
	if m.timeout.Load() == 0 {
		timeout, _ := r.kafka.OptValue(kgo.SessionTimeout).(time.Duration)
		m.timeout.Store(int64(timeout))
	}
	for first := true; int64(time.Since(m.began))-m.heard.Load() >= m.timeout.Load(); first = false {
		if first && !m.doubted.Swap(true) {
			r.client.log.Warn("the group's coordinator has not responded within the session timeout, so this member waits", "group", r.o.Group)
		}
		if !wait.For(ctx, 100*time.Millisecond) {
			return false
		}
	}
	return true
}
