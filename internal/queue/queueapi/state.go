package queueapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

// State returns a queue's full description, as jobs.Describe does. It fails if any part is hidden from the caller.
// Only counting the dead letters needs a turn, so the rest never waits for calls about other queues.
func (s *Service) State(ctx context.Context, c Caller, q Queue) (*jobs.QueueState, error) {
	ctx, end, err := s.beginChange(ctx, q)
	if err != nil {
		return nil, err
	}
	defer end()
	state, err := jobs.Describe(ctx, s.Cluster(ctx, c), q, nil)
	if err == nil {
		err = state.Hidden
	}
	return state, jobsError(err, Unavailable)
}

// States returns a page of counts for the queues that the caller may describe, ordered by topic and group. The
// page begins with the queue that follows after, and most limits its size. more reports whether there is another
// page.
func (s *Service) States(ctx context.Context, c Caller, after Queue, most int) (_ []jobs.QueueState, more bool, _ error) {
	l := queuewire.List{After: after, Most: most, Details: queuewire.Details{Counts: true, Partial: true}}
	ctx, end, err := s.Turn(ctx, c, "")
	if err != nil {
		return nil, false, err
	}
	defer end()
	if err := (&callerView{s: s, c: c}).pace(ctx); err != nil {
		return nil, false, jobsError(asJobsFailure(err), Throttled)
	}
	page, err := s.List(ctx, c, l)
	if err != nil {
		return nil, false, jobsError(asJobsFailure(err), Unavailable)
	}
	states, err := jobs.StatesOf(page.Queues)
	return states, page.More, classify(err, Unavailable)
}

// Advice returns the advice for a group. It is nil while there is none, or if the caller may not see it.
func (s *Service) Advice(ctx context.Context, c Caller, group string) *advice.Advice {
	if !s.May(c, Need{queue.OpDescribeGroup, Queue{Group: group}}) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	var a advice.Advice
	if text, err := s.queues.Adviser.Advice(ctx, group); err != nil || json.Unmarshal(text, &a) != nil {
		return nil
	}
	return &a
}

// members describes the group of a queue. As in Kafka, the caller must be allowed to describe every topic that is
// assigned to a member.
func (v *callerView) members(ctx context.Context, q Queue) (g queuewire.Group, err error) {
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	g, err = v.s.queues.Members(ctx, q.Group)
	hidden := func(t queuewire.MemberPartitions) bool { return !v.s.May(v.c, Need{OpDescribe, Queue{Topic: t.Topic}}) }
	if slices.ContainsFunc(g.Members, func(m queuewire.Member) bool { return slices.ContainsFunc(m.Assigned, hidden) }) {
		return g, jobs.Explained(fmt.Sprintf("group %q: %s", q.Group, jobs.ProtocolText(kerr.TopicAuthorizationFailed, "")), kerr.TopicAuthorizationFailed)
	}
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return g, queuewire.Fail(kerr.GroupIDNotFound, "", "group %q does not exist", q.Group)
	case err != nil:
		return g, fmt.Errorf("describe group %q: %w", q.Group, asJobsFailure(err))
	}
	return g, nil
}
