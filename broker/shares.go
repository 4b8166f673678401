package broker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/queue/spill"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/vfs"
	"github.com/fanfold/fanfold/protocol"
)

// shareStateTopic is the topic that has the state of share groups.
const shareStateTopic = node.ShareStateTopic

// maxSharePartitions is the largest number of share partitions of a node.
const maxSharePartitions = 100_000

// shareStore keeps the state of share partitions in __share_group_state. It finds the node
// that leads the right partition of that topic (sharehub.Store).
type shareStore struct {
	*coordinators[*sharestate.Machine]
	batches, records prometheus.Counter
	pages            *spill.Store // of large states, and of the share partitions that run them
}

// pageMemory is how many bytes of such pages stay in memory. The others go to a scratch file.
const pageMemory = 16 << 20

func (s *Server) newPages() *spill.Store {
	return spill.New(spill.Config{
		MemoryBytes: pageMemory,
		Create: func() (spill.File, error) {
			n, ok := s.node.(interface{ ScratchFile() (vfs.File, error) })
			if !ok {
				return nil, errors.New("the node has no data directory")
			}
			return n.ScratchFile()
		},
		Failed: func(err error) {
			s.log.Warn("the index of waiting jobs cannot be written to disk, and stays in memory", "error", err)
		},
	})
}

func newShareStore(s *Server) *shareStore {
	st := &shareStore{
		pages: s.newPages(),
		batches: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_share_state_batches_total", Help: "Batches of states of share groups that were written.",
		}),
		records: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "fanfold_share_state_records_total", Help: "States of share groups that were written.",
		}),
	}
	if s.cfg.Registerer != nil {
		s.cfg.Registerer.MustRegister(st.batches, st.records)
	}
	st.coordinators = newCoordinators(s, coordinatorKind[*sharestate.Machine]{
		topic: shareStateTopic, maxBatchBytes: sharestate.MaxBatchBytes, shard: st.shard,
		changed: func(*cluster.Image) { s.shares.Reconfigure() },
		began:   func(number int32) { s.wg.Go(func() { s.tendShares(st.shards.At(int(number))) }) },
		create: func(set *configs.Settings) cluster.TopicSpec {
			return cluster.TopicSpec{
				Partitions: set.Share.TopicPartitions, ReplicationFactor: set.Share.TopicReplication,
				Configs: map[string]string{
					// The machine itself says when records are no longer needed. So nothing
					// else deletes them.
					"cleanup.policy": "delete", "retention.ms": "-1", "retention.bytes": "-1", "compression.type": "producer",
					"segment.bytes": strconv.Itoa(int(set.Share.TopicSegmentBytes)),
				},
			}
		},
	})
	return st
}

func (s *shareStore) shard() shard.Config[*sharestate.Machine] {
	return shard.Config[*sharestate.Machine]{
		New: func() *sharestate.Machine { return sharestate.New(s.pages) }, Holds: "states of share groups",
		Batches: s.batches, Records: s.records,
	}
}

// memory returns about how many bytes the states on this node take.
func (s *shareStore) memory() (bytes int64) {
	bytes, _ = s.pages.Size()
	for _, one := range s.shards.All() {
		one.View(func(m *sharestate.Machine) { bytes += m.Memory() })
	}
	return bytes
}

// partitionOf returns the partition of the topic that has a share partition's state.
func (s *shareStore) partitionOf(t *cluster.Topic, k share.Key) int {
	return shard.PartitionOf(k.Group+":"+cluster.TopicID(k.Topic).String()+":"+strconv.Itoa(int(k.Partition)), len(t.Partitions))
}

// Load returns the stored state of a share partition.
func (s *shareStore) Load(ctx context.Context, k share.Key, epoch int32, session uint64) (*share.Stored, bool, error) {
	t, err := s.ensureTopic(ctx)
	if err != nil {
		return nil, false, err
	}
	// After a start the coordinator may just be reading its topic. ask would find out with a
	// pause, or does that if this fails.
	_, _ = s.awaitLeader(ctx, t, s.partitionOf(t, k))
	l, err := s.askState(ctx, sharestate.Ask{Load: true, Save: share.Save{Key: k, Epoch: epoch, Session: session}})
	return l.State, l.Known, err
}

// extended reports whether the feature level allows states in parts.
func (s *shareStore) extended() bool {
	return s.srv.node.Image().FeatureLevel() >= node.QueueStateLevel
}

// askState returns the answer to a load or a peek. Another node sends a large state in parts. It
// does not change between them, because only the session that loads it may save.
func (s *shareStore) askState(ctx context.Context, ask sharestate.Ask) (sharestate.Loaded, error) {
	type result struct {
		answer any
		err    error
	}
	ask.Partial = s.extended()
	state, done := &share.Stored{Pages: s.pages}, make(chan result, 1)
	for {
		s.ask(ctx, shareAsk{Ask: ask, answered: func(answer any, err error) { done <- result{answer, err} }})
		r := <-done
		encoded, ok := r.answer.([]byte)
		if !ok {
			l, _ := r.answer.(sharestate.Loaded)
			return l, cmp.Or(r.err, l.Err)
		}
		l, next, err := sharestate.ParseLoaded(encoded, state)
		if err != nil || next == 0 {
			return l, err
		}
		ask.From = next
	}
}

// Save stores changes.
func (s *shareStore) Save(ctx context.Context, save share.Save, done func(error)) {
	s.ask(ctx, shareAsk{Ask: sharestate.Ask{Save: save}, answered: func(_ any, err error) { done(err) }})
}

// Postpone reports whether the state's partition is led here, and is just being written. Then it
// calls ready when that is over.
func (s *shareStore) Postpone(k share.Key, ready func()) bool {
	t := s.srv.node.Image().Topic(shareStateTopic)
	if t == nil {
		return false
	}
	one := s.shards.At(s.partitionOf(t, k))
	return one != nil && one.BeforeNext(ready)
}

// Delete removes the stored state of a share partition.
func (s *shareStore) Delete(ctx context.Context, k share.Key) error {
	if exists, err := s.srv.topicExists(ctx, shareStateTopic); !exists {
		return err
	}
	done := make(chan error, 1)
	s.ask(ctx, shareAsk{
		Ask:      sharestate.Ask{Delete: true, Save: share.Save{Key: k}},
		answered: func(_ any, err error) { done <- err },
	})
	return <-done
}

// Peek returns the stored state of a share partition to a node that does not lead it.
func (s *shareStore) Peek(ctx context.Context, k share.Key) (sharestate.Loaded, error) {
	if exists, err := s.srv.topicExists(ctx, shareStateTopic); !exists {
		return sharestate.Loaded{}, err // no group has done anything yet
	}
	return s.askState(ctx, sharestate.Ask{Peek: true, Save: share.Save{Key: k}})
}

// shareAsk is a request to the node that has the state of a share partition. It is repeated
// until there is an answer or its context ends. This is safe, because all such requests may
// arrive twice.
type shareAsk struct {
	sharestate.Ask
	answered func(answer any, err error) // called once; it must not block
	attempts int
}

// The pause between attempts doubles each time, from the first to the longest.
const (
	firstSharePause   = 5 * time.Millisecond
	longestSharePause = 500 * time.Millisecond
)

func (s *shareStore) ask(ctx context.Context, a shareAsk) {
	t := s.srv.node.Image().Topic(shareStateTopic)
	if t == nil {
		s.again(ctx, a, errors.New("the topic was deleted"))
		return
	}
	number := s.partitionOf(t, a.Key)
	if one := s.shards.At(number); one != nil && one.Leads() {
		s.submit(one, a.Ask, func(answer any, err *kerr.Error) {
			if err != nil {
				s.again(ctx, a, err)
				return
			}
			a.settle(answer)
		})
		return
	}
	peers, ok := s.srv.node.(nodePeers)
	leader := s.srv.node.Leader(t.ID, int32(number)).Node
	if !ok || leader < 0 || leader == s.srv.node.NodeID() {
		s.again(ctx, a, errors.New("no node leads it"))
		return
	}
	peers.Ask(leader, a.encode(), func(b []byte, err error) {
		if err != nil {
			s.again(ctx, a, err)
			return
		}
		answer, err := decodeShareAnswer(a.Ask, b)
		if err != nil {
			s.again(ctx, a, err)
			return
		}
		a.settle(answer)
	})
}

// again repeats the request after a pause.
func (s *shareStore) again(ctx context.Context, a shareAsk, why error) {
	pause := min(firstSharePause<<min(a.attempts, 16), longestSharePause)
	a.attempts++
	if ctx.Err() != nil {
		a.answered(nil, protocol.Errorf(kerr.CoordinatorNotAvailable, "the state of the share group cannot be reached: %v", why))
		return
	}
	time.AfterFunc(pause, func() { s.ask(ctx, a) })
}

// settle passes on an answer. If the machine answered with an error, that is passed on as
// an error.
func (a *shareAsk) settle(answer any) {
	if err, ok := answer.(error); ok {
		a.answered(nil, err)
		return
	}
	a.answered(answer, nil)
}

// encode returns the request in the form for another node.
func (a *shareAsk) encode() []byte {
	switch {
	case a.Load && a.Partial:
		return sharestate.AppendPart(nil, a.Key, a.Epoch, a.Session, a.From)
	case a.Peek && a.Partial:
		return sharestate.AppendSummary(nil, a.Key)
	case a.Load:
		return sharestate.AppendLoad(nil, a.Key, a.Epoch, a.Session)
	case a.Delete:
		return sharestate.AppendDelete(nil, a.Key)
	case a.Peek:
		return sharestate.AppendPeek(nil, a.Key)
	}
	return sharestate.AppendSave(nil, a.Save)
}

// submit asks a machine on this node.
func (s *shareStore) submit(to *shard.Shard[*sharestate.Machine], ask sharestate.Ask, done func(answer any, err *kerr.Error)) {
	t := &shareToken{done}
	to.Submit(shard.Request[*sharestate.Machine]{Token: t, Urgent: true, Step: func(m *sharestate.Machine, now time.Time, out *machine.Effects) {
		m.Extended = m.Extended || s.extended()
		switch {
		case ask.Load:
			m.Load(now, t, ask.Key, ask.Epoch, ask.Session, out)
		case ask.Delete:
			m.Delete(t, ask.Key, out)
		case ask.Peek:
			m.Peek(t, ask.Key, out)
		default:
			m.Save(now, t, ask.Save, out)
		}
	}})
}

// shareToken waits for a machine's answer (machine.Token).
type shareToken struct {
	done func(answer any, err *kerr.Error)
}

// Answered gets the answer.
func (t *shareToken) Answered(answer any) { t.done(answer, nil) }

// Refused says that there is no answer here.
func (t *shareToken) Refused(err *kerr.Error) { t.done(nil, err) }

// await hands a request's token to submit, and returns the machine's answer.
func await(ctx context.Context, submit func(machine.Token)) (any, *kerr.Error) {
	type result struct {
		answer any
		err    *kerr.Error
	}
	done := make(chan result, 1)
	submit(&shareToken{func(answer any, err *kerr.Error) { done <- result{answer, err} }})
	select {
	case r := <-done:
		return r.answer, r.err
	case <-ctx.Done():
		return nil, kerr.CoordinatorNotAvailable
	}
}

// The first byte of an answer to another node. After it comes the answer itself, or a final
// error: its code (int16, big-endian) and its text.
const (
	shareAnswered byte = 0
	shareRefused  byte = 1
)

// answerPeer answers a request of another node. If the state is not on this node, the other
// one asks again.
func (s *shareStore) answerPeer(request []byte, reply func([]byte, error)) {
	ask, err := sharestate.ParseAsk(request)
	if err != nil {
		reply(nil, err)
		return
	}
	t := s.srv.node.Image().Topic(shareStateTopic)
	if t == nil {
		reply(nil, errors.New("the topic is not known here"))
		return
	}
	one := s.shards.At(s.partitionOf(t, ask.Key))
	if one == nil {
		reply(nil, errors.New("this node does not have it"))
		return
	}
	s.submit(one, ask, func(answer any, refused *kerr.Error) {
		if refused != nil {
			reply(nil, refused)
			return
		}
		if l, ok := answer.(sharestate.Loaded); ok && l.Err == nil && ask.Partial {
			reply(sharestate.AppendPartial([]byte{shareAnswered}, l, &ask))
			return
		}
		reply(encodeShareAnswer(answer), nil)
	})
}

func encodeShareAnswer(answer any) []byte {
	loaded, ok := answer.(sharestate.Loaded)
	err, _ := answer.(error)
	if ok {
		err = loaded.Err
	}
	if err != nil {
		code, text := protocol.ErrorOf(err)
		return append(binary.BigEndian.AppendUint16([]byte{shareRefused}, uint16(code)), text...)
	}
	if ok {
		return sharestate.AppendLoaded([]byte{shareAnswered}, loaded)
	}
	return []byte{shareAnswered}
}

func decodeShareAnswer(ask sharestate.Ask, b []byte) (any, error) {
	switch {
	case len(b) > 2 && b[0] == shareRefused:
		code := kerr.TypedErrorForCode(int16(binary.BigEndian.Uint16(b[1:])))
		return protocol.Errorf(code, "%s", b[3:]), nil
	case len(b) == 0 || b[0] != shareAnswered:
		return nil, errPeerMessage
	case ask.Load, ask.Peek:
		return bytes.Clone(b[1:]), nil // askState reads it
	}
	return nil, nil
}

// errPeerMessage says that a message of another node's server has the wrong length.
var errPeerMessage = errors.New("its length is wrong")

// newShares returns the Hub that runs the share partitions of the node.
func newShares(s *Server) *sharehub.Hub {
	return sharehub.New(sharehub.Config{
		Store: s.shareStates, MaxPartitions: maxSharePartitions, Logger: s.log,
		Group: s.shareConfig, DeadLetters: shareLetters{s}, TransactionOpen: s.shareTransactionOpen,
		Begin: s.beginShare, Pages: s.shareStates.pages,
		TopicName: func(id [16]byte) string {
			if t := s.node.Image().TopicByID(id); t != nil {
				return t.Name
			}
			return cluster.TopicID(id).String()
		},
	})
}

// beginShare returns where a group begins in a partition, by its config
// share.auto.offset.reset. Another node may have confirmed a change of it a moment ago.
func (s *Server) beginShare(ctx context.Context, k share.Key, l sharehub.Log) (int64, error) {
	end := l.HighWatermark() // records that arrive during the wait are the group's
	if _, err := s.currentImage(ctx); err != nil {
		return 0, err
	}
	group := s.shareGroup(k.Group)
	if group.Earliest {
		return l.LogStartOffset(), nil
	}
	if r, ok := l.(Replica); ok && group.RecentMillis > 0 {
		since := max(0, time.Now().UnixMilli()-group.RecentMillis)
		if first, err := r.OffsetForTimestamp(ctx, -1, since); err != nil || first.Offset >= 0 {
			return first.Offset, err
		}
	}
	return end, nil
}

// runShares runs the coordinators of share groups' state until the server closes.
func (s *Server) runShares() {
	defer s.shareStates.pages.Close()
	defer s.shares.Close()
	if n, ok := s.node.(interface{ SetLeases(node.Leases) }); ok {
		n.SetLeases(s.shares)
	}
	if peers, ok := s.node.(nodePeers); ok {
		peers.AnswerPeers(s.answerPeer)
	}
	if n, ok := s.node.(interface{ SetRetainer(node.Retainer) }); ok {
		n.SetRetainer(s.retention)
	}
	if n, ok := s.node.(interface{ SetQueues(*sharehub.Hub) }); ok {
		n.SetQueues(s.shares) // a test moves its clock
	}
	s.wg.Go(s.tendAllShares)
	s.wg.Go(s.runPositions)
	s.shareStates.run()
}

// tendInterval is how often to look for share partitions that must act without a client's
// request.
const tendInterval = 5 * time.Second

func (s *Server) tendAllShares() {
	for s.sleep(tendInterval) {
		s.shareStates.pages.Trim()
		for _, one := range s.shareStates.shards.All() {
			s.tendShares(one)
		}
	}
}

// tendShares tells the leaders of partitions when they must act without a client's request.
// A new leader does not know that by itself. The coordinator that has the states does, and
// calls this as soon as it has read them.
func (s *Server) tendShares(of *shard.Shard[*sharestate.Machine]) {
	if of == nil {
		return // it was stopped meanwhile
	}
	var keys []share.Key
	of.View(func(m *sharestate.Machine) {
		keys = slices.Collect(m.Waiting)
		for k := range m.Starts {
			if s.node.Leader(k.Topic, k.Partition).Epoch-m.Epoch(k) >= machine.RestoredEpochs {
				keys = append(keys, k) // its leader has to check it against the log
			}
		}
	})
	ctx, cancel := context.WithCancel(s.ctx)
	time.AfterFunc(tendInterval, cancel) // then the next round begins
	for _, k := range keys {
		if s.node.Image().TopicByID(k.Topic) != nil {
			s.askLeader(ctx, leaderAsk{kind: leaderTend, key: k}, func(leaderAnswer, error) {})
		}
	}
}

// stateChecked reports whether the state of a share partition is known to fit its log. After a restore
// it may be ahead until its leader has loaded it, and does not say what may be deleted.
func (s *Server) stateChecked(m *sharestate.Machine, k share.Key) bool {
	epoch := s.node.Leader(k.Topic, k.Partition).Epoch
	return epoch >= 0 && epoch-m.Epoch(k) < machine.RestoredEpochs
}

// shareGroup returns the configs of a share group.
func (s *Server) shareGroup(id string) configs.ShareGroupConfig {
	c, err := configs.EffectiveGroup(s.node.Configs(), s.node.Image().GroupConfigs(id))
	if err != nil {
		s.log.Warn("a group has invalid configs; their defaults are used", "group", clip(id), "error", err)
	}
	set := s.settings().Share
	c.Share.LockMillis = min(max(c.Share.LockMillis, set.MinLockMillis), set.MaxLockMillis)
	c.Share.DeliveryCountLimit = min(max(c.Share.DeliveryCountLimit, set.MinDeliveries), set.MaxDeliveries)
	return c.Share
}

// shareConfig says how a share group treats records.
func (s *Server) shareConfig(id string) share.Config {
	c := s.shareGroup(id)
	return share.Config{
		LockDuration: units.Millis(int64(c.LockMillis)), DeliveryLimit: int(c.DeliveryCountLimit), MaxAcquired: int(c.MaxAcquired),
		NoRenewal: !c.Renew, DeadLetters: c.DeadLetterTopic != "", Backoff: backoffOf(&c),
		Paused: c.Paused, Later: c.Delays, Ordered: c.OrderByKey, Committed: c.ReadCommitted,
		Paced: c.Paced, StrictDelays: c.RejectInvalidDelays,
	}
}
