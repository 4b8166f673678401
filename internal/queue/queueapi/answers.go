package queueapi

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
)

const (
	// smallResponseBytes is the size up to which jobs need no reservation in Memory.Answers, because a socket accepts
	// such a response without blocking.
	smallResponseBytes = 64 << 10
	// responseCopies is the memory that jobs use until their response is written, as a multiple of their size.
	responseCopies = 3
	// keepJobsFor is how long a take holds its jobs while it waits for memory. It then returns them to the queue and
	// continues to wait.
	keepJobsFor = 250 * time.Millisecond
	// responseMemoryTimeout is how long a call waits for memory for its response.
	responseMemoryTimeout = 20 * time.Second
)

// RoomToAnswer waits until it can reserve bytes in the caller's share of Memory.Answers. The caller must hold no
// other reservation.
func (s *Service) RoomToAnswer(ctx context.Context, c Caller, bytes int64) (*budget.Claim, error) {
	room := s.Memory.Answers.Claim(budget.Owner{User: c.Principal.Name})
	if !s.awaitMemory(ctx, room, bytes, responseMemoryTimeout) {
		return nil, errNoMemory
	}
	return room, nil
}

func (s *Service) awaitMemory(ctx context.Context, room *budget.Claim, bytes int64, maxWait time.Duration) bool {
	if room.Try(bytes) {
		return true
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	return room.Wait(bytes, ctx.Done())
}

// RoomForJobs reserves memory for the response to a take, and returns the jobs to send. The reservation is nil for
// a small response. If memory is short, it returns the jobs to the queue without counting an attempt, and repeats
// the take once memory is available.
func (s *Service) RoomForJobs(ctx context.Context, c Caller, q Queue, take Take, jobs []Job) ([]Job, *budget.Claim, error) {
	bytes := responseBytes(jobs)
	if bytes <= responseCopies*smallResponseBytes {
		return jobs, nil, nil
	}
	room := s.Memory.Answers.Claim(budget.Owner{User: c.Principal.Name, Part: q.Topic})
	if room.Try(bytes) || s.awaitMemoryWithJobs(ctx, room, bytes) {
		return jobs, room, nil
	}
	for i := range jobs {
		jobs[i] = Job{Receipt: jobs[i].Receipt}
	}
	if take.Attempt == "" && take.Visibility != StayVisible { // in the other cases, repeating the take finds the same jobs
		s.GiveBack(ctx, q, jobs)
	}
	endWait := s.BeginMemoryWait(q)
	granted := s.awaitMemory(ctx, room, bytes, responseMemoryTimeout)
	endWait()
	if !granted {
		return nil, nil, errNoMemory
	}
	take.Wait = 0
	jobs, err := s.Take(ctx, c, q, take)
	room.Force(responseBytes(jobs))
	return jobs, room, err
}

// awaitMemoryWithJobs waits briefly for memory while the caller holds its jobs. It fails at once if too many jobs
// are already held in this way.
func (s *Service) awaitMemoryWithJobs(ctx context.Context, room *budget.Claim, bytes int64) bool {
	kept, ok := s.Memory.keptJobs.TryAcquire(bytes / responseCopies)
	if !ok {
		return false
	}
	defer s.Memory.keptJobs.Release(kept)
	return s.awaitMemory(ctx, room, bytes, keepJobsFor)
}

func responseBytes(jobs []Job) (bytes int64) {
	for i := range jobs {
		bytes += responseCopies * int64(sizeOf(jobs[i].Key, jobs[i].Value, jobs[i].Headers))
	}
	return bytes
}
