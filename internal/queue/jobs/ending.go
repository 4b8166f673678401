package jobs

import (
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/queue/results"
	"github.com/fanfold/fanfold/internal/text/units"
)

// LookUpEnding is LookUp, and also determines how the job has ended. The last ending counts.
//
// The results are read after the state, and an ending is stored before its job finishes, so it cannot be missed. An
// ending alone proves nothing, because the job may be running again.
func LookUpEnding(ctx context.Context, n Node, name queuewire.JobName, group string) (*Job, error) {
	j, err := LookUp(ctx, n, name, group, ToLook)
	if err != nil {
		return nil, err
	}
	keepMillis := n.KeepResultsMillis(Queue{Topic: name.Topic, Group: group})
	isFinished := j.State == queuewire.Finished || j.Letter != nil // in its queue
	switch {
	case isFinished && keepMillis > 0:
		j.addEnding(ctx, n, keepMillis)
	case j.State == queuewire.Dead:
		j.Ending = queuewire.EndedDead
	case isFinished && j.Unsure == nil:
		j.Ending = queuewire.EndedWithoutResult
	}
	return j, nil
}

// addEnding combines a job's newest stored ending with its dead letter, if it has one.
func (j *Job) addEnding(ctx context.Context, n Node, keepMillis int64) {
	kept := units.FormatMillis(keepMillis)
	r, err := n.Result(ctx, j.Name, j.Group)
	if err != nil {
		j.Notes = append(j.Notes, fmt.Sprintf("Its result cannot be read now: %v. Try again.", err))
		return
	}
	if r != nil && r.Identity.PublishedMillis != 0 && j.Identity().Contradicts(r.Identity.Token(false)) {
		r = nil
	}
	if r != nil && r.Succeeded() && j.Letter != nil && r.FinishedMillis > j.Letter.Record.Timestamp.UnixMilli() {
		j.forgetDeath()
	}
	switch {
	case j.Letter != nil:
		j.Ending = queuewire.EndedDead
		if r != nil && r.Ending == queuewire.EndedDead && !strings.Contains(j.Failure, r.Failure) { // it was rewound, and has several dead letters
			j.takeDeath(r)
		}
		if r == nil && n.Now().Sub(j.Letter.Record.Timestamp).Milliseconds() > keepMillis {
			j.Notes = append(j.Notes, "Its dead letter is older than the "+kept+" for which results are kept. If the queue was rewound since, the job may have succeeded.")
		}
	case r != nil && r.Succeeded() && !r.Expired(n.Now(), keepMillis):
		j.Ending = queuewire.EndedWithResult
		j.Result = r
	case r != nil && r.Ending == queuewire.EndedDead && !r.Expired(n.Now(), keepMillis):
		j.Ending = queuewire.EndedDead
		j.takeDeath(r)
		j.Notes = append(j.Notes, "It has failed permanently, and has no open dead letter.")
	case j.Unsure != nil:
	case r == nil || r.Ending == queuewire.EndedWithoutResult:
		j.endWithoutResult("No result was recorded in the last " + kept + ". The job was cancelled, purged, replaced, dropped or skipped as a duplicate; " +
			"its worker does not record results; or its result has expired.")
	default:
		j.endWithoutResult("Its result has expired, because the queue keeps results for " + kept + ".")
	}
}

// takeDeath shows the errors of a stored death.
func (j *Job) takeDeath(r *results.Record) {
	j.Failure = r.Failure
	j.Deliveries = int16(r.Attempt)
	if h, _ := r.History.Unpack(); len(h.Attempts) > 0 {
		j.History = &h
	}
}

// forgetDeath is for a job that was rewound after its death, and has succeeded since.
func (j *Job) forgetDeath() {
	j.Notes = append(j.Notes, "The dead letter of an earlier run is still open.")
	j.JobState = queuewire.JobState{Group: j.Group, State: queuewire.Finished}
	j.Letter = nil
}

func (j *Job) endWithoutResult(why string) {
	j.Ending = queuewire.EndedWithoutResult
	j.Notes = append(j.Notes, why)
}

// Identity returns the job's identity, as far as its record or its result has it.
func (j *Job) Identity() (none queuewire.Identity) {
	if r := j.own(); r != nil {
		id, _ := limiter.ReadID(StoredHeaders(r.Headers)) // an invalid id counts as none
		return queuewire.IdentityOf(r.Timestamp.UnixMilli(), r.Attrs.TimestampType() == 1, id)
	}
	if j.Result != nil {
		return j.Result.Identity
	}
	return none
}

// CheckIdentity refuses the job if a publisher's token belongs to an earlier job with the same name.
func (j *Job) CheckIdentity(token string) error {
	if j.Identity().Contradicts(token) {
		return queuewire.Fail(kerr.ResourceNotFound, "", "the job no longer exists: %s is now another job, because its topic was recreated or restored", j.Name)
	}
	return nil
}
