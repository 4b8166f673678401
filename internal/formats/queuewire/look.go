package queuewire

// The arguments and results of the calls that look at queues, and of a purge.

// Details says what to tell of a queue beside its name.
type Details struct {
	Counts  bool `json:"counts,omitempty"`
	Partial bool `json:"partial,omitempty"` // do not wait long for partitions without a leader
	State   bool `json:"state,omitempty"`   // of its group
	Workers bool `json:"workers,omitempty"`
	Configs bool `json:"configs,omitempty"`
	// ConfigNames narrows Configs.
	ConfigNames []string `json:"config_names,omitempty"`
}

// Describe asks for one queue.
type Describe struct {
	Queue
	Details
	Runs *RunsOf `json:"runs,omitempty"` // count only this partition
	// These ask for the fields of Described with the same names.
	RoutedTo      bool `json:"routed_to,omitempty"`
	PrivateCopies bool `json:"private_copies,omitempty"`
	// DeadCounts asks for Described.DeadCounts, and says how much may be read for that.
	DeadCounts *Amount `json:"dead_counts,omitempty"`
}

// RunsOf asks for the states of records in a partition.
type RunsOf struct {
	Partition int32 `json:"partition"`
	From      int64 `json:"from"`
	Most      int32 `json:"most"` // at most MostRuns
	// Due asks for the delayed records, in the order in which they are due. From is ignored.
	Due bool `json:"due,omitempty"`
	// Listing applies only to calls inside a node, which has checked the permission to read errors.
	Listing Listing `json:"-"`
}

// List asks for a page of the queues that the user may describe, by topic and then by group.
type List struct {
	Details
	After Queue  `json:"after,omitzero"`
	Most  int    `json:"most,omitempty"`  // 0: MaxPage
	Topic string `json:"topic,omitempty"` // only its queues
	Group string `json:"group,omitempty"` // only its queues
}

// MaxPage is how many queues a Page may have.
const MaxPage = 1000

// Page answers List.
type Page struct {
	Queues []Described `json:"queues"`
	More   bool        `json:"more,omitempty"`
	// Hidden says that the page leaves out queues that the user may not describe. Brokers before 0.9 do not set it.
	Hidden bool `json:"hidden,omitempty"`
}

// Described is a queue with the details that were asked for.
type Described struct {
	Queue
	ID          uint64 `json:"id,string"`
	NoTopic     bool   `json:"without_topic,omitempty"` // its topic was deleted
	Paused      bool   `json:"paused,omitempty"`
	Mirror      bool   `json:"mirror,omitempty"`       // its topic is a mirror
	DeadLetters bool   `json:"dead_letters,omitempty"` // its topic is the dead-letter topic of some queue

	State         string      `json:"state,omitempty"`   // empty if the coordinator does not answer
	Workers       *Workers    `json:"workers,omitempty"` // a List has only their number
	Partitions    []Partition `json:"partitions,omitempty"`
	Configs       []Config    `json:"configs,omitempty"`
	ConfigsHidden bool        `json:"configs_hidden,omitempty"` // the user may not describe them

	// RoutedTo has the topics of the queues to which AMQP may route its dead letters, as far as the user may describe them.
	RoutedTo []string `json:"routed_to,omitempty"`
	// FormerTargets are topics that may have its dead letters from before a change. From 0.6 on they come with RoutedTo.
	FormerTargets []string `json:"former_targets,omitempty"`
	// Routed and Shared are for granting the role of an operator: only a user who manages the ACLs gets them. Routed says that
	// AMQP routes the dead letters. Shared says for each of RoutedTo why it has jobs of others too, or is "".
	Routed bool              `json:"routed,omitempty"`
	Shared map[string]string `json:"shared,omitempty"`
	// PrivateCopies says that a redrive can publish copies of its dead letters without an effect on anybody else.
	PrivateCopies bool `json:"private_copies,omitempty"`

	// DeadCounts is nil if the user may not read the topic, or if the broker does not count them.
	DeadCounts *DeadCounts `json:"dead_counts,omitempty"`

	Push *PushStatus `json:"push,omitempty"` // with Workers, if the brokers post its jobs

	Stall   *Stall   `json:"stall,omitempty"`   // with Counts and Partial, if the queue is stalled
	Stuck   *Trouble `json:"stuck,omitempty"`   // likewise, if the queue is stuck
	Failing *Trouble `json:"failing,omitempty"` // likewise, if the queue is failing
}

// Partition is how a queue is in a partition.
type Partition struct {
	Partition int32    `json:"partition"`
	Start     int64    `json:"start_offset"`      // −1: the queue has not begun with it
	View      []byte   `json:"view,omitempty"`    // see Decode
	Workers   []string `json:"workers,omitempty"` // Run.Worker for each run of the view
	Failure   *Failure `json:"error,omitempty"`
}

// Config is a config of a queue.
type Config struct {
	Name   string  `json:"name"`
	Value  *string `json:"value"`
	Source int8    `json:"source"` // as in DescribeConfigs; the queue's own have that of a group
	// Policy says that a policy of AMQP has set the value. Own is then the one that the queue has without it.
	Policy bool   `json:"policy,omitempty"`
	Own    string `json:"own,omitempty"`
}

// Purge has a queue give up the jobs that no worker has.
type Purge struct {
	Queue
	DryRun bool `json:"dry_run,omitempty"`
}

// Purged answers Purge.
type Purged struct {
	Jobs   int64  `json:"jobs"`
	Locked int64  `json:"locked"`         // these stay with their workers
	Note   string `json:"note,omitempty"` // what a purge of dead letters could not reach, or that the count is an estimate
}
