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

// Published is the result of Publish.
type Published struct {
	Offset       int64 // of the batch's first record
	DelayIgnored bool  // a group of the topic delivers the records at once
}

// Publish appends a record batch to a partition, whichever node leads it, and returns when it is
// committed. It never appends the batch twice. After REQUEST_TIMED_OUT the batch may be in the log,
// and after other errors it is not. delayed says that a record has a delay.
func (s *Service) Publish(ctx context.Context, topic [16]byte, number int32, batch []byte, delayed bool) (Published, error) {
	req := peercall.LeaderRequest{Call: peercall.Publish, Key: peercall.Key{Topic: topic, Partition: number}, Body: string(batch)}
	if delayed {
		req.Number = 1
	}
	end := time.Now().Add(publishWithin)
	for failures := 0; ; failures++ {
		a, err := s.peers.AwaitLeaderOnce(ctx, publishWithin, req, nil)
		switch {
		case err == nil:
			ignored, err := peercall.Decode(a.Body)
			return Published{a.Number, len(ignored) > 0}, err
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
	sink := &publishSink{done: done}
	if req.Number == 1 && s.ignoresDelays(req.Key) {
		sink.result = []byte{1}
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

// ignoresDelays reports whether the leader of a partition knows a group of it that does not honour
// delays. It knows the groups that have used the partition since it leads, and the one with the topic's name.
func (s *Service) ignoresDelays(k peercall.Key) bool {
	groups, image := s.Hub.GroupsOf(k.Topic, k.Partition), s.node.Image()
	if t := image.TopicByID(k.Topic); t != nil && !slices.Contains(groups, t.Name) {
		if reset := image.GroupConfigs(t.Name)[queuewire.ConfigReset]; reset != "" && reset != queuemake.ResetDeleted {
			groups = append(groups, t.Name)
		}
	}
	return slices.ContainsFunc(groups, func(group string) bool { return !s.GroupConfig(group).Delays })
}

// publishSink waits for a published batch (partition.ProduceSink).
type publishSink struct {
	done   func(peercall.LeaderAnswer, error)
	result []byte
}

// Produced gets the result. A leader that loses its partition cannot tell what becomes of the batch.
func (s *publishSink) Produced(_ int, r partition.ProduceResult) {
	if code, _ := protocol.ErrorOf(r.Err); kerr.IsRetriable(kerr.ErrorForCode(code)) && code != kerr.NotEnoughReplicas.Code {
		r.Err = maybeStored(r.Err)
	}
	s.done(peercall.LeaderAnswer{Number: r.BaseOffset, Body: peercall.Encode(s.result, r.Err)}, nil)
}

// SplitsBatches says that a full queue takes no more than fits (sharehub.Splitter).
func (publishSink) SplitsBatches() {}

// Released does nothing, because the garbage collector frees the batch.
func (*publishSink) Released(int) {}
