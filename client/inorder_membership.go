package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/wait"
)

// membership tracks whether a reader can still be a member of its group. The group gives a member's partitions to others
// after the session timeout or the rebalance timeout. But franz-go reports that only once it reaches the coordinator
// again, and not while a revocation waits for handlers.
type membership struct {
	began   time.Time
	heard   atomic.Int64 // when the last request to the coordinator that got a response was sent, as a time since began
	timeout atomic.Int64 // the session timeout; 0: not known yet
	doubted atomic.Bool  // the member may have been removed, and the coordinator has not responded since
	overdue atomic.Bool  // a revocation is about to exceed the rebalance timeout
}

// membershipCheck is how often a lane checks the membership while it waits, or while its handler runs.
const membershipCheck = 100 * time.Millisecond

// revoking ends the membership shortly before the rebalance timeout, unless done is called first.
func (m *membership) revoking(timeout time.Duration) (done func()) {
	expired := make(chan struct{})
	timer := time.AfterFunc(timeout*5/6, func() {
		m.overdue.Store(true)
		close(expired)
	})
	return func() {
		if !timer.Stop() { // the member must join again before it goes on
			<-expired
			m.doubted.Store(true)
			m.heard.Store(-m.timeout.Load())
			m.overdue.Store(false)
		}
	}
}

// mayBeRemoved reports whether other members may have the reader's partitions.
func (m *membership) mayBeRemoved() bool {
	return m.overdue.Load() || int64(time.Since(m.began))-m.heard.Load() >= m.timeout.Load()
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
	for first := true; m.mayBeRemoved(); first = false {
		if first && !m.doubted.Swap(true) {
			r.client.log.Warn("the group may have given its partitions to others after a timeout, so this member waits", "group", r.o.Group)
		}
		if !wait.For(ctx, membershipCheck) {
			return false
		}
	}
	return true
}
