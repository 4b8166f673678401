package queuewire

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/fanfold/fanfold/internal/text/units"
)

// The arguments and results of the calls about single jobs.

// JobName names a job in all states and interfaces, by the place of its record: emails:0:17. A dead job keeps it.
type JobName struct {
	Topic     string
	Partition int32
	Offset    int64
}

func (n JobName) String() string {
	return n.Topic + ":" + strconv.Itoa(int(n.Partition)) + ":" + strconv.FormatInt(n.Offset, 10)
}

// ParseJobName reads what String wrote.
func ParseJobName(text string) (JobName, error) {
	if parts := strings.Split(strings.TrimSpace(text), ":"); len(parts) == 3 && parts[0] != "" {
		partition, partitionErr := strconv.ParseUint(parts[1], 10, 31)
		offset, offsetErr := strconv.ParseUint(parts[2], 10, 62)
		if partitionErr == nil && offsetErr == nil {
			return JobName{parts[0], int32(partition), int64(offset)}, nil
		}
	}
	return JobName{}, fmt.Errorf("%.300q is not the name of a job; write its topic, partition and offset, as in emails:0:17", text)
}

// MarshalText is String.
func (n JobName) MarshalText() ([]byte, error) { return []byte(n.String()), nil }

// UnmarshalText is ParseJobName.
func (n *JobName) UnmarshalText(text []byte) (err error) {
	*n, err = ParseJobName(string(text))
	return err
}

// JobAction is what to do with a job.
type JobAction string

// The actions. The last two are for dead jobs, and the three before them for jobs that wait.
const (
	ShowJob       JobAction = ""
	CancelJob     JobAction = "cancel"
	RunJob        JobAction = "run"
	RescheduleJob JobAction = "reschedule"
	RetryJob      JobAction = "retry"
	DeleteJob     JobAction = "delete"
)

// CancelRunningJob is CancelJob, also for a job that a worker has.
const CancelRunningJob JobAction = "cancel running"

// WaitForJob is ShowJob once the job has ended. If JobCall.WaitMillis pass first, the answer may have only the job's name.
const WaitForJob JobAction = "wait"

// RetryNow ends the backoff of many retrying jobs. It is an action of ChangeJobs.
const RetryNow JobAction = "retry now"

// These are between nodes, for Hold and EndHold.
const (
	HoldJob    JobAction = "hold"
	EndHoldJob JobAction = "end hold"
)

// JobCall shows or changes one job of a group. Its answer is the job afterwards.
type JobCall struct {
	Name   JobName   `json:"job"`
	Group  string    `json:"group"`
	Action JobAction `json:"action,omitempty"`

	// Identity is an optional Identity.Token for ShowJob and WaitForJob. They refuse any other job with that name.
	Identity   string `json:"identity,omitempty"`
	WaitMillis int64  `json:"wait_ms,omitempty"`

	// RescheduleJob has one of these. The delay counts by the brokers' clock.
	AtMillis    *int64 `json:"at,omitempty"` // since 1970
	DelayMillis *int64 `json:"delay_ms,omitempty"`

	// These are for RetryJob. Republish allows a copy that affects others.
	Edit      *JobEdit `json:"edit,omitempty"`
	Republish bool     `json:"republish,omitempty"`
	// From is the topic with the dead letter to retry or delete. It is needed if AMQP has routed that to several.
	From string `json:"from,omitempty"`
}

// EndedJobs asks which of a queue's jobs are worth a lookup, because they may have ended or do not exist.
type EndedJobs struct {
	Topic string    `json:"topic"`
	Group string    `json:"group"`
	Jobs  []JobName `json:"jobs"`
}

// Queue returns the queue of the job.
func (c *JobCall) Queue() Queue { return Queue{Topic: c.Name.Topic, Group: c.Group} }

// SetTime reads when the job is due, as people write it: a duration from now, or a time in the zone of now.
func (c *JobCall) SetTime(text string, now time.Time) error {
	if delay, err := units.ParseDuration(strings.TrimSpace(text)); err == nil && delay >= 0 {
		c.DelayMillis = new(delay.Milliseconds())
		return nil
	}
	at, err := units.ParseTime(text, now)
	if err != nil {
		return fmt.Errorf("%.100q is not a time; write +2h for two hours from now, or a time such as %s", text, now.Add(24*time.Hour).Format("'2006-01-02 15:04'"))
	}
	c.AtMillis = new(units.UnixMillis(at))
	return nil
}

// JobEdit corrects a dead job. Its key stays.
type JobEdit struct {
	Value    []byte `json:"-"`                   // nil: it stays. It has a field of its own beside the Call, which is too small for it
	HasValue bool   `json:"has_value,omitempty"` // Ask sets it, so that the value cannot be lost in silence
	// Headers replace those with their names. One with a nil value is removed.
	Headers []JobHeader `json:"headers,omitempty"`
}

// MaxEditedBytes is the largest JobEdit.Value. The topic's limit holds too.
const MaxEditedBytes = 8 << 20

// JobHeader is a header of a job.
type JobHeader struct {
	Key   string `json:"key"`
	Value []byte `json:"value"`
}

// JobState is what one group does with a job.
type JobState struct {
	Group       string `json:"group"`
	State       State  `json:"state"`
	Deliveries  int16  `json:"deliveries,omitempty"`
	UntilMillis int64  `json:"until,omitempty"` // when its lock or its delay ends, since 1970
	Member      string `json:"member,omitempty"`
	Worker      string `json:"worker,omitempty"`
	WaitsFor    string `json:"waits_for,omitempty"`
	Failure     string `json:"failure,omitempty"` // why its last delivery has failed, or why it is dead
	// Retrying is true for a delayed job that waits for a retry.
	Retrying bool `json:"retrying,omitempty"`
	// InTransaction says that a locked job is acknowledged in a transaction that is open.
	InTransaction bool `json:"in_transaction,omitempty"`
	// AwaitsResult says that a locked job has ended, and that its result is being stored.
	AwaitsResult bool `json:"awaits_result,omitempty"`
	// DeadLetter is where its dead letter is. It is nil while that is being written.
	DeadLetter *JobName `json:"dead_letter,omitempty"`
	// History is only set for a job that was asked for by its name, and has had attempts. A finished job has none.
	History *History `json:"history,omitempty"`
}

// Job is a job with its state.
type Job struct {
	Name JobName `json:"job"`
	JobState
	Record *JobRecord `json:"record,omitempty"` // nil: it is deleted, or the user may not read it
	Others []JobState `json:"others,omitempty"` // the other groups of its topic; a search leaves them out
	Notes  []string   `json:"notes,omitempty"`  // what could not be found out
	// MayBeDead says that the state is Finished only because the dead letters could not be searched. A note has the cause.
	MayBeDead bool `json:"may_be_dead,omitempty"`
	// DeadSince is the timestamp of its dead letter, in milliseconds since 1970.
	DeadSince int64 `json:"dead_since,omitempty"`
	// Ending and Result are only set for a job that was asked for by its name.
	Ending Ending  `json:"ending,omitempty"`
	Result *Result `json:"result,omitempty"`
}

// JobRecord is what a job says.
type JobRecord struct {
	Timestamp  int64       `json:"timestamp"` // in milliseconds since 1970
	AppendTime bool        `json:"append_time,omitempty"`
	Key        []byte      `json:"key"`
	Value      []byte      `json:"value"`
	Headers    []JobHeader `json:"headers,omitempty"`
}

// FindJobs searches the jobs of a queue in all states. All conditions must hold.
type FindJobs struct {
	Queue
	ID     string   `json:"id,omitempty"`
	Key    []byte   `json:"key,omitzero"`
	Filter string   `json:"filter,omitempty"` // see jobs.Filter
	States []string `json:"states,omitempty"` // nil: all
	After  string   `json:"after,omitempty"`  // FoundJobs.Next of the page before
	Most   int      `json:"most,omitempty"`   // 0: MaxFound
}

// MaxFound is how many jobs a page of a search may have.
const MaxFound = 100

// FoundJobs is a page of a search. It may be empty although more follow.
type FoundJobs struct {
	Jobs []Job `json:"jobs"`
	// Searched and Left count offsets, on all pages so far and on those that follow.
	Searched int64    `json:"searched"`
	Left     int64    `json:"left"`
	Next     string   `json:"next,omitempty"`  // empty: the search is complete
	Notes    []string `json:"notes,omitempty"` // what could not be searched
}

// Retrying selects the delayed jobs that wait for a retry. The state of these jobs is still Delayed.
const Retrying = "retrying"

// JobStates returns the names by which jobs can be selected: their states, and Retrying.
func JobStates() []string {
	return []string{Ready.String(), Locked.String(), Delayed.String(), Retrying, Blocked.String(), Dead.String(), Finished.String()}
}

// NoJobCalls says why brokers give no answer to these calls.
const NoJobCalls = "these brokers cannot show or change single jobs (Fanfold 0.5 or later is required)"
