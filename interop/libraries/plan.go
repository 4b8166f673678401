package libraries

// Plan is what a driver does. If its library returns an error, it prints "error" and the text, and exits with 1.
type Plan struct {
	URLs     []string `json:"urls"`
	Brokers  []string `json:"brokers"` // the same nodes, for Kafka's protocol
	CA       string   `json:"ca"`      // a file
	User     string   `json:"user,omitempty"`
	Password string   `json:"password,omitempty"`
	Token    string   `json:"token,omitempty"`

	// PasswordFile names a file with the password, in place of Password.
	PasswordFile string `json:"password_file,omitempty"`

	Verb        Verb      `json:"verb"`
	Queue       string    `json:"queue"`
	Group       string    `json:"group,omitempty"`
	Messages    []Message `json:"messages,omitempty"`
	Traceparent string    `json:"traceparent,omitempty"` // of the publisher's span
	Concurrency int       `json:"concurrency"`
	GraceMillis int       `json:"grace_ms,omitempty"` // the grace period of a shutdown; 0: the library's default
	Gate        string    `json:"gate,omitempty"`     // a file, which ends a Stream when it exists
	Database    string    `json:"database,omitempty"` // a URL
	Table       string    `json:"table,omitempty"`

	// IfDeleted is the option of Declare: "refuse", "rerun" or empty. Go always refuses, and ignores the field.
	IfDeleted string `json:"if_deleted,omitempty"`
	// Middleware makes Work wrap its handler in two middlewares, "outer" and then "inner". For a Task, each one
	// prints "middleware TASK enter WHICH", calls the next, and prints "middleware TASK leave WHICH ok" or
	// "middleware TASK leave WHICH failed". It then passes the result on, except as Task.Middleware says.
	Middleware bool `json:"middleware,omitempty"`
	// Target is the topic to which Forward publishes.
	Target string `json:"target,omitempty"`
	// TaskName makes Publish, PublishTx, Stream and Work use the library's named tasks in place of plain jobs.
	// The fields of a Task are then the arguments. Only Work registers the handler.
	TaskName string `json:"task_name,omitempty"`
	// Steps are the calls that Manage makes.
	Steps []Step `json:"steps,omitempty"`
	// Jobs are the names of the jobs for Wait.
	Jobs []string `json:"jobs,omitempty"`
}

// Verb is the kind of a Plan.
type Verb string

const (
	// Declare declares the queue with priorities, and with a dedup window and a retry period of an hour.
	// It prints "depth READY LOCKED".
	Declare Verb = "declare"
	// Publish publishes the messages one by one.
	Publish Verb = "publish"
	// PublishBatch publishes them with one call, and prints "failed INDEX" for each that is refused.
	PublishBatch Verb = "publish-batch"
	// PublishTx writes the messages into the outbox Table twice: in a transaction that it rolls back, and then in one that it commits.
	PublishTx Verb = "publish-tx"
	// Stream publishes pairs of tasks: plain-N without an id, and at the same time id-N with one. For each it
	// prints "stored NAME" or "uncertain NAME".
	Stream Verb = "stream"
	// Work handles tasks until SIGTERM.
	Work Verb = "work"
	// WorkBatches handles up to ten together, and prints "batch SIZE" first.
	WorkBatches Verb = "work-batches"
	// Inspect handles jobs with any value until SIGTERM. For each it prints "job KEY KIND 0xHEX id=ID". HEX is the
	// job's raw value, and ID is its id; either may be empty. KIND is the type of the decoded data: text, bytes, or
	// json for anything else. Go does not decode the value here, and prints the kind raw.
	Inspect Verb = "inspect"
	// Forward handles jobs with any value until SIGTERM. For each it publishes the text "forwarded" to Target, with the
	// job's key, the job's headers passed on as a whole, and no id. It then prints "forwarded KEY".
	Forward Verb = "forward"
	// EnqueueBatch enqueues the messages as calls of TaskName, all at once.
	EnqueueBatch Verb = "enqueue-batch"
	// ScheduleTask creates a schedule, named after the queue, that enqueues the first message every 29 February.
	ScheduleTask Verb = "schedule-task"
	// Manage makes the calls in Steps, in order. The first error ends the driver.
	Manage Verb = "manage"
	// Wait prints "waiting", and waits for each of Jobs in turn. It prints "ended succeeded VALUE", or "ended" and
	// one of dead, no_result and value_not_stored. For a dead letter it also prints "reason TEXT".
	Wait Verb = "wait"
)

// Step is one call of Manage.
type Step struct {
	Call Call   `json:"call"`
	Name string `json:"name"` // of a schedule, or of a job such as orders:0:17

	Cron    string `json:"cron,omitempty"`    // for PutSchedule
	Task    *Task  `json:"task,omitempty"`    // for PutSchedule: the job's data, as JSON
	Running bool   `json:"running,omitempty"` // for CancelJob: also cancel a job that a worker has
}

// Call is the kind of a Step. A call prints nothing unless its comment says so.
type Call string

const (
	// PutSchedule creates or updates a schedule that publishes to the plan's Queue, in the zone Europe/Berlin.
	PutSchedule Call = "put-schedule"
	// DescribeSchedule prints "schedule NAME TOPIC ZONE paused=BOOL CRON".
	DescribeSchedule Call = "describe-schedule"
	// ListSchedules reads all pages, and prints "listed NAME" for each schedule whose topic is the plan's Queue.
	ListSchedules  Call = "list-schedules"
	PauseSchedule  Call = "pause-schedule"
	ResumeSchedule Call = "resume-schedule"
	RunSchedule    Call = "run-schedule"
	DeleteSchedule Call = "delete-schedule"
	// JobStatus prints "status NAME STATE", with the state as the HTTP API spells it. Like the two calls below,
	// it refers to the group that has the name of the plan's Queue.
	JobStatus Call = "job-status"
	CancelJob Call = "cancel-job"
	// RetryJob delivers a dead job again.
	RetryJob Call = "retry-job"
)

// Message has one of Task, Text and Bytes.
type Message struct {
	Task         *Task  `json:"task,omitempty"`
	Text         string `json:"text,omitempty"`
	Bytes        []byte `json:"bytes,omitempty"`
	Key          string `json:"key,omitempty"`
	ID           string `json:"id,omitempty"`
	DelaySeconds int    `json:"delay,omitempty"`
	Priority     uint8  `json:"priority,omitempty"`
}

// Task is the value of a job. Its handler takes these steps:
//
//  1. It prints "start NAME DELIVERIES JOB TRACEPARENT", and then "attempt NAME ATTEMPT" on a second line.
//  2. It fails like [Fail] if ATTEMPT is at most Failures.
//  3. It sleeps for SleepMillis.
//  4. It carries out Do.
type Task struct {
	Name string `json:"name"`
	Do   Action `json:"do,omitempty"`   // empty: return
	Gate string `json:"gate,omitempty"` // a file; the gate is open when it exists

	Failures    int `json:"failures,omitempty"`
	SleepMillis int `json:"sleep_ms,omitempty"`

	// Result makes the job's result a string with this many times "x". With 0 the result has no value.
	Result int `json:"result,omitempty"`

	// Middleware changes what the inner middleware of Plan.Middleware does. With "forgive" it succeeds although the
	// handler has failed. With "reject" it prints its enter line, and then rejects the job with the reason
	// "not allowed", without calling the handler or printing a leave line.
	Middleware string `json:"middleware,omitempty"`
}

// Action is what a handler does with a Task.
type Action string

const (
	Fail       Action = "fail"        // with the text "out of paper"
	FailOnce   Action = "fail-once"   // in the first delivery
	Reject     Action = "reject"      // with the reason "no such customer"
	RetryLater Action = "retry-later" // after an hour
	Snooze     Action = "snooze"      // for 100 ms, unless the gate is open
	// Hold waits for the gate. If the library stops the job, it prints "stopped NAME CODE", and fails. CODE is
	// lease_ended, cancelled or ran_too_long as in the HTTP API, or shutdown at the end of the grace period.
	Hold Action = "hold"
	// Throw calls a function named feedPaper or feed_paper, which throws an error of the driver's own type PaperJam
	// with the message "tray 2". In Go it panics with that error.
	Throw Action = "throw"
	// Yield waits until the library signals that a shutdown has begun, and then snoozes the job for an hour.
	Yield Action = "yield"
	// Crash kills the driver's process with SIGKILL.
	Crash Action = "crash"
	// Hang never returns, and ignores the library's request to stop.
	Hang Action = "hang"
	// FailInShutdown waits until the library signals that a shutdown has begun, and then fails like Fail.
	FailInShutdown Action = "fail-in-shutdown"
	// FailWithSignal sends SIGTERM to the driver's process, and fails like Fail without waiting for the shutdown.
	// A handler does so when a signal to its process group kills its child process.
	FailWithSignal Action = "fail-with-signal"
	// Block holds the GIL or blocks Node's event loop until the gate is open. It then waits without blocking until
	// the gate's file also exists with the suffix "-end". It never looks for a stop. The Go driver lacks this action.
	Block Action = "block"
)
