package queueapi

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
)

// retryNowTimeLimit is how long one call runs before it returns a cursor. It leaves time for the last step within ManageWithin.
const retryNowTimeLimit = 10 * time.Second

// RetryNow ends the backoff of retrying jobs.
func (s *Service) RetryNow(ctx context.Context, c Caller, r steps.RetryNow) (result *steps.Retried, err error) {
	room, err := s.RoomToRead(ctx, c, r.Queue.Topic, r.Filter)
	if err != nil {
		return nil, err
	}
	defer room.Release()
	r.Until = time.Now().Add(retryNowTimeLimit)
	err = s.discard(ctx, c, r.Queue, func(ctx context.Context, step jobs.Stepper) (err error) {
		result, err = r.Run(ctx, step)
		return err
	})
	if err != nil && result != nil && result.Jobs > 0 {
		e := *ErrorOf(err, Conflict)
		e.Text = fmt.Sprintf("%s: %s, and then: %s", result.Result, units.Plural(result.Jobs, "job"), e.Text)
		return result, &e
	}
	return result, err
}

var errNoRetryNow = queuewire.Fail(kerr.PolicyViolation, "",
	"jobs cannot be retried in bulk until all nodes run Fanfold 0.7 and the upgrade is finalized; until then, use \"fanfold job run\" for each job")

// RetryNow needs the permissions for finding jobs and for running a single job early.
func (v *callerView) RetryNow(ctx context.Context, q Queue, partition int32, offsets []int64) (int64, error) {
	ctx, end, e, err := v.s.beginJob(ctx, v.c, q, partition, OpDiscard, OpCount, OpRead)
	if err != nil {
		return 0, asJobsFailure(err)
	}
	defer end()
	if !v.s.queues.CanRetryNow() {
		return 0, errNoRetryNow
	}
	if len(offsets) == 0 {
		return 0, nil
	}
	retried, err := v.s.queues.RetryNow(ctx, share.Key{Group: e.Group, Topic: e.Log.ID, Partition: partition}, offsets)
	err = asJobsFailure(classify(err, Unavailable))
	// The audit log gets one entry for each step, as in "retry now 17 jobs from emails:0:4".
	v.s.gate.ChangedJob(v.c, &queuewire.JobCall{
		Name:   queuewire.JobName{Topic: q.Topic, Partition: partition, Offset: offsets[0]},
		Group:  q.Group,
		Action: queuewire.RetryNow + queuewire.JobAction(" "+units.Plural(retried, "job")+" from"),
	}, err)
	return retried, err
}
