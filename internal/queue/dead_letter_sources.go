package queue

import (
	"context"
	"encoding/json"

	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
)

// DeadLetterSources returns the queues whose dead letters are among the records of a partition from first to last.
func (s *Service) DeadLetterSources(ctx context.Context, k share.Key, first, last int64) (sources sharehub.Sources, _ error) {
	a, err := peercall.DeadLetterSources.Await(ctx, s.peers, peercall.SpanRequest{Key: peercall.Key(k), First: first, Last: last})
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
	return peercall.ResultAnswer{Result: peercall.Encode(json.Marshal(sources))}, err
}
