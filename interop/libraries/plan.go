package libraries

// Plan is what a driver does. If its library returns an error, it prints "error" and the text, and exits with 1.
type Plan struct {
	URLs     []string `json:"urls"`
	Brokers  []string `json:"brokers"` // the same nodes, for Kafka's protocol
	CA       string   `json:"ca"`      // a file
	User     string   `json:"user,omitempty"`
	Password string   `json:"password,omitempty"`
	Token    string   `json:"token,omitempty"`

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
}

// Verb is the kind of a Plan.
type Verb string

const (
	// Declare declares the queue with priorities and a dedup window of an hour. It prints "depth READY LOCKED".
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
)
