package broker

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/coordinator/group"
	"github.com/fanfold/fanfold/coordinator/stored"
	"github.com/fanfold/fanfold/internal/coordinators/shard"
	"github.com/fanfold/fanfold/internal/machine"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/queue/sharestate"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// Three places know about a share group. The group's coordinator knows the members and
// which partitions were read. __share_group_state has what was done with them. And each
// partition's leader has that in memory. Requests of administrators need all three.

// shareAdminWait is how long a request of an administrator waits for all three.
const shareAdminWait = 15 * time.Second

// Requests to the leader of a partition have the kind (uint8), an offset, another number and
// a time in milliseconds (int64, big-endian), and the share partition, in the form that sharestate uses for
// deletions. The answer has the partition's high watermark (int64), and then what the kind
// says. The numbers of the kinds differ from those of sharestate.
const (
	leaderEnd     byte = 64 // the answer has nothing more
	leaderRestart byte = 65 // the group begins anew at the offset; with restartNever its state is deleted
	leaderLook    byte = 69 // the state of the group from an offset on, in at most that many runs; the answer has a view (queuewire)
	leaderGiveUp  byte = 70 // the records from an offset to the other number are given up
	leaderBack    byte = 72 // they are brought back, and held back for a time; the answer has the error, if there is one that is final
	leaderTend    byte = 68 // the share partition must act without a client's request
	leaderOutcome byte = 73 // a transaction has ended that accepts records (endAsk)

	leaderEpochEnd    byte = 90 // the answer has, in place of the high watermark, where the first leader epoch above the number begins
	leaderTransaction byte = 91 // whether a coordinator has a producer's transaction open (openAsk)

	leaderPositions byte = 71  // how far the groups are that the node coordinates; the request only has the kind (positions)
	leaderReaders   byte = 111 // the same, and which queues read which topics

	leaderQueues byte = 82 // what the node's share groups do; the request has the kind and who asks (queueReport)
	leaderAdvice byte = 83 // the advice for a group that the node coordinates; the request has the kind and the group

	leaderLetters byte = 66  // the last sequence number of a producer of dead letters (letterAsk)
	leaderBury    byte = 67  // dead letters to be written (letterAsk)
	leaderOrigins byte = 110 // which records the dead letters of a producer are of (letterAsk)
)

// restartNever makes a group begin where its configs say, when it comes.
const restartNever int64 = -1

// leaderAsk is a request to the leader of a partition.
type leaderAsk struct {
	kind   byte
	key    share.Key
	offset int64
	number int64
	millis int64
}

// leaderAnswer is the answer.
type leaderAnswer struct {
	end  int64 // high watermark
	view []byte
}

func (a *leaderAsk) encode() []byte {
	b := binary.BigEndian.AppendUint64([]byte{a.kind}, uint64(a.offset))
	b = binary.BigEndian.AppendUint64(b, uint64(a.number))
	return sharestate.AppendDelete(binary.BigEndian.AppendUint64(b, uint64(a.millis)), a.key)
}

func parseLeaderAsk(b []byte) (leaderAsk, error) {
	if len(b) < 25 {
		return leaderAsk{}, errPeerMessage
	}
	ask, err := sharestate.ParseAsk(b[25:])
	number := func(at int) int64 { return int64(binary.BigEndian.Uint64(b[at:])) }
	return leaderAsk{b[0], ask.Key, number(1), number(9), number(17)}, err
}

// answerPeer answers a request of another node's server.
func (s *Server) answerPeer(request []byte, reply func([]byte, error)) {
	if len(request) == 0 || request[0] < leaderEnd {
		s.shareStates.answerPeer(request, reply)
		return
	}
	switch request[0] {
	case leaderMarkers, leaderJoins:
		s.answerTransactionPeer(request, reply)
	case leaderPositions:
		s.wg.Go(func() { reply(s.positionsHere().encode(), nil) })
	case leaderReaders:
		s.wg.Go(func() { reply(s.positionsHere().encodeWithReaders(), nil) })
	case leaderQueues:
		s.answerQueues(request, reply)
	case leaderAdvice:
		s.answerAdvice(request, reply)
	case leaderLetters, leaderBury, leaderOrigins:
		ask, err := parseLetterAsk(request)
		if err != nil {
			reply(nil, err)
			return
		}
		s.asLetterLeader(ask, func(b []byte) { reply(b, nil) })
	default:
		s.answerLeaderAsk(request, reply)
	}
}

// answerLeaderAsk answers a request to the leader of a partition.
func (s *Server) answerLeaderAsk(request []byte, reply func([]byte, error)) {
	ask, err := parseLeaderAsk(request)
	if err != nil {
		reply(nil, err)
		return
	}
	s.asLeader(ask, func(a leaderAnswer, err error) {
		if err != nil {
			reply(nil, err)
			return
		}
		reply(append(binary.BigEndian.AppendUint64(nil, uint64(a.end)), a.view...), nil)
	})
}

// asLeader carries out a request to the leader of a partition, if this node is that.
func (s *Server) asLeader(a leaderAsk, done func(leaderAnswer, error)) {
	t, err := topicByID(s.node.Image(), a.key.Topic)
	if err != nil {
		done(leaderAnswer{}, err)
		return
	}
	r, err := s.replicaOf(t, a.key.Partition)
	if err == nil && !r.Serving() {
		err = errors.New("this node does not lead the partition")
	}
	if err == nil && a.kind == leaderTend {
		var p *sharehub.Partition
		if p, err = s.shares.Partition(a.key, r); err == nil {
			p.CheckTransactions()
			p.ReadAhead()
		}
	}
	switch {
	case err != nil:
		done(leaderAnswer{}, err)
		return
	case a.kind == leaderEpochEnd:
		done(epochEnd(r, int32(a.number)))
		return
	case a.kind == leaderTransaction:
		s.transactions.answerOpen(a, done)
		return
	case a.kind == leaderEnd, a.kind == leaderTend:
		done(leaderAnswer{end: r.HighWatermark()}, nil)
		return
	}
	s.wg.Go(func() {
		ctx, cancel := context.WithTimeout(context.Background(), shareAdminWait)
		defer cancel()
		if a.kind == leaderBack || a.kind == leaderRestart && a.offset != restartNever {
			defer s.retention.hold(replication.GroupID{Topic: a.key.Topic, Partition: a.key.Partition}, a.offset)()
		}
		var view []byte
		var err error
		if a.kind == leaderRestart {
			err = s.restartShare(ctx, a.key, r.LeaderEpoch(), a.offset)
		} else {
			view, err = s.steerShare(ctx, a, r)
		}
		done(leaderAnswer{r.HighWatermark(), view}, err)
	})
}

// steerShare looks into what a group does with a partition that this node leads, or makes
// the group give up records.
func (s *Server) steerShare(ctx context.Context, a leaderAsk, r Replica) ([]byte, error) {
	p, err := s.shares.Partition(a.key, r)
	if err != nil {
		return nil, err
	}
	switch a.kind {
	case leaderOutcome:
		return nil, p.EndTransaction(ctx, a.parseEnd())
	case leaderGiveUp:
		return nil, p.GiveUp(ctx, a.offset, a.number)
	case leaderBack:
		err := p.BringBack(ctx, a.offset, a.number, units.Millis(a.millis))
		if errors.Is(err, kerr.OffsetOutOfRange) {
			return encodeShareAnswer(err), nil
		}
		return nil, err
	}
	v, err := p.View(ctx, a.offset, int(a.number))
	return queuewire.Encode(v), err
}

// restartShare changes the state of a share partition that this node leads in that epoch.
// It throws away what the node has in memory twice: before the change, so that nothing more
// is written, and after it, because somebody may have read meanwhile.
func (s *Server) restartShare(ctx context.Context, k share.Key, epoch int32, offset int64) error {
	s.shares.Reset(k)
	defer s.shares.Reset(k)
	if offset == restartNever {
		return s.shareStates.Delete(ctx, k)
	}
	session := rand.Uint64() | 1
	if _, _, err := s.shareStates.Load(ctx, k, epoch, session); err != nil {
		return err
	}
	done := make(chan error, 1)
	save := share.Save{Key: k, Epoch: epoch, Session: session, Number: 1, Reset: true, Changes: share.State{Start: offset}}
	s.shareStates.Save(ctx, save, func(err error) { done <- err })
	return <-done
}

// askLeader asks the leader of a partition, until it answers or ctx ends.
func (s *Server) askLeader(ctx context.Context, a leaderAsk, done func(leaderAnswer, error)) {
	s.tryLeader(ctx, a, firstSharePause, done)
}

// ownSharePause is the longest pause before this node asks itself again. It does so while it
// is becoming the leader, and a worker may wait for that.
const ownSharePause = 20 * time.Millisecond

func (s *Server) tryLeader(ctx context.Context, a leaderAsk, pause time.Duration, done func(leaderAnswer, error)) {
	leader, longest := s.node.Leader(a.key.Topic, a.key.Partition).Node, longestSharePause
	if leader == s.node.NodeID() {
		longest = ownSharePause
	}
	settle := func(answer leaderAnswer, err error) {
		switch {
		case err == nil:
			done(answer, nil)
		case ctx.Err() != nil:
			done(leaderAnswer{}, protocol.Errorf(kerr.LeaderNotAvailable, "the partition's leader does not answer: %v", err))
		default:
			time.AfterFunc(min(pause, longest), func() { s.tryLeader(ctx, a, min(2*pause, longestSharePause), done) })
		}
	}
	peers, ok := s.node.(nodePeers)
	switch {
	case leader == s.node.NodeID():
		s.asLeader(a, settle)
	case leader < 0 || !ok:
		settle(leaderAnswer{}, errors.New("no node leads it"))
	default:
		peers.Ask(leader, a.encode(), func(b []byte, err error) {
			if err == nil && len(b) < 8 {
				err = errPeerMessage
			}
			if err != nil {
				settle(leaderAnswer{}, err)
				return
			}
			settle(leaderAnswer{int64(binary.BigEndian.Uint64(b)), bytes.Clone(b[8:])}, nil)
		})
	}
}

// restartShares makes a group begin anew in several partitions. It returns an error or nil
// for each.
func (s *Server) restartShares(ctx context.Context, keys []share.Key, offset func(i int) int64) []error {
	errs := make([]error, len(keys))
	var wg sync.WaitGroup
	for i, k := range keys {
		var deleted bool
		if deleted, errs[i] = s.topicDeleted(ctx, k.Topic); errs[i] != nil {
			continue
		}
		if deleted { // nobody leads a deleted topic any more
			wg.Go(func() { errs[i] = s.shareStates.Delete(ctx, k) })
			continue
		}
		wg.Add(1)
		s.askLeader(ctx, leaderAsk{kind: leaderRestart, key: k, offset: offset(i)}, func(_ leaderAnswer, err error) {
			errs[i] = err
			wg.Done()
		})
	}
	wg.Wait()
	return errs
}

// deleteShares deletes what a group has done with topics.
func (s *Server) deleteShares(ctx context.Context, group string, topics []stored.ShareTopicPartitions) error {
	var keys []share.Key
	for _, t := range topics {
		for _, p := range t.Partitions {
			keys = append(keys, share.Key{Group: group, Topic: t.ID, Partition: p})
		}
	}
	return errors.Join(s.restartShares(ctx, keys, func(int) int64 { return restartNever })...)
}

// shareCoordinator asks the coordinator of a group. step returns the answer.
func (s *Server) shareCoordinator(ctx context.Context, group string, step func(m *groupMachine, now time.Time, out *machine.Effects) any) (any, *kerr.Error) {
	return await(ctx, func(t machine.Token) {
		s.groups.shards.Submit(group, shard.Request[*groupMachine]{Token: t, Urgent: true, Step: func(m *groupMachine, now time.Time, out *machine.Effects) {
			out.Answer(t, step(m, now, out))
		}})
	})
}

// shareStatesChanged tells a group's coordinator which topics have states.
func (s *Server) shareStatesChanged(ctx context.Context, e group.ShareStates) *kerr.Error {
	_, err := s.shareCoordinator(ctx, e.Group, func(m *groupMachine, now time.Time, out *machine.Effects) any {
		m.step(now, e, out)
		return nil
	})
	return err
}

// shareTopics returns the topics of which a share group may have a state.
func (s *Server) shareTopics(ctx context.Context, group string) ([]stored.ShareTopicPartitions, *kerr.Error) {
	type found struct {
		topics []stored.ShareTopicPartitions
		err    *kerr.Error
	}
	answer, err := s.shareCoordinator(ctx, group, func(m *groupMachine, _ time.Time, _ *machine.Effects) any {
		topics, err := m.ShareTopics(group)
		return found{topics, err}
	})
	if err != nil {
		return nil, err
	}
	f := answer.(found)
	return f.topics, f.err
}

// changeableShare returns why the states of a group cannot be changed, or nil.
func (s *Server) changeableShare(ctx context.Context, group string) *kerr.Error {
	answer, err := s.shareCoordinator(ctx, group, func(m *groupMachine, _ time.Time, _ *machine.Effects) any {
		return m.ChangeableShare(group)
	})
	if err != nil {
		return err
	}
	return answer.(*kerr.Error)
}

func shareTopicIDs(topics []stored.ShareTopicPartitions) [][16]byte {
	ids := make([][16]byte, len(topics))
	for i, t := range topics {
		ids[i] = t.ID
	}
	return ids
}

// shareTopic returns a topic in the form that group coordinators use.
func shareTopic(image *cluster.Image, t *cluster.Topic) group.Topic {
	return group.Topic{ID: t.ID, Name: t.Name, Racks: racksOf(image, t)}
}
