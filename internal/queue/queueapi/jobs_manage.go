package queueapi

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/budget"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/text/pattern"
	"github.com/fanfold/fanfold/internal/text/units"
)

// The calls in this file check the caller's permissions, wait for a turn, and delegate to package jobs.

const (
	// maxManaging limits the concurrent management calls. One user's calls for one topic can use less than half of these slots.
	maxManaging = 24
	// ManageWithin is the timeout of a management call, including its wait for a turn.
	ManageWithin = 30 * time.Second
)

// Turn waits for one of the node's slots for management calls. The slots are shared fairly among users and topics,
// so slow calls for one topic delay only each other. topic may be empty. If Turn succeeds, the caller must call
// end.
func (s *Service) Turn(ctx context.Context, c Caller, topic string) (_ context.Context, end func(), _ error) {
	return s.turnIn(ctx, s.managing, c, topic)
}

func (s *Service) turnIn(ctx context.Context, turns *budget.Fair, c Caller, topic string) (_ context.Context, end func(), _ error) {
	ctx, leave, err := s.Begin(ctx)
	if err != nil {
		return nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, ManageWithin)
	turn := turns.Claim(budget.Owner{User: c.Principal.Name, Part: topic})
	end = func() {
		turn.Release()
		cancel()
		leave()
	}
	if !turn.Wait(1, ctx.Done()) {
		end()
		return nil, nil, errorf(Throttled, "this node is busy with other calls that manage queues; try again")
	}
	return ctx, end, nil
}

// withNode waits for a turn, and calls do with the caller's view of the cluster.
func (s *Service) withNode(ctx context.Context, c Caller, q Queue, do func(context.Context, jobs.Node) error) error {
	if err := checkNames(q); err != nil {
		return err
	}
	ctx, end, err := s.Turn(ctx, c, q.Topic)
	if err != nil {
		return err
	}
	defer end()
	err = do(ctx, s.Cluster(ctx, c))
	if ctx.Err() != nil {
		return jobsError(err, Unavailable)
	}
	return jobsError(err, Conflict)
}

// jobsError is classify for an error of package jobs.
func jobsError(err error, otherwise Kind) error {
	if err == nil {
		return nil
	}
	e := ErrorOf(err, otherwise)
	if f, ok := errors.AsType[*queuewire.Failure](err); ok {
		e.Others = f.Others
	}
	if errors.As(err, new(*jobs.UndecodableError)) {
		e.Kind, e.Code = Conflict, nil
	}
	return e
}

// readBytes is the memory that a call reserves for one fetch and the records that it finds, until the size of its
// response is known.
const readBytes = 2 << 20

// RoomToRead reserves memory for a call that searches or reads a topic's records. If the caller may not read the
// topic, it returns nil and no error, and leaves it to that call to report the denial.
func (s *Service) RoomToRead(ctx context.Context, c Caller, topic, filter string) (*budget.Claim, error) {
	if !s.May(c, Need{OpRead, Queue{Topic: topic}}) {
		return nil, nil
	}
	if strings.Contains(filter, "/") { // the filter may contain regular expressions
		return s.RoomToAnswer(ctx, c, readBytes+pattern.MaxBytes)
	}
	return s.RoomToAnswer(ctx, c, readBytes)
}

// Peek returns the oldest jobs that are in one of the states, without locking them. The notes explain any omissions.
func (s *Service) Peek(ctx context.Context, c Caller, q Queue, states []string, most int) (found []queuewire.Job, notes []string, err error) {
	if err := CheckBatch(most, "jobs"); err != nil {
		return nil, nil, err
	}
	err = s.withNode(ctx, c, q, func(ctx context.Context, cluster jobs.Node) (err error) {
		found, notes, err = jobs.Peek(ctx, jobs.PagesOf(cluster), q, states, most)
		return err
	})
	return found, notes, err
}

// FindJobs returns one page of a search through the jobs of a queue in all states.
func (s *Service) FindJobs(ctx context.Context, c Caller, find queuewire.FindJobs) (found *queuewire.FoundJobs, _ error) {
	if err := s.allowOn(c, find.Queue, OpCount, OpRead); err != nil {
		return nil, err
	}
	search, err := jobs.NewSearch(find)
	if err != nil {
		return nil, jobsError(err, Invalid)
	}
	_, end, e, err := s.beginJob(ctx, c, find.Queue, 0, OpCount)
	if err != nil {
		return nil, err
	}
	end()
	err = s.withNode(ctx, c, find.Queue, func(ctx context.Context, n jobs.Node) (err error) {
		found, err = search.Run(ctx, n, &jobs.Log{Topic: e.Topic, ID: e.Log.ID, Ancestry: s.Definitions().Ancestry(e.Topic)})
		return err
	})
	return found, err
}

// allowOn validates a queue's names, and checks that the caller may perform ops on it.
func (s *Service) allowOn(c Caller, q Queue, ops ...Operation) error {
	err := checkNames(q)
	for i := 0; err == nil && i < len(ops); i++ {
		err = s.Allow(c, Need{ops[i], q})
	}
	return err
}

// discard calls do with a Stepper that changes a queue's jobs in bulk. Callers that use a gateway always need
// permission to delete the group.
func (s *Service) discard(ctx context.Context, c Caller, q Queue, do func(context.Context, jobs.Stepper) error) error {
	if err := s.allowOn(c, q, OpDiscard); err != nil {
		return err
	}
	return s.withNode(ctx, c, q, func(ctx context.Context, cluster jobs.Node) error { return do(ctx, jobs.StepsOf(cluster, 0)) })
}

// PurgeDeadLetters discards the dead letters of a queue.
func (s *Service) PurgeDeadLetters(ctx context.Context, c Caller, q Queue) (purged queuewire.Purged, err error) {
	err = s.discard(ctx, c, q, func(ctx context.Context, step jobs.Stepper) (err error) {
		purged, err = steps.PurgeDead(ctx, step, q, false)
		return err
	})
	return purged, err
}

// MaxRedrive limits the number of dead letters in one call of Redrive.
const MaxRedrive = 10_000

// Redrive moves dead-lettered jobs back to their queue.
func (s *Service) Redrive(ctx context.Context, c Caller, r jobs.Redrive) (result *jobs.Redriven, err error) {
	if r.Most < 1 || r.Most > MaxRedrive {
		return nil, errorf(Invalid, "one call redrives 1 to %d dead letters, not %d; repeat it until it is complete", MaxRedrive, r.Most)
	}
	err = s.discard(ctx, c, r.Queue, func(ctx context.Context, step jobs.Stepper) (err error) {
		result, err = r.Run(ctx, step)
		return err
	})
	if err != nil && result != nil && result.Jobs > 0 {
		e := *ErrorOf(err, Conflict)
		e.Text = fmt.Sprintf("%s: %s, and then: %s", result.Result, units.Plural(int64(result.Jobs), "job"), e.Text)
		return result, &e
	}
	if err == nil && result.Gone > 0 && !r.Republish {
		result.Note = "some dead letters stay, because the topic does not have their records any more; " +
			"republish=true publishes their copies as new jobs, for all groups of the topic"
	}
	return result, err
}

// Job shows or changes one job, and returns it as it is afterwards.
func (s *Service) Job(ctx context.Context, c Caller, call queuewire.JobCall) (*queuewire.Job, error) {
	if call.Action == queuewire.WaitForJob {
		return s.AwaitJob(ctx, c, call, nil)
	}
	if err := jobs.CheckCall(&call, s.Now()); err != nil {
		return nil, jobsError(err, Invalid)
	}
	ops := []Operation{OpDiscard}
	if call.Action == queuewire.ShowJob {
		ops = []Operation{OpCount, OpRead}
	} else if call.Edit != nil {
		ops = append(ops, OpPublish)
	}
	if err := s.allowOn(c, call.Queue(), ops...); err != nil {
		return nil, err
	}
	job, err := s.onJob(ctx, c, &call)
	switch {
	case call.Action == queuewire.ShowJob:
	case err != nil:
		s.gate.ChangedJob(c, &call, FailureOf(err))
	default:
		s.gate.ChangedJob(c, &call, nil)
	}
	if err != nil {
		return nil, err
	}
	return new(job.Told()), nil
}

func (s *Service) onJob(ctx context.Context, c Caller, call *queuewire.JobCall) (job *jobs.Job, err error) {
	switch call.Action {
	case queuewire.ShowJob:
		err = s.withNode(ctx, c, call.Queue(), func(ctx context.Context, n jobs.Node) (err error) {
			if job, err = jobs.Show(ctx, n, call.Name, call.Group); err != nil {
				return err
			}
			return job.CheckIdentity(call.Identity)
		})
	case queuewire.RetryJob, queuewire.DeleteJob:
		err = s.withNode(ctx, c, call.Queue(), func(ctx context.Context, n jobs.Node) (err error) {
			job, err = jobs.ChangeDead(ctx, n, call)
			return err
		})
	default:
		return s.changeWaiting(ctx, c, call)
	}
	return job, err
}

// changeWaiting cancels or reschedules a job. It needs no turn, because the partition's leader checks and changes
// the job in one step.
func (s *Service) changeWaiting(ctx context.Context, c Caller, call *queuewire.JobCall) (*jobs.Job, error) {
	state, changed, err := s.ChangeJob(ctx, c, call)
	job := &jobs.Job{Name: call.Name, JobState: state, Unsure: errors.ErrUnsupported}
	if err != nil || changed {
		return job, err
	}
	// The call fails in any case. Look for a dead letter only so that the error can suggest what to do.
	if state.State == queuewire.Finished && s.May(c, Need{OpRead, call.Queue()}) {
		found, err := s.lookUp(ctx, c, call.Name, call.Group)
		if err == nil && (found.State == queuewire.Dead || found.State == queuewire.Finished) {
			job = found
		}
	}
	return nil, jobsError(job.Refusal(), Conflict)
}

func (s *Service) lookUp(ctx context.Context, c Caller, name queuewire.JobName, group string) (job *jobs.Job, err error) {
	err = s.withNode(ctx, c, Queue{Topic: name.Topic, Group: group}, func(ctx context.Context, n jobs.Node) (err error) {
		job, err = jobs.LookUp(ctx, n, name, group, jobs.ToLook)
		return err
	})
	return job, err
}

// Schedules shows or changes schedules. Viewing a schedule requires permission to describe its topic, and changing
// it requires permission to publish there. A description also checks whether the last job became a dead letter.
func (s *Service) Schedules(ctx context.Context, c Caller, call queuewire.ScheduleCall) (queuewire.Schedules, error) {
	result, err := s.callSchedules(ctx, c, call)
	if err != nil || call.Action != queuewire.DescribeSchedule {
		return result, err
	}
	d := &result.Schedules[0]
	for i, state := range d.LastStates {
		if state.State != queuewire.Finished {
			continue
		}
		d.LastStates[i].Failure = "not known, because the dead letters could not be read"
		if d.Message == nil { // the caller may not read the topic
			continue
		}
		if found, err := s.lookUp(ctx, c, *d.LastJob, state.Group); err == nil && found.Unsure == nil {
			d.LastStates[i] = found.JobState
		}
	}
	return result, nil
}

// answerInTurn serves a call that reads records, once it has memory and a turn. Unlike a gateway's callers, the
// command line and the library need permission to delete the group only if the cluster's settings require it.
func (s *Service) answerInTurn(ctx context.Context, c Caller, call *queuewire.Call, a *queuewire.Answer) error {
	var q Queue
	filter := ""
	switch {
	case call.Find != nil:
		q, filter = call.Find.Queue, call.Find.Filter
	case call.Peek != nil:
		q = call.Peek.Queue
	default:
		q, filter = call.Change.Queue, call.Change.Filter
	}
	room, err := s.RoomToRead(ctx, c, q.Topic, filter)
	if err != nil {
		return err
	}
	defer room.Release()
	if call.Find != nil {
		a.Found, err = valueOf(s.FindJobs(ctx, c, *call.Find))
		return err
	}
	err = s.withNode(ctx, c, q, func(ctx context.Context, n jobs.Node) (err error) {
		if call.Peek != nil {
			a.Peeked, err = jobs.PagesOf(n)(ctx, *call.Peek)
		} else {
			a.Changed, err = jobs.StepsOf(n, 0)(ctx, *call.Change)
		}
		return err
	})
	if err != nil && ErrorOf(err, Unavailable).Kind == Throttled {
		return refusal(kerr.ThrottlingQuotaExceeded, "", "%v", err)
	}
	return err
}
