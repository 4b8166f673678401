package admin

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/jobs"
)

var errNoJobCalls = withCode(kerr.UnsupportedVersion, errors.New(queuewire.NoJobCalls))

// CallJob shows or changes one job, and returns it as it is afterwards.
func CallJob(ctx context.Context, c *Client, call queuewire.JobCall) (*queuewire.Job, error) {
	a, err := c.callAboutJobs(ctx, call.Queue(), queuewire.Call{Job: &call})
	if err != nil {
		return nil, err
	}
	return &a.Job, nil
}

// FindJobs returns one page of a search.
func FindJobs(ctx context.Context, c *Client, find queuewire.FindJobs) (*queuewire.FoundJobs, error) {
	a, err := c.callAboutJobs(ctx, find.Queue, queuewire.Call{Find: &find})
	if err != nil {
		return nil, err
	}
	return &a.Found, nil
}

func (c *Client) callAboutJobs(ctx context.Context, q Queue, call queuewire.Call) (*queuewire.Answer, error) {
	a, err := c.call(ctx, q, call)
	if err == nil && a == nil {
		err = errNoJobCalls
	}
	return a, err
}

// JobInGroup is what one group does with a job, in JSON.
type JobInGroup struct {
	Group       string             `json:"group"`
	State       string             `json:"state"`              // ready, locked, delayed, blocked, dead or finished
	Retrying    bool               `json:"retrying,omitempty"` // it is delayed, and waits for a retry
	Deliveries  int16              `json:"deliveries"`
	Until       int64              `json:"until,omitempty"` // when a lock or a delay ends, in ms since 1970
	Member      string             `json:"member_id,omitempty"`
	Worker      string             `json:"worker,omitempty"`
	WaitsFor    string             `json:"waits_for,omitempty"`
	LastFailure string             `json:"last_failure,omitempty"`
	DeadLetter  *queuewire.JobName `json:"dead_letter,omitempty"`
	History     *queuewire.History `json:"history,omitempty"`
}

// ShownJob is a job in JSON.
type ShownJob struct {
	Name queuewire.JobName `json:"job"`
	JobInGroup
	Task   string            `json:"task,omitempty"`
	Ending queuewire.Ending  `json:"ending,omitempty"`
	Result *queuewire.Result `json:"result,omitempty"`
	Record *Record           `json:"record,omitempty"`
	Others []JobInGroup      `json:"other_groups,omitempty"`
	Notes  []string          `json:"notes,omitempty"`
	// MayBeDead says that the state is finished only because the dead letters could not be searched.
	MayBeDead bool `json:"may_be_dead,omitempty"`
}

// ShownJobOf returns a job as JSON has it.
func ShownJobOf(j *queuewire.Job) *ShownJob {
	shown := &ShownJob{Name: j.Name, JobInGroup: inGroup(&j.JobState), Notes: j.Notes, MayBeDead: j.MayBeDead, Ending: j.Ending, Result: j.Result}
	if j.Result != nil {
		shown.Task = j.Result.Task
	}
	for i := range j.Others {
		shown.Others = append(shown.Others, inGroup(&j.Others[i]))
	}
	if j.Record != nil {
		shown.Record = new(recordOfJob(j))
		for _, h := range j.Record.Headers {
			if h.Key == queuewire.HeaderTask {
				shown.Task = string(h.Value)
			}
		}
	}
	return shown
}

func recordOfJob(j *queuewire.Job) Record {
	r := &kgo.Record{Topic: j.Name.Topic, Partition: j.Name.Partition, Offset: j.Name.Offset, Key: j.Record.Key, Value: j.Record.Value}
	for _, h := range j.Record.Headers {
		r.Headers = append(r.Headers, kgo.RecordHeader(h))
	}
	shown := RecordOf(r)
	shown.Timestamp = j.Record.Timestamp
	if j.Record.AppendTime {
		shown.TimestampType = "append"
	}
	return shown
}

func inGroup(s *queuewire.JobState) JobInGroup {
	return JobInGroup{
		Group: s.Group, State: s.State.String(), Deliveries: s.Deliveries, Until: s.UntilMillis, Member: s.Member, Worker: jobs.WorkerOf(s),
		WaitsFor: s.WaitsFor, LastFailure: s.Failure, DeadLetter: s.DeadLetter, History: s.History, Retrying: s.Retrying,
	}
}

// ShownJobs is a page of a search in JSON.
type ShownJobs struct {
	Jobs     []*ShownJob `json:"jobs"`
	Searched int64       `json:"searched"`       // offsets, on this page and the earlier ones
	Left     int64       `json:"left"`           // offsets
	Next     string      `json:"next,omitempty"` // where to go on; empty: the search is complete
	Notes    []string    `json:"notes,omitempty"`
}

// ShownJobsOf returns a page of a search as JSON has it.
func ShownJobsOf(f *queuewire.FoundJobs) *ShownJobs {
	shown := &ShownJobs{Jobs: make([]*ShownJob, len(f.Jobs)), Searched: f.Searched, Left: f.Left, Next: f.Next, Notes: f.Notes}
	for i := range f.Jobs {
		shown.Jobs[i] = ShownJobOf(&f.Jobs[i])
	}
	return shown
}
