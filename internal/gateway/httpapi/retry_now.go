package httpapi

import (
	"encoding/base64"
	"encoding/json"
	"math"

	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
)

// retryNow returns a cursor if it stops early. Starting again instead would use up the attempts of jobs that keep failing.
func (r *request) retryNow() error {
	retry := steps.RetryNow{
		Queue:  r.queue(),
		Reason: r.query.Get("reason"),
		Key:    r.bytesOf("key", r.text("key"), ""),
		Filter: r.query.Get("q"),
		DryRun: r.flag("dry_run"),
	}
	retry.Most = r.most(math.MaxInt32, math.MaxInt32)
	if after := r.query.Get("after"); after != "" {
		cursor, err := base64.RawURLEncoding.DecodeString(after)
		if err != nil || json.Unmarshal(cursor, &retry.From) != nil {
			r.fail("after must be the value of next in an earlier response")
		}
	}
	if r.wrong != nil {
		return r.wrong
	}
	retried, err := r.queues.RetryNow(r.http.Context(), r.caller, retry)
	if err != nil {
		return err
	}
	var next []byte
	if retried.Next != nil {
		next, _ = json.Marshal(retried.Next) // this type cannot fail
	}
	return r.reply(struct {
		*steps.Retried
		Next string `json:"next,omitempty"`
	}{retried, base64.RawURLEncoding.EncodeToString(next)}, nil)
}
