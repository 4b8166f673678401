package queue

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/host"
	"github.com/fanfold/fanfold/internal/node"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/lease"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/queue/sharehub"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/protocol"
	"github.com/fanfold/fanfold/replication"
)

// jobsResult is the result of the calls about single jobs.
type jobsResult struct {
	States  []queuewire.JobState `json:"states"`
	Changed bool                 `json:"changed,omitempty"`
	Retried int64                `json:"retried,omitempty"`

	stored bool // a write has shown that this node leads
}

// JobStates returns what a group does with some records of a partition. The error is OFFSET_OUT_OF_RANGE if one
// has not been published, and GROUP_ID_NOT_FOUND if the group has not begun with the partition.
func (s *Service) JobStates(ctx context.Context, k share.Key, offsets []int64) ([]queuewire.JobState, error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.Jobs, peercall.JobsRequest{Key: peercall.Key(k), Offsets: offsets})
	r, err := jobsResultOf(a, err, len(offsets))
	return r.States, err
}

// ChangeJob changes a job if it waits, and returns its state afterwards. Errors are as for JobStates.
func (s *Service) ChangeJob(ctx context.Context, req peercall.ChangeJobRequest) (state queuewire.JobState, changed bool, _ error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.ChangeJob, req)
	r, err := jobsResultOf(a, err, 1)
	if err != nil {
		return state, false, err
	}
	return r.States[0], r.Changed, nil
}

// RetryNow ends the backoff of those of the jobs that wait for a retry, and returns their number. It needs CanRetryNow.
func (s *Service) RetryNow(ctx context.Context, k share.Key, offsets []int64) (int64, error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.RetryNow, peercall.JobsRequest{Key: peercall.Key(k), Offsets: offsets})
	r, err := jobsResultOf(a, err, 0)
	return r.Retried, err
}

// Hold begins or ends the hold of a record (queuewire.Hold).
func (s *Service) Hold(ctx context.Context, k share.Key, offset int64, begin bool) error {
	req := peercall.ChangeJobRequest{Key: peercall.Key(k), Offset: offset, Action: string(queuewire.EndHoldJob)}
	if begin {
		req.Action = string(queuewire.HoldJob)
	}
	switch state, changed, err := s.ChangeJob(ctx, req); {
	case err != nil || changed || !begin:
		return err
	case state.State == queuewire.Delayed:
		return protocol.Errorf(kerr.OperationNotAttempted, "somebody else holds offset %d", offset)
	default:
		return protocol.Errorf(kerr.InvalidRecordState, "offset %d is %s", offset, state.State)
	}
}

// Due returns a view whose runs are delayed records, in the order in which they are due, as queuewire encodes it.
func (s *Service) Due(ctx context.Context, k share.Key, runs int) ([]byte, error) {
	a, err := peercall.AwaitLeader(ctx, s.peers, peercall.Due, peercall.ViewRequest{Key: peercall.Key(k), MaxRuns: runs})
	return a.View, err
}

func jobsResultOf(a peercall.ResultAnswer, err error, states int) (r jobsResult, _ error) {
	if err == nil {
		a.Result, err = peercall.Decode(a.Result)
	}
	if err == nil && (json.Unmarshal(a.Result, &r) != nil || len(r.States) != states) {
		err = peercall.ErrMalformed
	}
	return r, err
}

func (s *Service) answerJobs(ctx context.Context, req peercall.JobsRequest, r node.Replica) (peercall.ResultAnswer, error) {
	return s.answerAboutJobs(ctx, req.Key, r, func(p *sharehub.Partition) (result jobsResult, err error) {
		result.States, err = p.Jobs(ctx, req.Offsets)
		return result, err
	})
}

func (s *Service) answerChangeJob(ctx context.Context, req peercall.ChangeJobRequest, r node.Replica) (peercall.ResultAnswer, error) {
	change := sharehub.JobChange{Action: queuewire.JobAction(req.Action), Delay: units.Millis(req.DelayMillis)}
	change.CheckDelay = func(d time.Duration) error { return s.Retention.CheckDelay(req.Topic, d) }
	if req.AtMillis != 0 {
		change.At = time.UnixMilli(req.AtMillis)
	}
	return s.answerAboutJobs(ctx, req.Key, r, func(p *sharehub.Partition) (jobsResult, error) {
		state, changed, err := p.ChangeJob(ctx, req.Offset, change)
		return jobsResult{States: []queuewire.JobState{state}, Changed: changed, stored: changed && change.Action != queuewire.HoldJob}, err
	})
}

func (s *Service) answerRetryNow(ctx context.Context, req peercall.JobsRequest, r node.Replica) (peercall.ResultAnswer, error) {
	return s.answerAboutJobs(ctx, req.Key, r, func(p *sharehub.Partition) (jobsResult, error) {
		retried, err := p.RetryNow(ctx, req.Offsets)
		return jobsResult{Retried: retried, stored: retried > 0}, err
	})
}

// answerAboutJobs encodes the result of do. If nothing was stored, only a majority can tell that the result is not outdated.
func (s *Service) answerAboutJobs(ctx context.Context, k peercall.Key, r node.Replica, do func(*sharehub.Partition) (jobsResult, error)) (a peercall.ResultAnswer, _ error) {
	p, err := s.Open(ctx, share.Key(k), r)
	if p == nil {
		return peercall.ResultAnswer{Result: peercall.Failure(lease.ErrNoQueue)}, err
	}
	result, err := do(p)
	switch {
	case err != nil && !errors.Is(err, kerr.OffsetOutOfRange) && !errors.Is(err, kerr.PolicyViolation):
		return a, err
	case !result.stored && !s.host.ConfirmLeading([]replication.GroupID{{Topic: k.Topic, Partition: k.Partition}})[0]:
		return a, host.ErrOutdated
	}
	text, _ := json.Marshal(result) // this type cannot fail
	return peercall.ResultAnswer{Result: peercall.Encode(text, err)}, nil
}

func (s *Service) answerDue(ctx context.Context, req peercall.ViewRequest, r node.Replica) (peercall.ViewAnswer, error) {
	p, err := s.Open(ctx, share.Key(req.Key), r)
	if p == nil {
		return peercall.ViewAnswer{View: queuewire.Encode(queuewire.View{})}, err
	}
	v, err := p.Due(ctx, max(1, req.MaxRuns))
	return peercall.ViewAnswer{HighWatermark: r.HighWatermark(), View: queuewire.Encode(v)}, err
}
