package broker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
	"github.com/fanfold/fanfold/replication"
)

// shareLetters writes the dead letters of share groups to the leaders of their partitions
// (sharehub.DeadLetters, KIP-1191).
type shareLetters struct{ srv *Server }

// Place finds the group's dead-letter topic. If it is missing, it is created, if that is
// allowed. The checks have the same order as Kafka's.
func (l shareLetters) Place(ctx context.Context, k share.Key) (sharehub.Place, error) {
	s, image := l.srv, l.srv.node.Image()
	source, err := topicByID(image, k.Topic)
	if err != nil {
		return sharehub.Place{}, err
	}
	group, set := s.shareGroup(k.Group), s.settings().Share
	name := group.DeadLetterTopic
	t := image.Topic(name)
	switch {
	case name == "":
		return sharehub.Place{}, errors.New("the group has no dead-letter topic any more: set its config errors.deadletterqueue.topic.name")
	case name == source.Name:
		return sharehub.Place{}, fmt.Errorf("topic %q cannot have its own dead letters: the group would read them again", name)
	case t != nil && !l.takes(t):
		return sharehub.Place{}, fmt.Errorf("topic %q takes no dead letters: set its config errors.deadletterqueue.group.enable to true", name)
	case !strings.HasPrefix(name, set.DeadLetterPrefix):
		return sharehub.Place{}, fmt.Errorf("topic %q does not begin with %q, as the brokers' errors.deadletterqueue.topic.name.prefix asks", name, set.DeadLetterPrefix)
	case t == nil && !set.CreateDeadLetters:
		return sharehub.Place{}, fmt.Errorf("topic %q does not exist: create it with the config errors.deadletterqueue.group.enable=true", name)
	case t == nil:
		spec := cluster.TopicSpec{
			Name: name, Partitions: -1, ReplicationFactor: -1,
			Configs: map[string]string{"errors.deadletterqueue.group.enable": "true"},
		}
		if t, err = s.createTopic(ctx, spec); err != nil {
			return sharehub.Place{}, fmt.Errorf("create topic %q: %w", name, err)
		}
	}
	return sharehub.Place{
		Topic: t.ID, Partition: k.Partition % int32(len(t.Partitions)), Name: t.Name, Source: source.Name,
		Copy: group.CopyDeadLetters, Takes: fmt.Sprint(t.ID, t.Configs, image.FeatureLevel()),
	}, nil
}

func (l shareLetters) takes(t *cluster.Topic) bool {
	c, _ := configs.EffectiveTopic(l.srv.node.Configs(), t.Configs) // an invalid value counts as not set
	return c.DeadLetters && !t.Internal
}

// NewProducer returns a producer that has written nothing yet.
func (l shareLetters) NewProducer(ctx context.Context, p sharehub.Place) (share.Producer, error) {
	type result struct {
		end int64
		err error
	}
	done := make(chan result, 1)
	l.srv.askLeader(ctx, leaderAsk{kind: leaderEnd, key: share.Key{Topic: p.Topic, Partition: p.Partition}}, func(a leaderAnswer, err error) {
		done <- result{a.end, err}
	})
	r := <-done
	if r.err != nil {
		return share.Producer{}, r.err
	}
	id, err := l.srv.node.AllocateProducerID(ctx)
	return share.Producer{ID: id, Topic: p.Topic, Partition: p.Partition, From: r.end}, err
}

// Last asks for the last record that a producer has written.
func (l shareLetters) Last(ctx context.Context, p share.Producer) (int32, error) {
	if deleted, err := l.srv.topicDeleted(ctx, p.Topic); deleted || err != nil {
		return -1, err
	}
	b, err := l.ask(ctx, letterAsk{kind: leaderLetters, producer: p})
	if err != nil {
		return 0, err
	}
	last, err := decodeNumber(b)
	return int32(last), err
}

// Origins asks which records the dead letters of a producer are of.
func (l shareLetters) Origins(ctx context.Context, p share.Producer, sequence int32) ([]sharehub.Origin, error) {
	if l.srv.node.Image().FeatureLevel() < node.QueueStateLevel {
		return nil, errors.ErrUnsupported
	}
	b, err := l.ask(ctx, letterAsk{kind: leaderOrigins, producer: p, body: binary.BigEndian.AppendUint32(nil, uint32(sequence))})
	if err != nil {
		return nil, err
	}
	return decodeOrigins(b)
}

// Write appends a batch.
func (l shareLetters) Write(ctx context.Context, p share.Producer, batch []byte) (int64, error) {
	b, err := l.ask(ctx, letterAsk{kind: leaderBury, producer: p, body: batch})
	if err != nil {
		return 0, err
	}
	return decodeNumber(b)
}

// letterAsk is a request to the leader of a partition for dead letters. It has the kind
// (uint8), the producer's id (int64), topic id, partition (int32) and first offset (int64),
// all big-endian, and a body: a record batch, or for leaderOrigins a sequence number (int32). The
// answer has the form of answers about states. It has an int64, the last sequence number or the
// batch's offset; or two for each origin, its offset and its timestamp.
type letterAsk struct {
	kind     byte
	producer share.Producer
	body     []byte
}

const letterAskBytes = 1 + 8 + 16 + 4 + 8

func (a *letterAsk) encode() []byte {
	b := make([]byte, 0, letterAskBytes+len(a.body))
	b = binary.BigEndian.AppendUint64(append(b, a.kind), uint64(a.producer.ID))
	b = binary.BigEndian.AppendUint32(append(b, a.producer.Topic[:]...), uint32(a.producer.Partition))
	b = binary.BigEndian.AppendUint64(b, uint64(a.producer.From))
	return append(b, a.body...)
}

func parseLetterAsk(b []byte) (a letterAsk, err error) {
	if len(b) < letterAskBytes {
		return a, errPeerMessage
	}
	a.kind, a.producer.ID = b[0], int64(binary.BigEndian.Uint64(b[1:]))
	copy(a.producer.Topic[:], b[9:])
	a.producer.Partition, a.producer.From = int32(binary.BigEndian.Uint32(b[25:])), int64(binary.BigEndian.Uint64(b[29:]))
	a.body = b[letterAskBytes:]
	return a, nil
}

// ask makes one attempt, and returns the encoded answer.
func (l shareLetters) ask(ctx context.Context, a letterAsk) ([]byte, error) {
	s := l.srv
	if s.node.Image().TopicByID(a.producer.Topic) == nil {
		return nil, protocol.Errorf(kerr.UnknownTopicID, "the dead-letter topic is deleted, or not known here yet")
	}
	type result struct {
		answer []byte
		err    error
	}
	done := make(chan result, 1)
	leader := s.node.Leader(a.producer.Topic, a.producer.Partition).Node
	peers, ok := s.node.(nodePeers)
	switch {
	case leader == s.node.NodeID():
		s.asLetterLeader(a, func(b []byte) { done <- result{b, nil} })
	case leader < 0 || !ok:
		return nil, protocol.Errorf(kerr.LeaderNotAvailable, "no node leads partition %d of the dead-letter topic", a.producer.Partition)
	default:
		peers.Ask(leader, a.encode(), func(b []byte, err error) { done <- result{bytes.Clone(b), err} })
	}
	select {
	case r := <-done:
		return r.answer, r.err
	case <-ctx.Done():
		return nil, protocol.Errorf(kerr.RequestTimedOut, "the leader of partition %d of the dead-letter topic does not answer", a.producer.Partition)
	}
}

func encodeOrigins(origins []sharehub.Origin, err error) []byte {
	if err != nil {
		return encodeShareAnswer(err)
	}
	b := []byte{shareAnswered}
	for _, o := range origins {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, uint64(o.Offset)), uint64(o.Timestamp))
	}
	return b
}

func decodeOrigins(b []byte) ([]sharehub.Origin, error) {
	if len(b)%16 != 1 || b[0] != shareAnswered {
		_, err := decodeNumber(b)
		return nil, cmp.Or(err, errPeerMessage)
	}
	var origins []sharehub.Origin
	for b = b[1:]; len(b) > 0; b = b[16:] {
		origins = append(origins, sharehub.Origin{Offset: int64(binary.BigEndian.Uint64(b)), Timestamp: int64(binary.BigEndian.Uint64(b[8:]))})
	}
	return origins, nil
}

func encodeNumber(n int64, err error) []byte {
	if err != nil {
		return encodeShareAnswer(err)
	}
	return binary.BigEndian.AppendUint64([]byte{shareAnswered}, uint64(n))
}

func decodeNumber(b []byte) (int64, error) {
	if len(b) == 9 && b[0] == shareAnswered {
		return int64(binary.BigEndian.Uint64(b[1:])), nil
	}
	if len(b) > 2 && b[0] == shareRefused {
		return 0, protocol.Errorf(kerr.TypedErrorForCode(int16(binary.BigEndian.Uint16(b[1:]))), "%s", b[3:])
	}
	return 0, errPeerMessage
}

// asLetterLeader carries out a request to the leader of a partition for dead letters.
func (s *Server) asLetterLeader(a letterAsk, answer func([]byte)) {
	t, err := topicByID(s.node.Image(), a.producer.Topic)
	var r Replica
	if err == nil {
		r, err = s.replicaOf(t, a.producer.Partition)
	}
	switch {
	case err != nil:
		answer(encodeShareAnswer(err))
	case a.kind == leaderBury:
		writeLetters(r, a.body, func(offset int64, err error) { answer(encodeNumber(offset, err)) })
	case a.kind == leaderLetters:
		s.wg.Go(func() { answer(encodeNumber(s.lastLetter(r, a.producer))) })
	case len(a.body) != 4:
		answer(encodeShareAnswer(errPeerMessage))
	default:
		s.wg.Go(func() { answer(encodeOrigins(s.letterOrigins(r, a.producer, int32(binary.BigEndian.Uint32(a.body))))) })
	}
}

// writeLetters appends a batch. max.message.bytes does not hold for a single dead letter: its
// record was accepted once, and there is no other place for it.
func writeLetters(r Replica, batch []byte, done letterSink) {
	large, ok := r.(interface {
		ProduceAnySize(batch []byte, acks int16, tag int, sink partition.ProduceSink)
	})
	if h, err := record.ParseHeader(batch); ok && err == nil && h.Records == 1 {
		large.ProduceAnySize(batch, partition.AcksAll, 0, done)
		return
	}
	r.Produce(batch, partition.AcksAll, 0, done)
}

// letterOrigins is sharehub.Origins at a replica that is sure to have all dead letters.
func (s *Server) letterOrigins(r Replica, p share.Producer, sequence int32) ([]sharehub.Origin, error) {
	if _, err := s.lastLetter(r, p); err != nil {
		return nil, err
	}
	return sharehub.Origins(s.ctx, r, p, sequence)
}

// letterSink waits for a batch of dead letters (partition.ProduceSink).
type letterSink func(offset int64, err error)

// Produced gets the result.
func (done letterSink) Produced(_ int, r partition.ProduceResult) { done(r.BaseOffset, r.Err) }

// Released does nothing, because the garbage collector frees the batch.
func (done letterSink) Released(int) {}

// lastLetter returns the last sequence number of a producer. It is certain, because this
// node leads, and nothing more is on its way here.
func (s *Server) lastLetter(r Replica, p share.Producer) (int64, error) {
	if !s.confirmed([]replication.GroupID{{Topic: p.Topic, Partition: p.Partition}})[0] || !r.Serving() {
		return 0, errOutdated
	}
	of, ok := r.(interface {
		LastSequence(producer int64) (last int32, settled bool)
	})
	if !ok { // as of programs with replicas of their own
		return 0, protocol.Errorf(kerr.InvalidRequest, "this replica takes no dead letters")
	}
	last, settled := of.LastSequence(p.ID)
	if !settled {
		return 0, protocol.Errorf(kerr.RequestTimedOut, "earlier dead letters are not on a majority of replicas yet")
	}
	if last < 0 {
		var err error
		if last, err = sharehub.LastSequence(s.ctx, r, p); err != nil {
			return 0, err
		}
	}
	return int64(last), nil
}
