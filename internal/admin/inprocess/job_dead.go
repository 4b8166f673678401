package inprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/wait"
)

// deadSearchWithin is how long a call reads dead letters to tell dead jobs from finished ones.
const deadSearchWithin = 5 * time.Second

// deadJobs returns the dead jobs of a queue, once for each topic that may have some.
func (s *Service) deadJobs(ctx context.Context, client *admin.Client, q admin.Queue) ([]admin.Jobs, error) {
	if rules := s.api.Config(q); rules.DeadLetterTopic == "" && rules.DeadLettersTo != "router" {
		return nil, nil
	}
	return admin.DeadJobs(ctx, client, q)
}

var errTooManyDead = errors.New("there are too many dead letters to read them all")

// addDeadLetters finds out which of some finished jobs are dead.
func (s *Service) addDeadLetters(ctx context.Context, client *admin.Client, q admin.Queue, deadline time.Time, jobs ...*foundJob) {
	if len(jobs) == 0 {
		return
	}
	byName := map[queuewire.JobName]*foundJob{}
	for _, j := range jobs {
		byName[j.Name] = j
	}
	all, err := s.deadJobs(ctx, client, q)
	for _, dead := range all {
		dead.Match = func(letter *admin.Job) bool {
			j := byName[letter.Name(q.Topic)]
			return j != nil && (j.record == nil || letter.IsOf(j.record))
		}
		err = cmp.Or(err, dead.Each(ctx, client, func(letters []admin.Job) error {
			for _, letter := range letters {
				byName[letter.Name(q.Topic)].addLetter(letter)
			}
			if time.Now().After(deadline) {
				return errTooManyDead
			}
			return nil
		}))
	}
	for _, j := range jobs {
		if err != nil && j.letters == nil {
			j.unsure, j.Notes = err, append(j.Notes, fmt.Sprintf("It may be dead in group %s: %s.", q.Group, admin.PlainText(err)))
		}
	}
}

// addLetter makes the job a dead one.
func (j *foundJob) addLetter(letter admin.Job) {
	r := letter.Record
	j.letters = append(j.letters, letter)
	j.State, j.Deliveries, j.Failure = queuewire.Dead, letter.Deliveries, letter.Reason
	j.DeadLetter = &queuewire.JobName{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
	if j.Record == nil {
		j.Record = jobRecordOf(r)
		j.Record.Timestamp = letter.Published()
	}
}

// changeDead retries or deletes a dead job.
func (s *Service) changeDead(ctx context.Context, c queueapi.Caller, call *queuewire.JobCall) (*queuewire.Job, error) {
	return manage(ctx, s, c, queueapi.Conflict, func(ctx context.Context, client *admin.Client) (*queuewire.Job, error) {
		found, err := s.lookUpDead(ctx, c, client, call)
		if err != nil {
			return nil, err
		}
		letters := deadLetters{s: s, caller: c, job: call.Name}
		if err := letters.hold(ctx, found.letters); err != nil {
			return nil, err
		}
		job := &queuewire.Job{Name: call.Name, JobState: queuewire.JobState{Group: call.Group, State: queuewire.Finished}}
		if call.Action == queuewire.DeleteJob {
			return job, letters.change(ctx, queuewire.CancelJob)
		}
		letter := &found.letters[len(found.letters)-1]
		job.Name, err = letter.Retry(ctx, client, call.Queue(), call.Edit, call.Republish)
		if err != nil {
			return nil, letters.giveUp(ctx, err)
		}
		if err := letters.change(ctx, queuewire.CancelJob); err != nil {
			job.Notes = append(job.Notes, "An earlier dead letter of the job may be left: "+err.Error()+".")
		}
		job.JobState = s.afterRetry(ctx, c, &queuewire.JobCall{Name: job.Name, Group: call.Group, Action: queuewire.RunJob}, letter.Deliveries)
		return job, nil
	})
}

// afterRetry returns the state of a job that is back in its queue. If it had been run before its own delay was over,
// that delay does not hold again. deliveries are those before the retry.
func (s *Service) afterRetry(ctx context.Context, c queueapi.Caller, run *queuewire.JobCall, deliveries int16) queuewire.JobState {
	states, err := s.api.JobStates(ctx, c, run.Queue(), run.Name.Partition, run.Name.Offset)
	if err != nil { // the retry has succeeded in any case
		return queuewire.JobState{Group: run.Group, State: queuewire.Ready}
	}
	if deliveries > 0 && states[0].State == queuewire.Delayed && states[0].Deliveries == 0 {
		if state, _, err := s.api.ChangeJob(ctx, c, run); err == nil {
			return state
		}
	}
	return states[0]
}

// writtenWithin is how long a change waits for the dead letter of a job that has just been given up.
const writtenWithin = 3 * time.Second

// lookUpDead returns a job that has dead letters, or why it cannot be changed.
func (s *Service) lookUpDead(ctx context.Context, c queueapi.Caller, client *admin.Client, call *queuewire.JobCall) (*foundJob, error) {
	for end := time.Now().Add(writtenWithin); ; {
		found, err := s.lookUp(ctx, c, client, call.Queue(), call.Name)
		if err != nil {
			return nil, err
		}
		if call.Action == queuewire.RetryJob && call.Edit == nil && found.State == queuewire.Delayed && found.Deliveries == 0 {
			// An interrupted retry leaves the job held back, and dead too.
			s.addDeadLetters(ctx, client, call.Queue(), time.Now().Add(deadSearchWithin), found)
		}
		switch {
		case found.letters != nil:
			return found, nil
		case found.unsure != nil && found.State == queuewire.Finished:
			return nil, fmt.Errorf("look for the dead letter of job %s: %w", call.Name, found.unsure)
		case found.State != queuewire.Dead || time.Now().After(end) || !wait.For(ctx, 20*time.Millisecond):
			return nil, otherState(&found.Job)
		}
	}
}

// letterHold is how long the dead letter of a job is kept from workers and other calls. It is longer than a call may take.
const letterHold = time.Minute

// deadLetters changes the dead letters of one job, each in one step at its leader.
type deadLetters struct {
	s      *Service
	caller queueapi.Caller
	job    queuewire.JobName
	held   []queuewire.JobName
}

// hold keeps all of the dead letters for this call, or none.
func (d *deadLetters) hold(ctx context.Context, letters []admin.Job) error {
	for _, l := range letters {
		name := queuewire.JobName{Topic: l.Record.Topic, Partition: l.Record.Partition, Offset: l.Record.Offset}
		if err := d.s.api.Allow(d.caller, queueapi.Need{Op: queue.OpBegin, Queue: admin.Queue{Topic: name.Topic, Group: name.Topic}}); err != nil {
			return d.giveUp(ctx, err)
		}
		state, changed, err := d.call(ctx, name, queuewire.HoldJob)
		switch {
		case err != nil:
			return d.giveUp(ctx, err)
		case state.State == queuewire.Locked:
			return d.giveUp(ctx, refuseChange(d.job, "a worker of "+name.Topic+" has its dead letter"))
		case state.State == queuewire.Delayed && !changed:
			return d.giveUp(ctx, refuseChange(d.job, "another call retries or deletes it, or has failed to; look again in a minute"))
		case !changed:
			return d.giveUp(ctx, refuseChange(d.job, "it is not dead any more"))
		}
		d.held = append(d.held, name)
	}
	return nil
}

// call acts as the broker. The caller may purge the job's queue, and has the rights to the queue of the dead letter. It
// may lack those for the other dead letters there.
func (d *deadLetters) call(ctx context.Context, letter queuewire.JobName, action queuewire.JobAction) (state queuewire.JobState, changed bool, _ error) {
	call := queuewire.JobCall{Name: letter, Group: letter.Topic, Action: action}
	if action == queuewire.HoldJob {
		call.DelayMillis = new(letterHold.Milliseconds())
	}
	return d.s.api.ChangeJob(ctx, queueapi.Itself(d.caller.Listener), &call)
}

// change does the same with all dead letters that are held. A finished one stays as it is.
func (d *deadLetters) change(ctx context.Context, action queuewire.JobAction) (failure error) {
	for _, name := range d.held {
		_, _, err := d.call(context.WithoutCancel(ctx), name, action)
		failure = cmp.Or(failure, err)
	}
	return failure
}

// giveUp returns the error for a failed call. It frees the dead letters, unless a step may still be under way.
func (d *deadLetters) giveUp(ctx context.Context, cause error) error {
	if errors.Is(cause, admin.ErrNoCopy) {
		cause = refuseChange(d.job, cause.Error())
	}
	if ErrorOf(cause, queueapi.Unavailable).Kind != queueapi.Unavailable {
		_ = d.change(ctx, queuewire.RunJob) // otherwise their hold runs out
	}
	return cause
}
