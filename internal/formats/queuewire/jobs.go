package queuewire

import (
	"errors"
	"net"
)

// The arguments and results of the calls about many jobs. A client sends one call for each page or step.

// PeekJobs asks for a page of the oldest jobs of a queue, or of its dead letters in one topic.
type PeekJobs struct {
	Queue
	States []string `json:"states,omitempty"` // nil: all but finished
	In     string   `json:"in,omitempty"`     // one of Peeked.DeadIn; empty: the queue's own topic
	After  []int64  `json:"after,omitempty"`  // Peeked.Next of the page before
	Most   int      `json:"most"`             // at most MaxPeeked
}

// MaxPeeked is how many jobs a page of a peek may have.
const MaxPeeked = 2000

// Peeked answers PeekJobs. It may have no jobs although more follow.
type Peeked struct {
	Jobs []Job   `json:"jobs"`
	Next []int64 `json:"next,omitempty"` // nil: it is the last page of its topic
	// DeadIn has the topics with the queue's dead letters. Only the first page tells them, if dead jobs are wanted.
	DeadIn []string `json:"dead_in,omitempty"`
	Notes  []string `json:"notes,omitempty"` // what is left out
}

// ChangeJobs takes one step through the dead letters of a queue, or with RetryNow through its retrying jobs. All conditions must hold.
type ChangeJobs struct {
	Queue
	Action JobAction `json:"action"`           // RetryJob, DeleteJob or RetryNow
	Reason string    `json:"reason,omitempty"` // a text in the reason, in upper or lower case
	Key    []byte    `json:"key,omitzero"`
	Filter string    `json:"filter,omitempty"` // see jobs.Filter
	From   string    `json:"from,omitempty"`   // the topic to take them from

	Republish bool `json:"republish,omitempty"` // as in JobCall
	DryRun    bool `json:"dry_run,omitempty"`

	At   JobsCursor `json:"at,omitzero"`    // ChangedJobs.Next of the step before
	Most int        `json:"most,omitempty"` // 0: as many as a step can
	// Limited says that the caller wants no more than some jobs.
	Limited bool `json:"-"`
}

// MayRepeatAfter reports whether the call may be sent again after its request has failed. If only the answer was lost,
// the same call would change further jobs.
func (c *ChangeJobs) MayRepeatAfter(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return !c.Limited || ok && op.Op == "dial"
}

// JobsCursor is where a change goes on. The zero value is its beginning.
type JobsCursor struct {
	Part    int     `json:"part,omitempty"` // which of the topics with dead letters
	TopicID string  `json:"topic_id,omitempty"`
	After   []int64 `json:"after,omitempty"` // for each partition
	Ends    []int64 `json:"ends,omitempty"`  // of the partitions, when the change began
}

// ChangedJobs answers ChangeJobs. A step that has failed halfway has both this and a Failure.
type ChangedJobs struct {
	In     string `json:"in,omitempty"` // the topic that has the jobs or their dead letters
	Done   int64  `json:"done,omitempty"`
	Locked int64  `json:"locked,omitempty"` // a worker has them, or their dead letters; they stay
	Gone   int64  `json:"gone,omitempty"`   // dead letters that stay, because the queue's topic does not have their records any more
	Full   int64  `json:"full,omitempty"`   // dead letters that stay, because the queue has no room for them
	Note   string `json:"note,omitempty"`   // what the change could not reach

	Next *JobsCursor `json:"next,omitempty"` // nil: the change is complete
}

// NoRoomText begins the refusal of a queue that would drop its oldest job for one that is brought back.
// It must not change, because programs up to 0.7 ignore the cause Full and look for it.
const NoRoomText = "the queue is full, and would drop a waiting job"
