package queueapi

import (
	"context"
	"fmt"
	"slices"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/queue/catalog"
)

// sharedTargets returns, for each topic to which a queue's dead letters are routed, why it may hold other jobs
// too, or "" (queuewire.Described.Shared). ACLs apply to whole topics, so the operator role covers only topics
// that this queue uses exclusively.
func (s *Service) sharedTargets(ctx context.Context, c Caller, e Entry, targets []string) (map[string]string, error) {
	image, err := s.queues.AllEntries(ctx)
	if err != nil {
		return nil, classify(err, Unavailable)
	}
	shared := map[string]string{}
	boundElsewhere := (*s.boundElsewhere.Load())(e.Key())
	for _, topic := range targets {
		shared[topic] = ""
		if slices.Contains(boundElsewhere, topic) {
			shared[topic] = "it is bound to another exchange too"
		}
	}
	for other := range catalog.From(image, Queue{}) {
		if ctx.Err() != nil {
			return nil, classify(ctx.Err(), Unavailable)
		}
		reached := []string{other.DeadLetterTarget()}
		if other.Configs[setting.DeadLettersTo] == setting.ToRouter {
			reached = (*s.routedTo.Load())(c, other.Key())
		}
		for _, topic := range reached {
			if why, isTarget := shared[topic]; isTarget && why == "" && other.Key() != e.Key() {
				shared[topic] = fmt.Sprintf("it may get the dead letters of %s too", other.Key())
			}
		}
	}
	for _, topic := range targets { // publishers can reach any queue without a binding, so check the records too
		t := image.Topic(topic)
		if shared[topic] != "" || t == nil {
			continue
		}
		switch has, err := s.queues.HasOtherRecords(ctx, t, e.Key()); {
		case err != nil:
			return nil, classify(err, Unavailable)
		case has:
			shared[topic] = "it has got other jobs too"
		}
	}
	return shared, nil
}
