package client

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/fanfold/fanfold/internal/groupcall"
	"github.com/fanfold/fanfold/internal/wait"
)

// member is one member of a share group that works on one queue. It has a goroutine for its
// heartbeats, one that looks for the leaders of partitions, one that watches its messages, and one
// for the session with each broker. close waits for all of them.
type member struct {
	abandoned atomic.Int32 // stopped messages whose handlers have not returned, although their locks have ended
	stuck     atomic.Bool  // all handlers hang, so the member fetches nothing
	failing   atomic.Int32 // failed messages whose verdicts wait for a possible shutdown
	cluster   atomic.Value // the cluster's id, as a string

	queue, group, id string
	mustExist        bool // see Options.RequireQueue
	client           *Client
	kafka            *kgo.Client
	acks             *kgo.Client       // has the second connection to each broker (session_separate.go), and connects on first use
	groups           *groupcall.Sender // over kafka
	decompressor     kgo.Decompressor
	log              *slog.Logger
	ready            *buffer
	outage           outage // of join, and then of followLeaders

	// These are set before join, and are nil for a Receiver.
	pool     *pool
	isolator *isolator
	active   context.Context // ends when the shutdown begins

	ctx    context.Context // its end ends everything at once
	cancel context.CancelFunc
	ended  chan struct{}  // closed when all goroutines have ended
	wg     sync.WaitGroup // of goroutines
	stale  chan struct{}  // the leaders have to be looked up
	lasts  atomic.Bool    // closing
	said   chan struct{}  // for close: something was answered

	mu struct {
		sync.Mutex
		topic    [16]byte
		parts    map[int32]*partition
		sessions map[int32]*session
		err      error // why nothing more can be taken
		fatal    chan struct{}
	}
	prefetch
}

// newMember returns a member that has not joined yet.
func (c *Client) newMember(queue string, o *Options, concurrency int) (*member, error) {
	if err := o.checkForQueue(); err != nil {
		return nil, err
	}
	id := make([]byte, 16)
	_, _ = rand.Read(id) // it never fails
	m := &member{
		queue: queue, group: o.Group, mustExist: o.RequireQueue, client: c, id: base64.RawURLEncoding.EncodeToString(id), log: c.log, decompressor: kgo.DefaultDecompressor(),
		ended: make(chan struct{}), stale: make(chan struct{}, 1), said: make(chan struct{}, 1), ready: newBuffer(),
	}
	m.concurrency = concurrency
	m.noPrefetch.Store(true) // until a broker has reported the queue's limit
	m.outage = outage{topic: queue, group: o.Group, rotation: &c.rotation}
	m.mu.parts, m.mu.sessions, m.mu.fatal = map[int32]*partition{}, map[int32]*session{}, make(chan struct{})
	var err error
	m.kafka, err = c.connect(kgo.ConnIdleTimeout(5*time.Minute), kgo.WithHooks(m, &c.dials))
	if err != nil {
		return nil, err
	}
	m.acks, err = c.connect()
	if err != nil {
		m.kafka.Close()
		return nil, err
	}
	m.groups = groupcall.Via(m.kafka)
	m.ctx, m.cancel = context.WithCancel(context.Background())
	return m, nil
}

// join looks for the queue, and begins to take messages.
func (m *member) join(ctx context.Context) error {
	err := m.findQueue(ctx)
	if err == nil {
		err = m.makeGroup(ctx)
	}
	if err != nil {
		m.cancel()
		m.kafka.Close()
		m.acks.Close()
		return err
	}
	m.wg.Go(m.watch)
	m.wg.Go(m.heartbeats)
	m.wg.Go(m.followLeaders)
	return nil
}

// findQueue waits until a broker tells about the queue. That there is none is an error.
func (m *member) findQueue(ctx context.Context) error {
	for try := 0; ; try++ {
		var leaders map[int32]int32
		err := m.outage.ask(ctx, &m.client.dials, func(ctx context.Context) (err error) {
			leaders, err = m.leaders(ctx)
			return err
		})
		switch {
		case err == nil && len(leaders) > 0:
			return m.outage.hopeless(nil, time.Now())
		case errors.Is(err, kerr.UnknownTopicOrPartition) && m.mustExist && m.requireQueue(ctx) == nil:
			// The queue was just created, and this node's metadata lags.
		case err == nil, errors.Is(err, kerr.UnknownTopicOrPartition):
			if m.mustExist {
				return fmt.Errorf("%w: %w", ErrNoQueue, noTopic(m.queue))
			}
			return noTopic(m.queue)
		}
		if hopeless := m.outage.hopeless(err, time.Now()); hopeless != nil {
			return hopeless
		}
		if try == 1 {
			m.log.Warn("no broker is responding; waiting for one", "queue", m.queue, "cause", err)
		}
		if !wait.For(ctx, retries.Pause(try)) {
			return fmt.Errorf("look for queue %s: %w", m.queue, err)
		}
	}
}

// leaders asks which broker leads each partition.
func (m *member) leaders(ctx context.Context) (map[int32]int32, error) {
	t, err := describeTopic(ctx, m.kafka, m.queue)
	if err != nil {
		return nil, err
	}
	m.cluster.Store(t.cluster)
	if m.topicID() != t.TopicID {
		m.dropAll()
		m.mu.Lock()
		m.mu.topic = t.TopicID
		m.mu.Unlock()
	}
	leaders := map[int32]int32{}
	for _, p := range t.Partitions {
		leaders[p.Partition] = p.Leader
	}
	return leaders, nil
}

func (m *member) dropAll() {
	for _, p := range m.partitions() {
		p.dropAll()
	}
	m.calm()
}

func (m *member) topicID() [16]byte {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.topic
}

func (m *member) partition(number int32) *partition {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.parts[number]
}

// look has the leaders looked up.
func (m *member) look() {
	select {
	case m.stale <- struct{}{}:
	default:
	}
}

// No lock is extended while its partition has no session. So the first question for the leaders gets
// little time, and a member that has messages soon asks again.
var leadersTimeout = wait.Backoff{First: 500 * time.Millisecond, Max: time.Minute}

const busyRetryAfter = 200 * time.Millisecond

// followLeaders gives each partition to the session with its leader.
func (m *member) followLeaders() {
	var last time.Time
	var known map[int32]int32
	timeout := leadersTimeout.First
	for often := 0; ; often++ {
		select {
		case <-m.stale:
		case <-m.ctx.Done():
			return
		}
		if time.Since(last) > 2*retries.Max {
			often = 0
		}
		ctx, cancel := context.WithTimeout(m.ctx, timeout) // the next attempt asks another broker
		leaders, err := m.leaders(ctx)
		if timeout = leadersTimeout.Next(timeout); ctx.Err() == nil {
			timeout = leadersTimeout.First
		}
		cancel()
		last = time.Now()
		if hopeless := m.outage.hopeless(err, last); hopeless != nil {
			if errors.Is(err, kerr.UnknownTopicOrPartition) {
				m.dropAll()
			}
			m.end(hopeless)
		}
		if err == nil {
			known = leaders
		}
		if placed := m.place(known); err != nil || !placed { // without an answer, the last leaders may still lead
			m.look()
		}
		pause := retries.Pause(often)
		if slices.ContainsFunc(m.partitions(), (*partition).busy) {
			pause = min(pause, busyRetryAfter)
		}
		if !wait.For(m.ctx, pause) {
			return
		}
	}
}

// place returns false if a partition has no leader.
func (m *member) place(leaders map[int32]int32) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := true
	for number, p := range m.mu.parts {
		leader, ok := leaders[number]
		if !ok || leader < 0 {
			all = false
			continue
		}
		s := m.mu.sessions[leader]
		if s == nil {
			s = newSession(m, leader)
			m.mu.sessions[leader] = s
			m.wg.Go(s.run)
		}
		p.move(s)
	}
	return all
}

// move gives the partition to a session; nil: to none.
func (p *partition) move(to *session) {
	p.mu.Lock()
	from := p.mu.session
	p.mu.session = to
	p.mu.Unlock()
	if from == to {
		return
	}
	if from != nil {
		from.mu.Lock()
		from.mu.parts = slices.DeleteFunc(from.mu.parts, func(q *partition) bool { return q == p })
		from.mu.Unlock()
		from.poke()
	}
	if to != nil {
		p.doubt()
		to.mu.Lock()
		to.mu.parts = append(to.mu.parts, p)
		to.mu.Unlock()
		to.poke()
	}
}

// leader returns the session that has the partition, or nil.
func (p *partition) leader() *session {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.session
}

// astray says that a broker does not lead a partition. Its messages wait until the leader is
// known.
func (m *member) astray(p *partition, s *session) {
	m.mu.Lock()
	if p.leader() == s {
		p.move(nil)
	}
	m.mu.Unlock()
	m.look()
}

// assign takes the partitions that the member is to read.
func (m *member) assign(a *kmsg.ShareGroupHeartbeatResponseAssignment) {
	var numbers []int32
	for _, t := range a.TopicPartitions {
		numbers = append(numbers, t.Partitions...) // there is one topic
	}
	m.mu.Lock()
	for _, n := range numbers {
		if m.mu.parts[n] == nil {
			m.mu.parts[n] = &partition{member: m, number: n}
		}
	}
	for n, p := range m.mu.parts {
		p.mu.Lock()
		p.mu.assigned = slices.Contains(numbers, n)
		s := p.mu.session
		p.mu.Unlock()
		s.poke()
	}
	m.mu.Unlock()
	m.look()
}

// failed ends the subscription if an error will not pass.
func (m *member) failed(err error) {
	var k *kerr.Error
	if !errors.As(err, &k) || k.Retriable || errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.FencedMemberEpoch) {
		return
	}
	if m.client.rotation.awaits(err) {
		return
	}
	m.end(withRight(err, "read", m.queue, m.group))
}

// end ends the subscription with an error.
func (m *member) end(err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.err == nil {
		m.mu.err = fmt.Errorf("work on queue %s as group %s: %w", m.queue, m.group, err)
		close(m.mu.fatal)
	}
}

func (m *member) failure() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.mu.err
}

// OnBrokerWrite is called by franz-go when a request was sent.
func (m *member) OnBrokerWrite(to kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key != int16(kmsg.ShareFetch) && key != int16(kmsg.ShareAcknowledge) {
		return
	}
	m.mu.Lock()
	s := m.mu.sessions[to.NodeID]
	m.mu.Unlock()
	if s != nil {
		select {
		case s.written <- struct{}{}:
		default:
		}
	}
}

func (m *member) closing() bool { return m.lasts.Load() }

func (m *member) pokeAll() {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range m.mu.sessions {
		s.poke()
	}
}

// calm has close look whether everything is said.
func (m *member) calm() {
	select {
	case m.said <- struct{}{}:
	default:
	}
}

// quiet reports whether no message waits for an answer, and no request is on its way.
func (m *member) quiet() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.mu.parts {
		if p.busy() {
			return false
		}
	}
	for _, s := range m.mu.sessions {
		if !s.idle.Load() {
			return false
		}
	}
	return true
}

// stop takes no more messages. Those that nobody has begun with are given back.
func (m *member) stop() {
	m.halt()
	giveBack(m.ready.close(), notStarted)
}

// giveBack releases messages. how is atOnce or notStarted.
func giveBack(all []*Message, how time.Duration) {
	for _, m := range all {
		m.decide(verdict{kind: release, delay: how})
	}
}

// close says what is left to say, and leaves the group. All messages must be decided. If ctx
// ends before the brokers have answered, those messages come again.
func (m *member) close(ctx context.Context) {
	m.stop()
	m.lasts.Store(true)
	m.pokeAll()
	for !m.quiet() && ctx.Err() == nil {
		select {
		case <-m.said:
		case <-ctx.Done():
		}
	}
	m.cancel()
	m.wg.Wait()
	leave := kmsg.NewPtrShareGroupHeartbeatRequest()
	leave.GroupID, leave.MemberID, leave.MemberEpoch = m.group, m.id, -1
	_, _ = leave.RequestWith(ctx, m.groups) // without it the group finds out by its time-out
	m.kafka.Close()
	m.acks.Close()
	close(m.ended)
}
