package inprocess

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/admin"
	"github.com/fanfold/fanfold/internal/queue/queueapi"
	"github.com/fanfold/fanfold/internal/queue/queuewire"
	"github.com/fanfold/fanfold/internal/queue/setting"
	"github.com/fanfold/fanfold/internal/wait"
	"github.com/fanfold/fanfold/protocol/record"
)

// How long a call reads dead letters to tell dead jobs from finished ones: one that only looks, and one that changes a job.
const (
	deadSearchWithin    = 5 * time.Second
	deadSearchForChange = 20 * time.Second
)

// deadJobs returns the dead jobs of a queue, once for each topic that may have some.
func (s *Service) deadJobs(ctx context.Context, client *admin.Client, q admin.Queue) ([]admin.Jobs, error) {
	if rules := s.api.Config(q); rules.DeadLetterTopic == "" && rules.DeadLettersTo != setting.ToRouter {
		return nil, nil
	}
	return admin.DeadJobs(ctx, client, q)
}

var (
	errTooManyDead = errors.New("there are too many dead letters to read them all")
	errFound       = errors.New("the search is over")
)

// eachDead calls got for the dead jobs of a queue until the deadline. If got returns false, it goes on with the next topic.
func (s *Service) eachDead(ctx context.Context, client *admin.Client, q admin.Queue, deadline time.Time, got func(*admin.Job) (goOn bool)) error {
	all, failure := s.deadJobs(ctx, client, q)
	for _, dead := range all {
		err := dead.Each(ctx, client, func(letters []admin.Job) error {
			for i := range letters {
				if !got(&letters[i]) {
					return errFound
				}
			}
			if time.Now().After(deadline) {
				return errTooManyDead
			}
			return nil
		})
		if !errors.Is(err, errFound) {
			failure = cmp.Or(failure, err)
		}
	}
	return failure
}

// findDeadLetter finds out whether a finished job is dead. A topic that was created again has the names of its old jobs
// again. The dead letter of such a job counts only if there is no new job, or nothing is left of that.
func (s *Service) findDeadLetter(ctx context.Context, client *admin.Client, j *foundJob, deadline time.Time) {
	q := admin.Queue{Topic: j.Name.Topic, Group: j.Group}
	topicID := ""
	if t := s.api.Definitions().Topic(q.Topic); t != nil {
		topicID = queuewire.TopicIDText(t.ID)
	}
	err := s.eachDead(ctx, client, q, deadline, func(letter *admin.Job) (goOn bool) {
		if letter.Name(q.Topic) != j.Name || j.record != nil && !letter.IsOf(j.record) {
			return true
		}
		j.letters = append(slices.DeleteFunc(j.letters, inTopic(letter.Record.Topic)), letter)
		return j.record == nil && !letter.IsFrom(topicID)
	})
	if len(j.letters) > 0 {
		j.setDead(j.letters[0])
	} else if err != nil {
		j.unsure, j.Notes = err, append(j.Notes, mayBeDead(q, err))
	}
}

func inTopic(topic string) func(*admin.Job) bool {
	return func(letter *admin.Job) bool { return letter.Record.Topic == topic }
}

// chooseLetter decides which of a job's dead letters a change is for. The others stay.
func (j *foundJob) chooseLetter(from string) error {
	if i := slices.IndexFunc(j.letters, inTopic(from)); i >= 0 {
		j.letter = j.letters[i]
	} else if from != "" || len(j.letters) > 1 {
		var topics []string
		for _, letter := range j.letters {
			topics = append(topics, letter.Record.Topic)
		}
		slices.Sort(topics)
		return refuseChange(j.Name, "its dead letter is in "+strings.Join(topics, ", ")+"; choose one with --from (from=)")
	}
	return nil
}

func mayBeDead(q admin.Queue, why error) string {
	return fmt.Sprintf("It may be dead in group %s: %s.", q.Group, admin.PlainText(why))
}

func (j *foundJob) setDead(letter *admin.Job) {
	r := letter.Record
	j.letter, j.State, j.Deliveries, j.Failure = letter, queuewire.Dead, letter.Deliveries, letter.Reason
	j.UntilMillis, j.DeadLetter = 0, &queuewire.JobName{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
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
		job := &queuewire.Job{Name: call.Name, JobState: queuewire.JobState{Group: call.Group, State: queuewire.Finished}}
		if call.Action == queuewire.DeleteJob {
			return job, refusalOf(call.Name, found.letter.DeleteDead(ctx, client, call.Queue()))
		}
		corrected, err := s.corrected(found, call.Edit)
		if err != nil {
			return nil, err
		}
		if job.Name, err = found.letter.Retry(ctx, client, call.Queue(), corrected, call.Republish); err != nil {
			return nil, refusalOf(call.Name, err)
		}
		states, err := s.api.JobStates(ctx, c, call.Queue(), job.Name.Partition, job.Name.Offset)
		if job.State = queuewire.Ready; err == nil { // the retry has succeeded in any case
			job.JobState = states[0]
		}
		return job, nil
	})
}

func refusalOf(name queuewire.JobName, err error) error {
	if errors.Is(err, admin.ErrNotDead) || errors.Is(err, admin.ErrNoCopy) {
		return refuseChange(name, err.Error())
	}
	return err
}

// corrected returns a dead job after an edit, or nil without one. It begins with the job's own record if that is
// there, because a dead letter may have less, or may have been changed on its route.
func (s *Service) corrected(j *foundJob, edit *queuewire.JobEdit) (*kgo.Record, error) {
	if edit == nil {
		return nil, nil
	}
	before := cmp.Or(j.record, j.letter.Record)
	after, err := admin.Edited(before, edit)
	if err != nil {
		return nil, err
	}
	headers := StoredHeaders(after.Headers)
	s.keepTypes(StoredHeaders(before.Headers), headers)
	for i := range headers {
		after.Headers[i].Value = headers[i].Value
	}
	return after, nil
}

// StoredHeaders returns the headers of a client's record in the broker's form.
func StoredHeaders(headers []kgo.RecordHeader) []record.RecordHeader {
	all := make([]record.RecordHeader, len(headers))
	for i, h := range headers {
		all[i] = record.RecordHeader{Key: []byte(h.Key), Value: h.Value}
	}
	return all
}

// writtenWithin is how long a change waits for the dead letter of a job that has just been given up.
const writtenWithin = 3 * time.Second

// lookUpDead returns a job that has a dead letter, or why it cannot be changed.
func (s *Service) lookUpDead(ctx context.Context, c queueapi.Caller, client *admin.Client, call *queuewire.JobCall) (*foundJob, error) {
	for end := time.Now().Add(writtenWithin); ; {
		found, err := s.lookUp(ctx, c, client, call, deadSearchForChange)
		if err != nil {
			return nil, err
		}
		if call.Action == queuewire.RetryJob && call.Edit == nil && found.State == queuewire.Delayed && found.Deliveries == 0 {
			s.findDeadLetter(ctx, client, found, time.Now().Add(deadSearchForChange)) // an interrupted retry leaves the job held back, and dead too
		}
		switch {
		case found.letter != nil:
			return found, found.chooseLetter(call.From)
		case found.unsure != nil && found.State == queuewire.Finished:
			return nil, fmt.Errorf("look for the dead letter of job %s: %w", call.Name, found.unsure)
		case found.State != queuewire.Dead || time.Now().After(end) || !wait.For(ctx, 20*time.Millisecond):
			return nil, otherState(found)
		}
	}
}
