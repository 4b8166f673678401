package jobs

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/results"
)

// Node is a Cluster inside a broker. It can also query leaders about single jobs. Kafka's protocol cannot do that, so
// clients delegate such operations to a broker. A leader reports a job as finished once its dead letter is written.
type Node interface {
	Cluster
	// States returns a queue's states for the given jobs of one partition. The error is RESOURCE_NOT_FOUND if a job
	// does not exist.
	States(ctx context.Context, q Queue, partition int32, offsets ...int64) ([]queuewire.JobState, error)
	// OtherStates returns the states of a job in the other queues of its topic. complete is false if some are left out.
	OtherStates(ctx context.Context, name queuewire.JobName, group string) (states []queuewire.JobState, complete bool)
	// RestoreHistories gives redriven jobs of one partition the histories of their dead letters.
	RestoreHistories(ctx context.Context, q Queue, partition int32, histories []queuewire.RedrivenHistory) error
	// RetryNow ends the backoff of those of the jobs that wait for a retry, and returns their number. Without offsets, it
	// only checks the user's permissions and the feature level.
	RetryNow(ctx context.Context, q Queue, partition int32, offsets []int64) (int64, error)
	// ForDeadLetters returns a Node that has the broker's permissions and the user's quotas. Whoever may look a job up
	// may learn that it is dead, but the dead-letter topic can also hold the jobs of other queues. So use the result only to
	// look up jobs that the user may read.
	ForDeadLetters() Node
	// MayListDeadLetters reports whether the user may read a dead-letter topic and describe its group.
	MayListDeadLetters(topic string) bool
	// KeepResultsMillis returns how long a queue keeps results, or 0.
	KeepResultsMillis(q Queue) int64
	// ResultsTopic returns the topic that has a queue's results, or "".
	ResultsTopic(q Queue) string
	// Result returns the newest stored result of a job that the user may read, or nil.
	Result(ctx context.Context, name queuewire.JobName, group string) (*results.Record, error)
	// Index returns the node's index of dead letters.
	Index() *Index
	// Later runs work in the background on the caller's behalf. It does nothing if that user already has such work
	// running, or if the node has too much of it.
	Later(work func(context.Context, Node))
}

// CheckCall refuses a call about one job whose fields do not fit its action.
func CheckCall(call *queuewire.JobCall, now time.Time) error {
	switch call.Action {
	case queuewire.ShowJob, queuewire.CancelJob, queuewire.CancelRunningJob, queuewire.RunJob, queuewire.RescheduleJob, queuewire.RetryJob, queuewire.DeleteJob:
	default:
		return invalid("there is no action %.50q for a job", call.Action)
	}
	at, delay := call.AtMillis != nil, call.DelayMillis != nil
	switch reschedules := call.Action == queuewire.RescheduleJob; {
	case reschedules && at == delay:
		return invalid("to reschedule a job, give either a time or a delay")
	case at && *call.AtMillis < now.Add(-time.Minute).UnixMilli():
		return invalid("%s is in the past; give a later time, or run the job now", time.UnixMilli(*call.AtMillis).UTC().Format(time.RFC3339))
	case !reschedules && (at || delay):
		return invalid("only reschedule takes a time or a delay")
	case call.From != "" && call.Action != queuewire.RetryJob && call.Action != queuewire.DeleteJob:
		return invalid("only retry and delete take the queue of a dead letter")
	case (call.Edit != nil || call.Republish) && call.Action != queuewire.RetryJob:
		return invalid("only the retry of a dead job can edit it or publish a copy")
	case call.Edit != nil:
		return checkEdit(call.Edit)
	}
	return nil
}

// Show returns a job with its state in every queue of its topic.
func Show(ctx context.Context, n Node, name queuewire.JobName, group string) (*Job, error) {
	j, err := LookUpEnding(ctx, n, name, group)
	if err != nil {
		return nil, err
	}
	others, complete := n.OtherStates(ctx, name, group)
	if !complete {
		j.Notes = append(j.Notes, "Some queues of its topic are not shown: you may not describe them, they are not responding, or there are more than 100.")
	}
	for _, state := range others {
		other := Job{Name: name, JobState: state, Record: j.own()}
		if state.State == queuewire.Finished {
			resolveDeadOrFinished(ctx, n.ForDeadLetters(), Queue{Topic: name.Topic, Group: state.Group}, ToLook, &other)
			other.hideUnreadableLetter(n)
		}
		other.History = nil
		j.Others = append(j.Others, other.JobState)
		j.Notes = append(j.Notes, other.Notes...)
	}
	return j, nil
}

// LookUp finds a job in its queue, and else among the dead letters. See Patience.
func LookUp(ctx context.Context, n Node, name queuewire.JobName, group string, patience Patience) (*Job, error) {
	j, err := lookUp(ctx, n, n.ForDeadLetters(), name, group, "", patience)
	if err == nil {
		j.hideUnreadableLetter(n)
	}
	return j, err
}

// hideUnreadableLetter removes the position and the contents of a dead letter that the user may not read. The job's state,
// error and attempts remain, because the user could see those while the job was being retried.
func (j *Job) hideUnreadableLetter(n Node) {
	if j.Letter == nil || n.MayListDeadLetters(j.Letter.Record.Topic) {
		return
	}
	j.DeadLetter = nil
	j.Record = j.own()
}

// lookUp is like LookUp, but also searches the topic named by from, if given. It reads dead letters through letters.
func lookUp(ctx context.Context, n, letters Node, name queuewire.JobName, group, from string, patience Patience) (*Job, error) {
	j := &Job{Name: name, JobState: queuewire.JobState{Group: group, State: queuewire.Finished}, alsoIn: from}
	states, missing := n.States(ctx, Queue{Topic: name.Topic, Group: group}, name.Partition, name.Offset)
	if missing == nil {
		j.JobState = states[0]
		if err := j.readRecord(ctx, n); err != nil {
			return nil, err
		}
	} else if !errors.Is(missing, kerr.ResourceNotFound) { // a job from before its topic was created again may still be dead
		return nil, missing
	}
	if j.State == queuewire.Finished {
		resolveDeadOrFinished(ctx, letters, Queue{Topic: name.Topic, Group: group}, patience, j)
	}
	if j.Letter != nil {
		j.History = j.Letter.History()
	}
	j.addHistoryOfOrigin()
	switch {
	case j.State != queuewire.Finished:
	case missing != nil:
		return nil, missing
	case j.Record == nil:
		j.Notes = append(j.Notes, "Its topic has no record at this offset any more.")
	}
	return j, nil
}

func (j *Job) readRecord(ctx context.Context, c Cluster) (err error) {
	j.Record, err = ReadRecord(ctx, c, j.Name.Topic, j.Name.Partition, j.Name.Offset)
	switch {
	case errors.As(err, new(*UndecodableError)):
		j.Notes = append(j.Notes, "Its batch cannot be decoded.")
	case !errors.Is(err, kerr.OffsetOutOfRange):
		return err
	}
	return nil
}

// Refusal returns an error that explains why the job's state prevents a change, and what is possible instead.
func (j *Job) Refusal() error {
	text := fmt.Sprintf("it is %s, and not dead; such a job can be cancelled, run now or rescheduled", j.State)
	switch {
	case j.InTransaction:
		text = "its worker has acknowledged it in a transaction; try again when that has ended"
	case j.AwaitsResult:
		text = "it has ended, and its result is still being stored"
	case j.State == queuewire.Locked:
		text = "it belongs to its worker until the attempt ends: " + WorkerOf(&j.JobState) +
			"; to cancel it anyway, use job cancel --running, the running option over HTTP and in TypeScript and Python, or CancelRunning in Go"
	case j.State == queuewire.Unknown, j.State == queuewire.Finished && j.Unsure != nil:
		text = "it is finished or dead"
	case j.State == queuewire.Finished:
		text = "it is finished: done, cancelled or removed"
	case j.State == queuewire.Dead && j.Letter == nil:
		text = "it is dead, and its dead letter is still being written; try again"
	case j.State == queuewire.Dead:
		text = "it is dead; retry it or delete it"
	case j.Record != nil:
		if l, ok := LetterOf(j.Record); ok {
			text = fmt.Sprintf("it is the dead letter of job %s; retry or delete that one", l.job)
		}
	}
	return refuseChange(j.Name, text)
}

func refuseChange(name queuewire.JobName, why string) error {
	return queuewire.Fail(kerr.PolicyViolation, queuewire.OtherState, "job %s is not changed: %s", name, why)
}
