package queue

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/partition"
	"github.com/fanfold/fanfold/protocol"
)

// publishWithin is how long Publish waits for a leader, and then for its answer.
const publishWithin = 10 * time.Second

// Publish appends a record batch to a partition, whichever node leads it, and returns its first
// offset when it is committed. It never appends the batch twice. After REQUEST_TIMED_OUT the batch
// may be in the log, and after other errors it is not.
func (s *Service) Publish(ctx context.Context, topic [16]byte, number int32, batch []byte) (int64, error) {
	req := peercall.LeaderRequest{Call: peercall.Publish, Key: peercall.Key{Topic: topic, Partition: number}, Body: string(batch)}
	end := time.Now().Add(publishWithin)
	for failures := 0; ; failures++ {
		a, err := s.peers.AwaitLeaderOnce(ctx, publishWithin, req, nil)
		switch {
		case err == nil:
			_, err = peercall.Decode(a.Body)
			return a.Number, err
		case !errors.Is(err, peercall.ErrNotDone):
			return 0, maybeStored(err)
		case s.node.Image().TopicByID(topic) == nil:
			return 0, protocol.Errorf(kerr.UnknownTopicID, "the topic was deleted")
		case time.Now().After(end) || !peercall.PauseAfter(ctx, failures):
			return 0, protocol.Errorf(kerr.LeaderNotAvailable, "the message is not stored: %v; try again", err)
		}
	}
}

func maybeStored(why error) error {
	_, text := protocol.ErrorOf(why)
	return protocol.Errorf(kerr.RequestTimedOut, "it is not known whether the message is stored: %s; if you send it again, it may be there twice", text)
}

func answerPublish(req peercall.LeaderRequest, r node.Replica, done func(peercall.LeaderAnswer, error)) {
	r.Produce([]byte(req.Body), partition.AcksAll, 0, publishSink(done))
}

// publishSink waits for a published batch (partition.ProduceSink).
type publishSink func(peercall.LeaderAnswer, error)

// Produced gets the result. A leader that loses its partition cannot tell what becomes of the batch.
func (done publishSink) Produced(_ int, r partition.ProduceResult) {
	if code, _ := protocol.ErrorOf(r.Err); kerr.IsRetriable(kerr.ErrorForCode(code)) && code != kerr.NotEnoughReplicas.Code {
		r.Err = maybeStored(r.Err)
	}
	done(peercall.LeaderAnswer{Number: r.BaseOffset, Body: peercall.Encode(nil, r.Err)}, nil)
}

// Released does nothing, because the garbage collector frees the batch.
func (publishSink) Released(int) {}
