package queueapi

import (
	"context"
	"errors"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/peercall"
	"github.com/fanfold/fanfold/internal/queue/catalog"
	"github.com/fanfold/fanfold/internal/queue/register"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/wait"
)

// The calls in this file use only the state on the partition's leader, where a job counts as finished once its
// dead letter is written. Package jobs combines that state with the dead letters and the records.

// JobStates returns the states of the jobs at the given offsets of one partition.
func (s *Service) JobStates(ctx context.Context, c Caller, q Queue, partition int32, offsets ...int64) ([]queuewire.JobState, error) {
	ctx, end, e, err := s.beginJob(ctx, c, q, partition, OpCount)
	if err != nil {
		return nil, err
	}
	defer end()
	states, err := s.jobStates(ctx, e, partition, offsets)
	return states, jobError(err, queuewire.JobName{Topic: q.Topic, Partition: partition, Offset: slices.Max(offsets)})
}

// maxOtherQueues limits the number of other queues on a topic in which a job is looked up.
const maxOtherQueues = 100

// OtherStates returns a job's states in the topic's other queues. It omits queues that the caller may not
// describe, that do not respond, or that exceed maxOtherQueues.
func (v *callerView) OtherStates(ctx context.Context, name queuewire.JobName, group string) (states []queuewire.JobState, complete bool) {
	s, c := v.s, v.c
	ctx, end, _, err := s.beginJob(ctx, c, Queue{Topic: name.Topic, Group: group}, name.Partition, OpCount)
	if err != nil {
		return nil, false
	}
	defer end()
	image, others := s.queues.Image(), -1
	var entries []Entry
	for q := range image.QueuesOfTopic(name.Topic) {
		others++
		if e := catalog.Of(image, q); q.Group != group && len(entries) < maxOtherQueues && e.Works() && s.May(c, Need{OpCount, e.Key()}) {
			entries = append(entries, e)
		}
	}
	answers, requests := make([][]queuewire.JobState, len(entries)), make([]func(), len(entries))
	for i, e := range entries {
		requests[i] = func() { answers[i], _ = s.jobStates(ctx, e, name.Partition, []int64{name.Offset}) } // a queue whose lookup fails is omitted
	}
	wait.Parallel(requests, maxParallelRequests)
	states = slices.Concat(answers...)
	return states, len(states) >= others
}

// ChangeJob cancels or reschedules a job, and returns its new state. The calling code must write the audit log.
func (s *Service) ChangeJob(ctx context.Context, c Caller, call *queuewire.JobCall) (state queuewire.JobState, changed bool, _ error) {
	ctx, end, e, err := s.beginJob(ctx, c, call.Queue(), call.Name.Partition, OpDiscard, OpCount)
	if err != nil {
		return state, false, err
	}
	defer end()
	if IsDelayQueue(e) && (call.Action == queuewire.RunJob || call.Action == queuewire.RescheduleJob) { // such a queue delivers by expiry, and a rescheduled job never expires
		return state, false, errorf(Conflict, "job %s waits in a delayed exchange, so its time cannot be changed; cancel it, and publish it again", call.Name)
	}
	req := peercall.ChangeJobRequest{
		Key: peercall.Key{Group: e.Group, Topic: e.Log.ID, Partition: call.Name.Partition}, Offset: call.Name.Offset, Action: string(call.Action),
	}
	if call.AtMillis != nil {
		req.AtMillis = max(*call.AtMillis, 1)
	} else if call.DelayMillis != nil {
		req.DelayMillis = *call.DelayMillis
	}
	if most := queuewire.MaxDelay.Milliseconds(); req.DelayMillis < 0 || req.DelayMillis > most || req.AtMillis > s.Now().UnixMilli()+most {
		return state, false, errDelay
	}
	state, changed, err = s.queues.ChangeJob(ctx, req)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return state, false, errorf(Conflict, "job %s cannot be changed: %s; start a worker first", call.Name, notBegun)
	}
	states := []queuewire.JobState{state}
	s.nameJobWorkers(ctx, e, call.Name.Partition, []int64{call.Name.Offset}, states)
	return states[0], changed, jobError(err, call.Name)
}

const notBegun = "its group has not begun to read its partition"

// beginJob starts and authorizes a call about jobs in one partition of a queue. If it succeeds, the caller must call end.
func (s *Service) beginJob(ctx context.Context, c Caller, q Queue, partition int32, ops ...Operation) (_ context.Context, end func(), e Entry, err error) {
	if ctx, end, err = s.beginChange(ctx, q); err != nil {
		return nil, nil, e, err
	}
	if e, err = s.queueOfJob(ctx, c, q, partition, ops); err != nil {
		end()
	}
	return ctx, end, e, err
}

func (s *Service) queueOfJob(ctx context.Context, c Caller, q Queue, partition int32, ops []Operation) (e Entry, err error) {
	for _, op := range ops {
		if err := s.Allow(c, Need{op, q}); err != nil {
			return e, err
		}
	}
	has := func(e Entry) bool { return e.Works() && int(partition) < len(e.Log.Partitions) }
	s.RecentWithin(ctx, SendPatience)
	if e = s.Definitions().Queue(q); has(e) {
		return e, nil
	}
	if _, err := s.CatchUp(ctx); err != nil {
		return e, err
	}
	switch e, err = s.Find(ctx, c, q); {
	case err != nil || has(e):
		return e, err
	case !e.Works():
		return e, errorf(NotFound, "%s has no jobs: its topic was deleted", q)
	}
	return e, refusal(kerr.ResourceNotFound, "", "there is no such job: topic %q has no partition %d", q.Topic, partition)
}

func (s *Service) jobStates(ctx context.Context, e Entry, partition int32, offsets []int64) ([]queuewire.JobState, error) {
	states, err := s.queues.JobStates(ctx, share.Key{Group: e.Group, Topic: e.Log.ID, Partition: partition}, offsets)
	if errors.Is(err, kerr.GroupIDNotFound) {
		return slices.Repeat([]queuewire.JobState{{Group: e.Group, WaitsFor: notBegun}}, len(offsets)), nil
	}
	s.nameJobWorkers(ctx, e, partition, offsets, states)
	return states, err
}

func (s *Service) nameJobWorkers(ctx context.Context, e Entry, partition int32, offsets []int64, states []queuewire.JobState) {
	if !slices.ContainsFunc(states, func(j queuewire.JobState) bool { return j.State == queuewire.Locked }) {
		return
	}
	place := WorkplaceOf(e)
	runs := make([]queuewire.Run, len(states))
	for i := range states {
		runs[i] = queuewire.Run{First: offsets[i], Last: offsets[i], State: states[i].State, Member: states[i].Member}
	}
	for i, run := range register.NameRuns(runs, s.queues.WorkersWithJobs(ctx, []Workplace{place}, partition).Workers[place]) {
		states[i].Worker = run.Worker
	}
}

func jobError(err error, name queuewire.JobName) error {
	if errors.Is(err, kerr.OffsetOutOfRange) {
		return refusal(kerr.ResourceNotFound, "", "there is no job %s: %s", name, ErrorOf(err, NotFound).Text)
	}
	return classify(err, Unavailable)
}

// RestoreHistories gives redriven jobs their attempt histories back. It checks no permissions, because the redrive
// has just been authorized.
func (v *callerView) RestoreHistories(ctx context.Context, q Queue, partition int32, histories []queuewire.RedrivenHistory) error {
	e := v.s.Definitions().Queue(q)
	if !e.Works() {
		return asJobsFailure(noQueue(q))
	}
	return asJobsFailure(v.s.queues.RestoreHistories(ctx, share.Key{Group: e.Group, Topic: e.Log.ID, Partition: partition}, histories))
}
