package push

import (
	"context"

	"github.com/fanfold/fanfold/internal/gateway/push/flow"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// hasUnprovenSecret reports whether the endpoint has accepted no job since the queue was promoted.
func (e *endpoint) hasUnprovenSecret() bool {
	_, marked := e.Queues.Definitions().Get(e.unprovenKey)
	return marked
}

// mayRejectSecret reports whether a response may mean that the endpoint does not know the secret. Endpoints use various
// 4xx codes for a wrong signature. A 429, a snooze and an explicit rejection keep their usual meaning.
func (e *endpoint) mayRejectSecret(status int, r *Result) bool {
	return status/100 == 4 && r.Kind == flow.Answered && r.Verdict == queueapi.Release && e.hasUnprovenSecret()
}

// proveSecret records that the endpoint has accepted a job. After an error, the next success tries again.
func (e *endpoint) proveSecret(ctx context.Context) error {
	if !e.hasUnprovenSecret() {
		return nil
	}
	// The job's acknowledgement waits for this call, and must not depend on the metadata having a leader.
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	select {
	case e.goneLock <- struct{}{}:
		defer func() { <-e.goneLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if !e.hasUnprovenSecret() { // another request has succeeded meanwhile
		return nil
	}
	_, err := e.Queues.Define(ctx, e.Caller, nil, queueapi.Change{Key: e.unprovenKey, Remove: true})
	return err
}
