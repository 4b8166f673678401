//go:build ci

package broker

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/testing/crashfs"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

const (
	lowestFeatureLevel = node.LowestFeatureLevel
	featureLevel       = node.FeatureLevel
)

const testClusterID = "Zm9sZGVkLXBhcGVyLWZvcg"

// A Node of another program has only the frozen methods. Queues work on it all the same.
func TestNodeWithOnlyFrozenMethods(t *testing.T) {
	n := newTestNode(t)
	n.static["share.coordinator.state.topic.num.partitions"] = "1"
	topic := n.topic("jobs", 1, nil)
	s, err := Listen(t.Context(), Config{Listeners: []ListenerConfig{{Address: "127.0.0.1:0"}}})
	must(t, err)
	s.Serve(struct{ Node }{n})
	t.Cleanup(func() { closeServer(t, s, n) })
	beginEarliest(t, s)
	a := &sharer{testClient: dial(t, s), topic: topic.ID, member: "a"}
	wantCode(t, "produce", producedPartition(t, a.ask(produceRequest("jobs", 0, -1, testBatch(t, "x")))).ErrorCode, nil)
	if got := a.fetchSome(1); len(got) != 1 {
		t.Fatalf("a has %v", got)
	}
	wantCode(t, "acknowledgement", a.fetch(0, accept(0, 0)).Topics[0].Partitions[0].AcknowledgeErrorCode, nil)
}

// testNode is a node without Raft: its metadata is applied at once, and its
// replicas are testReplicas.
type testNode struct {
	t      testing.TB
	fs     vfs.FS
	dir    string
	static map[string]string
	ids    atomic.Int64
	unsure atomic.Bool  // whether it leads what it leads
	elects atomic.Bool  // nobody is known to lead
	newest atomic.Int32 // epoch of a leader that its replica does not know of yet
	leader atomic.Int32 // another node that leads everything; 0: this one does
	doubts atomic.Int64

	mu struct {
		sync.Mutex
		machine  *cluster.Machine
		index    uint64
		replicas map[cluster.TopicID][]*testReplica
		notReady chan struct{} // closed when topics are ready; nil: they are
		refuse   error         // of Propose
		stuck    bool          // Propose waits for as long as it may
		logs     []*log.Log
		changed  chan struct{}   // closed and replaced at each change
		others   map[int32]int64 // nodes that follow all partitions, and the offsets that they have reached
	}
}

var _ Node = (*testNode)(nil)

func newTestNode(t testing.TB) *testNode {
	return newTestNodeOn(t, crashfs.NewMem(crashfs.MemOptions{}), "/data")
}

// newFileNode keeps its partitions in files of the operating system.
func newFileNode(t testing.TB) *testNode { return newTestNodeOn(t, vfs.OS, t.TempDir()) }

func newTestNodeOn(t testing.TB, fs vfs.FS, dir string) *testNode {
	t.Helper()
	n := &testNode{t: t, fs: fs, dir: dir, static: map[string]string{}}
	n.mu.machine = cluster.NewMachine()
	n.mu.changed = make(chan struct{})
	n.mu.replicas = make(map[cluster.TopicID][]*testReplica)
	must(t, fs.MkdirAll(dir))
	t.Cleanup(func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		for _, l := range n.mu.logs {
			_ = l.Close() // what is in it does not matter any more
		}
	})
	n.mustPropose(&cluster.BootstrapCluster{ClusterID: testClusterID, FeatureLevel: featureLevel, TimeMs: 1})
	n.mustPropose(&cluster.RegisterNode{Node: cluster.Node{
		ID: 1, Directory: [16]byte{1}, Rack: "r1", MinFeatureLevel: lowestFeatureLevel, MaxFeatureLevel: featureLevel, Version: "test",
		Listeners: []cluster.Listener{{Name: DefaultListener, Host: "kafka.example", Port: 9092}},
	}})
	return n
}

func (n *testNode) mustPropose(cmd cluster.Command) {
	n.t.Helper()
	if _, err := n.Propose(context.Background(), cmd); err != nil {
		n.t.Fatal(err)
	}
}

// topic creates a topic.
func (n *testNode) topic(name string, partitions int32, overrides map[string]string) *cluster.Topic {
	n.t.Helper()
	cmd, err := cluster.NewCreateTopic(n.Image(), host.NewTopicID(), 1,
		cluster.TopicSpec{Name: name, Partitions: partitions, ReplicationFactor: 1, Configs: overrides}, cluster.Defaults{})
	must(n.t, err)
	n.mustPropose(cmd)
	return n.Image().Topic(name)
}

// replica is a partition's replica.
func (n *testNode) replica(topic string, number int32) *testReplica {
	n.t.Helper()
	r, err := n.Replica(n.Image().Topic(topic).ID, number)
	must(n.t, err)
	return r.(*testReplica)
}

func (n *testNode) Image() *cluster.Image {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.machine.Image()
}

func (n *testNode) NodeID() int32     { return 1 }
func (n *testNode) ClusterID() string { return testClusterID }
func (n *testNode) Ready() error      { return nil }

func (n *testNode) Alive(node int32) bool { return node == 1 || n.reached(node) >= 0 }
func (n *testNode) Controller() int32     { return 1 }

// reached is up to where another node has all partitions; −1: there is no such node.
func (n *testNode) reached(node int32) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	if end, ok := n.mu.others[node]; ok {
		return end
	}
	return -1
}

func (n *testNode) Reaches(_ [16]byte, _, node int32, offset int64) bool {
	return n.reached(node) >= offset
}

// follow has another node, in a rack of its own, follow all partitions up to offset.
func (n *testNode) follow(node int32, rack string, offset int64) {
	n.mustPropose(&cluster.RegisterNode{Node: cluster.Node{
		ID: node, Directory: [16]byte{byte(node)}, Rack: rack, MinFeatureLevel: lowestFeatureLevel, MaxFeatureLevel: featureLevel, Version: "test",
	}})
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.others == nil {
		n.mu.others = map[int32]int64{}
	}
	n.mu.others[node] = offset
}

func (n *testNode) Fetched([16]byte, int32) int64 { return 0 }

func (n *testNode) Lost([16]byte, int32) error { return nil }

func (n *testNode) Doubt([16]byte, int32) { n.doubts.Add(1) }

func (n *testNode) Leader(topic [16]byte, number int32) Leadership {
	r, err := n.Replica(topic, number)
	if err != nil || n.elects.Load() {
		return Leadership{Node: -1, Epoch: -1}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return Leadership{Node: max(n.leader.Load(), 1), Epoch: max(r.LeaderEpoch(), n.newest.Load()), InSync: append(slices.Sorted(maps.Keys(n.mu.others)), 1)}
}

func (n *testNode) Confirmed([16]byte, int32) bool { return !n.unsure.Load() }

func (n *testNode) Confirm(of []replication.GroupID, done func([]bool)) {
	leads := make([]bool, len(of))
	for i := range leads {
		leads[i] = !n.unsure.Load()
	}
	done(leads)
}

func (n *testNode) Room(context.Context, int32, []replication.GroupID) (int64, []int64, error) {
	return -1, nil, protocol.Errorf(kerr.BrokerNotAvailable, "there is no other node")
}

func (n *testNode) Backlogs(context.Context, int32, []Position) []Backlog { return nil }

func (n *testNode) Quorum(context.Context, [16]byte, int32) (Quorum, error) {
	return Quorum{Leader: 1, Voters: []QuorumMember{{Node: 1}}}, nil
}

func (n *testNode) Force(context.Context, [16]byte, int32) error {
	return protocol.Errorf(kerr.ElectionNotNeeded, "all replicas are there")
}

func (n *testNode) ForceEmpty(context.Context, [16]byte, int32) error {
	return protocol.Errorf(kerr.ElectionNotNeeded, "all replicas are there")
}

func (n *testNode) Elect(context.Context, [16]byte, int32) error {
	return protocol.Errorf(kerr.PreferredLeaderNotAvailable, "a node without Raft elects nobody")
}

func (n *testNode) Configs() configs.BrokerConfig { return n.Image().BrokerConfig(1, n.static) }

func (n *testNode) LogDirs() []LogDir {
	return []LogDir{{Path: n.dir, TotalBytes: 1000, UsableBytes: 500}}
}

func (n *testNode) Replica(topic [16]byte, number int32) (Replica, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	replicas := n.mu.replicas[topic]
	if number < 0 || int(number) >= len(replicas) {
		return nil, protocol.Errorf(kerr.UnknownTopicID, "no replica")
	}
	return replicas[number], nil
}

func (n *testNode) Propose(ctx context.Context, cmd cluster.Command) (cluster.Result, error) {
	n.mu.Lock()
	if n.mu.stuck {
		n.mu.Unlock()
		<-ctx.Done()
		return cluster.Result{}, protocol.Errorf(kerr.NotController, "no majority")
	}
	defer n.mu.Unlock()
	if n.mu.refuse != nil {
		return cluster.Result{}, n.mu.refuse
	}
	n.mu.index++
	result := n.mu.machine.Apply(n.mu.index, cluster.Encode(cmd))
	if result.Err != nil {
		return result, result.Err
	}
	for t := range n.mu.machine.Image().Topics() {
		for len(n.mu.replicas[t.ID]) < len(t.Partitions) {
			n.mu.replicas[t.ID] = append(n.mu.replicas[t.ID], n.newReplica(t, len(n.mu.replicas[t.ID])))
		}
	}
	for id := range n.mu.replicas {
		if n.mu.machine.Image().TopicByID(id) == nil {
			delete(n.mu.replicas, id)
		}
	}
	close(n.mu.changed)
	n.mu.changed = make(chan struct{})
	return result, nil
}

func (n *testNode) Changed() <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mu.changed
}

// touch says that something has changed.
func (n *testNode) touch() {
	n.mu.Lock()
	defer n.mu.Unlock()
	close(n.mu.changed)
	n.mu.changed = make(chan struct{})
}

func (n *testNode) WaitReady(ctx context.Context, _ [16]byte, _ int32) error {
	n.mu.Lock()
	wait := n.mu.notReady
	n.mu.Unlock()
	if wait == nil {
		return nil
	}
	select {
	case <-wait:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *testNode) AllocateProducerID(context.Context) (int64, error) { return n.ids.Add(1), nil }

// each calls f for all replicas.
func (n *testNode) each(f func(*testReplica)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, replicas := range n.mu.replicas {
		for _, r := range replicas {
			f(r)
		}
	}
}

func (n *testNode) watchers() (count int) {
	n.each(func(r *testReplica) {
		r.mu.Lock()
		defer r.mu.Unlock()
		count += len(r.mu.waiters)
	})
	return count
}

// releaseAll lets all batches go on that are held back.
func (n *testNode) releaseAll() { n.each((*testReplica).release) }

// testReplica is a replica over a log, whose batches are committed at once
// unless they are held back.
type testReplica struct {
	log *log.Log

	mu struct {
		sync.Mutex
		index   uint64
		hold    bool
		held    []heldBatch
		hw      int64
		start   int64
		waiters []partition.Waiter
		offline error
		fail    error // of Produce
		follows bool
		epoch   int32 // of the leader, beyond 1
		first   int   // reads from offset 0
		jumps   int64
	}
}

type heldBatch struct {
	raw  []byte
	acks int16
	tag  int
	sink partition.ProduceSink
}

func (n *testNode) newReplica(t *cluster.Topic, number int) *testReplica {
	l, err := log.Open(context.Background(), n.dir+"/"+t.ID.String()+"-"+strconv.Itoa(number),
		log.Config{FS: n.fs, Syncer: noSync{}, Limits: log.Limits{SegmentBytes: 1 << 20}})
	if err != nil {
		panic(err)
	}
	n.mu.logs = append(n.mu.logs, l)
	return &testReplica{log: l}
}

// noSync syncs nothing: these tests lose no power.
type noSync struct{}

func (noSync) Sync(vfs.File) error { return nil }

func (r *testReplica) Produce(batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	r.mu.Lock()
	if r.mu.hold {
		r.mu.held = append(r.mu.held, heldBatch{batch, acks, tag, sink})
		r.mu.Unlock()
		return
	}
	r.mu.Unlock()
	r.append(heldBatch{batch, acks, tag, sink})
}

func (r *testReplica) ProduceIn(_ int32, batch []byte, acks int16, tag int, sink partition.ProduceSink) {
	r.Produce(batch, acks, tag, sink)
}

func (r *testReplica) Refusal() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.fail
}

func (r *testReplica) append(b heldBatch) {
	h, err := record.Validate(b.raw)
	if len(b.raw) > coordinators.MaxGroupRecordBytes {
		err = kerr.MessageTooLarge // no topic here takes more
	}
	if fail := r.Refusal(); fail != nil {
		err = fail
	}
	result := partition.ProduceResult{BaseOffset: -1, LogAppendTime: -1, LogStartOffset: -1, Err: err}
	var wake []partition.Waiter
	if err == nil {
		r.mu.Lock()
		r.mu.index++
		result.BaseOffset = r.log.EndOffset()
		result.LogStartOffset = r.mu.start
		result.Err = r.log.AppendLeader([]log.Entry{{Index: r.mu.index, Term: 1, Data: b.raw}})
		r.mu.hw = r.log.EndOffset()
		wake = append(wake, r.mu.waiters...)
		r.mu.Unlock()
	}
	b.sink.Released(b.tag)
	b.sink.Produced(b.tag, result)
	for _, w := range wake {
		w.Advanced(h.Bytes())
	}
}

// setHold holds batches back, or lets them go.
func (r *testReplica) setHold(hold bool) {
	r.mu.Lock()
	r.mu.hold = hold
	r.mu.Unlock()
	if !hold {
		r.release()
	}
}

// release appends what is held back.
func (r *testReplica) release() {
	r.mu.Lock()
	held := r.mu.held
	r.mu.held = nil
	r.mu.Unlock()
	for _, b := range held {
		r.append(b)
	}
}

// releaseOldest appends the first batch that is held back, if there is one.
func (r *testReplica) releaseOldest() {
	r.mu.Lock()
	oldest := r.mu.held[:min(1, len(r.mu.held))]
	r.mu.held = r.mu.held[len(oldest):]
	r.mu.Unlock()
	for _, b := range oldest {
		r.append(b)
	}
}

func (r *testReplica) heldBatches() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.mu.held)
}

// Serving: it leads unless a test says otherwise.
func (r *testReplica) Serving() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.mu.follows
}

// setEpoch makes the replica lead in that epoch, or follow.
func (r *testReplica) setEpoch(epoch int32, leads bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.epoch, r.mu.follows = epoch, !leads
}

// jump makes the log one of which all below start was compacted away.
func (r *testReplica) jump(start int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.start = start
	r.mu.jumps++
}

func (r *testReplica) setFail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.fail = err
}

func (r *testReplica) readsFromStart() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.first
}

// produce appends a batch from the side.
func (r *testReplica) produce(t testing.TB, values ...string) {
	t.Helper()
	r.append(heldBatch{raw: testBatch(t, values...), sink: noSink{}})
}

type noSink struct{}

func (noSink) Produced(int, partition.ProduceResult) {}
func (noSink) Released(int)                          {}

func (r *testReplica) Read(req partition.FetchRequest) partition.FetchResult {
	r.mu.Lock()
	defer r.mu.Unlock()
	if req.Offset == 0 {
		r.mu.first++
	}
	out := partition.FetchResult{
		HighWatermark: r.mu.hw, LastStableOffset: r.mu.hw, LogStartOffset: r.mu.start,
		LeaderEpoch: 1, DivergingEpoch: -1, DivergingOffset: -1,
	}
	switch {
	case req.CurrentLeaderEpoch > 1:
		out.Err = protocol.Errorf(kerr.UnknownLeaderEpoch, "epoch %d", req.CurrentLeaderEpoch)
	case req.Offset < r.mu.start || req.Offset > r.mu.hw:
		out.Err = protocol.Errorf(kerr.OffsetOutOfRange, "offset %d", req.Offset)
	case req.Offset < r.mu.hw && (req.MaxBytes > 0 || req.AtLeastOne):
		var err error
		if out.Records, err = r.log.Read(req.Offset, r.mu.hw, req.MaxBytes, req.AtLeastOne); err != nil {
			out.Err = protocol.Errorf(kerr.KafkaStorageError, "%v", err)
		}
	}
	return out
}

func (r *testReplica) Watch(w partition.Waiter, since int64) {
	r.mu.Lock()
	r.mu.waiters = append(r.mu.waiters, w)
	behind := r.mu.hw > since
	r.mu.Unlock()
	if behind {
		w.Advanced(1 << 30)
	}
}

func (r *testReplica) Unwatch(w partition.Waiter) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range r.mu.waiters {
		if r.mu.waiters[i] == w {
			r.mu.waiters = append(r.mu.waiters[:i], r.mu.waiters[i+1:]...)
			return
		}
	}
	panic("a waiter that does not watch is taken off")
}

// errStarting is what a replica answers that does not serve.
var errStarting = protocol.Errorf(kerr.OffsetNotAvailable, "it does not serve yet")

func (r *testReplica) LatestOffset(int32, int8) (int64, int32, error) {
	if !r.Serving() {
		return -1, -1, errStarting
	}
	return r.HighWatermark(), 1, nil
}
func (r *testReplica) EarliestOffset(int32) (int64, int32, error) {
	return r.LogStartOffset(), 1, nil
}

func (r *testReplica) OffsetForTimestamp(ctx context.Context, _ int32, ts int64) (partition.TimestampOffset, error) {
	at, found, err := r.log.OffsetForTimestamp(ctx, ts, r.LogStartOffset(), r.HighWatermark())
	if !found {
		return partition.TimestampOffset{Offset: -1, Timestamp: -1, LeaderEpoch: -1}, err
	}
	return partition.TimestampOffset(at), err
}

func (r *testReplica) MaxTimestamp(ctx context.Context, _ int32) (partition.TimestampOffset, error) {
	at, found, err := r.log.MaxTimestamp(ctx, r.LogStartOffset(), r.HighWatermark())
	if !found {
		return partition.TimestampOffset{Offset: -1, Timestamp: -1, LeaderEpoch: -1}, err
	}
	return partition.TimestampOffset(at), err
}

func (r *testReplica) EpochEndOffset(_, epoch int32) (int32, int64, error) {
	if !r.Serving() {
		return -1, -1, errStarting
	}
	if epoch != 1 {
		return -1, -1, nil
	}
	return 1, r.EndOffset(), nil
}

func (r *testReplica) DeleteRecords(offset int64, done func(int64, error)) {
	r.mu.Lock()
	if offset == -1 {
		offset = r.mu.hw
	}
	var err error
	if offset > r.mu.hw {
		err = protocol.Errorf(kerr.OffsetOutOfRange, "offset %d", offset)
	} else {
		r.mu.start = max(r.mu.start, offset)
	}
	start := r.mu.start
	r.mu.Unlock()
	if err != nil {
		start = -1
	}
	done(start, err)
}

func (r *testReplica) Producers() []partition.ProducerState {
	return []partition.ProducerState{{ProducerID: 7, ProducerEpoch: 2, LastSequence: 3, LastTimestamp: 4, CoordinatorEpoch: -1, TransactionStart: -1}}
}

// LastSequence: no test of such a replica has a producer with a state.
func (r *testReplica) LastSequence(int64) (int32, bool) { return -1, true }

func (r *testReplica) Jumps() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.jumps
}

func (r *testReplica) LeaderEpoch() int32 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(r.mu.epoch, 1)
}

func (r *testReplica) HighWatermark() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.hw
}

func (r *testReplica) LogStartOffset() int64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.start
}

func (r *testReplica) EndOffset() int64 { return r.log.EndOffset() }
func (r *testReplica) SizeBytes() int64 { return r.log.Size() }

func (r *testReplica) Offline() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.mu.offline
}

var errTest = errors.New("a failure made by the test")
