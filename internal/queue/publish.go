package queue

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/queuemake"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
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
)

// Published is the result of Publish.
type Published struct {
	Offset  int64   // of the batch's first record
	Ignored Headers // by a group of the topic
}

// Publish appends a record batch to a partition, whichever node leads it, and returns when it is
// committed. It never appends the batch twice. After REQUEST_TIMED_OUT the batch may be in the log,
// and after other errors it is not. KAFKA_STORAGE_ERROR says that the disk is full. has says which
// headers its records have.
func (s *Service) Publish(ctx context.Context, topic [16]byte, number int32, batch string, has Headers) (Published, error) {
	req := peercall.LeaderRequest{Call: peercall.Publish, Key: peercall.Key{Topic: topic, Partition: number}, Number: int64(has), Body: batch}
	end := time.Now().Add(publishWithin)
	for failures := 0; ; failures++ {
		a, err := s.peers.AwaitLeaderOnce(ctx, publishWithin, req, nil)
		switch {
		case err == nil:
			ignored, err := peercall.Decode(a.Body)
			if len(ignored) > 0 {
				return Published{a.Number, Headers(ignored[0])}, err
			}
			return Published{Offset: a.Number}, err
		case !errors.Is(err, peercall.ErrNotDone):
			return Published{}, maybeStored(err)
		case s.node.Image().TopicByID(topic) == nil:
			return Published{}, protocol.Errorf(kerr.UnknownTopicID, "the topic was deleted")
		case time.Now().After(end) || !peercall.PauseAfter(ctx, failures):
			return Published{}, protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: %v; try again", err)
		}
	}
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

func (s *Service) answerPublish(req peercall.LeaderRequest, r node.Replica, done func(peercall.LeaderAnswer, error)) {
	sink := &publishSink{node: s.node, done: done}
	if req.Number != 0 {
		sink.result = []byte{byte(Headers(req.Number) & s.ignoredHeaders(req.Key))}
	}
	roomy, ok := r.(interface {
		ProduceWithRoom(usual, room int, batch []byte, acks int16, tag int, sink partition.ProduceSink)
	})
	if ok && len(req.Body) > messageBytes {
		roomy.ProduceWithRoom(messageBytes, messageRoom, []byte(req.Body), partition.AcksAll, 0, sink)
		return
	}
	r.Produce([]byte(req.Body), partition.AcksAll, 0, sink)
}

// ignoredHeaders returns the headers that some group of a partition does not honour, as far as its
// leader knows. It knows the groups that have used the partition since it leads, and the one with the topic's name.
func (s *Service) ignoredHeaders(k peercall.Key) (ignored Headers) {
	groups, image := s.Hub.GroupsOf(k.Topic, k.Partition), s.node.Image()
	if t := image.TopicByID(k.Topic); t != nil && !slices.Contains(groups, t.Name) {
		if reset := image.GroupConfigs(t.Name)[queuewire.ConfigReset]; reset != "" && reset != queuemake.ResetDeleted {
			groups = append(groups, t.Name)
		}
	}
	for _, group := range groups {
		c := s.GroupConfig(group)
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

// publishSink waits for a published batch (partition.ProduceSink).
type publishSink struct {
	node   Node
	done   func(peercall.LeaderAnswer, error)
	result []byte
}

// Produced gets the result. A leader that loses its partition cannot tell what becomes of a batch in its
// log. Other batches, such as those that have waited during a handover, go to the next leader.
func (s *publishSink) Produced(_ int, r partition.ProduceResult) {
	if r.NotStored && errors.Is(r.Err, kerr.NotLeaderForPartition) {
		s.done(peercall.LeaderAnswer{}, r.Err)
		return
	}
	if code, _ := protocol.ErrorOf(r.Err); code == kerr.KafkaStorageError.Code && s.node.Full() != nil {
		r.Err = protocol.Errorf(kerr.KafkaStorageError, "the disk of the partition's leader is full; make space, and send the message again")
	} else if kerr.IsRetriable(kerr.ErrorForCode(code)) && code != kerr.NotEnoughReplicas.Code {
		r.Err = maybeStored(r.Err)
	}
	s.done(peercall.LeaderAnswer{Number: r.BaseOffset, Body: peercall.Encode(s.result, r.Err)}, nil)
}

// SplitsBatches says that a full queue takes no more than fits (sharehub.Splitter).
func (*publishSink) SplitsBatches() {}

// Released does nothing, because the garbage collector frees the batch.
func (*publishSink) Released(int) {}
