package jobs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/amqp/message"
	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs/steps"
	"github.com/fanfold/fanfold/internal/wait"
)

// ChangeDead retries or deletes one dead job, and returns its new state. It uses the same steps as a redrive, and
// returns an error with the reason if they skip the job.
func ChangeDead(ctx context.Context, n Node, call *queuewire.JobCall) (*Job, error) {
	dead, err := lookUpDead(ctx, n, call)
	if err != nil {
		return nil, err
	}
	if call.Edit != nil {
		// dead.Record is the original record if that still exists. The dead letter's copy may be incomplete.
		if dead.Letter.corrected, err = edited(dead.Record, call.Edit); err != nil {
			return nil, err
		}
	}
	a := Action{Redrive: call.Action == queuewire.RetryJob, Republish: call.Republish}
	d, err := beginRedrive(ctx, n, call.Queue(), holderOf(dead.Letter.Record.Topic), a)
	if err != nil {
		return nil, err
	}
	if err := d.changeOne(ctx, dead.Letter); err != nil {
		return nil, err
	}
	j := &Job{Name: call.Name, JobState: queuewire.JobState{Group: call.Group, State: queuewire.Finished}}
	if d.lastCopy != nil {
		j.Name = *d.lastCopy
	}
	if a.Redrive {
		j.State = queuewire.Ready
		if states, err := n.States(ctx, call.Queue(), j.Name.Partition, j.Name.Offset); err == nil { // the retry has succeeded in any case
			j.JobState = states[0]
		}
	}
	return j, nil
}

// changeOne holds a dead letter, and applies the action.
func (d *redriveRun) changeOne(ctx context.Context, l *Letter) error {
	got := false
	err := d.eachHeld(ctx, []Letter{*l}, func(held []Letter) (finished bool, err error) {
		got = true
		if !d.Redrive {
			return true, ChangeSpans(ctx, d.c, d.holder, letterSpans(held), queuewire.GiveUp)
		}
		if f, err := d.splitByCapacity(ctx, held); err != nil || len(f.fit) == 0 {
			return false, cmp.Or(err, steps.NoRoom(fmt.Sprintf("job %s stays dead", l.job)))
		}
		var back int
		if l.corrected != nil {
			back, err = d.replace(ctx, *l)
		} else {
			back, _, err = d.requeue(ctx, held)
		}
		if err == nil && back == 0 {
			err = refuseChange(l.job, d.whyNoCopy(ctx, l))
		}
		return true, err
	})
	if err == nil && !got {
		return refuseChange(l.job, "another call has just retried or deleted it, or a worker has its dead letter")
	}
	return err
}

// deadLetterWriteTimeout is how long a change waits for the dead letter of a job that has just been given up.
const deadLetterWriteTimeout = 3 * time.Second

// lookUpDead returns a job that has a dead letter, or why it cannot be changed.
func lookUpDead(ctx context.Context, n Node, call *queuewire.JobCall) (*Job, error) {
	if call.From != "" {
		if err := checkDeadLetterAccess(ctx, n, call.From); err != nil {
			return nil, err
		}
	}
	for end := time.Now().Add(deadLetterWriteTimeout); ; {
		j, err := lookUp(ctx, n, n, call.Name, call.Group, call.From, ToLook)
		if err == nil && j.Letter == nil && errors.Is(j.Unsure, ErrNotKnownYet) {
			j, err = lookUp(ctx, n, n, call.Name, call.Group, call.From, toChange)
		}
		if err != nil {
			return nil, err
		}
		if call.Action == queuewire.RetryJob && call.Edit == nil && j.State == queuewire.Delayed && j.Deliveries == 0 {
			findDeadLetters(ctx, n, call.Queue(), toChange, j) // an interrupted retry leaves the job both held back and dead
		}
		switch {
		case j.Letter != nil:
			return j, j.chooseLetter(call.From)
		case j.Unsure != nil && (j.State == queuewire.Finished || j.State == queuewire.Unknown):
			return nil, fmt.Errorf("look for the dead letter of job %s: %w", call.Name, j.Unsure)
		case j.State != queuewire.Dead || time.Now().After(end) || !wait.For(ctx, 20*time.Millisecond):
			return nil, j.Refusal()
		}
	}
}

// chooseLetter decides which of a job's dead letters a change is for. The others stay.
func (j *Job) chooseLetter(from string) error {
	if i := slices.IndexFunc(j.letters, inTopic(from)); i >= 0 {
		j.adopt(j.letters[i])
	} else if from != "" || len(j.letters) > 1 {
		var topics []string
		for _, l := range j.letters {
			topics = append(topics, l.Record.Topic)
		}
		slices.Sort(topics)
		return refuseChange(j.Name, "its dead letter is in "+strings.Join(topics, ", ")+"; choose one with --from (from=)")
	}
	return nil
}

// checkEdit refuses an edit that a copy would ignore.
func checkEdit(edit *queuewire.JobEdit) error {
	if edit.Value == nil && len(edit.Headers) == 0 {
		return invalid("the edit changes nothing; give a value or a header")
	}
	for _, h := range edit.Headers {
		if isLetterHeader(h.Key) || queuewire.IsDelayHeader(h.Key) || h.Key == queuewire.HeaderRedriven || h.Key == queuewire.HeaderOrigin {
			return invalid("the header %.100q cannot be edited: the broker sets it in the copy", h.Key)
		}
	}
	return nil
}

// edited returns a record with the changes of an edit. A header that is set stays in its place.
func edited(r *kgo.Record, edit *queuewire.JobEdit) (*kgo.Record, error) {
	changed := &kgo.Record{Key: r.Key, Value: r.Value, Headers: slices.Clone(r.Headers)}
	if edit.Value != nil {
		changed.Value = edit.Value
	}
	for _, h := range edit.Headers {
		named := func(other kgo.RecordHeader) bool { return other.Key == h.Key }
		at := slices.IndexFunc(changed.Headers, named)
		if at < 0 && h.Value == nil {
			return nil, invalid("the job has no header %.100q to remove; to set a header, write name=value", h.Key)
		} else if at < 0 {
			at = len(changed.Headers)
		}
		changed.Headers = slices.DeleteFunc(changed.Headers, named)
		if h.Value != nil {
			changed.Headers = slices.Insert(changed.Headers, at, kgo.RecordHeader(h))
		}
	}
	headers := StoredHeaders(changed.Headers)
	message.KeepTypes(StoredHeaders(r.Headers), headers)
	for i := range headers {
		changed.Headers[i].Value = headers[i].Value
	}
	return changed, nil
}
