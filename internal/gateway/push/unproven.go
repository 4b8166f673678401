package push

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/fanfold/fanfold/internal/formats/setting"
	"github.com/fanfold/fanfold/internal/gateway/push/flow"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
)

// hasUnprovenSecret reports whether the endpoint has accepted no job since the queue was promoted.
func (e *endpoint) hasUnprovenSecret() bool {
	_, marked := e.Queues.Definitions().Get(e.unprovenKey)
	return marked
}

// mayRejectSecret reports whether a response may mean that the endpoint does not know the secret. Endpoints use various
// 4xx codes for a wrong signature, or 500 if they do not catch the error. A snooze and an explicit rejection keep their
// usual meaning. So does a 500 if an operator has supplied the secret, because the job is then the likelier cause.
func mayRejectSecret(status int, r *Result, supplied bool) bool {
	if supplied && status >= http.StatusInternalServerError {
		return false
	}
	return status >= http.StatusBadRequest && r.Kind == flow.Answered && r.Verdict == queueapi.Release
}

// secretRemedy explains how to correct an unproven secret.
func secretRemedy(q queueapi.Queue) string {
	return fmt.Sprintf("A mirror does not copy the push secret; if the endpoint verifies signatures, run: fanfold queue create %s --push-secret-file FILE; "+
		"then run: fanfold queue resume %[1]s", q.Args())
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
	if g, version := e.loadGone(e.Queues.Definitions()); g.Status != 0 && !g.PausedAt.IsZero() {
		g.PausedAt = time.Time{} // a concurrent request has paused the queue, but its job was at fault
		if err := e.storeGone(ctx, g, version, map[string]string{setting.Paused: "false"}); err != nil {
			return err
		}
	}
	_, err := e.Queues.Define(ctx, e.Caller, nil, queueapi.Change{Key: e.unprovenKey, Remove: true})
	return err
}
