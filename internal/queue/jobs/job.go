package jobs

import (
	"cmp"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/results"
)

// A Job is a record of a queue, together with its delivery state.
type Job struct {
	Name queuewire.JobName
	queuewire.JobState
	// Record is the job's content: its own record, or else its dead letter without the dead-letter headers. It is nil
	// if both are gone.
	Record *kgo.Record
	// Letter is nil if the job is not dead, or if its dead letter is still being written.
	Letter *Letter

	// Others, Notes and Unsure are set when a job is looked up by name.

	// Others holds the job's state in the other queues of its topic.
	Others []queuewire.JobState
	// Notes describes what could not be determined.
	Notes []string
	// Unsure is the reason why a finished job could not be checked for a dead letter.
	Unsure error
	// Ending and Result are set by LookUpEnding.
	Ending queuewire.Ending
	Result *results.Record
	// letters holds the job's dead letters, at most one per topic.
	letters []*Letter

	// detail is queuewire.Run.Detail.
	detail string
	// alsoIn is an additional topic to search for the dead letter, although it is not one of the queue's targets.
	alsoIn string
	// fromLetter is true if Record was reconstructed from the dead letter.
	fromLetter bool
	// locked is true if a worker holds the job or its dead letter.
	locked bool
}

// jobIn returns the job of a record in a run.
func jobIn(q Queue, r *kgo.Record, run *queuewire.Run) Job {
	j := Job{Name: nameOf(r), Record: r, locked: run.State == queuewire.Locked}
	j.JobState = queuewire.JobState{Group: q.Group, State: run.State, Deliveries: run.Deliveries, Member: run.Member, Worker: run.Worker}
	j.Retrying = run.Retrying
	if !run.Until.IsZero() {
		j.UntilMillis = run.Until.UnixMilli()
	}
	if run.State == queuewire.Dead {
		j.Failure = run.Reason
	} else {
		j.WaitsFor = run.Reason
		j.Failure = run.Failure
		j.detail = run.Detail
	}
	return j
}

func nameOf(r *kgo.Record) queuewire.JobName {
	return queuewire.JobName{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset}
}

func (j *Job) setDead(l *Letter) {
	deliveries, _ := strconv.ParseInt(l.deliveries, 10, 16) // 0: not known
	j.Letter = l
	j.State = queuewire.Dead
	j.Deliveries = int16(deliveries)
	j.Failure = l.why()
	j.UntilMillis = 0
	j.DeadLetter = new(nameOf(l.Record))
	if j.Record == nil {
		copied := *l.Record
		copied.Headers = slices.DeleteFunc(slices.Clone(copied.Headers), func(h kgo.RecordHeader) bool { return isLetterHeader(h.Key) })
		j.Record, j.fromLetter = &copied, true
	}
}

// own returns the job's record in its queue's topic, if that was read.
func (j *Job) own() *kgo.Record {
	if j.fromLetter {
		return nil
	}
	return j.Record
}

// Published returns the job's own timestamp, in milliseconds since 1970.
func (j *Job) Published() int64 {
	if j.fromLetter {
		return j.Letter.published()
	}
	return j.Record.Timestamp.UnixMilli()
}

// Reason returns what a job of a page waits for, or else its last error.
func (j *Job) Reason() string { return cmp.Or(j.WaitsFor, j.Failure) }

// errorDetail returns the last error as the job's history has it, or "". It can have a type that Failure lacks.
func (j *Job) errorDetail() string {
	if j.Letter == nil {
		return j.detail
	}
	if h := j.Letter.History(); h != nil {
		return h.Attempts[len(h.Attempts)-1].Error.String()
	}
	return ""
}

// TaskOf returns the name of the task that a record calls, or "".
func TaskOf(r *kgo.Record) (name string) {
	for _, h := range r.Headers {
		if h.Key == queuewire.HeaderTask {
			name = string(h.Value)
		}
	}
	return name
}

// WorkerOf returns a readable name for the worker that has locked a job.
func WorkerOf(s *queuewire.JobState) string {
	if s.Worker == "" && strings.HasPrefix(s.Member, queuewire.LeasePrefix) {
		return "a worker over HTTP, SQS or AMQP"
	}
	return cmp.Or(s.Worker, s.Member)
}

// Told returns the job in its wire form, from which all JSON output is derived.
func (j *Job) Told() queuewire.Job {
	told := queuewire.Job{Name: j.Name, JobState: j.JobState, Others: j.Others, Notes: j.Notes}
	told.Ending = j.Ending
	if j.Result != nil {
		told.Result = &j.Result.Result
	}
	told.MayBeDead = j.State == queuewire.Finished && j.Unsure != nil
	if j.Letter != nil {
		told.DeadSince = j.Letter.Record.Timestamp.UnixMilli()
	}
	if r := j.Record; r != nil {
		told.Record = &queuewire.JobRecord{Timestamp: j.Published(), AppendTime: r.Attrs.TimestampType() == 1, Key: r.Key, Value: r.Value}
		for _, h := range r.Headers {
			if h.Key != queuewire.DeadHistory {
				told.Record.Headers = append(told.Record.Headers, queuewire.JobHeader(h))
			}
		}
	}
	return told
}

// hasID reports whether id is the job's Fanfold, CloudEvents, SQS or AMQP id. topicID identifies the topic to which the
// job was published.
func (j *Job) hasID(id, topicID string) bool {
	first := queuewire.Origin{Topic: j.Name.Topic, TopicID: topicID, Partition: j.Name.Partition, Offset: j.Name.Offset, Timestamp: j.Published()}
	var deduplicationID []byte
	derived := len(id) == uuidBytes
	for _, h := range j.Record.Headers {
		switch h.Key {
		case queuewire.HeaderID:
			deduplicationID = h.Value
		case queuewire.HeaderSQSID:
			derived = false
		case queuewire.HeaderEventID, queuewire.HeaderAMQPID:
		case queuewire.HeaderRedriven:
			first.Offset = queuewire.OriginalOffset(h.Value, first.Offset)
			continue
		case queuewire.HeaderOrigin:
			first = first.Unchanged(h.Value)
			continue
		case queuewire.DeadTrail:
			if trail, ok := queuewire.ParseTrail(h.Value, first.Timestamp); ok {
				first = trail.First
			}
			continue
		default:
			continue
		}
		if string(h.Value) == id {
			return true
		}
	}
	if !derived {
		return false
	}
	bits := queuewire.DerivedID(first, deduplicationID)
	return hex.EncodeToString(bits[:]) == strings.ReplaceAll(id, "-", "")
}

// uuidBytes is the length of a UUID as text.
const uuidBytes = 36
