package queueapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/advice"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
)

// State returns all that is known of a queue, as jobs.Describe does. It is an error if a part is hidden from the caller.
// It takes no turn, so it waits for no other queue. Only the count of dead letters takes one.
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

// States returns the counts of the queues that the caller may describe, by topic and group: at most so many, from the
// first one that comes after a queue. more says that others follow.
func (s *Service) States(ctx context.Context, c Caller, after Queue, most int) (_ []jobs.QueueState, more bool, _ error) {
	l := queuewire.List{After: after, Most: most, Details: queuewire.Details{Counts: true, Partial: true}}
	ctx, end, err := s.Turn(ctx, c, "")
	if err != nil {
		return nil, false, err
	}
	defer end()
	if err := (&callerView{s: s, c: c}).pace(ctx); err != nil {
		return nil, false, jobsError(told(err), Throttled)
	}
	page, err := s.List(ctx, c, l)
	if err != nil {
		return nil, false, jobsError(told(err), Unavailable)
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
	if text, err := inner(s).Adviser.Advice(ctx, group); err != nil || json.Unmarshal(text, &a) != nil {
		return nil
	}
	return &a
}

// members returns the group of a queue that the caller may describe. As in Kafka's protocol, it may also have to
// describe all topics of the members.
func (v *callerView) members(ctx context.Context, q Queue) (g queuewire.Group, err error) {
	ctx, cancel := context.WithTimeout(ctx, queue.AdminWait)
	defer cancel()
	g, err = inner(v.s).Members(ctx, q.Group)
	hidden := func(t queuewire.MemberPartitions) bool { return !v.s.May(v.c, Need{OpDescribe, Queue{Topic: t.Topic}}) }
	if slices.ContainsFunc(g.Members, func(m queuewire.Member) bool { return slices.ContainsFunc(m.Assigned, hidden) }) {
		return g, jobs.Explained(fmt.Sprintf("group %q: %s", q.Group, jobs.ProtocolText(kerr.TopicAuthorizationFailed, "")), kerr.TopicAuthorizationFailed)
	}
	switch {
	case errors.Is(err, kerr.GroupIDNotFound):
		return g, queuewire.Fail(kerr.GroupIDNotFound, "", "group %q does not exist", q.Group)
	case err != nil:
		return g, fmt.Errorf("describe group %q: %w", q.Group, told(err))
	}
	return g, nil
}
