package queueapi

import (
	"context"
	"time"

	"github.com/fanfold/fanfold/internal/budget"
)

const (
	// smallAnswer is the size up to which jobs take no room in Memory.Answers. A socket takes such an answer at once.
	smallAnswer = 64 << 10
	// answerCopies is how many times their size jobs take until their answer is written.
	answerCopies = 3
	// keepJobsFor is how long jobs wait for that room. Then they go back, and the caller waits without them.
	keepJobsFor = 250 * time.Millisecond
	// answerRoomWithin is how long a call waits for room for its answer.
	answerRoomWithin = 20 * time.Second
)

// RoomToAnswer waits for room in the caller's share of Memory.Answers. The caller must hold no other room.
func (s *Service) RoomToAnswer(ctx context.Context, c Caller, bytes int64) (*budget.Claim, error) {
	room := s.Memory.Answers.Claim(budget.Owner{User: c.Principal.Name})
	if !s.awaitRoom(ctx, room, bytes, answerRoomWithin) {
		return nil, errNoMemory
	}
	return room, nil
}

func (s *Service) awaitRoom(ctx context.Context, room *budget.Claim, bytes int64, patience time.Duration) bool {
	if room.Try(bytes) {
		return true
	}
	ctx, stop := s.untilClose(ctx)
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return room.Wait(bytes, ctx.Done())
}

// RoomForJobs returns room for the answer to a take, which may be nil, and the jobs to answer with. If there is no
// room, the jobs go back without using a delivery, and it takes again when there is.
func (s *Service) RoomForJobs(ctx context.Context, c Caller, q Queue, take Take, jobs []Job) ([]Job, *budget.Claim, error) {
	bytes := answerBytes(jobs)
	if bytes <= answerCopies*smallAnswer {
		return jobs, nil, nil
	}
	room := s.Memory.Answers.Claim(budget.Owner{User: c.Principal.Name, Part: q.Topic})
	if room.Try(bytes) || s.awaitRoomWithJobs(ctx, room, bytes) {
		return jobs, room, nil
	}
	for i := range jobs {
		jobs[i] = Job{Receipt: jobs[i].Receipt}
	}
	if take.Attempt == "" && take.Visibility != StayVisible { // these get the same jobs again
		s.GiveBack(ctx, q, jobs)
	}
	endWait := s.BeginMemoryWait(q)
	granted := s.awaitRoom(ctx, room, bytes, answerRoomWithin)
	endWait()
	if !granted {
		return nil, nil, errNoMemory
	}
	take.Wait = 0
	jobs, err := s.Take(ctx, c, q, take)
	room.Force(answerBytes(jobs))
	return jobs, room, err
}

// awaitRoomWithJobs waits briefly for room, unless too many jobs are waiting like this already.
func (s *Service) awaitRoomWithJobs(ctx context.Context, room *budget.Claim, bytes int64) bool {
	kept, ok := s.Memory.keptJobs.TryAcquire(bytes / answerCopies)
	if !ok {
		return false
	}
	defer s.Memory.keptJobs.Release(kept)
	return s.awaitRoom(ctx, room, bytes, keepJobsFor)
}

func answerBytes(jobs []Job) (bytes int64) {
	for i := range jobs {
		bytes += answerCopies * int64(sizeOf(jobs[i].Key, jobs[i].Value, jobs[i].Headers))
	}
	return bytes
}
