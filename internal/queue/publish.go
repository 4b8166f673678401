package queue

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/cluster/configs"
	"github.com/fanfold/fanfold/internal/clock"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/protocol/record"
)

// publishWithin is how long Publish waits for a leader, and then for its answer.
const publishWithin = 10 * time.Second

// Headers is a set of the headers that a group may ignore.
type Headers uint8

// The headers, with their bits between nodes.
const (
	DelayHeader Headers = 1 << iota
	TTLHeader
	PriorityHeader
	IDHeader
	OriginHeader // of a redrive's copies; a full queue refuses them, also one that would drop its oldest jobs
)

// earlierBit carries Published.Earlier between nodes, in the byte of the ignored headers.
const earlierBit = 1 << 7

// Published is the result of Publish.
type Published struct {
	Offset  int64   // of the batch's first record
	Ignored Headers // by a group of the topic
	// Earlier says that the batch was not stored, because its producer's sequence is that of the batch at Offset.
	Earlier bool
}

// Publish appends a record batch to a partition, whichever node leads it, and returns when it is
// committed. It never appends the batch twice. After REQUEST_TIMED_OUT the batch may be in the log,
// and after other errors it is not. KAFKA_STORAGE_ERROR says that the disk is full. The caller must not use
// the batch again.
func (s *Service) Publish(ctx context.Context, req peercall.PublishRequest) (Published, error) {
	if !s.publishing.Enter(ctx, req.Key, len(req.Batch), admitWithin) {
		return Published{}, protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: partition %d gets messages faster than its replicas store them; try again", req.Partition)
	}
	published, err := s.publish(ctx, req)
	s.publishing.Leave(req.Key, len(req.Batch), err == nil)
	return published, err
}

// admitWithin is how long a batch waits for the earlier ones of an overloaded partition.
const admitWithin = 5 * time.Second

func (s *Service) publish(ctx context.Context, req peercall.PublishRequest) (Published, error) {
	header := [record.HeaderBytes]byte(req.Batch)
	end := s.Clock().Now().Add(publishWithin)
	for failures := 0; ; failures++ {
		a, err := peercall.AwaitLeaderOnce(ctx, s.peers, peercall.Publish, publishWithin, req, nil)
		switch {
		case err == nil:
			ignored, err := peercall.Decode(a.Result)
			if len(ignored) > 0 {
				return Published{a.BaseOffset, Headers(ignored[0] &^ earlierBit), ignored[0]&earlierBit != 0}, err
			}
			return Published{Offset: a.BaseOffset}, err
		case !errors.Is(err, peercall.ErrNotDone):
			return Published{}, maybeStored(err)
		case s.node.Image().TopicByID(req.Topic) == nil:
			return Published{}, protocol.Errorf(kerr.UnknownTopicID, "the topic was deleted")
		case s.Clock().Now().After(end) || !peercall.PauseAfter(ctx, failures):
			return Published{}, protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: %v; try again", err)
		}
		// This node's replica may still have the batch, and may have written an offset or a time into
		// its header. The next leader would refuse that.
		req.Batch = slices.Concat(header[:], req.Batch[len(header):])
	}
}

// Timestamp returns the time for a batch that is about to be published.
func (s *Service) Timestamp(ctx context.Context) (time.Time, error) {
	now, err := s.host.Clock().CheckedTimestamp(ctx)
	if err != nil {
		return now, protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: %v", err)
	}
	return now, nil
}

// refuseWrongTime reports whether it has refused a batch because of its timestamp. A node whose virtual machine was
// paused with both of its clocks cannot know that its time is behind, so only the leader can notice that.
func (s *Service) refuseWrongTime(batch []byte, done func(peercall.PublishAnswer, error)) bool {
	h, err := record.ParseHeader(batch)
	age := s.host.Now().Sub(time.UnixMilli(h.MaxTimestamp))
	if err != nil || age.Abs() <= clock.MaxTimestampError { // the partition reports a malformed batch
		return false
	}
	const text = "the time of the node that received it differs from the leader's by %v"
	if age < 0 { // the sender tries again, because this node may be about to follow the same jump
		done(peercall.PublishAnswer{}, protocol.Errorf(kerr.NotLeaderForPartition, text, -age.Round(time.Second)))
		return true
	}
	refusal := protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: "+text+"; try again", age.Round(time.Second))
	done(peercall.PublishAnswer{Result: peercall.Encode(nil, refusal)}, nil)
	return true
}

// refuseOutdatedSize reports whether it has refused a batch because its sender has missed that the topic grew. The sender
// cannot notice that itself, because it may have been frozen, or unable to store metadata.
func (s *Service) refuseOutdatedSize(req peercall.PublishRequest, done func(peercall.PublishAnswer, error)) bool {
	if req.Partitions == 0 {
		return false
	}
	t := s.node.Image().TopicByID(req.Topic)
	if t == nil || len(t.Partitions) <= int(req.Partitions) {
		return false
	}
	refusal := protocol.Errorf(kerr.LeaderNotAvailable,
		"the message is not stored: the node that received it does not know the topic's new partitions yet; try again, if possible at another node")
	done(peercall.PublishAnswer{Result: peercall.Encode(nil, refusal)}, nil)
	return true
}

// AwaitLeader waits as Publish does until a partition has a leader.
func (s *Service) AwaitLeader(ctx context.Context, topic [16]byte, number int32) error {
	if s.HasLeader(topic, number) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, publishWithin)
	defer cancel()
	for failures := 0; !s.HasLeader(topic, number) && s.node.Image().TopicByID(topic) != nil; failures++ {
		if !peercall.PauseAfter(ctx, failures) {
			return protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: partition %d has no leader; try again", number)
		}
	}
	return nil
}

func maybeStored(why error) error {
	_, text := protocol.ErrorOf(why)
	return protocol.Errorf(kerr.RequestTimedOut, "it is not known whether the message is stored: %s; if you send it again, it may be there twice", text)
}

// A topic that takes batches of messageBytes also takes a message of that size from a gateway. The rest
// of messageRoom is for the batch around it, and for the headers in which a gateway keeps attributes.
const (
	messageBytes = 1 << 20
	messageRoom  = messageBytes + 16<<10
)

func (s *Service) answerPublish(req peercall.PublishRequest, r node.Replica, done func(peercall.PublishAnswer, error)) {
	if s.refuseWrongTime(req.Batch, done) || s.refuseOutdatedSize(req, done) {
		return
	}
	sink := &publishSink{node: s.node, done: done, redrives: Headers(req.Headers)&OriginHeader != 0}
	if req.Headers != 0 {
		sink.result = []byte{byte(Headers(req.Headers) & s.ignoredHeaders(req.Key))}
	}
	roomy, ok := r.(interface {
		ProduceWithRoom(usual, room int, batch []byte, acks int16, tag int, sink partition.ProduceSink)
	})
	if ok && len(req.Batch) > messageBytes {
		roomy.ProduceWithRoom(messageBytes, messageRoom, req.Batch, partition.AcksAll, 0, sink)
		return
	}
	r.Produce(req.Batch, partition.AcksAll, 0, sink)
}

// groupsOf returns the groups that work on a partition. Without entries, its leader knows those that have
// used it since it leads, and the one with the topic's name.
func (s *Service) groupsOf(k peercall.Key) (groups []string) {
	image, topic := s.node.Image(), s.topicName(k.Topic)
	for q := range image.QueuesOfTopic(topic) {
		groups = append(groups, q.Group)
	}
	if image.QueuesComplete() {
		return groups
	}
	if catalog.OnTopic(image, k.Topic, topic).Works() {
		groups = append(groups, topic)
	}
	return append(groups, s.Hub.GroupsOf(k.Topic, k.Partition)...)
}

// ignoredHeaders returns the headers that some queue of a partition does not honour.
func (s *Service) ignoredHeaders(k peercall.Key) (ignored Headers) {
	for _, k.Group = range s.groupsOf(k) {
		c := s.configOf(share.Key(k))
		if !c.Delays {
			ignored |= DelayHeader
		}
		if !c.TTLHeaders {
			ignored |= TTLHeader
		}
		if !c.Priorities {
			ignored |= PriorityHeader
		}
		if c.DedupMillis == 0 {
			ignored |= IDHeader
		}
	}
	return ignored
}

// IgnoredHeaders is ignoredHeaders at any node.
func (s *Service) IgnoredHeaders(topic [16]byte, partition int32) Headers {
	return s.ignoredHeaders(peercall.Key{Topic: topic, Partition: partition})
}

// publishSink waits for a published batch (partition.ProduceSink).
type publishSink struct {
	node     Node
	done     func(peercall.PublishAnswer, error)
	result   []byte
	redrives bool
}

// Produced gets the result. A leader that loses its partition cannot tell what becomes of a batch in its
// log. Other batches, such as those that have waited during a handover, go to the next leader.
func (s *publishSink) Produced(_ int, r partition.ProduceResult) {
	if r.NotStored && errors.Is(r.Err, kerr.NotLeaderForPartition) {
		s.done(peercall.PublishAnswer{}, r.Err)
		return
	}
	if code, _ := protocol.ErrorOf(r.Err); r.NotStored && code == kerr.KafkaStorageError.Code && s.node.Full() != nil {
		r.Err = protocol.Errorf(kerr.KafkaStorageError, "the disk of the partition's leader is full; make space, and send the message again")
	} else if kerr.IsRetriable(kerr.ErrorForCode(code)) && code != kerr.NotEnoughReplicas.Code {
		r.Err = maybeStored(r.Err)
	}
	s.done(peercall.PublishAnswer{BaseOffset: r.BaseOffset, Result: peercall.Encode(s.result, r.Err)}, nil)
}

// NoteDuplicate is called by the partition, before Produced.
func (s *publishSink) NoteDuplicate() {
	if s.result == nil {
		s.result = []byte{0}
	}
	s.result[0] |= earlierBit
}

// SplitsBatches says that a full queue takes no more than fits (sharehub.Splitter).
func (*publishSink) SplitsBatches() {}

// Redrives reports whether the batch must push no job out (sharehub.Redriver).
func (s *publishSink) Redrives() bool { return s.redrives }

// Released does nothing, because the garbage collector frees the batch.
func (*publishSink) Released(int) {}

// ProducerExpiration returns how long partitions remember an idle producer.
func (s *Service) ProducerExpiration() time.Duration {
	return time.Duration(s.host.Settings().ProducerIDExpirationMillis) * time.Millisecond
}

// MaxMessageBytes returns the max.message.bytes of a topic, or the default if this node does not know the topic.
func (s *Service) MaxMessageBytes(topic string) int64 {
	var own map[string]string
	if t := s.node.Image().Topic(topic); t != nil {
		own = t.Configs
	}
	c, _ := configs.EffectiveTopic(s.node.Configs(), own) // an invalid value counts as the default
	return int64(c.MaxMessageBytes)
}
