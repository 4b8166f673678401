//go:build ci

package client_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/client"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/testing/longtest"
	"github.com/fanfold/fanfold/internal/testing/simnet"
	"github.com/fanfold/fanfold/internal/testing/simtest"
	"github.com/fanfold/fanfold/internal/wait"
)

// The timeouts are short, so that a run in real time exceeds them.
const (
	orderSession   = 3 * time.Second
	orderRebalance = 4 * time.Second
	orderHeartbeat = 100 * time.Millisecond
	// orderVisibility is above ten seconds, because a worker keeps a job for that long in any case, to outlast a failover.
	orderVisibility = 12 * time.Second
)

// TestStreamKeepsOrderThroughRandomEvents checks the rules of orderHistory while members and brokers come and go. With
// the build tag synctests it runs in virtual time, and with more seeds and events.
func TestStreamKeepsOrderThroughRandomEvents(t *testing.T) {
	longtest.FromCI(t, "it waits for timeouts")
	t.Parallel()
	runs, rounds := 1, 1
	if !simtest.FranzMutexesStopTime {
		runs, rounds = longtest.Count(t, 1, 3, 100), 4
	}
	for name, protocol := range map[string]kgo.Opt{
		"cooperative": kgo.Balancers(kgo.CooperativeStickyBalancer()),
		"eager":       kgo.Balancers(kgo.RangeBalancer()),
		"consumer":    kgo.ServerSideBalancer(),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := longtest.Seed(t)
			for i := range uint64(runs) {
				run := func(t *testing.T) { (&orderRun{seed: first + i, protocol: protocol}).run(t, rounds) }
				if !simtest.FranzMutexesStopTime {
					synctest.Test(t, run)
				} else {
					run(t)
				}
			}
		})
	}
}

func TestQueueKeepsKeyOrderThroughRandomEvents(t *testing.T) {
	longtest.FromCI(t, "it simulates a cluster")
	t.Parallel()
	first := longtest.Seed(t)
	for i := range uint64(longtest.Count(t, 1, 3, 100)) {
		synctest.Test(t, func(t *testing.T) { (&orderRun{seed: first + i}).run(t, 2) })
	}
}

// orderRun is one run. Its seed decides the events and the records, but not the order of goroutines.
type orderRun struct {
	seed     uint64
	protocol kgo.Opt // of the consumer group; nil: the members work on a queue

	t          *testing.T
	random     *rand.Rand
	cluster    *simtest.Cluster
	admin      *client.Client
	history    *orderHistory
	members    []*orderMember // those that were not told to stop
	started    int
	partitions int
	down       *simtest.Node
	crashed    []*simnet.Host
	calm       atomic.Bool // handlers no longer fail or wait
	running    sync.WaitGroup
}

func (r *orderRun) isQueue() bool { return r.protocol == nil }

func (r *orderRun) run(t *testing.T, rounds int) {
	r.t = t
	r.random = rand.New(rand.NewPCG(r.seed, 0))
	r.setUp()
	defer r.tearDown()
	publishing, stopPublishing := context.WithCancel(t.Context())
	defer stopPublishing()
	var publisher sync.WaitGroup
	publisher.Go(func() { r.publish(publishing) })
	r.start()
	r.start()
	// Each round has every event, so that even the shortest run has them all.
	events := []func(){r.deploy, r.deploy, r.deploy, r.start, r.stop, r.crash, r.cutOff, r.hang, r.addPartition, r.failBroker, r.resetConnections}
	for range rounds {
		r.random.Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
		for _, event := range events {
			wait.For(t.Context(), r.upTo(2*time.Second))
			event()
		}
	}
	wait.For(t.Context(), orderSession)
	stopPublishing()
	r.heal()
	publisher.Wait()
	r.awaitFinished()
	r.stopAll()
	if !r.isFinished() { // a member was stopped while it repeated some records
		r.start()
		r.awaitFinished()
		r.stopAll()
	}
	dead := map[string]bool{}
	for _, m := range readAll(t, r.admin, "dead", time.Time{}, time.Time{}) {
		dead[string(m.Value)] = true
	}
	r.history.check(readAll(t, r.admin, "events", time.Time{}, time.Time{}), dead)
}

func (r *orderRun) upTo(d time.Duration) time.Duration {
	return time.Duration(r.random.Int64N(int64(d)))
}

func (r *orderRun) setUp() {
	t := r.t
	r.cluster = simtest.New(simtest.Config{Seed: r.seed, Nodes: 3, Static: map[string]string{
		"group.initial.rebalance.delay.ms":      "0",
		"group.min.session.timeout.ms":          "1000",
		"group.consumer.session.timeout.ms":     fmt.Sprint(orderSession.Milliseconds()),
		"group.consumer.heartbeat.interval.ms":  fmt.Sprint(orderHeartbeat.Milliseconds()),
		"group.consumer.assignment.interval.ms": "0",
		"group.share.heartbeat.interval.ms":     fmt.Sprint(orderHeartbeat.Milliseconds()),
		"group.share.assignment.interval.ms":    "0",
		"log.roll.ms":                           "",
		"log.wal.bytes":                         "",
	}})
	must(t, r.cluster.Start())
	t.Cleanup(func() { must(t, r.cluster.Close()) })
	must(t, r.cluster.AwaitHealthy(t.Context()))
	r.admin = usualClient(t, r.cluster, kgo.MetadataMaxAge(time.Second), kgo.MetadataMinAge(orderHeartbeat))
	r.partitions = 4
	must(t, r.admin.CreateTopic(t.Context(), "dead", client.TopicOptions{}))
	must(t, r.admin.CreateTopic(t.Context(), "events", client.TopicOptions{Partitions: r.partitions}))
	must(t, r.cluster.AwaitHealthy(t.Context()))
	if r.isQueue() {
		must(t, r.admin.CreateQueue(t.Context(), "dead", client.QueueOptions{}))
		options := client.QueueOptions{OrderByKey: true, MaxDeliveries: -1, Backoff: -1, Visibility: orderVisibility, DeadLetterQueue: "dead"}
		must(t, r.admin.CreateQueue(t.Context(), "events", options))
	}
	_, _, err := r.admin.Kafka().ProducerID(t.Context()) // see startCluster
	must(t, err)
	r.history = newOrderHistory(t, r.isQueue())
}

func (r *orderRun) tearDown() {
	r.heal()
	r.stopAll()
	if r.t.Failed() {
		r.t.Logf("the events of seed %d:\n%s", r.seed, strings.Join(r.history.events, "\n"))
	}
}

// publish uses each key only for a short time, so that no later record hides a stale write.
func (r *orderRun) publish(ctx context.Context) {
	random := rand.New(rand.NewPCG(r.seed, 1))
	for n := 0; wait.For(ctx, 100*time.Millisecond); {
		batch := make([]client.Message, 10)
		for i := range batch {
			n++
			batch[i] = client.Message{Topic: "events", Key: fmt.Append(nil, n/30, "-", random.IntN(8)), Value: fmt.Append(nil, n)}
			if random.IntN(50) == 0 {
				batch[i].Value = fmt.Append(nil, "poison ", n)
			}
		}
		if err := errors.Join(r.admin.PublishBatch(r.t.Context(), batch)...); err != nil {
			r.history.note("publish: %v", err) // the check reads what was stored
		}
	}
}

func isPoison(m *client.Message) bool { return bytes.HasPrefix(m.Value, []byte("poison")) }

func (r *orderRun) heal() {
	r.history.note("all faults end")
	r.calm.Store(true)
	for _, host := range r.crashed {
		host.Start() // so that the goroutines of its member end soon
	}
	r.crashed = nil
	must(r.t, r.cluster.Heal())
}

func (r *orderRun) isFinished() bool {
	if r.isQueue() {
		d, err := r.admin.Depth(r.t.Context(), "events", "")
		return err == nil && d.Ready+d.Locked+d.Delayed+d.Blocked == 0
	}
	lag, err := r.admin.Lag(r.t.Context(), "events", "")
	return err == nil && lag.Messages == 0
}

func (r *orderRun) awaitFinished() {
	eventually(r.t, "the group finishes", func() bool { return wait.For(r.t.Context(), 200*time.Millisecond) && r.isFinished() })
}

func (r *orderRun) stopAll() {
	for _, m := range r.members {
		m.stop()
	}
	r.members = nil
	r.running.Wait()
}

// pick returns any member that was not told to stop.
func (r *orderRun) pick(event string) *orderMember {
	m := r.members[r.random.IntN(len(r.members))]
	r.history.note("member %d: %s", m.number, event)
	return m
}

func (r *orderRun) start() {
	r.started++
	m := &orderMember{run: r, number: r.started, host: r.cluster.ClientHost(uint32(10 + r.started))}
	m.style = handlerStyle((r.seed + uint64(m.number)) % uint64(handlerStyles))
	if r.isQueue() && m.style != singleMessages { // a queue takes the rest of the batch for done
		m.style = continuesAfterFailure
	}
	m.random = rand.New(rand.NewPCG(r.seed, uint64(100+m.number)))
	options := client.Options{Concurrency: 2 + r.random.IntN(6), BatchSize: 2 + r.random.IntN(10), BatchWait: 50 * time.Millisecond}
	options.Backoff = func(int) time.Duration { return 20 * time.Millisecond }
	if r.random.IntN(4) == 0 {
		options.Grace = time.Second
	}
	ctx, stop := context.WithCancel(context.Background())
	m.stop = stop
	r.history.note("member %d: starts with style %d", m.number, m.style)
	r.members = append(r.members, m)
	r.running.Go(func() {
		err := m.subscribe(ctx, options)
		r.history.note("member %d: returns %v", m.number, err)
		if ctx.Err() == nil {
			r.t.Errorf("member %d has ended by itself: %v", m.number, err)
		}
	})
}

// remove stops a member, and replaces it if it was the last but one.
func (r *orderRun) remove(m *orderMember) {
	m.stop()
	r.members = slices.DeleteFunc(r.members, func(other *orderMember) bool { return other == m })
	if len(r.members) < 2 {
		r.start()
	}
}

func (r *orderRun) stop() { r.remove(r.pick("stops")) }

// deploy replaces the oldest member while its handlers are slow.
func (r *orderRun) deploy() {
	m := r.members[0]
	r.history.note("member %d: is replaced", m.number)
	m.stall(time.Second+r.upTo(2*time.Second), true)
	wait.For(r.t.Context(), 300*time.Millisecond)
	r.start()
	r.remove(m)
}

func (r *orderRun) crash() {
	m := r.pick("crashes")
	r.history.crash(m.number)
	m.host.Stop(r.random.IntN(2) == 0)
	r.crashed = append(r.crashed, m.host)
	r.remove(m)
}

// cutOff takes the network from a member whose handlers are slow, often for longer than its session or its locks.
func (r *orderRun) cutOff() {
	m := r.pick("is cut off")
	timeout := orderSession
	if r.isQueue() {
		timeout = orderVisibility
	}
	lasts := timeout*2/3 + r.upTo(timeout)
	m.stall(lasts+time.Second, true)
	wait.For(r.t.Context(), 300*time.Millisecond)
	r.cluster.Net.Freeze(m.host)
	r.running.Go(func() {
		wait.For(r.t.Context(), lasts)
		r.cluster.Net.Thaw(m.host)
	})
}

func (r *orderRun) resetConnections() { r.cluster.Net.CutHost(r.pick("loses its connections").host, 1) }

// hang has a member's handlers ignore their context during a rebalance, often for longer than its timeout.
func (r *orderRun) hang() {
	r.pick("hangs").stall(orderRebalance/2+r.upTo(orderRebalance), false)
	wait.For(r.t.Context(), 300*time.Millisecond)
	r.start()
	r.stop()
}

func (r *orderRun) addPartition() {
	r.partitions++
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
	defer cancel()
	added, err := kadm.NewClient(r.admin.Kafka()).UpdatePartitions(ctx, r.partitions, "events")
	r.history.note("%d partitions: %v", r.partitions, errors.Join(err, added.Error())) // it may fail while a broker is down
}

// failBroker restarts the broker that has failed before, and stops or kills another one.
func (r *orderRun) failBroker() {
	if r.down != nil {
		must(r.t, r.down.Start())
		must(r.t, r.cluster.AwaitHealthy(r.t.Context()))
	}
	r.down = r.cluster.Node(1 + r.random.Int32N(3))
	how := r.random.IntN(3)
	r.history.note("broker %d: %s", r.down.ID, []string{"stops", "is killed", "loses its power"}[how])
	if how == 0 {
		must(r.t, r.down.Stop())
	} else {
		r.down.Kill(crashfs.DropAll, how == 2)
	}
}

type handlerStyle int

const (
	singleMessages handlerStyle = iota
	stopsAtFailure
	continuesAfterFailure
	worksKeyByKey // on a copy of the batch, and stops at a failure
	handlerStyles // their number
)

// orderMember is a process with one subscription.
type orderMember struct {
	run    *orderRun
	number int
	host   *simnet.Host
	style  handlerStyle
	stop   context.CancelFunc

	mu           sync.Mutex
	random       *rand.Rand
	stalledUntil time.Time
	obeys        bool // a stalled handler returns when its context ends
}

// Write adds the member's log to the events.
func (m *orderMember) Write(line []byte) (int, error) {
	if !bytes.Contains(line, []byte(`msg="a handler has`)) && !bytes.Contains(line, []byte("was rejected")) {
		_, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte("msg="))
		m.run.history.note("member %d: logs %s", m.number, text)
	}
	return len(line), nil
}

func (m *orderMember) subscribe(ctx context.Context, o client.Options) error {
	options := []kgo.Opt{
		kgo.Dialer(m.host.Dialer()), kgo.MetadataMaxAge(time.Second), kgo.MetadataMinAge(orderHeartbeat),
		kgo.SessionTimeout(orderSession), kgo.RebalanceTimeout(orderRebalance), kgo.HeartbeatInterval(orderHeartbeat),
	}
	single, batches := (*client.Client).Subscribe, (*client.Client).SubscribeBatch
	if !m.run.isQueue() {
		single, batches = (*client.Client).SubscribeInOrder, (*client.Client).SubscribeBatchInOrder
		options = append(options, m.run.protocol)
		o.DeadLetterTopic = "dead"
	}
	c, err := client.New(client.Config{Brokers: m.run.cluster.Addresses(), Logger: slog.New(slog.NewTextHandler(m, nil)), Options: options})
	if err != nil {
		return err
	}
	defer c.Close()
	c.SetServerSession(orderSession)
	if m.style != singleMessages {
		return batches(c, ctx, "events", m.handle, o)
	}
	return single(c, ctx, "events", func(ctx context.Context, message *client.Message) error {
		return m.handle(ctx, []*client.Message{message})[message]
	}, o)
}

// stall makes each handler that starts in the next d last until then.
func (m *orderMember) stall(d time.Duration, obeys bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.stalledUntil = time.Now().Add(d)
	m.obeys = obeys
}

func (m *orderMember) handle(ctx context.Context, batch []*client.Message) client.Failed {
	call := &handlerCall{ctx: ctx, member: m.number, batch: batch}
	defer m.run.history.begin(call)()
	m.mu.Lock()
	stall := time.Until(m.stalledUntil)
	if !m.obeys {
		ctx = context.WithoutCancel(ctx)
	}
	m.mu.Unlock()
	wait.For(ctx, stall)
	if m.style == worksKeyByKey {
		batch = slices.SortedStableFunc(slices.Values(batch), func(a, b *client.Message) int { return bytes.Compare(a.Key, b.Key) })
	}
	failed := client.Failed{}
	for _, message := range batch {
		err := m.work(call, message)
		if err == nil {
			if m.style == stopsAtFailure {
				message.Ack()
			}
			continue
		}
		failed[message] = err
		if m.style != continuesAfterFailure {
			break
		}
	}
	return failed
}

func (m *orderMember) work(call *handlerCall, message *client.Message) error {
	m.mu.Lock()
	luck := m.random.IntN(100)
	m.mu.Unlock()
	switch {
	case isPoison(message):
		return client.Reject(errors.New("it is poison"))
	case m.run.calm.Load():
	case luck < 4:
		return errors.New("the database is busy")
	case luck < 5:
		panic("the handler has a bug")
	case luck < 6:
		return client.Snooze(10 * time.Millisecond)
	case luck < 8:
		wait.For(call.ctx, 100*time.Millisecond)
	}
	return m.run.history.write(call, message)
}
