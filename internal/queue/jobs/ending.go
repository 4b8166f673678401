package jobs

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/limiter"
	"github.com/fanfold/fanfold/internal/text/units"
)

// LookUpEnding is LookUp, and also determines how the job has ended.
//
// The result is read after the state, and is stored before it, so a finished job's result cannot be missed. A result
// alone proves nothing: its ack may have been lost, and the job may have died since.
func LookUpEnding(ctx context.Context, n Node, name queuewire.JobName, group string) (*Job, error) {
	j, err := LookUp(ctx, n, name, group, ToLook)
	switch {
	case err != nil:
		return nil, err
	case j.State == queuewire.Dead:
		j.Ending = queuewire.EndedDead
	case j.State == queuewire.Finished && j.Unsure == nil:
		j.addResult(ctx, n)
	}
	return j, nil
}

func (j *Job) addResult(ctx context.Context, n Node) {
	keepMillis := n.KeepResultsMillis(Queue{Topic: j.Name.Topic, Group: j.Group})
	if keepMillis == 0 {
		j.Ending = queuewire.EndedWithoutResult
		return
	}
	kept := units.FormatMillis(keepMillis)
	r, err := n.Result(ctx, j.Name, j.Group)
	switch {
	case err != nil:
		j.Notes = append(j.Notes, fmt.Sprintf("Its result cannot be read now: %v. Try again.", err))
	case r == nil || r.Identity.PublishedMillis != 0 && j.Identity().Contradicts(r.Identity.Token(false)):
		j.endWithoutResult("No result was recorded in the last " + kept + ". The job was cancelled, purged, replaced, dropped or skipped as a duplicate; " +
			"it failed, and has no dead letter or was retried as a copy; its worker does not record results; or its result has expired.")
	case r.Expired(n.Now(), keepMillis):
		j.endWithoutResult("Its result has expired, because the queue keeps results for " + kept + ".")
	default:
		j.Ending = queuewire.EndedWithResult
		j.Result = r
	}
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
