package client

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// memberState is what a reader is doing in its consumer group.
type memberState int8

const (
	stateOutside  memberState = iota // it has not joined yet, or has lost its partitions
	stateJoining                     // it waits for the response to JoinGroup or SyncGroup, as long as other members take
	stateActive                      // it reads its partitions
	stateRevoking                    // it waits for handlers before it gives partitions away, and cannot join until then
)

// membership decides whether a reader's handlers may run. They run under a lease, which is a context that ends with
// [ErrLost] shortly before the coordinator could remove the member, and begins anew when the coordinator confirms it.
//
// The coordinator removes a member that is silent for the session timeout, or that does not join a rebalance within
// the rebalance timeout. franz-go reports that too late: only once it reaches the coordinator again, and not while a
// revocation waits for handlers. It also sends no heartbeats while it joins, and hides the results of those that it
// sends. So the reader sends heartbeats of its own. Each confirmation counts from when its request was sent.
type membership struct {
	running context.Context // the parent of each lease
	log     *slog.Logger
	group   string
	wake    chan struct{} // asks for a heartbeat now

	serverSession time.Duration // replaces sessionTimeout in a group of the consumer protocol

	// OnNewClient sets these.
	kafka             *kgo.Client
	instanceID        *string // nil: it is no static member
	sessionTimeout    time.Duration
	rebalanceTimeout  time.Duration
	heartbeatInterval time.Duration

	mu struct {
		sync.Mutex
		state memberState
		// heard is the earliest time from which the session timeout can count, and stable is the same for the
		// rebalance timeout.
		heard, stable time.Time
		revoking      time.Time // when the last revocation began
		// unconfirmed is when franz-go sent its last heartbeat of the consumer protocol (KIP-848). It is zero in a classic group.
		unconfirmed time.Time

		lease    context.Context // nil: handlers must not run
		endLease context.CancelCauseFunc
		granted  chan struct{} // is closed when the next lease begins
		expiry   *time.Timer
	}
}

// defaultServerSession is the brokers' default for group.consumer.session.timeout.ms, which members are not told.
const defaultServerSession = 45 * time.Second

func newMembership(running context.Context, log *slog.Logger, group string, serverSession time.Duration) *membership {
	m := &membership{running: running, log: log, group: group, serverSession: serverSession, wake: make(chan struct{}, 1)}
	m.mu.granted = make(chan struct{})
	return m
}

// OnNewClient is called by franz-go before it sends any request. Config.Options may have changed the timeouts.
func (m *membership) OnNewClient(kafka *kgo.Client) {
	m.kafka = kafka
	m.sessionTimeout, _ = kafka.OptValue(kgo.SessionTimeout).(time.Duration)
	m.rebalanceTimeout, _ = kafka.OptValue(kgo.RebalanceTimeout).(time.Duration)
	m.heartbeatInterval, _ = kafka.OptValue(kgo.HeartbeatInterval).(time.Duration)
	if id, _ := kafka.OptValue(kgo.InstanceID).(string); id != "" {
		m.instanceID = &id
	}
}

// await returns the lease, as soon as there is one. It returns nil if ctx ends first.
func (m *membership) await(ctx context.Context) context.Context {
	for ctx.Err() == nil {
		m.mu.Lock()
		if m.remaining() <= 0 { // the timer is late if the process was frozen
			m.review()
		}
		lease := m.mu.lease
		granted := m.mu.granted
		m.mu.Unlock()
		if lease != nil {
			return lease
		}
		select {
		case <-granted:
		case <-ctx.Done():
		}
	}
	return nil
}

// remaining returns how long handlers may still run. The caller holds mu.
//
// Handlers get a sixth of each timeout to stop. During a rebalance they get less: a member cannot know whether its
// JoinGroup has arrived, but it must outlast another member's revocation, or one slow handler would cancel all others.
func (m *membership) remaining() time.Duration {
	if m.mu.state == stateOutside || m.mu.stable.IsZero() {
		return 0
	}
	session := m.sessionTimeout
	if !m.mu.unconfirmed.IsZero() {
		session = m.serverSession
	}
	left := min(session*5/6-time.Since(m.mu.heard), m.rebalanceTimeout*19/20-time.Since(m.mu.stable))
	if m.mu.state == stateRevoking {
		left = min(left, m.rebalanceTimeout*5/6-time.Since(m.mu.revoking))
	}
	return left
}

// review begins, extends or ends the lease. The caller holds mu.
func (m *membership) review() {
	left := m.remaining()
	switch {
	case left > 0 && m.mu.lease != nil:
		m.mu.expiry.Reset(left)
	case left > 0:
		m.mu.lease, m.mu.endLease = context.WithCancelCause(m.running)
		m.mu.expiry = time.AfterFunc(left, func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.review()
		})
		close(m.mu.granted)
	case m.mu.lease != nil:
		m.mu.endLease(ErrLost)
		m.mu.expiry.Stop()
		m.mu.lease = nil
		m.mu.granted = make(chan struct{})
		if m.mu.state != stateOutside {
			m.log.Warn("the group may give its partitions to others after a timeout, so this member waits", "group", m.group)
		}
	}
}

func (m *membership) state() memberState {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.state
}

func (m *membership) enter(state memberState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.state = state
	if state == stateRevoking {
		m.mu.revoking = time.Now()
	}
	if state == stateJoining { // only a classic group has this state
		m.mu.unconfirmed = time.Time{}
	}
	m.review()
	if state == stateActive { // the rebalance may have used up most of the lease
		select {
		case m.wake <- struct{}{}:
		default:
		}
	}
}

// forget ends the lease until the coordinator confirms the member again.
func (m *membership) forget() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.mu.stable = time.Time{}
	m.review()
}

// confirm records that the coordinator has accepted a heartbeat that was sent at that time. The caller holds mu.
func (m *membership) confirm(sent time.Time, rebalancing bool) {
	m.mu.heard = sent
	if !rebalancing {
		m.mu.stable = sent
	}
	m.review()
}

// sendHeartbeats renews the lease until ctx ends.
func (m *membership) sendHeartbeats(ctx context.Context) {
	ticker := time.NewTicker(max(min(m.heartbeatInterval, m.rebalanceTimeout/3), time.Millisecond))
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-m.wake:
		case <-ctx.Done():
			return
		}
		m.sendHeartbeat(ctx)
	}
}

// sendHeartbeat ignores failures, because the lease ends by itself, and franz-go joins the group again.
func (m *membership) sendHeartbeat(ctx context.Context) {
	m.mu.Lock()
	sent := time.Now()
	needed := m.mu.unconfirmed.IsZero() && m.mu.state != stateOutside
	m.mu.Unlock()
	req := kmsg.NewPtrHeartbeatRequest()
	req.Group = m.group
	req.InstanceID = m.instanceID
	req.MemberID, req.Generation = m.kafka.GroupMetadata()
	if !needed || req.Generation < 0 {
		return
	}
	resp, err := req.RequestWith(ctx, m.kafka)
	if err != nil {
		return
	}
	rebalancing := resp.ErrorCode == kerr.RebalanceInProgress.Code
	if resp.ErrorCode == 0 || rebalancing {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.confirm(sent, rebalancing)
	}
}

func isJoinOrSync(key int16) bool {
	return kmsg.Key(key) == kmsg.JoinGroup || kmsg.Key(key) == kmsg.SyncGroup
}

// OnBrokerWrite is called by franz-go when it has sent a request.
func (m *membership) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if isJoinOrSync(key) && err == nil {
		m.enter(stateJoining)
	}
}

// OnBrokerE2E is called by franz-go when a request has its response, or has failed.
func (m *membership) OnBrokerE2E(_ kgo.BrokerMetadata, key int16, e2e kgo.BrokerE2E) {
	switch {
	case isJoinOrSync(key) && m.state() == stateJoining:
		m.enter(stateActive)
	case kmsg.Key(key) == kmsg.ConsumerGroupHeartbeat && e2e.Err() == nil:
		m.sawHeartbeat(time.Now().Add(-e2e.DurationE2E()))
	}
}

// sawHeartbeat follows a group of the consumer protocol, which Config.Options can choose. Its heartbeats carry the
// assignment, so the reader cannot send its own. Instead, one of franz-go's counts as accepted when the next one has
// a response, and the partitions were not lost in between.
func (m *membership) sawHeartbeat(sent time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.state == stateOutside {
		m.mu.state = stateActive
	} else if !m.mu.unconfirmed.IsZero() {
		m.confirm(m.mu.unconfirmed, false)
	}
	m.mu.unconfirmed = sent
}
