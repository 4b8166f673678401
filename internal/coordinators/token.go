package coordinators

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/machine"
)

// Callback is a machine.Token that calls a function, with the answer or with the refusal.
type Callback struct {
	Done func(answer any, refused *kerr.Error)
}

// Answered gets the answer.
func (t *Callback) Answered(answer any) { t.Done(answer, nil) }

// Refused says that there is no answer here.
func (t *Callback) Refused(err *kerr.Error) { t.Done(nil, err) }

// Await hands a request's token to submit, and returns the machine's answer.
func Await(ctx context.Context, submit func(machine.Token)) (any, *kerr.Error) {
	type result struct {
		answer any
		err    *kerr.Error
	}
	done := make(chan result, 1)
	submit(&Callback{Done: func(answer any, err *kerr.Error) { done <- result{answer, err} }})
	select {
	case r := <-done:
		return r.answer, r.err
	case <-ctx.Done():
		return nil, kerr.CoordinatorNotAvailable
	}
}

// AsError returns nil for a nil *kerr.Error.
func AsError(err *kerr.Error) error {
	if err == nil {
		return nil
	}
	return err
}
