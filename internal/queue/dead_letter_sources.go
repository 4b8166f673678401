package queue

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"slices"
	"sync/atomic"

	"github.com/fanfold/fanfold/cluster"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// DeadLetterSources returns the queues whose dead letters are among the records of a partition from first to last.
func (s *Service) DeadLetterSources(ctx context.Context, k share.Key, first, last int64) (sources sharehub.Sources, _ error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.DeadLetterSources, peercall.SpanRequest{Key: peercall.Key(k), First: first, Last: last})
	if err == nil {
		a.Result, err = peercall.Decode(a.Result)
	}
	if err == nil {
		err = json.Unmarshal(a.Result, &sources)
	}
	return sources, err
}

func (s *Service) answerDeadLetterSources(ctx context.Context, req peercall.SpanRequest, r node.Replica) (peercall.ResultAnswer, error) {
	sources, err := s.Hub.DeadLetterSources(ctx, r, req.First, req.Last)
	if errors.Is(err, kerr.KafkaStorageError) { // the caller would only ask again
		return peercall.ResultAnswer{Result: peercall.Failure(err)}, nil
	}
	return peercall.ResultAnswer{Result: peercall.Encode(json.Marshal(sources))}, err
}

// latestRead is how many records at the end of a partition HasOtherRecords reads.
const latestRead = 100

// HasOtherRecords reports whether any of the latest records of a topic is no dead letter of a queue.
func (s *Service) HasOtherRecords(ctx context.Context, t *cluster.Topic, of queuewire.Queue) (bool, error) {
	var found atomic.Bool
	err := eachPartition(t, t.Name, func(k peercall.Key) error {
		end, err := peercall.AwaitLeader(ctx, s.peers, peercall.HighWatermark, k)
		if end.HighWatermark == 0 {
			return err
		}
		sources, err := s.DeadLetterSources(ctx, share.Key(k), max(0, end.HighWatermark-latestRead), end.HighWatermark-1)
		if sources.Any || slices.ContainsFunc(sources.Queues, func(q queuewire.Queue) bool { return q != of }) {
			found.Store(true)
		}
		return err
	})
	return found.Load(), err
}
