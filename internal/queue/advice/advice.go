package advice

import "time"

// Advice is what a [Tracker] says about a group. Its JSON is what users get.
type Advice struct {
	Group string `json:"group"`
	Type  string `json:"type"` // share, consumer or classic
	// Topics are the topics that the group reads.
	Topics []string `json:"topics"`

	Consumers int `json:"consumers"`        // that are there
	Needed    int `json:"consumers_needed"` // the advice
	// Limit says what keeps more consumers from helping. It is empty if nothing does.
	Limit string `json:"limit,omitempty"`

	State  State     `json:"state"`
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	// Text is the advice as a sentence.
	Text string `json:"advice"`

	Arriving  float64 `json:"arriving_per_second"`
	Processed float64 `json:"processed_per_second"`
	Waiting   int64   `json:"waiting"`
	InFlight  int64   `json:"in_flight"`
	Delayed   int64   `json:"delayed"`
	Blocked   int64   `json:"blocked"`        // behind a record with their key, or behind an open transaction
	Oldest    float64 `json:"oldest_seconds"` // age of the oldest record that is not finished

	// Processing and Processing95 are the average processing time of a record and the time
	// that 95 % do not exceed. They are nil if that is not known yet.
	Processing   *float64 `json:"processing_seconds"`
	Processing95 *float64 `json:"processing_p95_seconds"`
	// AtOnce is how many records a busy consumer works on at a time.
	AtOnce *float64 `json:"at_once"`
	// Each is how many records a consumer can do in a second, pauses between them included.
	Each *float64 `json:"per_consumer_per_second"`

	Partitions int     `json:"partitions"`
	Drain      float64 `json:"drain_seconds"` // the time in which a backlog should be gone
}

// State is how a group is, in one word.
type State string

// The states. If several fit, the first one counts.
const (
	Unknown  State = "unknown"  // some node does not tell what it knows
	Paused   State = "paused"   // somebody has paused the queue
	Nobody   State = "nobody"   // records wait, and there is no consumer
	Stuck    State = "stuck"    // there are consumers, and none finishes anything
	Poison   State = "poison"   // records fail again and again
	Growing  State = "growing"  // too few consumers
	Old      State = "old"      // some record waits for very long
	Idle     State = "idle"     // too many consumers
	Watching State = "watching" // it is too early to say
	OK       State = "ok"
)

// States are all states.
var States = []State{Unknown, Paused, Nobody, Stuck, Poison, Growing, Old, Idle, Watching, OK}

// Sample is how a group is at a moment, and what has happened since the sample before.
type Sample struct {
	At time.Time

	Came    int64 // records that were published for now, or whose time has come
	Done    int64 // records that are finished for good
	Failed  int64 // deliveries that failed: released, rejected or not acknowledged in time
	Ended   int64 // all deliveries that ended
	Work    Work
	Ready   int64 // records that wait for a consumer
	Locked  int64 // records that consumers work on
	Delayed int64 // records for a later time
	Blocked int64 // records behind another with their key, or behind an open transaction
	Renewed int64 // records of Locked whose consumers extend their locks
	// Running is how many seconds the Locked records have been worked on so far, all together.
	Running float64
	Oldest  time.Duration

	Consumers int
	Busy      int // consumers that work on something
	// Partitions is how many partitions a consumer group reads. Each is read by one consumer
	// at a time. 0 means that the group is a share group, which has no such limit.
	Partitions int
	Behind     int   // partitions that the group is behind in
	Standing   int64 // records of Ready in partitions that do not move

	Paused bool
	Drain  time.Duration // in which a backlog should be gone; 0: DefaultDrain
	// Stalled names a partition that does not move while others do.
	Stalled string
	// Missing says what is not known. Then only Consumers counts.
	Missing string
}
