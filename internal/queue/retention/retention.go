package retention

import (
	"cmp"
	"context"
	"encoding/binary"
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// Interval is how often leaders of partitions ask how far groups are.
const Interval = 10 * time.Second

// Node is what retention needs from the process as a member of the cluster. [node.Node] documents the methods.
type Node interface {
	coordinators.Node
	Alive(node int32) bool
}

// Queues is what retention needs from the queue's service, which documents the methods.
type Queues interface {
	QueueConfig(queuewire.Queue) configs.ShareGroupConfig
	OtherNodes() []int32
	Open(context.Context, share.Key, node.Replica) (*sharehub.Partition, error)
	StatePartition(states *cluster.Topic, k share.Key) int
	CheckStates()
}

// Config is what a Retention is built on.
type Config struct {
	Host   *host.Host
	Node   Node
	Peers  *peercall.Peers
	Groups *shard.Set[*coordinators.GroupMachine]
	States *shard.Set[*sharestate.Machine]
	Queues Queues
}

// Retention says what must be kept because of the configs of groups (node.Retainer).
type Retention struct {
	host   *host.Host
	node   Node
	peers  *peercall.Peers
	groups *shard.Set[*coordinators.GroupMachine]
	states *shard.Set[*sharestate.Machine]
	queues Queues
	hub    *sharehub.Hub

	known     atomic.Pointer[keepPlan] // nil: nothing is known yet
	following lock.Mutex               // held while it finds that out

	mu    sync.Mutex
	bytes map[replication.GroupID]int64     // bytes that retention would delete otherwise
	told  map[replication.GroupID]time.Time // when the log last reported it
	holds []*hold

	freeings map[replication.GroupID]*freeing // that are under way
}

// New returns a Retention, and registers its calls with the peers. Call SetHub before any other method.
func New(cfg Config) *Retention {
	r := &Retention{
		host: cfg.Host, node: cfg.Node, peers: cfg.Peers, groups: cfg.Groups, states: cfg.States, queues: cfg.Queues,
		bytes: map[replication.GroupID]int64{}, told: map[replication.GroupID]time.Time{}, freeings: map[replication.GroupID]*freeing{},
	}
	r.peers.Handle(r.answerPositions, peercall.PositionsAndReaders)
	r.peers.Handle(r.answerReaders, peercall.ReadersOfTopics)
	r.peers.Handle(r.answerTopicConsumers, peercall.TopicConsumers)
	return r
}

// SetHub names the hub of this node. It is made later, because it calls the Retention.
func (r *Retention) SetHub(hub *sharehub.Hub) { r.hub = hub }

// position says how far groups are in a partition.
type position struct {
	keep int64 // the first record that retention must keep; math.MaxInt64: none
	done int64 // the first record that some group has not finished with; math.MaxInt64: there is no group
}

func (p position) min(q position) position {
	return position{min(p.keep, q.keep), min(p.done, q.done)}
}

var noPosition = position{math.MaxInt64, math.MaxInt64}

// positions has the positions that some coordinators know.
type positions struct {
	offsets, states map[int32]bool // partitions of the coordinators' topics whose coordinators have answered
	of              map[replication.GroupID]position

	readers map[topicReader]bool // of share groups for which positions are wanted
	begun   map[share.Key]bool   // their states that count in of
	starts  map[share.Key]int64  // of all states in tiered topics
	heard   map[string]bool      // groups whose coordinator has answered, now or in an earlier round
}

func newPositions() *positions {
	return &positions{map[int32]bool{}, map[int32]bool{}, map[replication.GroupID]position{}, map[topicReader]bool{}, map[share.Key]bool{}, map[share.Key]int64{}, map[string]bool{}}
}

func (p *positions) add(topic cluster.TopicID, partition int32, at position) {
	id := replication.GroupID{Topic: topic, Partition: partition}
	if before, ok := p.of[id]; ok {
		at = at.min(before)
	}
	p.of[id] = at
}

// wanted has the groups and topics whose configs make positions necessary.
type wanted struct {
	entries  map[cluster.QueueKey]bool // all queues, and whether retention keeps their jobs
	keep     map[string]bool           // the groups for which it does on some topic
	finished map[cluster.TopicID]*cluster.Topic
	tiered   map[cluster.TopicID]bool // those with queues

	onlyOffsets bool // the states of share groups are listed, and do not count in the positions
}

// keeps reports whether retention keeps the records of a topic that a group has not finished with.
func (w *wanted) keeps(group, topic string) bool {
	keeps, hasEntry := w.entries[cluster.QueueKey{Topic: topic, Group: group}]
	return keeps || !hasEntry && w.keep[group]
}

func (r *Retention) wantedPositions(image *cluster.Image) wanted {
	w := wanted{entries: make(map[cluster.QueueKey]bool, image.NumQueues()), keep: map[string]bool{}, finished: map[cluster.TopicID]*cluster.Topic{}}
	w.tiered = map[cluster.TopicID]bool{}
	spare := setting.Of(setting.Spare)
	for group, set := range image.AllGroupConfigs() {
		if spare.On(set) {
			w.keep[group] = true
		}
	}
	for q := range image.QueuesFrom(cluster.QueueKey{}) {
		if t := image.Topic(q.Topic); mayHaveObjects(t) {
			w.tiered[t.ID] = true
		}
		if w.entries[q.QueueKey] = spare.On(q.Configs); w.entries[q.QueueKey] {
			w.keep[q.Group] = true
		}
	}
	for t := range image.Topics() {
		if deletesFinished(t) && !image.IsMirror(t.Name) {
			w.finished[t.ID] = t
		}
	}
	return w
}

// deletesFinished reports whether a topic deletes the records that all groups have finished with. t may be nil.
func deletesFinished(t *cluster.Topic) bool {
	return t != nil && !t.Internal && strings.EqualFold(strings.TrimSpace(t.Configs[setting.DeleteFinished]), "true")
}

// Deletable returns the segments that a topic would delete if a group had finished their records (sharehub.Config.Deletable).
func (r *Retention) Deletable(k share.Key) []log.SegmentInfo {
	replica := r.localPartition(k.Topic, k.Partition)
	switch {
	case replica == nil:
	case deletesFinished(r.node.Image().TopicByID(k.Topic)):
		return replica.SealedSegments()
	case r.queues.QueueConfig(queuewire.Queue{Topic: r.topicName(k.Topic), Group: k.Group}).SpareRecords:
		return replica.BeyondRetention()
	}
	return nil
}

// localPartition returns this node's replica of a partition. It is nil if there is none, or if another
// program has replicas of its own.
func (r *Retention) localPartition(topic [16]byte, number int32) *partition.Partition {
	replica, _ := r.node.Replica(topic, number) // nil after an error
	p, _ := replica.(*partition.Partition)
	return p
}

// positionsHere returns what this node's coordinators know.
func (r *Retention) positionsHere(image *cluster.Image, w *wanted) *positions {
	p := newPositions()
	if t := image.Topic(node.ShareStateTopic); t != nil {
		for i := range t.Partitions {
			one := r.states.At(i)
			p.states[int32(i)] = one != nil && one.View(func(m *sharestate.Machine) {
				for k, start := range m.Starts {
					if !r.stateChecked(m, k) {
						start = 0
					}
					if w.tiered[k.Topic] {
						p.starts[k] = start
					}
					at := noPosition
					if w.keeps(k.Group, r.topicName(k.Topic)) {
						at.keep = start
					}
					if w.finished[k.Topic] != nil {
						at.done = start
					}
					if at == noPosition {
						continue
					}
					p.begun[k] = true
					if !w.onlyOffsets {
						p.add(k.Topic, k.Partition, at)
					}
				}
			})
		}
	}
	if t := image.Topic(coordinators.OffsetsTopic); t != nil {
		for i := range t.Partitions {
			one := r.groups.At(i)
			p.offsets[int32(i)] = one != nil && one.View(func(m *coordinators.GroupMachine) {
				p.addOffsets(m, image, w)
				p.addReaders(m, image, w)
			})
		}
	}
	return p
}

// addOffsets adds what consumer groups have committed. If a group has committed offsets for
// other partitions of a topic, but not for this one, it has not finished with anything
// here.
func (p *positions) addOffsets(m *coordinators.GroupMachine, image *cluster.Image, w *wanted) {
	if len(w.finished) == 0 {
		return
	}
	type reader struct {
		group string
		topic cluster.TopicID
	}
	committed := map[reader]map[int32]bool{}
	for o := range m.Offsets {
		t := image.Topic(o.Topic)
		if t == nil || w.finished[t.ID] == nil {
			continue
		}
		if o.Unchecked {
			o.Offset = 0 // the records below it may be new ones
		}
		p.add(t.ID, o.Partition, position{math.MaxInt64, o.Offset})
		r := reader{o.Group, t.ID}
		if committed[r] == nil {
			committed[r] = map[int32]bool{}
		}
		committed[r][o.Partition] = true
	}
	for r, of := range committed {
		for i := range w.finished[r.topic].Partitions {
			if !of[int32(i)] {
				p.add(r.topic, int32(i), position{math.MaxInt64, 0})
			}
		}
	}
}

// encode returns the positions as other nodes read them (docs/internals/peer-protocol.md).
func (p *positions) encode() []byte {
	var b []byte
	for _, of := range []map[int32]bool{p.offsets, p.states} {
		at, n := len(b), uint32(0)
		b = append(b, 0, 0, 0, 0)
		for i, here := range of {
			if here {
				b = binary.BigEndian.AppendUint32(b, uint32(i))
				n++
			}
		}
		binary.BigEndian.PutUint32(b[at:], n)
	}
	for id, at := range p.of {
		b = binary.BigEndian.AppendUint32(append(b, id.Topic[:]...), uint32(id.Partition))
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(at.keep)), uint64(at.done))
	}
	return b
}

// merge adds the answer of another node.
func (p *positions) merge(b []byte) error {
	r := binread.Reader{Rest: b, Short: peercall.ErrMalformed}
	for _, of := range []map[int32]bool{p.offsets, p.states} {
		for range r.Bound(uint64(r.Uint32()), 4) {
			of[int32(r.Uint32())] = true
		}
	}
	if len(r.Rest)%(16+4+8+8) != 0 {
		r.FailShort()
	}
	for len(r.Rest) > 0 {
		p.add(r.UUID(), int32(r.Uint32()), position{int64(r.Uint64()), int64(r.Uint64())})
	}
	return r.Err
}

// complete reports whether all coordinators have answered.
func (p *positions) complete(image *cluster.Image) bool {
	return answered(image.Topic(coordinators.OffsetsTopic), p.offsets) && answered(image.Topic(node.ShareStateTopic), p.states)
}

// answered reports whether the coordinators of all partitions of a topic have answered. t may be nil.
func answered(t *cluster.Topic, of map[int32]bool) bool {
	for i := 0; t != nil && i < len(t.Partitions); i++ {
		if !of[int32(i)] {
			return false
		}
	}
	return true
}

// askPositions asks all nodes.
func (r *Retention) askPositions(ctx context.Context, image *cluster.Image, w *wanted) *positions {
	all := r.positionsHere(image, w)
	r.askCoordinators(ctx, image, []byte{byte(peercall.PositionsAndReaders)}, all.mergeWithReaders)
	r.keepUnread(all, cmp.Or(r.known.Load(), &keepPlan{}).positions, image, w)
	return all
}

// askCoordinators sends a request about positions to the other nodes that are alive, and merges their answers.
func (r *Retention) askCoordinators(ctx context.Context, image *cluster.Image, request []byte, merge func([]byte) error) {
	var others []int32
	for _, n := range image.Nodes() {
		if n.ID != r.node.NodeID() && r.node.Alive(n.ID) {
			others = append(others, n.ID)
		}
	}
	r.peers.AskEach(ctx, others, request, func(_ int32, b []byte) {
		_ = merge(b) // then its coordinators have not answered
	})
}

// answerPositions answers askPositions of another node.
func (r *Retention) answerPositions(_ []byte, reply peercall.Reply) {
	r.host.Go(func() {
		image := r.node.Image()
		w := r.wantedPositions(image)
		reply(r.positionsHere(image, &w).encodeWithReaders(), nil)
	})
}

// Run finds out how far groups are, if configs make that necessary, and deletes
// the records that all groups have finished with.
func (r *Retention) Run() {
	r.followPositions()
	for r.host.Sleep(r.positionsPause()) {
		r.followPositions()
		r.freeFinished()
		r.queues.CheckStates()
	}
}

// positionsPause returns the time between two rounds. A round looks at all groups, so there are
// fewer rounds if there are thousands. Retention does not wait for them (Refresh), but the deletion
// of finished records does.
func (r *Retention) positionsPause() time.Duration {
	const forEachGroup, longest = 10 * time.Millisecond, 2 * time.Minute
	image := r.node.Image()
	pause := time.Duration(max(image.NumGroupsWithConfigs(), image.NumQueues())) * forEachGroup
	if pause <= Interval || len(r.wantedPositions(image).finished) > 0 {
		return Interval
	}
	return min(pause, longest)
}

func (r *Retention) followPositions() {
	r.following.Lock() // the last result is then the newest
	defer r.following.Unlock()
	defer r.release(r.storedHolds())
	image := r.node.Image()
	w := r.wantedPositions(image)
	if len(w.keep)+len(w.finished)+len(w.tiered) == 0 {
		r.known.Store(&keepPlan{})
		return
	}
	ctx, cancel := context.WithTimeout(r.host.Context(), Interval)
	defer cancel()
	p := r.askPositions(ctx, image, &w)
	complete := p.complete(image)
	r.known.Store(&keepPlan{asked: len(w.keep) > 0, complete: complete, positions: p, image: image})
	if !complete {
		return // any group may read a topic whose finished records are deleted
	}
	if image.Hold() == cluster.HoldAll {
		return
	}
	for id, at := range p.of {
		if w.finished[id.Topic] == nil || at.done == math.MaxInt64 {
			continue
		}
		replica, err := r.node.Replica(id.Topic, id.Partition)
		if err != nil || !replica.Serving() {
			continue
		}
		if to := min(at.done, replica.HighWatermark(), r.heldFrom(id)); to > replica.LogStartOffset() {
			replica.DeleteRecords(to, func(int64, error) {}) // the next round may succeed
		}
	}
}

// keepPlan says what retention must keep for groups.
type keepPlan struct {
	asked     bool           // some group asks for it
	complete  bool           // all coordinators have answered
	positions *positions     // nil: not known
	image     *cluster.Image // whose partitions the positions are for
}

// Refresh finds out what groups have not finished with. Otherwise retention could delete the
// records of a queue that was made a moment ago.
func (r *Retention) Refresh() {
	r.forgetDeleted()
	r.followPositions()
}

// From returns the first record that retention must keep. While that is not known, nothing
// may be deleted.
func (r *Retention) From(topic [16]byte, partition int32) int64 {
	id := replication.GroupID{Topic: topic, Partition: partition}
	held := r.heldFrom(id) // first, because a hold ends after newer positions are known
	k := r.known.Load()
	switch {
	case k == nil:
		return 0
	case !k.asked:
		return math.MaxInt64
	}
	return min(held, k.from(id))
}

// reportKeptEvery is how often the log reports that a partition grows beyond its retention.
const reportKeptEvery = time.Hour

// Spared notes how much of a partition retention has kept for groups.
func (r *Retention) Spared(topic [16]byte, partition int32, bytes int64) {
	id := replication.GroupID{Topic: topic, Partition: partition}
	r.mu.Lock()
	defer r.mu.Unlock()
	if bytes == 0 {
		delete(r.bytes, id)
		delete(r.told, id)
		return
	}
	r.bytes[id] = bytes
	k := r.known.Load()
	if k == nil || !k.complete || time.Since(r.told[id]) < reportKeptEvery {
		return // this will pass, or was reported already
	}
	r.told[id] = time.Now()
	if t := r.node.Image().TopicByID(topic); t != nil {
		r.host.Log.Warn("retention or compaction keeps records because a share group has not finished with them: process them, purge the queue, or set the group's config fanfold.retention.spare to false",
			"topic", t.Name, "partition", partition, "offset", k.from(id), "bytes", bytes)
	}
}

// KeptBytes returns how many bytes are kept for groups on this node.
func (r *Retention) KeptBytes() (n int64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, bytes := range r.bytes {
		n += bytes
	}
	return n
}

// forgetDeleted forgets what was kept of deleted topics, because Spared is not called for them any more.
func (r *Retention) forgetDeleted() {
	image := r.node.Image()
	r.mu.Lock()
	defer r.mu.Unlock()
	for id := range r.bytes {
		if image.TopicByID(id.Topic) == nil {
			delete(r.bytes, id)
			delete(r.told, id)
		}
	}
}

// stateChecked reports whether the state of a share partition is known to fit its log. After a restore
// it may be ahead until its leader has loaded it, and does not say what may be deleted.
func (r *Retention) stateChecked(m *sharestate.Machine, k share.Key) bool {
	epoch := r.node.Leader(k.Topic, k.Partition).Epoch
	return epoch >= 0 && epoch-m.Epoch(k) < machine.EpochJump
}

func (r *Retention) topicName(id cluster.TopicID) string {
	if t := r.node.Image().TopicByID(id); t != nil {
		return t.Name
	}
	return id.String()
}
