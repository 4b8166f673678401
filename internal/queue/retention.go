package queue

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
	"github.com/fanfold/fanfold/internal/binread"
	"github.com/fanfold/fanfold/internal/coordinators"
	"github.com/fanfold/fanfold/internal/lock"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/log"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/replication"
)

// Two configs connect the deletion of records with the progress of groups:
// fanfold.retention.spare of a share group, and fanfold.delete.finished of a topic. The
// coordinators know how far the groups are. So the leaders of partitions ask all nodes now
// and then. If no such config is set, nobody asks.

// positionsInterval is how often leaders of partitions ask how far groups are.
const positionsInterval = 10 * time.Second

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

func (s *Service) wantedPositions(image *cluster.Image) wanted {
	w := wanted{entries: make(map[cluster.QueueKey]bool, image.NumQueues()), keep: map[string]bool{}, finished: map[cluster.TopicID]*cluster.Topic{}}
	w.tiered = map[cluster.TopicID]bool{}
	spare := setting.Of(setting.Spare)
	for group, set := range image.AllGroupConfigs() {
		if spare.On(set) {
			w.keep[group] = true
		}
	}
	for q := range image.QueuesFrom(cluster.QueueKey{}) {
		if t := image.Topic(q.Topic); mayHaveObjects(t) && image.FeatureLevel() >= node.TieringLevel {
			w.tiered[t.ID] = true
		}
		if w.entries[q.QueueKey] = spare.On(q.Configs); w.entries[q.QueueKey] {
			w.keep[q.Group] = true
		}
	}
	for t := range image.Topics() {
		if deletesFinished(t) {
			w.finished[t.ID] = t
		}
	}
	return w
}

// deletesFinished reports whether a topic deletes the records that all groups have finished with. t may be nil.
func deletesFinished(t *cluster.Topic) bool {
	return t != nil && !t.Internal && strings.EqualFold(strings.TrimSpace(t.Configs[setting.DeleteFinished]), "true")
}

// deletable returns the segments that a topic would delete if a group had finished their records (sharehub.Config.Deletable).
func (s *Service) deletable(k share.Key) []log.SegmentInfo {
	r := s.localPartition(k.Topic, k.Partition)
	switch {
	case r == nil:
	case deletesFinished(s.node.Image().TopicByID(k.Topic)):
		return r.SealedSegments()
	case s.configOf(k).SpareRecords:
		return r.BeyondRetention()
	}
	return nil
}

// localPartition returns this node's replica of a partition. It is nil if there is none, or if another
// program has replicas of its own.
func (s *Service) localPartition(topic [16]byte, number int32) *partition.Partition {
	r, _ := s.node.Replica(topic, number) // nil after an error
	p, _ := r.(*partition.Partition)
	return p
}

// positionsHere returns what this node's coordinators know.
func (s *Service) positionsHere(image *cluster.Image, w *wanted) *positions {
	p := newPositions()
	if t := image.Topic(StateTopic); t != nil {
		for i := range t.Partitions {
			one := s.Store.Shards.At(i)
			p.states[int32(i)] = one != nil && one.View(func(m *sharestate.Machine) {
				for k, start := range m.Starts {
					if !s.stateChecked(m, k) {
						start = 0
					}
					if w.tiered[k.Topic] {
						p.starts[k] = start
					}
					at := noPosition
					if w.keeps(k.Group, s.topicName(k.Topic)) {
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
			one := s.groups.Shards.At(i)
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

// encode returns the answer to peercall.Positions (docs/internals/peer-protocol.md).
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
	return answered(image.Topic(coordinators.OffsetsTopic), p.offsets) && answered(image.Topic(StateTopic), p.states)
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

// askPositions asks all nodes. Before QueueStateLevel they do not say which topics groups read. Then
// it returns nil if some coordinator has not answered.
func (s *Service) askPositions(ctx context.Context, image *cluster.Image, w *wanted) *positions {
	all := s.positionsHere(image, w)
	call, merge := peercall.PositionsAndReaders, all.mergeWithReaders
	if image.FeatureLevel() < node.QueueStateLevel {
		call, merge = peercall.Positions, all.merge
	}
	s.askCoordinators(ctx, image, []byte{byte(call)}, merge)
	if call == peercall.PositionsAndReaders {
		s.keepUnread(all, cmp.Or(s.Retention.known.Load(), &keepPlan{}).positions, image, w)
	} else if !all.complete(image) {
		return nil
	}
	return all
}

// askCoordinators sends a request about positions to the other nodes that are alive, and merges their answers.
func (s *Service) askCoordinators(ctx context.Context, image *cluster.Image, request []byte, merge func([]byte) error) {
	var others []int32
	for _, n := range image.Nodes() {
		if n.ID != s.node.NodeID() && s.node.Alive(n.ID) {
			others = append(others, n.ID)
		}
	}
	s.peers.AskEach(ctx, others, request, func(_ int32, b []byte) {
		_ = merge(b) // then its coordinators have not answered
	})
}

// answerPositions answers askPositions of another node.
func (s *Service) answerPositions(request []byte, reply peercall.Reply) {
	encode := (*positions).encodeWithReaders
	if peercall.Call(request[0]) == peercall.Positions {
		encode = (*positions).encode
	}
	s.host.Go(func() {
		image := s.node.Image()
		w := s.wantedPositions(image)
		reply(encode(s.positionsHere(image, &w)), nil)
	})
}

// runPositions finds out how far groups are, if configs make that necessary, and deletes
// the records that all groups have finished with.
func (s *Service) runPositions() {
	s.followPositions()
	for s.host.Sleep(s.positionsPause()) {
		s.followPositions()
		s.freeFinished()
		s.CheckStates()
	}
}

// positionsPause returns the time between two rounds. A round looks at all groups, so there are
// fewer rounds if there are thousands. Retention does not wait for them (Refresh), but the deletion
// of finished records does.
func (s *Service) positionsPause() time.Duration {
	const forEachGroup, longest = 10 * time.Millisecond, 2 * time.Minute
	image := s.node.Image()
	pause := time.Duration(max(image.NumGroupsWithConfigs(), image.NumQueues())) * forEachGroup
	if pause <= positionsInterval || len(s.wantedPositions(image).finished) > 0 {
		return positionsInterval
	}
	return min(pause, longest)
}

func (s *Service) followPositions() {
	s.Retention.following.Lock() // the last result is then the newest
	defer s.Retention.following.Unlock()
	defer s.Retention.release(s.Retention.storedHolds())
	image := s.node.Image()
	w := s.wantedPositions(image)
	if image.FeatureLevel() < node.ShareGroupsLevel || len(w.keep)+len(w.finished)+len(w.tiered) == 0 {
		s.Retention.known.Store(&keepPlan{})
		return
	}
	ctx, cancel := context.WithTimeout(s.host.Context(), positionsInterval)
	defer cancel()
	p := s.askPositions(ctx, image, &w)
	complete := p != nil && p.complete(image)
	s.Retention.known.Store(&keepPlan{asked: len(w.keep) > 0, complete: complete, positions: p, image: image})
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
		r, err := s.node.Replica(id.Topic, id.Partition)
		if err != nil || !r.Serving() {
			continue
		}
		if to := min(at.done, r.HighWatermark(), s.Retention.heldFrom(id)); to > r.LogStartOffset() {
			r.DeleteRecords(to, func(int64, error) {}) // the next round may succeed
		}
	}
}

// Retention says what must be kept because of the configs of groups (node.Retainer).
type Retention struct {
	srv   *Service
	known atomic.Pointer[keepPlan] // nil: nothing is known yet

	following lock.Mutex // held while it finds that out

	mu    sync.Mutex
	bytes map[replication.GroupID]int64     // bytes that retention would delete otherwise
	told  map[replication.GroupID]time.Time // when the log last reported it
	holds []*hold

	freeings map[replication.GroupID]*freeing // that are under way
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
	r.srv.followPositions()
}

// From returns the first record that retention must keep. While that is not known, nothing
// may be deleted.
func (r *Retention) From(topic [16]byte, partition int32) int64 {
	id := replication.GroupID{Topic: topic, Partition: partition}
	held := r.heldFrom(id) // first, because a hold ends after newer positions are known
	k := r.known.Load()
	switch {
	case k == nil, k.asked && k.positions == nil:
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
	if t := r.srv.node.Image().TopicByID(topic); t != nil {
		r.srv.host.Log.Warn("retention or compaction keeps records because a share group has not finished with them: process them, purge the queue, or set the group's config fanfold.retention.spare to false",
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
	image := r.srv.node.Image()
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
func (s *Service) stateChecked(m *sharestate.Machine, k share.Key) bool {
	epoch := s.node.Leader(k.Topic, k.Partition).Epoch
	return epoch >= 0 && epoch-m.Epoch(k) < machine.EpochJump
}
