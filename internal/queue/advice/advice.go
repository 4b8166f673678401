package advice

import (
	"time"

	"github.com/fanfold/fanfold/internal/formats/queuewire"
	"github.com/fanfold/fanfold/internal/queue/share"
)

// Advice says how many consumers a group needs and why. Users get it as JSON.
type Advice struct {
	Group string `json:"group"`
	Type  string `json:"type"` // share, consumer or classic
	// Topics are the topics that the group reads.
	Topics []string `json:"topics"`

	Consumers int `json:"consumers"`        // the current number
	Needed    int `json:"consumers_needed"` // the advised number
	// Processes is the part of Consumers that is HTTP workers with an id, and Hosts is on how many machines or pods those run.
	Processes int `json:"processes,omitempty"`
	Hosts     int `json:"hosts,omitempty"`
	// Limit says why more consumers would not help, such as too few partitions. It is empty if
	// there is no such limit.
	Limit string `json:"limit,omitempty"`

	State  State     `json:"state"`
	Reason string    `json:"reason"`
	Since  time.Time `json:"since"`
	// Text is the advice as a sentence.
	Text string `json:"advice"`
	// Stalls lists the group's stalled queues, whatever its State.
	Stalls []queuewire.Stall `json:"stalls,omitempty"`
	// Stuck lists the group's queues that have stopped without being stalled, whatever its State.
	Stuck []queuewire.Trouble `json:"stuck,omitempty"`
	// Failing lists the queues in which too many jobs fail.
	Failing []queuewire.Trouble `json:"failing,omitempty"`
	// NeverCommitted is in how many partitions a consumer group has committed nothing, although records arrived minutes ago.
	NeverCommitted int `json:"partitions_never_committed,omitempty"`
	// Deleted is how many records were deleted before a consumer group has read them. It is 0 once the group has moved on.
	Deleted int64 `json:"deleted_unread,omitempty"`

	// Incomplete is true if the group could not be measured, for example because a partition has no leader. The rates
	// and counts that follow are then the last known ones, or 0. State follows only after a delay.
	Incomplete bool `json:"incomplete,omitempty"`

	Arriving  float64 `json:"arriving_per_second"`
	Processed float64 `json:"processed_per_second"`
	Waiting   int64   `json:"waiting"`
	InFlight  int64   `json:"in_flight"`
	Delayed   int64   `json:"delayed"`
	Blocked   int64   `json:"blocked"`           // behind a record with their key, or behind an open transaction
	Limited   int64   `json:"limited,omitempty"` // they wait for a rate or concurrency limit, and are not in Waiting
	Oldest    float64 `json:"oldest_seconds"`    // age of the oldest record that is not finished
	// Retrying is the part of Delayed that waits for a retry.
	Retrying int64 `json:"retrying,omitempty"`
	// Unconfirmed is the part of Waiting in partitions in which a consumer group has committed nothing. Its consumers
	// may be meant to skip these records, or not to commit.
	Unconfirmed int64 `json:"waiting_without_commit,omitempty"`
	// Prefetched is the part of Waiting that workers hold and have not started. It is an estimate.
	Prefetched int64 `json:"prefetched,omitempty"`

	// Processing and Processing95 are the average processing time of a record and the time
	// that 95 % do not exceed. They are nil if that is not known yet.
	Processing   *float64 `json:"processing_seconds"`
	Processing95 *float64 `json:"processing_p95_seconds"`
	// AtOnce is how many records a busy consumer works on at a time.
	AtOnce *float64 `json:"at_once"`
	// Each is how many records one consumer can process per second, including its pauses between
	// records.
	Each *float64 `json:"per_consumer_per_second"`

	Partitions int     `json:"partitions"`
	Drain      float64 `json:"drain_seconds"` // the target time to clear a backlog
}

// State is the health of a group, in one word.
type State string

// The states. If several apply, the first in this list is reported.
const (
	Mirrored State = "mirrored" // the group still reads at the source of a mirror
	Unknown  State = "unknown"  // a node did not report its numbers
	Paused   State = "paused"   // somebody has paused the queue
	Nobody   State = "nobody"   // records wait, and there is no consumer
	Stuck    State = "stuck"    // there are consumers, and none finishes anything
	Stalled  State = "stalled"  // records are ready and consumers are idle, but few are delivered
	Poison   State = "poison"   // records fail again and again
	Growing  State = "growing"  // too few consumers
	Old      State = "old"      // a record has waited for very long
	Idle     State = "idle"     // too many consumers
	Watching State = "watching" // it is too early to say
	OK       State = "ok"
)

// States are all states.
var States = []State{Mirrored, Unknown, Paused, Nobody, Stuck, Stalled, Poison, Growing, Old, Idle, Watching, OK}

// Sample has a group's counts at one moment, and its events since the previous sample.
type Sample struct {
	At time.Time

	Came     int64 // arrivals: records published without a delay, and records whose delay has ended
	Done     int64 // records that are finished for good
	Failed   int64 // deliveries that failed: released, rejected or not acknowledged in time
	TimedOut int64 // the part of Failed whose locks ran out
	Ended    int64 // all deliveries that ended
	Work     Work
	Ready    int64 // records that wait for a consumer
	Locked   int64 // records that consumers hold
	Delayed  int64 // records that wait for their delay or backoff
	Retrying int64 // the part of Delayed that waits for a retry
	Blocked  int64 // records behind another with their key, or behind an open transaction
	Limited  int64 // records that wait for a rate or concurrency limit
	Renewed  int64 // the part of Locked whose locks were renewed
	Served   share.Served
	Serving  share.Serving
	// prefetched is how many records the Tracker has moved from Locked to Ready.
	prefetched int64
	Oldest     time.Duration

	Consumers int
	Processes int  // as in Advice
	Hosts     int  // as in Advice
	Busy      int  // consumers that work on something
	Takes     int  // the part of Busy that is takes over HTTP or SQS, without a worker id
	AutoAck   int  // consumers that do not acknowledge
	Standby   int  // they wait to become the single active consumer, and are not in Consumers
	Single    bool // only one consumer gets records
	Assigned  bool // readers commit offsets without being members, so their number is not known
	// Partitions is how many partitions a consumer group reads. Each is read by one consumer
	// at a time. 0 means that the group is a share group, which has no such limit.
	Partitions int
	Behind     int // partitions in which the group has a lasting lag
	// Uncommitted is in how many partitions the group has no committed offset, so that its lag is not known.
	Uncommitted int
	// Unconfirmed is as in Advice. Ready includes it only while there are no consumers, so that it starts one. Otherwise
	// a group that is meant not to commit would look stuck.
	Unconfirmed int64
	// NeverCommitted and Deleted are as in Advice.
	NeverCommitted int
	Deleted        int64
	Standing       int64 // the part of Ready that is in stalled partitions

	Limits Limits
	Paused bool
	// AtSource explains that the group still reads at the source of a mirror. It is empty for other groups.
	AtSource string
	// Delays says that the records seem to wait only for their expiry, which moves them to another queue.
	Delays bool
	// DeadLetters says that the records are jobs that have failed in another queue. They need no consumer.
	DeadLetters bool
	Drain       time.Duration // the target time to clear a backlog; 0: DefaultDrain
	// StuckPartition describes a consumer group's partition whose committed offset does not move while others advance.
	StuckPartition string
	// Stalls lists the stalled queues of a share group.
	Stalls []queuewire.Stall
	// Queues is as in Reading.
	Queues []QueueReading
	// WorkersIdle is set if a worker has waited for jobs since the previous sample, so that more would not help.
	WorkersIdle bool
	// Missing says which data could not be collected. If it is set, only Consumers is valid.
	Missing   string
	Uncounted bool // as in Reading
}

// Waiting returns the value for Advice.Waiting.
func (s *Sample) Waiting() int64 {
	if s.Consumers == 0 {
		return s.Ready
	}
	return s.Ready + s.Unconfirmed
}
