package queueapi

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/text/units"
)

// Answer is the queue.CallHandler for the command line and the library.
func (s *Service) Answer(ctx context.Context, c Caller, call queuewire.Call) *queuewire.Answer {
	if call.TimeoutMillis > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, units.Millis(int64(call.TimeoutMillis)))
		defer cancel()
	}
	var a queuewire.Answer
	var err error
	switch {
	case call.Schedule != nil: // never report errStopping here: clients retry after it, and this call is not safe to repeat
		a.Schedules, err = s.Schedules(ctx, c, *call.Schedule)
		a.Failure = FailureOf(err)
		return &a
	case call.Job != nil:
		a.Job, err = valueOf(s.Job(ctx, c, *call.Job))
		a.Failure = FailureOf(err)
		return &a
	case call.Find != nil, call.Peek != nil, call.Change != nil:
		err = s.answerInTurn(ctx, c, &call, &a)
	case call.Create != nil:
		a.Made, err = valueOf(s.Create(ctx, c, *call.Create))
	case call.Delete != nil:
		a.Deleted, err = valueOf(s.Delete(ctx, c, Deletion{Delete: *call.Delete}))
	case call.Describe != nil:
		a.Described, err = s.Describe(ctx, c, *call.Describe)
	case call.List != nil:
		a.Page, err = s.List(ctx, c, *call.List)
	case call.Rights != nil:
		a.Stopping, err = s.wouldStop(ctx, c, call.Rights)
	case call.Preview != nil:
		a.Removes, err = s.Preview(ctx, c, *call.Preview)
	case call.Duplicates != nil:
		a.Duplicates, err = s.FindDuplicates(ctx, c, *call.Duplicates)
	case call.Ended != nil:
		a.Ended, err = s.EndedJobs(ctx, c, Queue{Topic: call.Ended.Topic, Group: call.Ended.Group}, call.Ended.Jobs)
	case call.Purge != nil:
		a.Purged, err = s.purge(ctx, c, *call.Purge)
	}
	if errors.Is(err, errGroupName) && call.Find == nil { // the client falls back to Kafka requests, which allow longer names
		return nil
	}
	if err != nil && s.open.Err() != nil {
		err = errStopping
	}
	a.Failure = FailureOf(err)
	return &a
}

func valueOf[T any](result *T, err error) (none T, _ error) {
	if err != nil {
		return none, err
	}
	return *result, nil
}

// codes maps a Kind to a Kafka error code, for errors without a Code. Other kinds become REQUEST_TIMED_OUT.
var codes = map[Kind]*kerr.Error{Invalid: kerr.InvalidRequest, NotFound: kerr.ResourceNotFound, Conflict: kerr.PolicyViolation}

// FailureOf converts an error to the form that is sent to clients. It returns nil for nil.
func FailureOf(err error) *queuewire.Failure {
	if err == nil {
		return nil
	}
	e := ErrorOf(err, Unavailable)
	return &queuewire.Failure{Code: cmp.Or(e.Code, codes[e.Kind], kerr.RequestTimedOut).Code, Text: e.Text, Cause: e.Cause, Others: e.Others}
}
