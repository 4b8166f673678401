package queueapi

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/queue/share"
	"github.com/fanfold/fanfold/internal/text/units"
	"github.com/fanfold/fanfold/internal/wait"
)

// lookupBackoff has the pauses between the lookups of a job whose ending cannot be determined yet.
var lookupBackoff = wait.Backoff{First: 20 * time.Millisecond, Max: time.Second}

// endingLookupTimeout keeps a lookup from prolonging a wait by much during an outage.
const endingLookupTimeout = 6 * time.Second

// AwaitJob returns a job as soon as it has ended. If the wait is over first, or endWait is closed, the job has no Ending.
// It then has its current state if the action is ShowJob, and otherwise perhaps only its name.
//
// A caller holds no turn (see Turn) while it waits. Many waits can end at once, so their lookups use a separate pool of turns.
func (s *Service) AwaitJob(ctx context.Context, c Caller, call queuewire.JobCall, endWait <-chan struct{}) (*queuewire.Job, error) {
	if call.WaitMillis < 0 || call.WaitMillis > MaxWait.Milliseconds() {
		return nil, errorf(Invalid, "one call waits for a job from 0s to %v; repeat the call to wait longer", MaxWait)
	}
	if err := s.allowOn(c, call.Queue(), OpCount, OpRead); err != nil {
		return nil, err
	}
	ctx, leave, err := s.Begin(ctx)
	if err != nil {
		return nil, err
	}
	defer leave()
	defer s.awaitingJobs.Add(-1)
	if s.awaitingJobs.Add(1) > MaxWaiting {
		return nil, errorf(Throttled, "%d clients are waiting for jobs at this node, which is the limit; ask another node", MaxWaiting)
	}
	job, err := s.awaitEnding(ctx, c, &call, endWait)
	switch {
	case job != nil || err != nil:
		return job, err
	case call.Action == queuewire.ShowJob, call.Identity != "" && call.WaitMillis > 0: // the name may now belong to a different job
		return s.lookUpEnding(ctx, c, &call)
	}
	return &queuewire.Job{Name: call.Name, JobState: queuewire.JobState{Group: call.Group, State: queuewire.Unknown}}, nil
}

// awaitEnding returns the job once it has ended, or nil if the wait is over first. It checks the job at least once.
func (s *Service) awaitEnding(ctx context.Context, c Caller, call *queuewire.JobCall, endWait <-chan struct{}) (*queuewire.Job, error) {
	parking, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { // the deferred cancel ends this goroutine
		select {
		case <-endWait:
			cancel()
		case <-parking.Done():
		}
	}()
	deadline := time.Now().Add(units.Millis(call.WaitMillis))
	for lookups := 0; ; {
		e, err := s.queueOfJob(ctx, c, call.Queue(), call.Name.Partition, []Operation{OpCount, OpRead})
		if err != nil {
			return nil, err
		}
		key := share.Key{Group: e.Group, Topic: e.Log.ID, Partition: call.Name.Partition}
		if s.queues.AwaitJobEnd(parking, key, call.Name.Offset, time.Until(deadline)) {
			job, err := s.lookUpEnding(ctx, c, call)
			if err == nil && job.Ending != "" || err != nil && ErrorOf(err, Unavailable).Kind != Unavailable {
				return job, err
			}
			wait.For(parking, min(lookupBackoff.Pause(lookups), time.Until(deadline)))
			lookups++
		}
		if parking.Err() != nil || time.Until(deadline) < time.Millisecond {
			return nil, nil
		}
	}
}

// MaxEndedJobs is how many jobs one call of EndedJobs can check.
const MaxEndedJobs = 1000

// EndedJobs returns those of a queue's jobs that are worth a lookup, because they may have ended or do not exist. With it,
// a client waits for many jobs over one connection. A partition that does not respond is left out, so that it delays no other.
func (s *Service) EndedJobs(ctx context.Context, c Caller, q Queue, names []queuewire.JobName) ([]queuewire.JobName, error) {
	if len(names) == 0 || len(names) > MaxEndedJobs {
		return nil, errorf(Invalid, "one call checks from 1 to %d jobs, and this one has %d", MaxEndedJobs, len(names))
	}
	offsets := map[int32][]int64{}
	for _, name := range names {
		if name.Topic != q.Topic {
			return nil, errorf(Invalid, "job %s does not belong to %s", name, q)
		}
		offsets[name.Partition] = append(offsets[name.Partition], name.Offset)
	}
	if err := s.allowOn(c, q, OpCount, OpRead); err != nil {
		return nil, err
	}
	if s.queues.Image().FeatureLevel() < queue.EndingsLevel {
		return nil, errorf(Conflict, "checking many jobs at once needs feature level %d; finish the upgrade of this cluster", queue.EndingsLevel)
	}
	partitions := slices.Sorted(maps.Keys(offsets))
	ctx, end, e, err := s.beginJob(ctx, c, q, slices.Max(partitions))
	if err != nil {
		return nil, err
	}
	defer end()
	var mu sync.Mutex // of ended
	var ended []queuewire.JobName
	wait.Each(partitions, maxParallelRequests, func(partition int32) error {
		found, err := s.queues.EndedJobs(ctx, share.Key{Group: e.Group, Topic: e.Log.ID, Partition: partition}, offsets[partition])
		mu.Lock()
		defer mu.Unlock()
		for _, offset := range found {
			ended = append(ended, queuewire.JobName{Topic: q.Topic, Partition: partition, Offset: offset})
		}
		return err
	})
	return ended, nil
}

// lookUpEnding looks up how a job has ended. It omits the job's states in other queues, which a waiting client does not need.
func (s *Service) lookUpEnding(ctx context.Context, c Caller, call *queuewire.JobCall) (*queuewire.Job, error) {
	ctx, end, err := s.turnIn(ctx, s.endings, c, call.Name.Topic)
	if err != nil {
		return nil, err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ctx, endingLookupTimeout)
	defer cancel()
	job, err := jobs.LookUpEnding(ctx, s.Cluster(ctx, c), call.Name, call.Group)
	if err == nil {
		err = job.CheckIdentity(call.Identity)
	}
	if err != nil {
		return nil, jobsError(err, Unavailable)
	}
	if job.Ending == queuewire.EndedWithoutResult && !s.KeepsResults(call.Queue()) {
		job.Notes = append(job.Notes, "Its queue keeps no results, so it is not known whether the job succeeded or was removed. "+
			"To keep them, set --keep-results on the queue (keep_results over HTTP).")
	}
	return new(job.Told()), nil
}

// KeepsResults reports whether the workers of a queue should report results.
func (s *Service) KeepsResults(q Queue) bool { return s.queues.KeepResultsMillis(q) > 0 }

func (v *callerView) KeepResultsMillis(q Queue) int64 { return v.s.queues.KeepResultsMillis(q) }

func (v *callerView) Result(ctx context.Context, name queuewire.JobName, group string) (*results.Record, error) {
	return v.s.queues.FindResult(ctx, name, group)
}

func (v *callerView) ResultsTopic(q Queue) string {
	if t := queue.ResultsTopic(v.s.queues.Image(), q); t != nil {
		return t.Name
	}
	return ""
}
